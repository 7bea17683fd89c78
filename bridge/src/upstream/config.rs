//! The settings of an `[[uplink]]` to an MQTT broker.
//!
//! These settings are defined only in the tables below. `problems` validates them in combination,
//! and `profile` supplies defaults for those that are omitted.

mod problems;

pub use self::problems::Problem;
use crate::codec::topic::shared;

const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;

settings::settings! {
    /// The MQTT keys of one `[[uplink]]` section.
    pub struct UpstreamConfig {
        mqtt: Vec<String> = Vec::new(), Texts,
            "the broker, as \"mqtts://broker.example.com:8883\", or \"wss://…/mqtt\" for a \
             WebSocket; mqtt:// and ws:// have no TLS; the addresses of a list are tried in turn",
            holds Address;
        #[serde(with = "settings::text")]
        profile: Profile = Profile::None, Choice(Profile::NAMES),
            "aws-iot | azure-iot-hub | azure-event-grid = the limits of that service are the \
             defaults of the keys below; \"\" = any other broker";
        client_id: String = "{site}".into(), Text,
            "client id at the broker, which no other site may use; {site} = site.name";
        #[serde(with = "settings::some_text")]
        version: Option<MqttVersion> = None, Choice(MqttVersion::NAMES),
            "auto = MQTT 5 if the broker speaks it, else 3.1.1 | 5 | 3.1.1, in which a broker may \
             acknowledge a message and drop it", unset "\"auto\"";
        user: String = String::new(), Text,
            "user name at the broker; \"\" = none, or the one that an Azure profile derives from \
             client_id",
            holds User;
        password_file: String = String::new(), Text,
            "file with the password; only its owner may read it (chmod 600)";
        sas_key_file: String = String::new(), Text,
            "for azure-iot-hub: file with the device's key or connection string (chmod 600); a SAS \
             token is made from it for each connection";
        keep_alive_s: u16 = 60, Int(1, 65_535),
            "an idle connection is tested this often; a dead one is given up after as long again, \
             and after 30 s at most";
        clean_session: bool = false, Bool,
            "false = the broker keeps messages for the in lines while the link is down | true = it \
             keeps nothing. Outgoing messages wait in the log either way";
        session_expiry_s: Option<u32> = None, Int(1, 4_294_967_295),
            "an MQTT 5 broker is asked to keep the session this long", unset "604800";
        try_private: Option<bool> = None, Bool,
            "with in lines and MQTT 3.1.1, connect as a bridge, as Mosquitto does: the broker then \
             sends no echoes and keeps the retain flag. If it refuses, plain 3.1.1 is used",
            unset "true";
        in_flight_max: Option<u16> = None, Int(1, 10_000),
            "messages that wait for their PUBACK; an MQTT 5 broker may allow fewer. Left out, it \
             is 20 with MQTT 3.1.1", unset "100";
        messages_per_s_max: Option<u64> = None, Int(0, 10_000_000),
            "most messages sent in a second; 0 = no limit", unset "0";
        #[serde(with = "settings::size")]
        bytes_per_s_max: Option<u64> = None, BytesAuto(0, TIB),
            "most bytes sent in a second; 0 = no limit; auto = as the profile says, else no limit";
        #[serde(with = "settings::size")]
        packet_bytes_max: Option<u64> = None, BytesAuto(0, 256 * MIB),
            "a larger message becomes a dead letter and is not sent; 0 = only the limit that an \
             MQTT 5 broker announces; auto = as the profile says, else 0";
        topic_levels_max: Option<u16> = None, Int(0, 65_535),
            "the same for the levels of its topic at the broker; a/b/c has three; 0 = no limit",
            unset "0";
        topic_bytes_max: Option<u16> = None, Int(0, 65_535),
            "the same for the length of that topic; 0 = no limit", unset "0";
        retain: Option<bool> = None, Bool,
            "false = messages are sent without their retain flag, for a broker that refuses it",
            unset "true";
        relay: bool = false, Bool,
            "also send the messages that other MQTT uplinks brought in; a message never goes back \
             by the uplink that brought it";
        state_topic: String = String::new(), Text,
            "topic with a retained 1 while the uplink is connected and 0 while it is not, both \
             here and at the broker; may contain {site}; \"\" = none";
        state_local_only: Option<bool> = None, Bool,
            "true = state_topic is published only here, for a broker that refuses wills",
            unset "false";
        status_topic: String = String::new(), Text,
            "topic at the broker with a retained report of this site for edge-broker fleet, as in \
             \"edge-status/{site}\"; \"\" = no reports";
        status_interval_s: u64 = 300, Int(1, 86_400),
            "the site reports this often, and when its alarms change";
        #[serde(with = "settings::number")]
        link_gb_per_month_max: f64 = 0.0, Number(0.0, 1_000_000.0),
            "sent and received; more only raises an alarm; 0 = no alarm";
        retry_ms_min: u64 = 250, Int(10, 60_000),
            "wait after the first failure";
        retry_ms_max: u64 = 30_000, Int(10, 3_600_000),
            "longest wait between tries; a sixth of it while nobody answers";
        proxy: String = String::new(), Text,
            "\"http://proxy.example.com:3128\" or \"socks5://…\", with USER@ before the host for a \
             login; \"\" = none, whatever the environment says",
            holds Address;
        proxy_password_file: String = String::new(), Text,
            "file with the password at the proxy; only its owner may read it (chmod 600)";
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
            r#"name in the certificate of the broker; "" = the host's name"#;
        alpn: String = String::new(), Text,
            "protocol to ask for by ALPN; \"\" = none, or x-amzn-mqtt-ca for aws-iot on port 443";
        pinned_cert_file: String = String::new(), Text,
            "in the place of ca_file: the certificates (PEM) of the brokers themselves. Only their \
             keys count, and no authority, name or date";
        legacy_certificates: bool = false, Bool,
            "with ca_file: also accept a certificate of X.509 version 1, and one that has the \
             broker's name only as its common name";
    }
}

settings::settings! {
    /// One `[[uplink.out]]` section: messages that go to the broker.
    pub struct OutConfig {
        filter: String = "#".into(), Text,
            "messages whose topic here matches local_prefix + filter are sent; the first line that \
             matches decides; \"\" = the one topic local_prefix";
        local_prefix: String = String::new(), Text,
            "is cut from the topic; may contain {site}";
        remote_prefix: String = String::new(), Text,
            "is put before the rest; may contain {site}";
        remote_topic: String = String::new(), Text,
            "instead of remote_prefix: the whole topic at the broker; {1} = what the first \
             wildcard matched, {2} the second; {mqtt_topic}; {site}; {client}";
        qos: u8 = 1, Int(0, 1),
            "1 = at least once | 0 = messages that are in flight when the link fails are lost";
        age_s_max: u64 = 0, Int(0, 2_592_000),
            "for commands: an older message is counted as expired and not sent, except the newest \
             retained one of its topic; 0 = no limit";
        content_type: String = String::new(), Text,
            "for messages that name none, as \"application/json\"; needs MQTT 5 or azure-iot-hub";
        content_encoding: String = String::new(), Text,
            "for azure-iot-hub, whose routes read a payload only with both: utf-8 | utf-16 | \
             utf-32; \"\" = only what the message says";
    }
}

settings::settings! {
    /// One `[[uplink.in]]` section: messages that come from the broker.
    pub struct InConfig {
        filter: String = "#".into(), Text,
            "the uplink subscribes to remote_prefix + filter; the first line that matches a \
             message decides; \"\" = the one topic remote_prefix; $share/GROUP/ before either of \
             the two = a shared subscription";
        remote_prefix: String = String::new(), Text,
            "is cut from the topic; may contain {site}";
        local_prefix: String = String::new(), Text,
            "is put before the rest; may contain {site}";
        qos: u8 = 1, Int(0, 1),
            "1 = at least once | 0 = the broker need not keep messages while the link is down";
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
    #[non_exhaustive]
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
    #[non_exhaustive]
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
