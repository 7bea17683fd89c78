//! The capacity for retained messages: which ones are refused, and how expired ones are removed.
//!
//! | the index is full | MQTT 5 at QoS 1 and 2, commands | MQTT 3.1.1, QoS 0, wills |
//! |---|---|---|
//! | the message | refused (0x97) | delivered and stored, but not retained |
//! | counted | among the limits | among the limits, and in the ledger |
//!
//! An expired message is removed from the index, and a tombstone frees its space on disk. The
//! tombstone must not overtake a newer message of its topic. A standalone gateway ensures that by
//! holding the index lock. A gateway in a site cannot know what the others have in flight, so it
//! writes no tombstones.

use std::sync::atomic::Ordering;

use base::lock;
use bytes::Bytes;
use edge_site::{
    AckLevel, AppendRequest, COMPACTED_PERCENT_MAX, ClockTrust, CompactedFill, LossCause, Refused,
    Topic,
};

use super::Retained;
use super::index::{RetainedIndex, bytes_of};
use crate::codec::packet::Publish;
use crate::message::{AsRecord, name};

const INDEX_BYTES_MAX: &str = "mqtt.retained_index_bytes_max";
const MEMORY_BYTES_MAX: &str = "memory.bytes_max";

/// The index may use half of the memory budget for long-lived client state, but at least this much.
const BUDGET_BYTES_MIN: usize = 8 << 20;

/// The index memory that one round of expiry frees, limited so that its tombstones fit in one
/// append.
const EXPIRED_BYTES_MAX: usize = 512 << 10;

/// The index counts as full when a topic of this length no longer fits.
const TYPICAL_TOPIC: &[u8] = b"plant/line/machine/state";

impl Retained {
    /// The most memory that the index may take, and the setting that decides it.
    pub(super) fn bytes_max(&self) -> (usize, &'static str) {
        let budget = (self.site.memory().kept().bytes_max() / 2).max(BUDGET_BYTES_MIN);
        let bytes_max = self.index_bytes_max.load(Ordering::Relaxed);
        match bytes_max <= budget {
            true => (bytes_max, INDEX_BYTES_MAX),
            false => (budget, MEMORY_BYTES_MAX),
        }
    }

    /// Charges the index to the gateway's budget.
    pub(super) fn charge(&self, index: &RetainedIndex) {
        lock(&self.held).set(index.bytes + index.in_memory_bytes);
    }

    /// Changes `mqtt.retained_index_bytes_max`. The topics that are in the index stay.
    pub(crate) fn set_bytes_max(&self, bytes_max: usize) {
        self.index_bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Returns the limiting setting if the index is full.
    pub(crate) fn limiting_setting(&self) -> Option<&'static str> {
        let wanted = self
            .refused_bytes
            .load(Ordering::Relaxed)
            .max(bytes_of(TYPICAL_TOPIC));
        let (bytes_max, key) = self.bytes_max();
        (self.index().bytes + wanted > bytes_max).then_some(key)
    }

    /// Returns and counts a refusal if there is no capacity to retain this publish.
    pub(crate) fn refusal(&self, publish: &Publish) -> Option<Refused> {
        if !publish.retain || publish.payload.is_empty() {
            return None;
        }
        let mut key = self.limit_reached(publish)?;
        if self.expire() {
            key = self.limit_reached(publish)?;
        }
        if key == MEMORY_BYTES_MAX {
            self.site.memory().note_refusal("a retained topic");
        }
        self.monitor.count_limit(key, 1);
        Some(Refused::Full { limit: key.into() })
    }

    /// The setting that leaves no capacity for a retained message.
    fn limit_reached(&self, publish: &Publish) -> Option<&'static str> {
        let (index, topic) = (self.index(), &publish.topic[..]);
        let fill = self.site.compacted_fill();
        if let Some(bytes) = index.payload_bytes(topic) {
            let grows = publish.payload.len() > bytes;
            return (grows && fill >= CompactedFill::Overfull).then_some(COMPACTED_PERCENT_MAX);
        }
        if fill >= CompactedFill::Full {
            return Some(COMPACTED_PERCENT_MAX);
        }
        let (bytes_max, key) = self.bytes_max();
        if !index.has_capacity(topic, bytes_max) {
            self.refused_bytes.store(bytes_of(topic), Ordering::Relaxed);
            return Some(key);
        }
        self.charge(&index);
        (bytes_of(topic) > self.site.memory().kept_room()).then_some(MEMORY_BYTES_MAX)
    }

    /// Clears the retain flag of a publish for which there is no capacity, and reports that. The
    /// message is still delivered and stored.
    pub(crate) fn limit(&self, publish: &mut Publish, client_id: &Bytes) {
        if !publish.retain {
            return;
        }
        let bytes = AsRecord::cleared(&publish.topic).bytes() + self.stamp_bytes();
        let is_too_long = |log: &Topic| bytes > log.config.max_message_bytes as usize;
        let (cause, why) = if self.topic().is_some_and(|log| is_too_long(&log)) {
            self.monitor.count_limit("max.message.bytes", 1);
            let why = "its topic is longer than max.message.bytes of _retained allows";
            (LossCause::TooLarge, why.to_owned())
        } else if let Some(refused) = self.refusal(publish) {
            (LossCause::RetainedFull, refused.to_string())
        } else {
            return;
        };
        publish.retain = false;
        self.site
            .count_dropped(cause, self.topic().map(|log| log.id), 1);
        if self.monitor.should_log(client_id, "retained") {
            let name = name(client_id);
            log::warn!("client {name}: a retained message is delivered, but not kept: {why}");
        }
    }

    /// Reads what the index lacks, and takes expired messages out of it. Never returns.
    pub(crate) async fn maintain(&self) {
        let expire = async {
            loop {
                base::tick::next().await;
                self.expiry.watch(&self.monitor);
                while self.expire() {
                    smol::future::yield_now().await;
                }
            }
        };
        let upkeep = smol::future::zip(expire, self.maintain_in_site());
        smol::future::zip(self.retry_missing(), upkeep).await;
    }

    /// Takes some expired messages out of the index. Returns whether there were any.
    pub(super) fn expire(&self) -> bool {
        let Some(log) = self.topic() else {
            return false;
        };
        let dates = self.site.dates(log.partition(0));
        let now_ms = dates.now_ms;
        let mut index = self.index();
        if index.bytes > self.bytes_max().0 / 4 * 3 {
            index.forget_cleared(i64::MAX);
        }
        let mut topics = Vec::new();
        if self.expiry.is_steady(&self.monitor) {
            let corrected = |offset, ms| dates.stored_ms(0, offset, ms);
            topics = index.expire(now_ms, corrected, EXPIRED_BYTES_MAX);
        } else {
            index.forget_next_expiry();
        }
        self.charge(&index);
        let knows_newest = index.missing.is_empty() && !self.site.has_peers();
        if !topics.is_empty() && knows_newest && self.site.clock_trust(now_ms) == ClockTrust::Right
        {
            self.clear_on_disk(&log, &topics, now_ms);
        }
        !topics.is_empty()
    }

    /// Appends tombstones if the site accepts them at once. Otherwise they are written after the
    /// next restart.
    fn clear_on_disk(&self, log: &Topic, topics: &[Box<[u8]>], now_ms: i64) {
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        request.relaxed = true;
        for topic in topics {
            let tombstone = AsRecord::cleared(topic);
            request
                .items
                .push(log.partition(0), now_ms, tombstone.parts());
        }
        drop(self.site.try_append(request));
    }
}
