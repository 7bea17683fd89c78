//! Builds the second record of a retained publish, for the topic `_retained`. Its key is the MQTT
//! topic, and it holds a copy of the message, or nothing if the publish clears the topic.
//!
//! Both records go into one append. If they do not fit in one frame, the retained record is
//! appended first on its own, and the publish is acknowledged when both are stored. A client that
//! subscribes between the two gets such a message twice.
//!
//! A message that is too large to be retained also clears its topic, so that later subscribers get
//! nothing instead of an outdated message. It is still delivered and stored in its own topic, so
//! that the client does not resend it for ever.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use edge_site::headers::PRESENCE;
use edge_site::{
    AckLevel, Appended, LossCause, RecordParts, Refused, RefusedRecord, Stamp, Topic, TopicId,
    record_bytes,
};

use super::Retained;
use crate::codec::packet::{Publish, QoS};
use crate::message::{AsRecord, Message, STAMP, name};

/// Returns the ack level of a publish: the route's level, but at least `disk` with the retain flag.
/// A client that subscribes after the acknowledgement then gets the retained message.
pub(crate) fn level_of(route: AckLevel, retain: bool) -> AckLevel {
    match retain {
        true => route.max(AckLevel::Disk),
        false => route,
    }
}

/// Refuses each publish whose retained record was refused, in an append whose records can fail
/// independently. A retained record directly follows its publish, and goes to the topic `log`.
pub(crate) fn refuse_together(outcome: &mut Result<Appended, Refused>, log: Option<TopicId>) {
    let Ok(Appended { refused, .. }) = outcome else {
        return;
    };
    for retained in refused.clone() {
        if Some(retained.partition.topic) == log
            && let Some(item) = retained.item.checked_sub(1)
            && let Err(insert_at) = refused.binary_search_by_key(&item, |one| one.item)
        {
            refused.insert(insert_at, RefusedRecord { item, ..retained });
        }
    }
}

/// The maximum size of a stamp header.
const STAMP_BYTES: usize = 48;

/// The mark of a birth that a gateway repeats. Like that of a will, it is a header before the stamp
/// and with the stamp's name, so no version passes it on as a user property.
pub(crate) const BIRTH_MARK: &str = "birth";
/// The mark of a record that clears its topic at QoS 0.
pub(super) const LIVE_MARK: &str = "live";

/// The record of a retained message, with its stamp as the last header if it has one.
pub(crate) struct RetainedRecord<'a> {
    record: AsRecord<'a>,
    /// Set if this is a presence message.
    pub(crate) presence_mark: Option<&'a str>,
    /// Set if this is a will or a repeated birth, or is written late, or clears at QoS 0.
    pub(crate) will_mark: Option<&'a str>,
    stamp: Option<String>,
}

impl RetainedRecord<'_> {
    /// Dates the record back by the length of a stall.
    pub(crate) fn backdate(&mut self, retained: &Retained, age: Duration) {
        let site_ms = retained.site_ms() - age.as_millis() as i64;
        let stamp = Stamp::new(site_ms.max(1), retained.site.store_id());
        self.stamp = self.stamp.as_ref().map(|_| stamp.to_string());
    }

    /// The record's size in a batch of its own.
    pub(crate) fn bytes(&self) -> usize {
        record_bytes(self.parts().bytes())
    }

    pub(crate) fn parts(&self) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)>> {
        let stamp = self.stamp.as_deref();
        let all = [
            (PRESENCE, self.presence_mark),
            (STAMP, self.will_mark),
            (STAMP, stamp),
        ];
        let all = (all.into_iter()).filter_map(|(name, text)| Some((name, Some(text?.as_bytes()))));
        (self.record.parts()).followed_by(all)
    }
}

impl Retained {
    /// The record of a publish for the topic of retained messages.
    pub(crate) fn record<'a>(
        &self,
        topic: &Topic,
        publish: &'a Publish,
        client_id: &'a Bytes,
    ) -> RetainedRecord<'a> {
        let is_live = publish.qos == QoS::AtMostOnce;
        RetainedRecord {
            record: self.unstamped(topic, publish, client_id),
            presence_mark: None,
            will_mark: (publish.payload.is_empty() && is_live).then_some(LIVE_MARK),
            stamp: self.stamp(&publish.topic).map(|stamp| stamp.to_string()),
        }
    }

    /// The record of a message that is written late, with the stamp of its publish.
    pub(super) fn late_record<'a>(
        &self,
        topic: &Topic,
        message: &'a Message,
        stamp: Option<Stamp>,
    ) -> RetainedRecord<'a> {
        RetainedRecord {
            record: self.unstamped(topic, &message.publish, &message.client_id),
            presence_mark: None,
            will_mark: stamp.map(|_| Stamp::WRITTEN_LATE),
            stamp: stamp.map(|stamp| stamp.to_string()),
        }
    }

    /// The bytes that a stamp adds to a record, at most.
    pub(super) fn stamp_bytes(&self) -> usize {
        usize::from(self.has_stamps.load(Ordering::Relaxed)) * STAMP_BYTES
    }

    fn unstamped<'a>(
        &self,
        topic: &Topic,
        publish: &'a Publish,
        client_id: &'a Bytes,
    ) -> AsRecord<'a> {
        let cleared = AsRecord::cleared(&publish.topic);
        if publish.payload.is_empty() {
            return cleared;
        }
        let record = AsRecord::retained(publish, client_id);
        let bytes = record.bytes() + self.stamp_bytes();
        let bytes_max = topic.config.max_message_bytes as usize;
        if bytes <= bytes_max {
            return record;
        }
        self.monitor.count_limit("max.message.bytes", 1);
        (self.site).count_dropped(LossCause::TooLarge, Some(topic.id), 1);
        if self.monitor.should_log(client_id, "retained too large") {
            log::warn!(
                "client {}: a retained message is delivered, but not kept, because it takes \
                 {bytes} bytes and max.message.bytes of _retained is {bytes_max}; the previous \
                 retained message is cleared",
                name(client_id)
            );
        }
        cleared
    }
}
