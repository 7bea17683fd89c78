//! Settings of the MQTT door: `[mqtt]` and `[[mqtt.listener]]`.
//!
//! The tables below are the only definition of these settings, and drive the parsing and validation
//! of the configuration file. Combinations of keys are checked in [`BridgeConfig::problems`],
//! before any socket is bound.

mod listener;
mod realms;

use std::sync::Arc;

use door::accounts::Accounts;
use door::pki::TlsVersion;
use door::{Anonymous, ClientCertificate, ClientIdentity};
use routes::RouteConfig;

/// The configuration that the MQTT door starts with.
#[derive(Clone, Debug)]
pub struct BridgeConfig {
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
}

impl Default for BridgeConfig {
    fn default() -> Self {
        BridgeConfig {
            site_name: String::new(),
            mqtt: MqttConfig::default(),
            routes: Vec::new(),
            accounts: Arc::default(),
            log_repeat_s: 60,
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
            "most clients connected at the same time";
        pre_auth_max: usize = 1000, Int(1, 100_000),
            "connections of one listener without a CONNECT yet; the next ones wait, and silent \
             ones make room";
        connect_timeout_s: u64 = 5, Int(1, 300),
            "a new connection must send its CONNECT within this time, and be done with TLS before";
        connects_per_s_max: u64 = 100, Int(0, 1_000_000),
            "new connections from one address in a second, and fifty times as many at once: a \
             whole plant may come back from a power cut; 0 = no limit. Programs on this machine \
             have none";
        connections_per_address_max: usize = 0, Int(0, 1_000_000),
            "open connections of one address; 0 = no limit: all clients behind one router share \
             its address. Programs on this machine have none";
        #[serde(with = "settings::size")]
        packet_bytes_max: usize = 2_000_000, Bytes(KIB, 8_000_000),
            "largest packet; MQTT 5 clients are told";
        in_flight_max: u16 = 64, Int(1, 65_535),
            "unacknowledged messages of one client; MQTT 5 clients are told";
        #[serde(with = "settings::size")]
        subscription_bytes_max: usize = 256 << 10, Bytes(KIB, 64 * MIB),
            "memory for the filters that one client subscribes to";
        subscriptions_max: usize = 0, Int(0, 1_000_000),
            "filters that one client may subscribe to; 0 = only subscription_bytes_max counts";
        topic_levels_max: usize = 64, Int(1, 1024),
            "levels of a topic or filter; a/b/c has three";
        #[serde(with = "settings::size")]
        retained_index_bytes_max: usize = 64 << 20, Bytes(64 * KIB, 256 * MIB),
            "memory for the names of topics with a retained message; when it is full, one more is \
             refused (MQTT 5), or delivered but not kept";
        messages_per_s_max: u64 = 0, Int(0, 10_000_000),
            "messages that one client may send in a second, beyond that its socket waits; 0 = no \
             limit";
        bytes_per_s_max: u64 = 0, Int(0, 10_000_000_000),
            "the same in bytes";
        keep_alive_s_max: u16 = u16::MAX, Int(1, 65_535),
            "longest keep-alive; MQTT 5 clients that want a longer one, or none, are told this";
        session_expiry_s_max: u32 = 604_800, Int(0, 4_294_967_295),
            "a session is kept so long without its client, those of MQTT 3.1.1 always; 0 = none is \
             kept";
        sessions_max: usize = 100_000, Int(1, 10_000_000),
            "sessions that are kept; one more ends the one whose client is away the longest";
        session_messages_max: u64 = 1_000_000, Int(1, 1_000_000_000),
            "messages that wait for an offline client; then the oldest go. They are in the log \
             only once, however many clients they wait for";
        #[serde(with = "settings::size")]
        session_bytes_max: usize = 1 << 30, Bytes(64 * KIB, 2 * GIB - 1),
            "the same in bytes";
        sys_interval_s: u64 = 10, Int(0, 86_400),
            "the figures under $SYS/broker/ come so often, by the names that Mosquitto gives them; \
             0 = off";
        hold_s_max: u64 = 60, Int(1, 3600),
            "MQTT 3.1.1 cannot say \"not now\": while there is no room, a message waits at most \
             this long for its PUBACK. The connection is closed then, or as soon as there is \
             space, so that the client sends it again. A will waits as long";
        will_after_s: u64 = 30, Int(1, 86_400),
            "another gateway of the site that gives no sign of life for so long is gone: the one \
             that leads sends the wills of its clients, but for those that came back elsewhere";
        presence_topic: String = String::new(), Text,
            "a retained message there says of each client whether it is online, as \
             \"presence/{client}\"; {site} may stand in it, too; \"\" = off";
        presence_delay_s: u64 = 5, Int(0, 86_400),
            "a client that is back within this time causes no message";
        presence_clients: Vec<String> = vec!["*".into()], Texts,
            "ids of the clients that have presence; * = any characters. Those that the gateway \
             assigned have none";
        presence_keep_s: u64 = 604_800, Int(1, 4_294_967_295),
            "the message of a client that is offline is cleared after this time";
        presence_offline_max: usize = 10_000, Int(1, 1_000_000),
            "offline clients of this gateway that keep their messages; then the oldest is cleared";
        password_file: String = String::new(), Text,
            "users in a file of mosquitto_passwd, beside those of edge-broker user; \"\" = none";
        acl_file: String = String::new(), Text,
            "rights in an acl_file of Mosquitto; who has none there, and none by edge-broker user, \
             may do nothing; \"\" = none";
        acl_slashes_in_names: bool = false, Bool,
            "a user name or client id with / in a pattern of an acl_file: false = it is granted \
             nothing, as by Mosquitto 2.1 | true = it stands for several levels, as in 2.0";
        #[serde(with = "settings::text")]
        not_permitted: NotPermitted = NotPermitted::Refuse, Choice(NotPermitted::NAMES),
            "what a client may not do: refuse = it is told, in MQTT 3.1.1 by the end of its \
             connection | ignore = as Mosquitto: its messages are acknowledged and dropped, its \
             subscriptions are granted and bring nothing";
        bind_sessions_to_users: bool = false, Bool,
            "a persistent session belongs to its user: true = another user with the same client \
             id is refused | false = it takes the session, and what the first one loses is counted";
        puback_properties: bool = false, Bool,
            "the edge-… properties in an MQTT 5 PUBACK say where the message is: false = for \
             clients that ask for problem information | true = for all that do not decline it";
        refuse_control_characters: bool = false, Bool,
            "a message with control characters or noncharacters in its topic: false = it is stored \
             and forwarded, but withheld from MQTT subscribers | true = it is refused, as by \
             Mosquitto, also for such characters in its properties";
        withhold_misrouted: bool = false, Bool,
            "a record of a Kafka client whose header mqtt.topic is routed to another topic here, \
             such as the output of a stream job: false = it is an MQTT message | true = it is \
             counted, and withheld from subscribers, devices and the MQTT bridge";
        withhold_copies: bool = false, Bool,
            "true = withhold such a record if it is a consumer's copy of a message, with \
             mqtt.client_id and without edge-src; leave it off at a gateway that is central";
        ..
        /// The `[[mqtt.listener]]` sections.
        listener: Vec<ListenerConfig> = vec![ListenerConfig::default()];
    }
}

settings::listener! {
    /// One `[[mqtt.listener]]` section.
    pub struct ListenerConfig {
        address: String = "localhost:1883".into(), Address,
            "localhost = this machine only; \":1883\" = every address it has; customary are :8883 \
             with TLS, :9001 with websocket, :8884 with both";
        socket: String = String::new(), Text,
            r#"path of a Unix socket, which then takes the place of the address; "" = none"#;
        socket_mode: String = "0660".into(), Text,
            "mode of its file: 0660 = for programs of the gateway's user and group, 0666 = for all \
             on this machine";
        websocket: bool = false, Bool,
            "speak MQTT over WebSocket, as browsers do";
        http: bool = false, Bool,
            "speak HTTP instead: /publish/TOPIC and /retained/TOPIC";
        cert_file: String = String::new(), Text,
            "certificate of this gateway (PEM); \"\" = no TLS. edge-broker certificate makes one. \
             A new file counts without a restart";
    } with TLS of "mqtt.listener" {
        #[serde(with = "settings::text")]
        allow_anonymous: Anonymous = Anonymous::Loopback, Choice(Anonymous::NAMES),
            "clients without a user name may connect: loopback = from this machine | yes = from \
             everywhere | no = not at all";
        password_file: String = String::new(), Text,
            "the users of this listener, in the place of mqtt.password_file; \"\" = that file, \
             \"none\" = no file";
        acl_file: String = String::new(), Text,
            "the rights at this listener, in the place of mqtt.acl_file; \"\" = that file, \
             \"none\" = no file";
        trust_user_names: bool = false, Bool,
            "true = where allow_anonymous lets a client in, it has the rights in the acl_file of \
             any name that it gives and that is no user's, as in Mosquitto without passwords";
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

impl Eq for MqttConfig {}
impl Eq for ListenerConfig {}
