//! Finds the MQTT topic of a record that a Kafka client wrote, by its header or by its route.

use std::borrow::Cow;

use bytes::Bytes;
use door::rights::Resource;
use edge_site::RecordView;
use edge_site::headers::{TopicRules, topic_header};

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
    pub fn mqtt_topics<'t>(&'t self, topic: &'t str, rules: TopicRules) -> MqttTopics<'t> {
        MqttTopics {
            reverse: self.reverse(topic),
            routes: self,
            rules,
        }
    }
}

/// The MQTT topics of records that Kafka clients write to one topic.
pub struct MqttTopics<'t> {
    reverse: ReverseRoutes<'t>,
    routes: &'t Routes,
    rules: TopicRules,
}

impl MqttTopics<'_> {
    /// The MQTT topic of a record. A withheld copy has one, too.
    pub(crate) fn including_copies<'r>(&'r self, record: &RecordView<'r>) -> Option<Cow<'r, [u8]>> {
        let topic = mqtt_topic(record, self.rules, || self.reverse.of_key(record.key));
        topic.filter(|_| !self.withholds(record))
    }

    /// Whether a record has no MQTT topic only because of [`Routes::withholding_misrouted`].
    pub fn withholds(&self, record: &RecordView<'_>) -> bool {
        let is_misrouted = |named: Cow<'_, [u8]>| !self.reverse.is_target(self.routes, &named);
        self.routes.withholds_misrouted
            && mqtt_topic(record, self.rules, || None).is_some_and(is_misrouted)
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
        let has_header = mqtt_topic(record, self.rules, || None).is_some();
        self.reverse
            .denied_key(record.key, compacts || !has_header, &may_write)
    }
}

/// Returns the MQTT topic of a record from its header, or else from its route. Returns `None` if
/// that is not a valid topic to publish to, or begins with `$`.
pub(crate) fn mqtt_topic<'r>(
    record: &RecordView<'r>,
    rules: TopicRules,
    by_route: impl FnOnce() -> Option<Cow<'r, [u8]>>,
) -> Option<Cow<'r, [u8]>> {
    let topic = match topic_header(record, rules) {
        Some(named) => Cow::Borrowed(named?),
        None => by_route()?,
    };
    // A name with control characters is still a topic. It is counted when it is withheld.
    is_output_topic(&topic).then_some(topic)
}

/// Whether a Kafka client's record or the output of a rule can have this MQTT topic.
pub fn is_output_topic(name: &[u8]) -> bool {
    let is_text = name.len() <= usize::from(u16::MAX) && str::from_utf8(name).is_ok();
    is_text && is_mqtt_topic(name) && !name.starts_with(b"$")
}

/// Every MQTT topic that the headers of a record name. Only one counts here, but other software may
/// use another.
fn named_topics<'r>(record: &RecordView<'r>) -> impl Iterator<Item = &'r [u8]> + use<'r> {
    let named = record.headers().filter(|(name, _)| *name == TOPIC_HEADER);
    named.filter_map(|(_, topic)| topic.filter(|topic| !topic.is_empty()))
}
