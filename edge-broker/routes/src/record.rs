//! Finds the MQTT topic of a record that a Kafka client wrote, by its header or by its route.

use std::borrow::Cow;

use bytes::Bytes;
use door::rights::Resource;
use edge_site::RecordView;
use edge_site::headers::CopyVerdict;

use crate::{ReverseRoutes, Routes, is_mqtt_topic};

/// The record header that holds the MQTT topic.
pub const TOPIC_HEADER: &[u8] = edge_site::headers::TOPIC;

impl Routes {
    /// Sets whether misrouted records are withheld from MQTT. A record is misrouted if its header
    /// names an MQTT topic that the routes send to a different topic.
    pub fn withholding_misrouted(mut self, withholds: bool) -> Routes {
        self.withholds_misrouted = withholds;
        self
    }

    /// A checksum of all that decides about the MQTT topics of Kafka clients' records.
    pub fn digest(&self) -> u32 {
        let withholds = [self.withholds_misrouted, self.withholds_copies].map(u8::from);
        let texts = self.routes.iter().flat_map(|route| {
            let (topic, key) = (route.topic.source(), route.key.source());
            [&route.filter[..], topic.as_bytes(), key.as_bytes()]
        });
        let append = |crc, text| crc32c::crc32c_append(crc32c::crc32c_append(crc, text), &[0]);
        texts.chain([&self.site[..], &withholds]).fold(0, append)
    }

    /// Looks up the routes into a topic once, for any number of its records.
    pub fn mqtt_topics<'t>(&'t self, topic: &'t str) -> MqttTopics<'t> {
        MqttTopics(self.reverse(topic), self)
    }
}

/// The MQTT topics of records that Kafka clients write to one topic.
pub struct MqttTopics<'t>(ReverseRoutes<'t>, &'t Routes);

impl MqttTopics<'_> {
    /// The MQTT topic under which subscribers get a record. `None` means that they do not get it.
    /// This knows nothing of the record's batch, unlike [`crate::View::is_for_subscribers`].
    pub fn of<'r>(&'r self, record: &RecordView<'r>) -> Option<Cow<'r, [u8]>> {
        if self
            .1
            .withholds_copy(self.0.name, record, CopyVerdict::Open)
        {
            return None;
        }
        self.including_copies(record)
    }

    /// Like [`Self::of`], but a withheld copy has its MQTT topic, too.
    pub(crate) fn including_copies<'r>(&'r self, record: &RecordView<'r>) -> Option<Cow<'r, [u8]>> {
        mqtt_topic(record, || self.0.of_key(record.key)).filter(|_| !self.withholds(record))
    }

    /// Whether a record has no MQTT topic only because of [`Routes::withholding_misrouted`].
    pub fn withholds(&self, record: &RecordView<'_>) -> bool {
        self.1.withholds_misrouted
            && mqtt_topic(record, || None).is_some_and(|named| !self.0.is_target(self.1, &named))
    }

    /// Returns an MQTT topic or filter that `may_write` refuses and that the record could claim
    /// through any of its headers or its key. `compacts` says that the record replaces older
    /// records with the same key.
    pub fn denied(
        &self,
        record: &RecordView<'_>,
        compacts: bool,
        may_write: impl Fn(Resource<'_>) -> bool,
    ) -> Option<Bytes> {
        let mut named = named_topics(record);
        if let Some(topic) = named.find(|topic| !may_write(Resource::Topic(topic))) {
            return Some(Bytes::copy_from_slice(topic));
        }
        // If a header names the MQTT topic, a key that replaces no record may be any text.
        let has_header = mqtt_topic(record, || None).is_some();
        self.0
            .denied_key(record.key, compacts || !has_header, &may_write)
    }
}

/// Returns the MQTT topic of a record from its header, or else from its route. Returns `None` if
/// that is not a valid topic to publish to, or begins with `$`.
pub(crate) fn mqtt_topic<'r>(
    record: &RecordView<'r>,
    by_route: impl FnOnce() -> Option<Cow<'r, [u8]>>,
) -> Option<Cow<'r, [u8]>> {
    let topic = match record.headers().find(|(name, _)| *name == TOPIC_HEADER) {
        Some((_, named)) => Cow::Borrowed(named?),
        None => by_route()?,
    };
    let is_short = topic.len() <= usize::from(u16::MAX);
    // A name with control characters is still a topic. It is counted when it is withheld.
    let is_name = is_short && str::from_utf8(&topic).is_ok() && is_mqtt_topic(&topic);
    (is_name && !topic.starts_with(b"$")).then_some(topic)
}

/// Every MQTT topic that the headers of a record name. This broker uses the first, but other
/// software may use the last.
fn named_topics<'r>(record: &RecordView<'r>) -> impl Iterator<Item = &'r [u8]> + use<'r> {
    let named = record.headers().filter(|(name, _)| *name == TOPIC_HEADER);
    named.filter_map(|(_, topic)| topic.filter(|topic| !topic.is_empty()))
}
