//! Remembers the messages that were delivered from memory after their append had failed.
//!
//! The write that first fails is repeated when the disk works again. Its messages then enter the
//! log after all, and subscribers would get an old command after newer ones.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

use base::lock;

use crate::message::{Message, MqttRecord};

/// At this number of messages, those from earlier failures of the disk are forgotten. One failure
/// adds only the messages that were in flight when it began.
const COUNT_MAX: usize = 1 << 16;

/// The records that no subscriber gets from the log.
pub(crate) struct DeliveredEarly {
    /// For the hash of each record's topic, sender and timestamp, the last frame before it.
    records: Mutex<HashMap<u64, u64>>,
    /// The newest of the timestamps, so that later records need no lookup.
    newest_ms: AtomicI64,
}

impl Default for DeliveredEarly {
    fn default() -> DeliveredEarly {
        DeliveredEarly {
            records: Mutex::default(),
            newest_ms: AtomicI64::new(i64::MIN),
        }
    }
}

impl DeliveredEarly {
    /// Adds a message that is not in the frames up to `committed`.
    pub(crate) fn add(&self, message: &Message, committed: u64) {
        let mut records = lock(&self.records);
        if records.len() >= COUNT_MAX {
            records.retain(|_, frame| *frame == committed);
        }
        let key = (&message.publish.topic[..], &message.client_id[..]);
        let hash = records.hasher().hash_one((key, message.stored_ms));
        if records.len() < COUNT_MAX {
            records.insert(hash, committed);
        }
        (self.newest_ms).fetch_max(message.stored_ms, Ordering::Relaxed);
    }

    /// Whether subscribers have had this record of a frame.
    #[inline]
    pub(super) fn has(&self, frame: u64, record: &MqttRecord) -> bool {
        if record.stored_ms() > self.newest_ms.load(Ordering::Relaxed) {
            return false;
        }
        let records = lock(&self.records);
        let key = (&record.topic[..], record.client_id);
        let hash = records.hasher().hash_one((key, record.stored_ms()));
        records.get(&hash).is_some_and(|before| *before < frame)
    }
}
