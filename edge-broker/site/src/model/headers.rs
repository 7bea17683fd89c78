//! The table of reserved record headers: those that a gateway writes and acts upon.
//!
//! The MQTT door stores a user property with such a name under [`ESCAPE`]. The batch of a Kafka
//! client is stored as it came, so `routes::View` decides which of its headers count.

/// The beginning of all names that hold a part of an MQTT message.
pub const MQTT_PREFIX: &[u8] = b"mqtt.";

/// Stands before the name of a user property that could be taken for a reserved header.
pub const ESCAPE: &[u8] = b"user.";

/// The sites that a message has left, with commas between them. It is not reserved, because it
/// travels from broker to broker as a user property.
pub const VIA: &[u8] = b"edge-via";

macro_rules! reserved {
    ($($(#[$doc:meta])* $constant:ident = $name:literal;)*) => {
        $($(#[$doc])* pub const $constant: &[u8] = $name;)*

        /// All rows of the table.
        pub const RESERVED: &[&[u8]] = &[$($constant),*];
    };
}

reserved! {
    /// The MQTT topic. It is the first header of a message that a gateway stores.
    TOPIC = b"mqtt.topic";
    /// The MQTT 5 property Content Type.
    CONTENT_TYPE = b"mqtt.content_type";
    /// The MQTT 5 property Response Topic.
    RESPONSE_TOPIC = b"mqtt.response_topic";
    /// The MQTT 5 property Correlation Data.
    CORRELATION_DATA = b"mqtt.correlation_data";
    /// The MQTT 5 property Payload Format Indicator.
    PAYLOAD_FORMAT = b"mqtt.payload_format";
    /// The MQTT 5 property Message Expiry Interval.
    EXPIRY_S = b"mqtt.expiry_s";
    /// Present if the retain flag was set.
    RETAIN = b"mqtt.retain";
    /// The ids of the clients that get the message, with a NUL between them. Without it, all do.
    ONLY_FOR = b"mqtt.only_for";
    /// The sender. Only the QoS and the user properties follow it.
    CLIENT_ID = b"mqtt.client_id";
    /// The QoS, unless it was 1.
    QOS = b"mqtt.qos";
    /// Marks a record in `_retained` as a presence message, and says which gateway published it.
    PRESENCE = b"mqtt.presence";
    /// The last header of a record in `_retained`, in a site: when the message was published.
    SITE_TIME = b"mqtt.site_time";
    /// The first header of a rule's output, with the rule's name.
    RULE = b"edge-rule";
    /// Says that a Kafka client chose the headers after it, in an output or in a copy.
    ORIGIN = b"edge-origin";
    /// A further MQTT topic or filter of the messages that a rule's output was made of.
    INPUT_TOPIC = b"edge-input-topic";
    /// Says that the row of a window may not be the only or the whole one of its period.
    PARTIAL = b"edge-partial";
    /// The cursor of a rule that had read the record before its gateway joined the site.
    READ_BY = b"edge-read-by";
    /// The id of a command from central, on the command and on its receipt.
    COMMAND = b"edge-command";
    /// The id by which central can recognise a repetition.
    ID = b"edge-id";
    /// `site/topic/partition/offset` of a forwarded record or of a dead letter.
    SOURCE = b"edge-src";
    /// The reason why a server refused a dead letter.
    ERROR = b"edge-error";
    /// The uplink whose server refused a dead letter.
    UPLINK = b"edge-uplink";
}

/// Whether a name is reserved, or looks like a reserved one that was escaped.
pub fn is_reserved(mut name: &[u8]) -> bool {
    while let Some(rest) = name.strip_prefix(ESCAPE) {
        name = rest;
    }
    name.starts_with(MQTT_PREFIX) || name.starts_with(b"edge-") && RESERVED.contains(&name)
}

/// The name of the user property that the MQTT door has stored in a header of this name.
pub fn unescaped(name: &[u8]) -> &[u8] {
    let rest = name.strip_prefix(ESCAPE);
    rest.filter(|rest| is_reserved(rest)).unwrap_or(name)
}

/// A name of the table as text.
pub const fn text(name: &'static [u8]) -> &'static str {
    match str::from_utf8(name) {
        Ok(text) => text,
        Err(_) => "",
    }
}
