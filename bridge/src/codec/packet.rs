//! MQTT packets as the rest of the package sees them: parsed, checked, free of wire details.
//!
//! Texts are `Bytes` that were proven to be UTF-8 without NUL; they are slices of what was read.

use bytes::Bytes;

/// Protocol version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1. It has the packets of 3.1.1, with fewer rules for their flags.
    V3,
    /// MQTT 3.1.1.
    V4,
    /// MQTT 5.0.
    V5,
}

/// Quality of service, by the names of the standard.
#[allow(clippy::enum_variant_names)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum QoS {
    /// 0
    #[default]
    AtMostOnce,
    /// 1
    AtLeastOnce,
    /// 2
    ExactlyOnce,
}

impl QoS {
    /// From the two bits on the wire.
    pub fn from_bits(bits: u8) -> Option<QoS> {
        match bits {
            0 => Some(QoS::AtMostOnce),
            1 => Some(QoS::AtLeastOnce),
            2 => Some(QoS::ExactlyOnce),
            _ => None,
        }
    }
}

/// A reason code of MQTT 5; what 3.1.1 makes of it is the encoder's business.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Reason(pub u8);

impl std::fmt::Debug for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "0x{:02X}", self.0)
    }
}

/// The codes this door uses, by their names in the standard.
#[allow(missing_docs)]
impl Reason {
    pub const SUCCESS: Reason = Reason(0x00);
    pub const NO_SUBSCRIPTION_EXISTED: Reason = Reason(0x11);
    pub const UNSPECIFIED: Reason = Reason(0x80);
    pub const MALFORMED: Reason = Reason(0x81);
    pub const PROTOCOL_ERROR: Reason = Reason(0x82);
    pub const IMPLEMENTATION_SPECIFIC: Reason = Reason(0x83);
    pub const UNSUPPORTED_VERSION: Reason = Reason(0x84);
    pub const CLIENT_ID_INVALID: Reason = Reason(0x85);
    pub const BAD_LOGIN: Reason = Reason(0x86);
    pub const NOT_AUTHORIZED: Reason = Reason(0x87);
    pub const SERVER_UNAVAILABLE: Reason = Reason(0x88);
    pub const SERVER_BUSY: Reason = Reason(0x89);
    pub const SERVER_SHUTTING_DOWN: Reason = Reason(0x8B);
    pub const BAD_AUTHENTICATION_METHOD: Reason = Reason(0x8C);
    pub const KEEP_ALIVE_TIMEOUT: Reason = Reason(0x8D);
    pub const TAKEN_OVER: Reason = Reason(0x8E);
    pub const TOPIC_FILTER_INVALID: Reason = Reason(0x8F);
    pub const TOPIC_NAME_INVALID: Reason = Reason(0x90);
    pub const RECEIVE_MAXIMUM_EXCEEDED: Reason = Reason(0x93);
    pub const TOPIC_ALIAS_INVALID: Reason = Reason(0x94);
    pub const PACKET_ID_NOT_FOUND: Reason = Reason(0x92);
    pub const PACKET_TOO_LARGE: Reason = Reason(0x95);
    pub const RATE_TOO_HIGH: Reason = Reason(0x96);
    pub const QUOTA_EXCEEDED: Reason = Reason(0x97);
    pub const ADMINISTRATIVE_ACTION: Reason = Reason(0x98);
    pub const PAYLOAD_FORMAT_INVALID: Reason = Reason(0x99);
    pub const RETAIN_NOT_SUPPORTED: Reason = Reason(0x9A);
    pub const QOS_NOT_SUPPORTED: Reason = Reason(0x9B);
    pub const SHARED_NOT_SUPPORTED: Reason = Reason(0x9E);
}

impl Reason {
    /// Whether the reason code is a refusal.
    pub const fn is_error(self) -> bool {
        self.0 >= 0x80
    }
}

/// A setting that refuses something, for the log and for `status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The key of the setting, such as `mqtt.packet_bytes_max`.
    pub key: &'static str,
    /// The number that came and the largest that is allowed, where the setting is a number.
    pub numbers: Option<(usize, usize)>,
}

impl Limit {
    /// A setting that is no number, or whose number says nothing here.
    pub const fn of(key: &'static str) -> Limit {
        Limit { key, numbers: None }
    }

    /// More came than the setting allows.
    pub const fn passed(key: &'static str, came: usize, allowed: usize) -> Limit {
        Limit {
            key,
            numbers: Some((came, allowed)),
        }
    }
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.numbers {
            Some((came, allowed)) => write!(f, "{came}, {} is {allowed}", self.key),
            None => write!(f, "see {}", self.key),
        }
    }
}

/// A mistake of a client: closes its connection, in MQTT 5 with this reason code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The code for CONNACK or DISCONNECT.
    pub reason: Reason,
    /// A description for the log.
    pub what: &'static str,
    /// The setting that decided it, where one did.
    pub limit: Option<Limit>,
}

impl Violation {
    /// A violation that no setting decided.
    pub const fn new(reason: Reason, what: &'static str) -> Violation {
        Violation {
            reason,
            what,
            limit: None,
        }
    }

    /// The bytes are no MQTT packet.
    pub const fn malformed(what: &'static str) -> Violation {
        Violation::new(Reason::MALFORMED, what)
    }

    /// The packet is right and more than this server takes.
    pub const fn quota(what: &'static str) -> Violation {
        Violation::new(Reason::QUOTA_EXCEEDED, what)
    }

    /// The packet is well formed and not allowed (there).
    pub const fn protocol(what: &'static str) -> Violation {
        Violation::new(Reason::PROTOCOL_ERROR, what)
    }

    /// Adds the setting that caused the violation.
    pub const fn by(self, limit: Limit) -> Violation {
        Violation {
            limit: Some(limit),
            ..self
        }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.what)?;
        match &self.limit {
            Some(limit) => write!(f, ": {limit}"),
            None => Ok(()),
        }
    }
}

/// A packet that a client sends after its CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A message.
    Publish(Publish),
    /// Answers to our messages and to our PUBREC; the reason is MQTT 5's.
    PubAck(u16, Reason),
    /// QoS 2, from us to the client.
    PubRec(u16, Reason),
    /// QoS 2, from the client to us.
    PubRel(u16),
    /// QoS 2, from us to the client.
    PubComp(u16),
    /// Filters to add.
    Subscribe(Subscribe),
    /// Filters to remove.
    Unsubscribe {
        /// Packet id.
        pkid: u16,
        /// Filters as they came.
        filters: Vec<Bytes>,
    },
    /// Keep-alive.
    PingReq,
    /// Good-bye.
    Disconnect {
        /// 0x04 asks for the will to be sent.
        reason: Reason,
        /// Session expiry, where the client changes it.
        session_expiry_s: Option<u32>,
    },
}

/// CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// Decides how everything after is read and written.
    pub version: Version,
    /// A broker that forwards for others: its messages do not come back to it, and those it gets
    /// keep their retain flag. MQTT 5 has subscription options for both.
    pub is_bridge: bool,
    /// An empty value means that the server assigns one.
    pub client_id: Bytes,
    /// Clean session, or clean start.
    pub clean: bool,
    /// Seconds. 0 means none.
    pub keep_alive_s: u16,
    /// The will.
    pub will: Option<Will>,
    /// User name; an empty one counts as none.
    pub user: Option<Bytes>,
    /// Password, any bytes.
    pub password: Option<Bytes>,
    /// MQTT 5 properties, with their defaults.
    pub properties: ConnectProperties,
}

/// MQTT 5 properties of CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectProperties {
    /// 0 means that the session ends with the connection.
    pub session_expiry_s: u32,
    /// How many QoS 1 messages may be in flight to the client.
    pub receive_maximum: u16,
    /// The largest packet the client takes. `None` means any.
    pub packet_bytes_max: Option<u32>,
    /// Whether the client asks for more than a code in acknowledgements. The standard takes `None`
    /// for yes, but clients that check PUBACK by its length take that for a mistake.
    pub problem_information: Option<bool>,
    /// Topic aliases that it takes.
    pub topic_alias_max: u16,
    /// Asks for enhanced authentication.
    pub authentication_method: bool,
}

impl Default for ConnectProperties {
    fn default() -> Self {
        ConnectProperties {
            session_expiry_s: 0,
            receive_maximum: u16::MAX,
            packet_bytes_max: None,
            problem_information: None,
            topic_alias_max: 0,
            authentication_method: false,
        }
    }
}

/// The message a client leaves for the case that it vanishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// The will is sent so many seconds after the connection ended, or when the session ends.
    pub delay_s: u32,
    /// The message itself.
    pub publish: Publish,
    /// The user who left it, once the client is logged in. Version 0.2 did not store that.
    pub owner: Option<door::accounts::Identity>,
}

/// PUBLISH, in both directions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publish {
    /// Sent before.
    pub dup: bool,
    /// Quality of service.
    pub qos: QoS,
    /// Keep as the topic's last message.
    pub retain: bool,
    /// Packet id; 0 at QoS 0.
    pub pkid: u16,
    /// Topic; empty where an alias stands for it.
    pub topic: Bytes,
    /// Payload.
    pub payload: Bytes,
    /// MQTT 5 properties, where there are any.
    pub properties: Option<Box<PublishProperties>>,
}

impl Publish {
    /// Returns a deep copy, because a slice of the read buffer would keep the whole buffer alive.
    pub fn unpinned(&self) -> Publish {
        let mut publish = Publish {
            topic: Bytes::copy_from_slice(&self.topic),
            payload: Bytes::copy_from_slice(&self.payload),
            properties: self.properties.clone(),
            ..*self
        };
        if let Some(properties) = &mut publish.properties {
            // The other texts are copies already.
            let data = properties.correlation_data.take();
            properties.correlation_data = data.map(|data| Bytes::copy_from_slice(&data));
        }
        publish
    }

    /// Memory that it takes beside its own struct.
    pub fn bytes(&self) -> usize {
        let properties = self.properties.as_deref();
        self.topic.len() + self.payload.len() + properties.map_or(0, PublishProperties::bytes)
    }
}

/// MQTT 5 properties of PUBLISH and of a will.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PublishProperties {
    /// A value of 1 means that the payload is UTF-8.
    pub payload_format: Option<u8>,
    /// Seconds after which it is worth nothing.
    pub expiry_s: Option<u32>,
    /// Stands for the topic.
    pub topic_alias: Option<u16>,
    /// The topic for an answer.
    pub response_topic: Option<Bytes>,
    /// Tells the client which request an answer belongs to.
    pub correlation_data: Option<Bytes>,
    /// MIME type, usually.
    pub content_type: Option<Bytes>,
    /// Pairs as they came, duplicates kept.
    pub user: Vec<(Bytes, Bytes)>,
    /// Towards subscribers: which of their subscriptions matched.
    pub subscription_ids: Vec<u32>,
}

impl PublishProperties {
    fn bytes(&self) -> usize {
        let texts = [
            &self.response_topic,
            &self.correlation_data,
            &self.content_type,
        ];
        let texts: usize = texts.into_iter().flatten().map(Bytes::len).sum();
        let pair =
            |(name, value): &(Bytes, Bytes)| size_of::<(Bytes, Bytes)>() + name.len() + value.len();
        size_of::<Self>() + texts + self.user.iter().map(pair).sum::<usize>()
    }
}

/// SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// Packet id.
    pub pkid: u16,
    /// Filters in order.
    pub filters: Vec<SubscribeFilter>,
    /// Comes back with each message.
    pub subscription_id: Option<u32>,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeFilter {
    /// The filter; its grammar is right, `$share/` included.
    pub filter: Bytes,
    /// The highest quality wanted.
    pub qos: QoS,
    /// Whether the client's own messages are left out.
    pub no_local: bool,
    /// Keep the retain flag of live messages.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
}

/// When a SUBSCRIBE brings retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainHandling {
    /// Each time.
    #[default]
    Always,
    /// When the subscription is new.
    IfNew,
    /// Never.
    Never,
}

/// A packet of the server, PUBLISH excepted (`codec::encode_publish`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Answer to CONNECT.
    ConnAck(ConnAck),
    /// Answer to PUBLISH at QoS 1.
    PubAck(u16, Reason, Vec<(String, String)>),
    /// Answer to PUBLISH at QoS 2.
    PubRec(u16, Reason),
    /// Answer to PUBREC.
    PubRel(u16, Reason),
    /// Answer to PUBREL.
    PubComp(u16, Reason),
    /// The answer to SUBSCRIBE, with one code per filter. Codes 0 to 2 grant the subscription.
    SubAck(u16, Vec<Reason>),
    /// Answer to UNSUBSCRIBE: one code per filter.
    UnsubAck(u16, Vec<Reason>),
    /// Answer to PINGREQ.
    PingResp,
    /// MQTT 5 only; in 3.1.1 the connection just closes.
    Disconnect(Reason),
}

/// CONNACK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnAck {
    /// 0 means that the client is accepted.
    pub reason: Reason,
    /// The client has a session here.
    pub session_present: bool,
    /// Limits that MQTT 5 clients are told; `None` with a refusal.
    pub granted: Option<Granted>,
}

/// Limits of a session, announced in MQTT 5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Receive maximum of the server.
    pub receive_maximum: u16,
    /// The largest packet it takes.
    pub packet_bytes_max: u32,
    /// Topic aliases it keeps.
    pub topic_alias_max: u16,
    /// The id it gave, where the client had none.
    pub assigned_client_id: Option<String>,
    /// How long the session is kept, where that is not what the client asked for.
    pub session_expiry_s: Option<u32>,
    /// The keep-alive, where that is not the client's.
    pub keep_alive_s: Option<u16>,
}
