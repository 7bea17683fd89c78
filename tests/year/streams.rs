//! The traffic of the year: the kinds of messages, and who reads each of them.

/// The topic of the clients of [`test_support::control`], and the first level of their MQTT topics.
pub const CONTROL: &str = "control";

/// A kind of messages. Each has a topic of its own, by which the ledger names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    /// Small MQTT messages.
    Telemetry,
    /// Large MQTT messages, which make backlogs and fill the log.
    Pictures,
    /// MQTT messages with an expiry interval.
    Notices,
    /// Readings of a local topic, as far as a rule with a deadband passes them on.
    Changes,
    /// Records of a Kafka producer, which stay on the site.
    Orders,
    /// Commands from central.
    Commands,
    /// The receipt of each command.
    Receipts,
}

/// Somebody who awaits messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// The Kafka uplink.
    Central,
    /// The MQTT uplink.
    Cloud,
    /// The archive in a bucket.
    Archive,
    /// The HTTP uplink.
    Webhook,
    /// An MQTT 5 session that stays connected for as long as it can.
    Panel,
    /// An MQTT 3.1.1 session that is away for days or weeks.
    Laptop,
    /// A consumer group that joins, reads and commits in every round.
    Billing,
    /// A consumer group that is away for days or weeks.
    Audit,
    /// A consumer group of a quiet topic, which commits the same offset in every round.
    Job,
}

impl Stream {
    /// Its topic in the site's log.
    pub fn topic(self) -> &'static str {
        match self {
            Stream::Telemetry => "mqtt",
            Stream::Pictures => "pictures",
            Stream::Notices => "notices",
            Stream::Changes => "changes",
            Stream::Orders => "orders",
            Stream::Commands => "commands",
            Stream::Receipts => "replies",
        }
    }

    /// The MQTT topic of its messages, if they have one.
    pub fn mqtt_topic(self) -> Option<&'static str> {
        match self {
            Stream::Telemetry => Some("plant/press1/temp"),
            Stream::Pictures => Some("camera/gate"),
            Stream::Notices => Some("notices/shift"),
            Stream::Changes => Some("raw/pump1"),
            Stream::Commands => Some("dev/press1/set"),
            Stream::Orders | Stream::Receipts => None,
        }
    }

    pub fn readers(self) -> &'static [Reader] {
        use Reader::*;
        match self {
            Stream::Telemetry => &[Central, Cloud, Archive, Webhook, Panel, Laptop, Billing],
            Stream::Notices => &[Central, Cloud, Archive, Webhook, Panel, Laptop],
            Stream::Pictures | Stream::Changes => &[Central, Cloud, Archive, Webhook],
            Stream::Receipts => &[Central, Cloud],
            Stream::Orders => &[Audit],
            Stream::Commands => &[Panel, Laptop],
        }
    }
}

impl Reader {
    pub const UPLINKS: [Reader; 4] = [
        Reader::Central,
        Reader::Cloud,
        Reader::Archive,
        Reader::Webhook,
    ];

    pub fn is_uplink(self) -> bool {
        Reader::UPLINKS.contains(&self)
    }

    pub fn gets_each_once(self) -> bool {
        matches!(self, Reader::Central | Reader::Archive)
    }

    /// Whether an outage of the Kafka uplink is its own, too. The others fail with the MQTT uplink.
    pub fn fails_with_kafka(self) -> bool {
        matches!(self, Reader::Central | Reader::Webhook)
    }

    pub fn is_session(self) -> bool {
        matches!(self, Reader::Panel | Reader::Laptop)
    }

    /// The field `uplink` of its lines in the ledger.
    pub fn name_in_ledger(self) -> &'static str {
        match self {
            Reader::Cloud => "cloud",
            Reader::Archive => "lake",
            Reader::Webhook => "hook",
            _ => "",
        }
    }
}

/// The JSON that a message begins with. The rule looks at its value.
pub fn payload(number: usize, value: u64) -> String {
    format!("{{\"n\":{number},\"value\":{value}}}")
}

/// The number of the message with this payload.
pub fn number_in(payload: &[u8]) -> Option<usize> {
    let rest = payload.strip_prefix(b"{\"n\":")?;
    let digits = rest.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}
