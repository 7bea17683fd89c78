//! The table of reserved record headers: those that a gateway writes and acts upon.
//!
//! The MQTT door stores a user property with such a name under [`ESCAPE`]. The batch of a Kafka
//! client is stored as it came, so `routes::View` decides which of its headers count.

use kafka_wire::RecordView;
pub use kafka_wire::{ClientMarks, CopyVerdict, TopicRules};

/// The prefix of all headers that hold a part of an MQTT message.
pub const MQTT_PREFIX: &[u8] = b"mqtt.";

/// The prefix for a user property whose name could be mistaken for a reserved header.
pub const ESCAPE: &[u8] = b"user.";

/// A comma-separated list of the sites that a message has passed through. This header is not
/// reserved, because it travels from broker to broker as a user property.
pub const VIA: &[u8] = b"edge-via";

/// Says in the copy of a last value where its message was. It counts only in the topic of those
/// copies, and ahead of all user properties, so it is not reserved.
pub const KEPT: &[u8] = b"edge-kept";

macro_rules! reserved {
    ($($(#[$doc:meta])* $constant:ident = $name:literal;)*) => {
        $($(#[$doc])* pub const $constant: &[u8] = $name;)*

        /// The names of all reserved headers.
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
    /// The NUL-separated ids of the clients that get the message. Without this header, all clients
    /// do.
    ONLY_FOR = b"mqtt.only_for";
    /// The sender's client id. Only the QoS and the user properties come after this header.
    CLIENT_ID = b"mqtt.client_id";
    /// The QoS, unless it was 1.
    QOS = b"mqtt.qos";
    /// Marks a record in `_retained` as a presence message, and says which gateway published it.
    PRESENCE = b"mqtt.presence";
    /// When the message was published. In a site, this is the last header of a record in
    /// `_retained`.
    SITE_TIME = b"mqtt.site_time";
    /// The first header of a rule's output, with the rule's name.
    RULE = b"edge-rule";
    /// Marks the headers after it as chosen by a Kafka client, in a rule's output or in a copy.
    ORIGIN = b"edge-origin";
    /// A further MQTT topic or filter of the messages that a rule's output was made of.
    INPUT_TOPIC = b"edge-input-topic";
    /// Marks the output row of a window as possibly incomplete, or not the only row for its period.
    PARTIAL = b"edge-partial";
    /// The cursor of a rule that had read the record before its gateway joined the site.
    READ_BY = b"edge-read-by";
    /// Marks what a rule has made of a message from a spool. It says by how many milliseconds the
    /// clock of that spool's gateway was behind.
    SPOOLED = b"edge-spooled";
    /// Marks imported history, and what a rule has made of it. It is never published.
    IMPORTED = b"edge-imported";
    /// Marks a withheld copy that has left its log. The value is the other MQTT topic that its key
    /// stands for, or empty.
    WITHHELD = b"edge-withheld";
    /// The id of a command from central, on the command and on its receipt.
    COMMAND = b"edge-command";
    /// The id by which central can recognise a duplicate.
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

/// Converts a reserved header's name to a string.
pub const fn text(name: &'static [u8]) -> &'static str {
    match str::from_utf8(name) {
        Ok(text) => text,
        Err(_) => "",
    }
}

/// The values of [`ORIGIN`] for a record that leaves its batch in a backfill. They keep the batch's
/// marks.
const BACKFILL_ORIGINS: [(&[u8], CopyVerdict, TopicRules); 5] = [
    (b"kafka", CopyVerdict::Open, TopicRules::FirstHeader),
    (
        b"kafka-withheld",
        CopyVerdict::Withheld,
        TopicRules::FirstHeader,
    ),
    (
        b"kafka-published",
        CopyVerdict::Published,
        TopicRules::FirstHeader,
    ),
    (
        b"kafka-last-withheld",
        CopyVerdict::Withheld,
        TopicRules::LastHeader,
    ),
    (
        b"kafka-last-published",
        CopyVerdict::Published,
        TopicRules::LastHeader,
    ),
];

/// The value of [`ORIGIN`] for a record that leaves a batch with these marks in a backfill.
pub fn origin_of_backfill(marks: ClientMarks) -> &'static [u8] {
    let mut all = BACKFILL_ORIGINS.iter();
    let found = all.find(|&&(_, verdict, rules)| marks == ClientMarks { verdict, rules });
    found.unwrap_or(&BACKFILL_ORIGINS[0]).0
}

/// The marks that [`origin_of_backfill`] has put into a header.
pub fn marks_of_backfill(origin: Option<&[u8]>) -> ClientMarks {
    let found = BACKFILL_ORIGINS.iter().find(|it| Some(it.0) == origin);
    let &(_, verdict, rules) = found.unwrap_or(&BACKFILL_ORIGINS[0]);
    ClientMarks { verdict, rules }
}

/// The value of the [`TOPIC`] header that counts, if a record has one. It can be null.
pub fn topic_header<'r>(record: &RecordView<'r>, rules: TopicRules) -> Option<Option<&'r [u8]>> {
    let mut named = record.headers().filter(|(name, _)| *name == TOPIC);
    let header = match rules {
        TopicRules::FirstHeader => named.next(),
        TopicRules::LastHeader => named.last(),
    };
    header.map(|(_, value)| value)
}
