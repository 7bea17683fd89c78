//! Tracks the records that an uplink delivered so late that the default retention would soon delete
//! them.
//!
//! Central may drop a record that is days old as soon as it arrives, so the log keeps such a record
//! for another day. Nothing is recorded here while the uplinks keep up.

use std::collections::BTreeMap;

use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::model::topics::RETENTION_MS_DEFAULT;

/// How long a record stays after its delivery.
const GRACE_MS: u64 = 86_400_000;

/// A record is late if it has waited this long. The margin of a day is there because its wait is
/// only known roughly.
pub(super) const LATE_MS: i64 = RETENTION_MS_DEFAULT - 2 * GRACE_MS as i64;

/// Deliveries within a period of this length share an entry, so a partition has at most 25 entries.
const PERIOD_MS: u64 = 3_600_000;

/// The recent late deliveries of each partition, stored from log level 10 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LateDeliveries(BTreeMap<TopicPartition, Vec<LateDelivery>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LateDelivery {
    /// The first offset that was delivered.
    from: i64,
    /// The site's running time at the last delivery of this entry.
    ran_ms: u64,
}

impl LateDelivery {
    fn is_in_grace(&self, ran_ms: u64) -> bool {
        ran_ms < self.ran_ms + GRACE_MS
    }
}

impl LateDeliveries {
    /// Adds a late delivery that began at the offset `from`, at the running time `ran_ms`.
    pub fn note(&mut self, tp: TopicPartition, from: i64, ran_ms: u64) {
        let all = self.0.entry(tp).or_default();
        all.retain(|one| one.is_in_grace(ran_ms));
        let last = all.pop_if(|last| last.ran_ms / PERIOD_MS == ran_ms / PERIOD_MS);
        let from = last.map_or(from, |last| last.from.min(from));
        all.push(LateDelivery { from, ran_ms });
    }

    /// The first offset of a partition that was delivered late within the last day.
    pub fn first_kept(&self, tp: TopicPartition, ran_ms: u64) -> Option<i64> {
        let kept = self
            .0
            .get(&tp)?
            .iter()
            .filter(|one| one.is_in_grace(ran_ms));
        kept.map(|one| one.from).min()
    }

    /// Forgets a partition once its last late delivery is a day old.
    pub fn tidy(&mut self, tp: TopicPartition, ran_ms: u64) {
        if self.first_kept(tp, ran_ms).is_none() {
            self.0.remove(&tp);
        }
    }

    pub fn forget_topic(&mut self, id: TopicId) {
        self.0.retain(|tp, _| tp.topic != id);
    }
}
