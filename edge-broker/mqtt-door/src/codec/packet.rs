//! MQTT packets as the rest of the package sees them: parsed, checked, free of wire details.
//!
//! Strings are `Bytes` slices of the read buffer that have been validated as UTF-8 without NUL.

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
    /// Converts the two QoS bits of the wire format.
    pub fn from_bits(bits: u8) -> Option<QoS> {
        match bits {
            0 => Some(QoS::AtMostOnce),
            1 => Some(QoS::AtLeastOnce),
            2 => Some(QoS::ExactlyOnce),
            _ => None,
        }
    }
}

/// An MQTT 5 reason code. The encoder translates it for 3.1.1 clients.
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

    /// Whether the reason code is a refusal.
    pub const fn is_error(self) -> bool {
        self.0 >= 0x80
    }
}

/// The setting that caused a refusal, as reported in log messages and by `status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The key of the setting, such as `mqtt.packet_bytes_max`.
    pub key: &'static str,
    /// The actual value and the allowed maximum, if the setting is numeric.
    pub numbers: Option<(usize, usize)>,
}

impl Limit {
    /// A limit that is not numeric, or whose value is not worth reporting.
    pub const fn of(key: &'static str) -> Limit {
        Limit { key, numbers: None }
    }

    /// A numeric limit that was exceeded.
    pub const fn passed(key: &'static str, actual: usize, allowed: usize) -> Limit {
        Limit {
            key,
            numbers: Some((actual, allowed)),
        }
    }
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.numbers {
            Some((actual, allowed)) => write!(f, "{actual}, {} is {allowed}", self.key),
            None => write!(f, "see {}", self.key),
        }
    }
}

/// A client error that closes the connection. An MQTT 5 client is sent the reason code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The code for CONNACK or DISCONNECT.
    pub reason: Reason,
    /// A description for the log.
    pub what: &'static str,
    /// The setting that caused the violation, if any.
    pub limit: Option<Limit>,
}

impl Violation {
    /// Creates a violation that is not caused by a setting.
    pub const fn new(reason: Reason, what: &'static str) -> Violation {
        Violation {
            reason,
            what,
            limit: None,
        }
    }

    /// The bytes are not a valid MQTT packet.
    pub const fn malformed(what: &'static str) -> Violation {
        Violation::new(Reason::MALFORMED, what)
    }

    /// The packet is valid but exceeds a limit of this server.
    pub const fn quota(what: &'static str) -> Violation {
        Violation::new(Reason::QUOTA_EXCEEDED, what)
    }

    /// The packet is well formed, but the protocol does not allow it here.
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
    /// Acknowledges a QoS 1 message that the server sent. Only MQTT 5 transmits the reason code.
    PubAck(u16, Reason),
    /// Acknowledges receipt of a QoS 2 message that the server sent.
    PubRec(u16, Reason),
    /// Releases a QoS 2 message that the client sent.
    PubRel(u16),
    /// Completes the delivery of a QoS 2 message that the server sent.
    PubComp(u16),
    /// Filters to add.
    Subscribe(Subscribe),
    /// Filters to remove.
    Unsubscribe {
        /// Packet id.
        pkid: u16,
        /// The filters as received.
        filters: Vec<Bytes>,
    },
    /// Keep-alive.
    PingReq,
    /// The client is closing the connection.
    Disconnect {
        /// 0x04 asks for the will to be sent.
        reason: Reason,
        /// The new session expiry, if the client changes it.
        session_expiry_s: Option<u32>,
    },
}

/// CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// The protocol version, which determines how all later packets are encoded.
    pub version: Version,
    /// Whether the client is a bridge from another broker. A bridge is not sent its own messages,
    /// and the messages it receives keep their retain flag. MQTT 5 has subscription options for
    /// both.
    pub is_bridge: bool,
    /// An empty value means that the server assigns one.
    pub client_id: Bytes,
    /// Clean session, or clean start.
    pub clean: bool,
    /// The keep-alive interval in seconds. 0 disables it.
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
    /// Whether the client wants more than a reason code in acknowledgements. The standard treats
    /// `None` as true, but clients that check the length of a PUBACK would reject the longer
    /// packet.
    pub problem_information: Option<bool>,
    /// The highest topic alias that the client accepts.
    pub topic_alias_max: u16,
    /// Whether the client requests enhanced authentication.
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

/// The message that is published if a client disconnects unexpectedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// The will is sent this many seconds after the connection ends, or earlier if the session
    /// ends.
    pub delay_s: u32,
    /// The message itself.
    pub publish: Publish,
    /// The user who set the will, known once the client is logged in. Missing from wills stored by
    /// version 0.2.
    pub owner: Option<door::accounts::Identity>,
    /// When its connection was heard, if that is known.
    pub heard: Option<Heard>,
}

/// When the connection of a will was heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// This gateway has served it. The times are milliseconds since the gateway started.
    Here {
        /// When it started, or 0 if no packet has followed its CONNECT.
        first_ms: u64,
        /// When its last bytes came.
        last_ms: u64,
    },
    /// Its gateway has failed, and the log has only its start.
    Logged {
        /// The site time of its start.
        site_ms: i64,
    },
}

/// PUBLISH, in both directions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publish {
    /// Whether this is a retransmission.
    pub dup: bool,
    /// Quality of service.
    pub qos: QoS,
    /// The retain flag.
    pub retain: bool,
    /// Packet id; 0 at QoS 0.
    pub pkid: u16,
    /// The MQTT topic, or empty if an alias replaces it.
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

    /// The bytes of memory that the message uses in addition to this struct.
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
    /// The message expiry interval in seconds.
    pub expiry_s: Option<u32>,
    /// A number that stands for the topic on this connection.
    pub topic_alias: Option<u16>,
    /// The topic for an answer.
    pub response_topic: Option<Bytes>,
    /// Tells the client which request an answer belongs to.
    pub correlation_data: Option<Bytes>,
    /// MIME type, usually.
    pub content_type: Option<Bytes>,
    /// The user properties in their original order, including duplicates.
    pub user: Vec<(Bytes, Bytes)>,
    /// In a message to a subscriber, the identifiers of the subscriptions that matched.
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
    /// An identifier that the server includes in each matching message.
    pub subscription_id: Option<u32>,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeFilter {
    /// The filter, including any `$share/` prefix. Its syntax has been validated.
    pub filter: Bytes,
    /// The maximum QoS that the client requests.
    pub qos: QoS,
    /// Whether the client's own messages are left out.
    pub no_local: bool,
    /// Keep the retain flag of live messages.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
}

impl SubscribeFilter {
    /// Whether it is under `$history` or `$last`, and wants only new messages. A session remembers
    /// that, because each of its connections begins these anew.
    pub(crate) fn is_live_replay(&self) -> bool {
        self.retain_handling == RetainHandling::Never && door::rights::is_history_name(&self.filter)
    }
}

impl RetainHandling {
    pub(crate) fn never_if(is_never: bool) -> RetainHandling {
        match is_never {
            true => RetainHandling::Never,
            false => RetainHandling::Always,
        }
    }
}

/// When retained messages are sent in response to a SUBSCRIBE.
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

/// A packet that the server sends, other than PUBLISH (see `codec::encode_publish`).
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
    /// The limits announced to an MQTT 5 client, or `None` if the client is refused.
    pub granted: Option<Granted>,
}

/// Limits of a session, announced in MQTT 5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Receive maximum of the server.
    pub receive_maximum: u16,
    /// The largest packet that the server accepts.
    pub packet_bytes_max: u32,
    /// The highest topic alias that the server accepts.
    pub topic_alias_max: u16,
    /// The client id that the server assigned, if the client sent none.
    pub assigned_client_id: Option<String>,
    /// The session expiry, if it differs from what the client requested.
    pub session_expiry_s: Option<u32>,
    /// The keep-alive, if it differs from what the client requested.
    pub keep_alive_s: Option<u16>,
}
