//! Lists retained messages for operators, sorted by topic and with a preview of each payload.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_wire::DECOMPRESSED_BYTES_MAX;
use routes::View;

use super::{Moment, PageLimits, Retained, Source};
use crate::message::Message;

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedInfo {
    /// The message's MQTT topic.
    pub topic: String,
    /// A summary of the message, or `None` if it cannot be read at the moment.
    pub content: Option<RetainedContent>,
}

/// A summary of a retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedContent {
    /// The wall-clock time at which the message arrived.
    pub stored_ms: i64,
    /// The size of the payload.
    pub payload_bytes: u64,
    /// The first bytes of the payload.
    pub payload_begins: Bytes,
    /// The further MQTT topics whose denials cover the message.
    pub input_topics: Vec<Bytes>,
}

/// The maximum number of payload bytes that are shown.
const PREVIEW_BYTES_MAX: usize = 200;
/// A list is truncated once its topic names reach this total size.
const TOPIC_BYTES_MAX: usize = 4 << 20;
/// One read of the log fetches about this much.
const READ_BYTES_MAX: usize = 64 << 10;
/// The amount that is looked up before other tasks get their turn.
pub(crate) const PAGE: PageLimits = PageLimits {
    count_max: 256,
    topic_bytes_max: 64 << 10,
    scanned_max: 4096,
};

impl RetainedContent {
    fn new<'t>(
        payload: &[u8],
        stored_ms: i64,
        inputs: impl Iterator<Item = &'t [u8]>,
    ) -> RetainedContent {
        let preview = &payload[..payload.len().min(PREVIEW_BYTES_MAX)];
        RetainedContent {
            stored_ms,
            payload_bytes: payload.len() as u64,
            payload_begins: Bytes::copy_from_slice(preview),
            input_topics: inputs.map(Bytes::copy_from_slice).collect(),
        }
    }
}

impl Retained {
    /// Returns the first messages that match a filter, in topic order, and the total number of
    /// matches.
    pub(crate) async fn list(&self, filter: &[u8], count_max: usize) -> (Vec<RetainedInfo>, u64) {
        let (mut total, mut topics, mut topic_bytes) = (0, Vec::new(), 0);
        let take = |topic: Bytes| {
            total += 1;
            if topics.len() < count_max && topic_bytes < TOPIC_BYTES_MAX {
                topic_bytes += topic.len();
                topics.push(topic);
            }
        };
        let moment = self.each_topic(filter, take).await;
        (self.read_all(topics, moment).await, total)
    }

    /// Calls `take` with the matching topics in order, and returns the moment that they are from.
    pub(crate) async fn each_topic(&self, filter: &[u8], mut take: impl FnMut(Bytes)) -> Moment {
        let (moment, mut after) = (self.now(), None);
        self.caught_up(moment).await;
        loop {
            let page = self.index().page(filter, moment, after.as_ref(), &PAGE);
            page.found.into_iter().for_each(|(topic, _)| take(topic));
            after = page.rest_after;
            if after.is_none() {
                return moment;
            }
            smol::future::yield_now().await;
        }
    }

    async fn read_all(&self, topics: Vec<Bytes>, moment: Moment) -> Vec<RetainedInfo> {
        let (mut found, mut logged) = (BTreeMap::new(), BTreeMap::new());
        for topic in topics {
            let source = self.index().find(&topic, moment);
            match source {
                Some(Source::Spooled(proposal)) => {
                    let message = self.read_spooled(proposal, &topic).await;
                    found.insert(topic, message.as_deref().map(content));
                }
                Some(Source::Memory(message)) => drop(found.insert(topic, Some(content(&message)))),
                Some(Source::Logged(offset)) => drop(logged.insert(offset, topic)),
                // Replaced or cleared meanwhile.
                None => {}
            }
        }
        while let Some(offset) = logged.first_key_value().map(|(offset, _)| *offset) {
            self.read_some(offset, &mut logged, &mut found).await;
            if let Some(topic) = logged.remove(&offset)
                && self.index().find(&topic, moment) == Some(Source::Logged(offset))
            {
                found.insert(topic, None);
            }
        }
        let info = |(topic, content): (Bytes, _)| RetainedInfo {
            topic: String::from_utf8_lossy(&topic).into_owned(),
            content,
        };
        found.into_iter().map(info).collect()
    }

    /// Reads once from `offset`, and moves the messages that the read returned from `logged` to
    /// `found`.
    async fn read_some(
        &self,
        offset: i64,
        logged: &mut BTreeMap<i64, Bytes>,
        found: &mut BTreeMap<Bytes, Option<RetainedContent>>,
    ) {
        let batches = self.read(offset, READ_BYTES_MAX).await.unwrap_or_default();
        for batch in batches {
            let Ok(records) = batch.decompress(DECOMPRESSED_BYTES_MAX) else {
                continue;
            };
            for record in records.views().flatten() {
                if let Some(topic) = logged.remove(&record.offset) {
                    let payload = record.value.unwrap_or_default();
                    let inputs = View::of_own(record).input_topics();
                    let content = RetainedContent::new(payload, record.timestamp_ms, inputs);
                    found.insert(topic, Some(content));
                }
            }
        }
    }
}

fn content(message: &Message) -> RetainedContent {
    let payload = &message.publish.payload;
    RetainedContent::new(payload, message.stored_ms, message.input_topics())
}
