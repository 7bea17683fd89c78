//! Recognises the copies that Kafka consumers make of MQTT messages.
//!
//! Retry topics, dead-letter topics and the outputs of stream jobs keep the headers of their input.
//! By its `mqtt.topic`, each such record would be published again, and would repeat a command. So
//! would a retry or a dead letter without that header, if a route leads to its topic.
//!
//! A stream job that writes to the topic of its input under a new key keeps the old `mqtt.topic`,
//! too. Such a record is never published by its key, because rights were checked for the header.
//!
//! A message that another gateway forwards can look exactly like the output of a stream job. So the
//! Kafka door, which knows the sender, stores a [`CopyVerdict`] in the batch.
//!
//! A record that is forwarded, archived, exported or backfilled leaves that batch and these routes
//! behind, so a withheld one gets the header `edge-withheld` on its way out.

use bytes::Bytes;
use edge_site::RecordView;
use edge_site::headers::{
    CLIENT_ID, ClientMarks, CopyVerdict, SOURCE, TOPIC, TopicRules, WITHHELD, topic_header,
};

use crate::record::mqtt_topic;
use crate::{Routes, is_output_topic};

/// The prefixes of the headers that frameworks add to a record that a consumer failed to process.
const ERROR_HEADERS: [&[u8]; 9] = [
    // Spring for Apache Kafka has one set for dead-letter topics, and others for retry topics.
    b"kafka_dlt-",
    b"kafka_exception-",
    b"kafka_original-",
    b"retry_topic-",
    // Spring Cloud Stream.
    b"x-exception-fqcn",
    // SmallRye, which Quarkus uses.
    b"dead-letter-reason",
    b"delayed-retry-count",
    b"__connect.errors.",
    b"__streams.errors.",
];

/// The error headers that name the topic in which a record has failed. A record that fails again
/// can get a further one, which Spring, Kafka Connect and Kafka Streams put behind the others.
const APPENDED_TOPIC_HEADERS: [&[u8]; 5] = [
    b"kafka_dlt-original-topic",
    b"kafka_original-topic",
    b"x-original-topic",
    b"__connect.errors.topic",
    b"__streams.errors.topic",
];
/// The same headers of SmallRye, which puts a further one before the earlier ones.
const PREPENDED_TOPIC_HEADERS: [&[u8]; 2] = [b"dead-letter-topic", b"delayed-retry-topic"];

/// The topic in which a retry or a dead letter has failed first, if its error headers name it.
fn original_topic<'r>(record: &RecordView<'r>) -> Option<&'r str> {
    let mut original = None;
    for (name, value) in record.headers() {
        if APPENDED_TOPIC_HEADERS.contains(&name) {
            original = value;
            break;
        }
        if PREPENDED_TOPIC_HEADERS.contains(&name) {
            original = value;
        }
    }
    str::from_utf8(original?).ok()
}

/// The kind of a message's copy in a place that the routes do not lead its MQTT topic to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CopyKind {
    /// A retry or a dead letter, by its error headers.
    Failed,
    /// A record that was withheld in the log that it came from, by its `edge-withheld`.
    Marked,
    /// A record that another gateway has forwarded, by its `edge-src`.
    Forwarded,
    /// Any other record with the client id of a publisher.
    Plain,
}

impl CopyKind {
    /// The kind of copy that a record is if it is misrouted. A program that means to publish sets
    /// none of these headers.
    pub fn by_headers(record: &RecordView<'_>) -> Option<CopyKind> {
        let mut has_client_id = false;
        let mut kind = CopyKind::Plain;
        for (name, value) in record.headers() {
            match name {
                CLIENT_ID => has_client_id = true,
                WITHHELD if value.is_some() => kind = CopyKind::Marked,
                SOURCE if kind == CopyKind::Plain => kind = CopyKind::Forwarded,
                _ if ERROR_HEADERS.iter().any(|it| name.starts_with(it)) => {
                    return Some(CopyKind::Failed);
                }
                _ => {}
            }
        }
        has_client_id.then_some(kind)
    }
}

impl Routes {
    /// Sets whether plain copies are withheld from MQTT if their batch has no verdict.
    pub fn withholding_copies(mut self, withholds: bool) -> Routes {
        self.withholds_copies = withholds;
        self
    }

    /// The kind of copy that a Kafka client's record in `topic` is, if it is one.
    pub fn copy_kind(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        marks: ClientMarks,
    ) -> Option<CopyKind> {
        let kind = CopyKind::by_headers(record)?;
        self.belongs_elsewhere(topic, record, kind, marks)
            .then_some(kind)
    }

    /// Whether copies of this kind are kept from subscribers, devices and bridges.
    pub fn withholds_kind(&self, kind: CopyKind, verdict: CopyVerdict) -> bool {
        match kind {
            CopyKind::Failed | CopyKind::Marked => true,
            CopyKind::Forwarded => self.withholds_misrouted,
            CopyKind::Plain => match verdict {
                CopyVerdict::Open => self.withholds_misrouted || self.withholds_copies,
                CopyVerdict::Withheld => true,
                CopyVerdict::Published => self.withholds_misrouted,
            },
        }
    }

    /// Whether a Kafka client's record in `topic` is a copy that is withheld.
    pub(crate) fn withholds_copy(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        marks: ClientMarks,
    ) -> bool {
        CopyKind::by_headers(record).is_some_and(|kind| {
            self.withholds_kind(kind, marks.verdict)
                && self.belongs_elsewhere(topic, record, kind, marks)
        })
    }

    /// The MQTT topic that a retry or a dead letter without `mqtt.topic` had by the route of its
    /// original topic. The record claims it itself, so it may only be used to deny access.
    pub(crate) fn original_mqtt_topic(&self, record: &RecordView<'_>) -> Option<Box<[u8]>> {
        if record.header(TOPIC).is_some() {
            return None;
        }
        let routes = self.reverse(original_topic(record)?);
        routes.of_key(record.key).map(Box::from)
    }

    /// Whether a record with the headers of a copy has an MQTT topic, and is not in the topic of
    /// its original.
    fn belongs_elsewhere(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        kind: CopyKind,
        marks: ClientMarks,
    ) -> bool {
        if topic_header(record, marks.rules).flatten().is_some() {
            return self.misfit(topic, record, marks).is_some();
        }
        kind == CopyKind::Failed
            && original_topic(record) != Some(topic)
            && self.reverse(topic).of_key(record.key).is_some()
    }

    /// What of a record does not fit the message in its headers. That message's own client id
    /// counts, or a route to `of.{client}` would seem to lead to `of.hmi-retry`, too.
    pub(crate) fn misfit(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        marks: ClientMarks,
    ) -> Option<Misfit> {
        let named = mqtt_topic(record, marks.rules, || None)?;
        match record.header(WITHHELD).filter(|_| has(record, CLIENT_ID)) {
            Some(b"") => return Some(Misfit::Topic),
            Some(by_key) => return Some(Misfit::Key(by_key.into())),
            None => {}
        }
        let client = Bytes::copy_from_slice(record.header(CLIENT_ID).unwrap_or_default());
        let (decision, _) = self.decide(&Bytes::copy_from_slice(&named), &client);
        if decision.topic != topic {
            return Some(Misfit::Topic);
        }
        // The key that the message's own route gives it may read as a topic by another route.
        if record.key == Some(&decision.key) || !is_key_checked(record, marks) {
            return None;
        }
        let reverse = self.reverse(topic);
        let by_key = reverse.of_key(record.key)?;
        (*by_key != *named && is_output_topic(&by_key)).then(|| Misfit::Key(by_key.into()))
    }
}

/// How a record differs from the one that the routes make of the message in its headers.
pub(crate) enum Misfit {
    /// It is in another topic.
    Topic,
    /// Its key stands for this other MQTT topic, so nobody can tell which one it is about.
    Key(Box<[u8]>),
}

impl Misfit {
    /// Whether only `edge-withheld` can tell another gateway of it. The error headers of a dead
    /// letter already say that it belongs to another topic.
    pub(crate) fn needs_header(&self, record: &RecordView<'_>, marks: ClientMarks) -> bool {
        let is_plain = || CopyKind::by_headers(record) == Some(CopyKind::Plain);
        marks.verdict == CopyVerdict::Withheld
            && record.header(WITHHELD).is_none()
            && (matches!(self, Misfit::Key(_)) || is_plain())
    }
}

/// Whether a record's key has to agree with its `mqtt.topic`. That of a forwarded message need not,
/// because the routes of another gateway have made it.
fn is_key_checked(record: &RecordView<'_>, marks: ClientMarks) -> bool {
    marks.rules == TopicRules::LastHeader
        && marks.verdict == CopyVerdict::Withheld
        && has(record, CLIENT_ID)
        && !has(record, SOURCE)
}

fn has(record: &RecordView<'_>, wanted: &[u8]) -> bool {
    record.headers().any(|(name, _)| name == wanted)
}
