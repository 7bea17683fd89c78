//! Settings of the MQTT door: `[mqtt]` and `[[mqtt.listener]]`.
//!
//! The tables below are the only definition of these settings, and drive the parsing and validation
//! of the configuration file. Combinations of keys are checked in [`BrokerConfig::problems`],
//! before any socket is bound.

mod listener;
mod realms;

use std::sync::Arc;

use base::pki::TlsVersion;
use door::accounts::Accounts;
use door::{Anonymous, ClientCertificate, ClientIdentity};
use routes::RouteConfig;

/// The configuration that the MQTT door starts with.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// Name of the site: what `{site}` stands for in templates.
    pub site_name: String,
    /// The `[mqtt]` section.
    pub mqtt: MqttConfig,
    /// The `[[route]]` sections in order. The door appends the built-in default route.
    pub routes: Vec<RouteConfig>,
    /// The users that may connect, and their rights.
    pub accounts: Arc<Accounts>,
    /// `log.repeat_s`: the minimum seconds between log messages about the same refusal of one
    /// client. 0 logs every refusal.
    pub log_repeat_s: u64,
    /// Whether copies are withheld in a batch without a verdict, such as one from before log level
    /// 11. Every version does that if the file says `mqtt.withhold_copies = true`.
    pub withholds_unjudged_copies: bool,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        BrokerConfig {
            site_name: String::new(),
            mqtt: MqttConfig::default(),
            routes: Vec::new(),
            accounts: Arc::default(),
            log_repeat_s: 60,
            withholds_unjudged_copies: false,
        }
    }
}

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const GIB: i64 = 1 << 30;

settings::settings! {
    /// The `[mqtt]` section.
    pub struct MqttConfig {
        connections_max: usize = 10_000, Int(1, 1_000_000),
            "The number of clients that may be connected at the same time.";
        pre_auth_max: usize = 1000, Int(1, 100_000),
            "The number of connections to one listener that have not sent their CONNECT yet. At \
             this limit, new connections wait, and silent ones are closed to make room.";
        connect_timeout_s: u64 = 5, Int(1, 300),
            "A new connection must finish its TLS handshake and send its CONNECT within this time.";
        connects_per_s_max: u64 = 100, Int(0, 1_000_000),
            "The number of connections that one address may open in a second. A burst of fifty \
             times as many is allowed, so that a whole plant can reconnect after a power cut. 0 \
             means no limit. Programs on this machine are never limited.";
        connections_per_address_max: usize = 0, Int(0, 1_000_000),
            "The number of connections that one address may have open. Note that all clients \
             behind a router share its address. 0 means no limit. Programs on this machine are \
             never limited.";
        #[serde(with = "settings::size")]
        packet_bytes_max: usize = 2_000_000, Bytes(KIB, 8_000_000),
            "The largest packet that a client may send. MQTT 5 clients get this value as Maximum \
             Packet Size.";
        in_flight_max: u16 = 64, Int(1, 65_535),
            "The number of messages that a client may send before it has to wait for an \
             acknowledgement. MQTT 5 clients get this value as Receive Maximum.";
        #[serde(with = "settings::size")]
        subscription_bytes_max: usize = 256 << 10, Bytes(KIB, 64 * MIB),
            "The memory that the subscriptions of one client may take.";
        subscriptions_max: usize = 0, Int(0, 1_000_000),
            "The number of filters that one client may subscribe to. With 0, only \
             subscription_bytes_max limits them.";
        topic_levels_max: usize = 64, Int(1, 1024),
            "The number of levels that an MQTT topic or a filter may have. For example, a/b/c has \
             three.";
        #[serde(with = "settings::size")]
        retained_index_bytes_max: usize = 64 << 20, Bytes(64 * KIB, 256 * MIB),
            "The memory for the names of the MQTT topics that have a retained message. When it is \
             full, a retained message on a further topic is refused if it comes from an MQTT 5 \
             client. From other clients, it is delivered but not retained.";
        messages_per_s_max: u64 = 0, Int(0, 10_000_000),
            "The number of messages that one client may send in a second. A faster client is \
             slowed down, because the gateway pauses reading from it. 0 means no limit.";
        bytes_per_s_max: u64 = 0, Int(0, 10_000_000_000),
            "The number of bytes that one client may send in a second. A faster client is slowed \
             down. 0 means no limit.";
        keep_alive_s_max: u16 = u16::MAX, Int(1, 65_535),
            "The longest keep-alive interval. An MQTT 5 client that asks for a longer one, or for \
             none, is told to use this one.";
        session_expiry_s_max: u32 = 604_800, Int(0, 4_294_967_295),
            "The longest time that a persistent session is kept after its client has disconnected. \
             MQTT 3.1.1 sessions are always kept for this long. With 0, no session is kept.";
        sessions_max: usize = 100_000, Int(1, 10_000_000),
            "The number of sessions that are kept. To make room for a new one, the gateway ends \
             the session whose client has been offline the longest.";
        session_messages_max: u64 = 1_000_000, Int(1, 1_000_000_000),
            "The number of messages that may wait for one offline client. Above it, the client \
             loses the oldest ones. A message is stored only once, however many clients it waits \
             for.";
        #[serde(with = "settings::size")]
        session_bytes_max: usize = 1 << 30, Bytes(64 * KIB, 2 * GIB - 1),
            "The total size of the messages that may wait for one offline client. Above it, the \
             client loses the oldest ones.";
        sys_interval_s: u64 = 10, Int(0, 86_400),
            "How often the statistics under $SYS/broker/ are published. They have the same names \
             as in Mosquitto. 0 turns them off.";
        hold_s_max: u64 = 60, Int(1, 3600),
            "MQTT 3.1.1 has no way to refuse a message, so the gateway withholds the PUBACK while \
             the log is full. After this time, or as soon as there is room again, it closes the \
             connection, which makes the client send the message again. A will also waits this \
             long for room.";
        #[serde(with = "settings::text")]
        when_disk_fails: WhenDiskFails = WhenDiskFails::Wait, Choice(WhenDiskFails::NAMES),
            "What a single gateway does while its disk is full, read-only or failing. With \
             \"wait\", it acknowledges no message. With \"deliver\", it acknowledges QoS 1 \
             messages and delivers them to the connected subscribers without storing them. Rules \
             pause in both cases.";
        will_after_s: u64 = 30, Int(1, 86_400),
            "If a gateway of the site has been silent for this long, the leader publishes the \
             wills of that gateway's clients. It leaves out the clients that have reconnected to \
             another gateway.";
        presence_topic: String = String::new(), Text,
            "The MQTT topic on which the gateway retains, for each client, whether it is online. \
             An example is \"presence/{client}\", and {site} may be used too. If it is empty, \
             presence is off.";
        presence_delay_s: u64 = 5, Int(0, 86_400),
            "A client that reconnects within this time is not reported as offline.";
        presence_clients: Vec<String> = vec!["*".into()], Texts,
            "The ids of the clients whose presence is published, where * matches any characters. A \
             client whose id was assigned by the gateway is never included.";
        presence_keep_s: u64 = 604_800, Int(1, 4_294_967_295),
            "The presence message of a client is cleared once the client has been offline for this \
             long.";
        presence_offline_max: usize = 10_000, Int(1, 1_000_000),
            "The number of this gateway's offline clients whose presence messages are kept. Above \
             it, the oldest message is cleared.";
        password_file: String = String::new(), Text,
            "The path of a password file made by mosquitto_passwd. Its users can log in, as well \
             as those created with edge-broker user. If it is empty, no file is read.";
        acl_file: String = String::new(), Text,
            "The path of an ACL file in Mosquitto's format. With such a file, a client may do only \
             what the file or edge-broker user allows it. If it is empty, no file is read.";
        acl_slashes_in_names: bool = false, Bool,
            "How the patterns of an ACL file treat a user name or client id that contains a slash. \
             With false, they grant it nothing, as in Mosquitto 2.1. With true, the name stands \
             for several topic levels, as in Mosquitto 2.0.";
        #[serde(with = "settings::text")]
        not_permitted: NotPermitted = NotPermitted::Refuse, Choice(NotPermitted::NAMES),
            "What happens when a client does something that it has no right to do. With \
             \"refuse\", the client gets an error, which in MQTT 3.1.1 can mean that it is \
             disconnected. With \"ignore\", the gateway behaves like Mosquitto: it acknowledges \
             the message and drops it, or grants the subscription and delivers nothing.";
        bind_sessions_to_users: bool = false, Bool,
            "What happens when a user connects with the client id of another user's persistent \
             session. With true, the connection is refused. With false, the new user takes over \
             the session, and the messages that the first user loses are counted.";
        puback_properties: bool = false, Bool,
            "An MQTT 5 PUBACK can carry edge-… properties that say where the message is stored. \
             With false, only clients that set Request Problem Information to 1 get them. With \
             true, clients that leave that property out get them too.";
        refuse_control_characters: bool = false, Bool,
            "What happens to a message whose MQTT topic contains control characters or Unicode \
             noncharacters. With false, it is stored and forwarded, but not delivered to MQTT \
             subscribers. With true, it is refused, as in Mosquitto, and so is a message with such \
             characters in its properties.";
        withhold_misrouted: bool = false, Bool,
            "A Kafka client's record is misrouted if the routes would put the MQTT topic in its \
             header mqtt.topic into a different topic. The output of a stream job often is. With \
             false, such a record is delivered like any MQTT message. With true, it is counted, \
             but not delivered to subscribers, devices or the MQTT bridge.";
        withhold_copies: bool = true, Bool,
            "With true, a misrouted record (see withhold_misrouted) is withheld if it is a Kafka \
             consumer's copy of an MQTT message. Such a copy has the header mqtt.client_id, but \
             not edge-src. What another gateway forwards is no copy.";
        ..
        /// The `[[mqtt.listener]]` sections.
        listener: Vec<ListenerConfig> = vec![ListenerConfig::default()];
    }
}

settings::listener! {
    /// One `[[mqtt.listener]]` section.
    pub struct ListenerConfig {
        address: String = "localhost:1883".into(), Address,
            "The address to listen on. \"localhost:1883\" accepts only clients on this machine, \
             and \":1883\" listens on all of its addresses. The usual ports are 8883 for TLS, 9001 \
             for WebSocket, and 8884 for WebSocket with TLS.";
        socket: String = String::new(), Text,
            "The path of a Unix socket to listen on instead of address. If it is empty, address is \
             used.";
        socket_mode: String = "0660".into(), Text,
            "The permissions of the Unix socket. \"0660\" admits programs that run as the \
             gateway's user or group, and \"0666\" admits all programs on this machine.";
        websocket: bool = false, Bool,
            "With true, this listener speaks MQTT over WebSocket, which browsers need.";
        http: bool = false, Bool,
            "With true, this listener speaks HTTP instead of MQTT, and serves /publish/TOPIC, \
             /retained/TOPIC, /history/FILTER and /last/FILTER.";
        read_origins: Vec<String> = Vec::new(), Texts,
            "The origins of the web pages that may read from this HTTP listener, such as \
             \"https://panel.example.com\". Such a page still needs a login, and cannot publish.";
        cert_file: String = String::new(), Text,
            "The PEM file with this gateway's certificate, which edge-broker certificate can make. \
             If it is empty, the listener does not use TLS. A renewed file is picked up without a \
             restart.";
    } with TLS of "mqtt.listener" {
        #[serde(with = "settings::text")]
        allow_anonymous: Anonymous = Anonymous::Auto, Choice(Anonymous::NAMES),
            "From where clients may connect without a user name. \"loopback\" means only from this \
             machine, \"yes\" from anywhere, and \"no\" from nowhere. \"auto\" is \"loopback\" \
             until a user or a password file exists, and then \"no\", unless the group anonymous \
             has been given rights.";
        password_file: String = String::new(), Text,
            "A password file that this listener uses instead of mqtt.password_file. If it is \
             empty, mqtt.password_file applies. With \"none\", the listener uses no file.";
        acl_file: String = String::new(), Text,
            "An ACL file that this listener uses instead of mqtt.acl_file. If it is empty, \
             mqtt.acl_file applies. With \"none\", the listener uses no file.";
        trust_user_names: bool = false, Bool,
            "With true, a client that allow_anonymous admits may give a user name without a \
             password, and gets the rights that the ACL file has for that name. Mosquitto does the \
             same when it has no password file. The name of an existing user cannot be claimed in \
             this way.";
    }
}

settings::choice! {
    /// Treatment of publishes and subscriptions that a client has no right to.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum NotPermitted {
        /// The refusal is reported to the client, as far as its MQTT version allows.
        Refuse = "refuse",
        /// The request is acknowledged but has no effect.
        Ignore = "ignore",
    }
}

settings::choice! {
    /// Treatment of QoS 1 messages and subscriptions while the disk takes nothing.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum WhenDiskFails {
        /// Nothing is acknowledged until it is stored.
        Wait = "wait",
        /// They are acknowledged, and take effect from memory.
        Deliver = "deliver",
    }
}

impl Eq for MqttConfig {}
impl Eq for ListenerConfig {}
