//! The settings of an `[[uplink]]` to an MQTT broker.
//!
//! These settings are defined only in the tables below. `problems` validates them in combination,
//! and `profile` supplies defaults for those that are omitted.

use mqtt_door::codec::topic::shared;

const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;

uplink::link_settings! {
    /// The MQTT keys of one `[[uplink]]` section.
    pub struct UpstreamConfig {
        mqtt: Vec<String> = Vec::new(), Texts,
            "The URL of the other broker, such as \"mqtts://broker.example.com:8883\", or \
             \"wss://…/mqtt\" for WebSocket. The schemes mqtt:// and ws:// do not use TLS. If you \
             give a list of URLs, they are tried in turn.",
            holds Address;
        #[serde(with = "settings::text")]
        profile: Profile = Profile::None, Choice(Profile::NAMES),
            "With \"aws-iot\", \"azure-iot-hub\" or \"azure-event-grid\", the keys below default \
             to the limits of that service. Leave it empty for any other broker.";
        client_id: String = "{site}".into(), Text,
            "The client id at the other broker. No other site may use the same one. {site} stands \
             for site.name.";
        local_client_id: String = String::new(), Text,
            "The local_clientid of the Mosquitto bridge that this uplink replaces. The uplink \
             sends what import mosquitto-db finds queued under that id. If it is empty, the id is \
             \"local.\" followed by client_id, as in Mosquitto.";
        #[serde(with = "settings::some_text")]
        version: Option<MqttVersion> = None, Choice(MqttVersion::NAMES),
            "The version of MQTT: \"5\", \"3.1.1\" or \"auto\", which uses 5 if the broker speaks \
             it. With 3.1.1, a broker may acknowledge a message and still drop \
             it.", unset "\"auto\"";
        user: String = String::new(), Text,
            "The user name at the other broker. If it is empty, none is sent, except that the \
             Azure profiles derive one from client_id.",
            holds User;
        password_file: String = String::new(), Text,
            "The file that contains the password. The file must be readable only by its owner \
             (chmod 600).";
        sas_key_file: String = String::new(), Text,
            "For the profile \"azure-iot-hub\", the file with the device's key or connection \
             string. The gateway makes a SAS token from it for each connection. The file must be \
             readable only by its owner (chmod 600).";
        keep_alive_s: u16 = 60, Int(1, 65_535),
            "How often an idle connection is tested. The connection is given up if no answer comes \
             within the same time, or within 30 seconds if that is shorter.";
        clean_session: bool = false, Bool,
            "With false, the other broker keeps incoming messages for this uplink while the link \
             is down. With true, it keeps nothing. Outgoing messages wait in the gateway's log in \
             both cases.";
        session_expiry_s: Option<u32> = None, Int(1, 4_294_967_295),
            "How long an MQTT 5 broker is asked to keep the session while the link is \
             down.", unset "604800";
        try_private: Option<bool> = None, Bool,
            "With true, an MQTT 3.1.1 uplink that has uplink.in sections announces itself as a \
             bridge, as Mosquitto does. The broker then keeps the retain flag, and does not send \
             the uplink's own messages back. If the broker refuses this, the uplink connects as an \
             ordinary client.",
            unset "true";
        in_flight_max: Option<u16> = None, Int(1, 10_000),
            "The number of messages that may be waiting for their PUBACK. An MQTT 5 broker may \
             allow fewer. If you leave this key out, MQTT 3.1.1 uses 20.", unset "100";
        messages_per_s_max: Option<u64> = None, Int(0, 10_000_000),
            "The number of messages that may be sent in a second. 0 means no limit.", unset "0";
        #[serde(with = "settings::size")]
        bytes_per_s_max: Option<u64> = None, BytesAuto(0, TIB),
            "The number of bytes that may be sent in a second. 0 means no limit. \"auto\" takes \
             the limit of the profile, if there is one.";
        #[serde(with = "settings::size")]
        packet_bytes_max: Option<u64> = None, BytesAuto(0, 256 * MIB),
            "A message above this size is not sent, and becomes a dead letter. With 0, only the \
             limit that an MQTT 5 broker announces applies. \"auto\" takes the limit of the \
             profile, or 0 if there is none.";
        topic_levels_max: Option<u16> = None, Int(0, 65_535),
            "A message becomes a dead letter if its MQTT topic at the other broker would have more \
             levels than this. For example, a/b/c has three. 0 means no limit.",
            unset "0";
        topic_bytes_max: Option<u16> = None, Int(0, 65_535),
            "A message becomes a dead letter if its MQTT topic at the other broker would be longer \
             than this. 0 means no limit.", unset "0";
        retain: Option<bool> = None, Bool,
            "With false, messages are sent without their retain flag. Use that for a broker that \
             refuses retained messages.",
            unset "true";
        relay: bool = false, Bool,
            "With true, this uplink also sends the messages that other MQTT uplinks have brought \
             in. A message is never sent back over the uplink that brought it.";
        state_topic: String = String::new(), Text,
            "An MQTT topic that has a retained 1 while the uplink is connected, and 0 while it is \
             not. It is published both here and at the other broker, and may contain {site}. If it \
             is empty, no state is published.";
        state_local_only: Option<bool> = None, Bool,
            "With true, state_topic is published only at the gateway. Use that for a broker that \
             refuses wills.",
            unset "false";
        status_topic: String = String::new(), Text,
            "The MQTT topic at the other broker on which this site retains its status for \
             edge-broker fleet, such as \"edge-status/{site}\". If it is empty, no status is sent.";
        status_interval_s: u64 = 300, Int(1, 86_400),
            "How often the site sends its status. It also sends it whenever its alarms change.";
    } with retries {
        ..
        /// `[uplink.tls]`.
        tls: UpstreamTls = UpstreamTls::default();
        ..
        /// The `[[uplink.out]]` sections. Without any of these or of `in`, everything is sent.
        out: Vec<OutConfig> = Vec::new();
        ..
        /// The `[[uplink.in]]` sections.
        r#in: Vec<InConfig> = Vec::new();
    }
}

uplink::tls_settings! {
    /// `[uplink.tls]` of an MQTT uplink. It applies to the addresses with `mqtts://` or `wss://`.
    pub struct UpstreamTls with files {
        server_name: String = String::new(), Text,
            "The name that the broker's certificate must have. If it is empty, the host name in \
             the URL is expected.";
        alpn: String = String::new(), Text,
            "The protocol to ask for with ALPN. If it is empty, none is asked for, except that the \
             profile \"aws-iot\" asks for x-amzn-mqtt-ca on port 443.";
        pinned_cert_file: String = String::new(), Text,
            "A PEM file with the brokers' own certificates, to use instead of ca_file. Only their \
             public keys are compared, and the issuer, name and dates are not checked.";
        legacy_certificates: bool = false, Bool,
            "With true, the broker's certificate may be of X.509 version 1, or may have the \
             broker's name only as its common name. This needs ca_file.";
    }
}

settings::settings! {
    /// One `[[uplink.out]]` section: messages that go to the broker.
    pub struct OutConfig {
        filter: String = "#".into(), Text,
            "A message is sent if its MQTT topic at the gateway matches local_prefix followed by \
             this filter. The first uplink.out section that matches is used. If the filter is \
             empty, only the topic local_prefix itself matches.";
        local_prefix: String = String::new(), Text,
            "This prefix is removed from the MQTT topic before a message is sent. It may contain \
             {site}.";
        remote_prefix: String = String::new(), Text,
            "This prefix is added to the MQTT topic at the other broker. It may contain {site}.";
        remote_topic: String = String::new(), Text,
            "The whole MQTT topic at the other broker, to use instead of remote_prefix. {1} stands \
             for what the filter's first wildcard matched, and {2} for what the second matched. It \
             may also contain {mqtt_topic}, {site} and {client}.";
        qos: u8 = 1, Int(0, 1),
            "The QoS at which messages are sent. With 1, they arrive at least once. With 0, those \
             that are in flight when the link fails are lost.";
        age_s_max: u64 = 0, Int(0, 2_592_000),
            "A message that is older than this is not sent, and is counted as expired. Use it for \
             commands that must not arrive late. The newest retained message of an MQTT topic is \
             always sent. 0 means no limit.";
        qos0_age_s_max: u64 = 0, Int(0, 2_592_000),
            "This replaces age_s_max for messages that were published at QoS 0, which Mosquitto \
             does not queue. With 0, age_s_max applies to them too.";
        content_type: String = String::new(), Text,
            "The content type for messages that have none, such as \"application/json\". It needs \
             MQTT 5 or the profile \"azure-iot-hub\".";
        content_encoding: String = String::new(), Text,
            "For the profile \"azure-iot-hub\", the encoding of the payload: \"utf-8\", \"utf-16\" \
             or \"utf-32\". The hub's routes can read a payload only if it has both a content type \
             and an encoding. If it is empty, only an encoding that the message itself names is \
             sent.";
    }
}

settings::settings! {
    /// One `[[uplink.in]]` section: messages that come from the broker.
    pub struct InConfig {
        filter: String = "#".into(), Text,
            "The uplink subscribes to remote_prefix followed by this filter. The first uplink.in \
             section that matches a message is used. If the filter is empty, it subscribes to the \
             topic remote_prefix itself. For a shared subscription, begin remote_prefix or the \
             filter with $share/GROUP/.";
        remote_prefix: String = String::new(), Text,
            "This prefix is removed from the MQTT topic of a message that comes in. It may contain \
             {site}.";
        local_prefix: String = String::new(), Text,
            "This prefix is added to the MQTT topic at the gateway. It may contain {site}.";
        qos: u8 = 1, Int(0, 1),
            "The QoS of the subscription. With 1, messages arrive at least once. With 0, the \
             broker need not keep messages while the link is down.";
    }
}

impl InConfig {
    /// Splits off the group of a shared subscription, and returns it with a copy of this section
    /// without `$share/GROUP/`. Incoming topics lack that prefix, so they are matched against the
    /// copy.
    pub(super) fn split_group(&self) -> (Option<&str>, InConfig) {
        let mut plain = self.clone();
        if let Some((group, rest)) = shared(&self.remote_prefix) {
            plain.remote_prefix = rest.into();
            (Some(group), plain)
        } else if let Some((group, rest)) = shared(&self.filter) {
            plain.filter = rest.into();
            (Some(group), plain)
        } else {
            (None, plain)
        }
    }
}

settings::choice! {
    /// A hosted service whose limits are known.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Profile {
        /// Any other broker.
        None = "",
        /// AWS IoT Core.
        AwsIot = "aws-iot",
        /// Azure IoT Hub.
        AzureIotHub = "azure-iot-hub",
        /// The MQTT broker of Azure Event Grid.
        AzureEventGrid = "azure-event-grid",
    }
}

settings::choice! {
    /// The version of MQTT that an uplink speaks.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum MqttVersion {
        /// MQTT 5 if the broker speaks it, else 3.1.1.
        Auto = "auto",
        /// Only MQTT 5.
        V5 = "5",
        /// Only MQTT 3.1.1.
        V311 = "3.1.1",
    }
}

/// Replaces `{site}` with the name of the site.
pub(super) fn with_site(text: &str, site: &str) -> String {
    text.replace("{site}", site)
}
