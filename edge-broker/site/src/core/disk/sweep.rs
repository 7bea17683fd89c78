//! Schedules sweeps, which remove deleted and superseded records from this gateway's disk. They run
//! twice a day, or more often if a compacted topic's settings require it.
//!
//! ```text
//! a period begins ─▶ the newest slice is closed, if records may go from it ─▶ a frame follows
//!                 ─▶ a checkpoint covers the closed slices ─▶ 30 s later the store frees them
//! ```
//! Periods are measured in the site's running time, so restarts do not postpone a sweep. The record
//! ages used by compaction are measured the same way.
//!
//! A sweep copies at most 256 MiB, oldest slices first. If `max.compaction.lag.ms` or `segment.ms`
//! is less than a day, two sweeps run within that time, each with a proportional part of the 256
//! MiB. Values below ten minutes are treated as ten minutes.
//!
//! A store that is about to drop undelivered records does not wait for a sweep to compact within
//! Raft's window.

use std::collections::{BTreeMap, VecDeque};

use edge_log::{PartitionSpan, SliceInfo, StoreConfig, Sweep, TopicId};

use super::Disk;
use crate::core::{Outbox, Replica};
use crate::model::{Now, State};

/// How often dead records are removed. Even if one sweep is missed, they are gone within a day.
const PERIOD_MS: u64 = 12 * 3_600_000;

/// Compacted topics are not swept more often than this.
const PERIOD_MS_MIN: u64 = 5 * 60_000;

/// The bytes that may be copied per [`PERIOD_MS`], for retention and again for compaction. That is
/// 5 % of the default wear budget.
const COPIED_BYTES_MAX: u64 = 256 << 20;

/// The time allowed for a frame to reach all gateways and for a checkpoint to be saved.
const CLOSING_MS: u64 = 30_000;

/// The minimum size of a slice that is closed after a burst. Closing a smaller one would free too
/// little memory.
const EARLY_CLOSE_BYTES_MIN: u64 = 2 << 20;

/// The sweeps of this gateway.
#[derive(Default)]
pub(super) struct Sweeps {
    /// The site's running time when the last sweep began.
    begun_ms: u64,
    closing: Option<Closing>,
    steps: VecDeque<Sweep>,
    /// The age limits of each compacted topic, as last sent to the store.
    last_sent: BTreeMap<TopicId, Sweep>,
}

/// A sweep that is waiting for its slices to be closed and covered by a checkpoint.
struct Closing {
    /// The end of the wait, in milliseconds since boot.
    until_ms: u64,
    compaction_bytes: u64,
    retention_bytes: u64,
}

impl Sweeps {
    /// Schedules the first sweep for the period after the state's last frame. A sweep that had only
    /// just begun at that frame is repeated.
    pub(super) fn after(state: &State) -> Sweeps {
        Sweeps {
            begun_ms: (state.ages.ran_until_last_ms()).saturating_sub(2 * CLOSING_MS),
            ..Sweeps::default()
        }
    }
}

impl Disk {
    /// Begins a sweep if one is due. The last frame was `idle_ms` ago, and all gateways have the
    /// frames up to `index`. Returns whether a frame is needed, because a slice is only closed when
    /// a frame starts the next one.
    pub fn begin_sweep(&mut self, now: Now, idle_ms: u64, index: u64, replica: &Replica) -> bool {
        let (sweeps, state) = (&mut self.sweeps, &replica.state);
        let idle_until_ms = state.ages.ran_until_last_ms() + idle_ms;
        let ran_ms = state.ages.ran_ms(replica.moment(now)).max(idle_until_ms);
        let is_new_period = |period_ms: u64| ran_ms / period_ms > sweeps.begun_ms / period_ms;
        let (retention_due, period_ms) = (is_new_period(PERIOD_MS), compaction_period_ms(state));
        if sweeps.closing.is_some() || !retention_due && !is_new_period(period_ms) {
            return false;
        }
        sweeps.begun_ms = ran_ms;
        sweeps.closing = Some(Closing {
            until_ms: now.mono_ms + CLOSING_MS,
            compaction_bytes: COPIED_BYTES_MAX * period_ms / PERIOD_MS,
            retention_bytes: if retention_due { COPIED_BYTES_MAX } else { 0 },
        });
        // While a gateway is away, closed slices would only pile up in raft's window.
        let newest = self.usage.slices.last();
        let closes = newest
            .filter(|it| it.first_index <= index)
            .is_some_and(|newest| {
                retention_due && has_dead_records(newest, state)
                    || has_compacted_records(newest, state)
            });
        sweeps.steps.extend(closes.then_some(Sweep::CloseSlice));
        closes
    }

    /// Closes the newest slice early, because sled keeps all of it in memory. Each slice costs some
    /// wear, so the burst must have had the size of a whole one. Returns whether a frame is needed.
    pub fn close_after_burst(&mut self, bytes: u64, replica: &Replica) -> bool {
        let newest = self.usage.slices.last();
        let is_large = newest.is_some_and(|it| it.bytes >= EARLY_CLOSE_BYTES_MIN);
        let is_worth_it = is_large && bytes >= replica.config.site.store.slice_bytes;
        let closes = is_worth_it && !self.no_space() && !self.is_broken();
        self.sweeps
            .steps
            .extend(closes.then_some(Sweep::CloseSlice));
        closes
    }

    /// Continues the sweep in progress. All gateways have the frames up to `index`.
    pub fn continue_sweep<T>(
        &mut self,
        now: Now,
        index: u64,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        self.send_ages(now, index, replica);
        if self.needs_window_compacted(replica) {
            self.sweeps.steps.push_back(Sweep::Release { index });
            self.cover_slices(replica, out);
        }
        let closing = &mut self.sweeps.closing;
        if let Some(closed) = closing.take_if(|it| now.mono_ms >= it.until_ms) {
            self.sweeps.steps.push_back(Sweep::Run {
                index,
                compaction_bytes: closed.compaction_bytes,
                retention_bytes: closed.retention_bytes,
            });
        } else if closing.is_some() {
            self.cover_slices(replica, out);
        }
    }

    /// Whether records that cannot be deleted without loss nearly fill the store, and Raft's window
    /// keeps a worthwhile amount from being compacted.
    fn needs_window_compacted(&self, replica: &Replica) -> bool {
        let store = StoreConfig {
            bytes_max: self.site_bytes_max(),
            ..replica.config.site.store
        };
        if store.append_bytes_left(self.pinned_bytes) >= 2 * store.wanted_bytes() {
            return false;
        }
        let slices = self.usage.slices.iter();
        let protected = slices.filter(|slice| slice.sealed && !slice.droppable);
        let spans = protected.flat_map(|slice| &slice.partitions);
        let compactable = spans.filter(|span| {
            let to = self.compaction.get(&span.partition);
            to.is_some_and(|to| span.first_offset < to.below)
        });
        compactable.map(|span| span.bytes).sum::<u64>() >= store.slice_bytes / 4
    }

    /// Notifies the store which records are old enough to be compacted. A tombstone also stays
    /// until all gateways have it, because a gateway that copies the log would otherwise resurrect
    /// the deleted key.
    fn send_ages(&mut self, now: Now, min_member_index: u64, replica: &Replica) {
        let (state, sweeps) = (&replica.state, &mut self.sweeps);
        let older_than = |ms: i64| match ms {
            0 => u64::MAX,
            _ => (state
                .ages
                .newest_older_than(ms.unsigned_abs(), replica.moment(now)))
            .unwrap_or(0),
        };
        let before = std::mem::take(&mut sweeps.last_sent);
        let topics = state.topics.iter().map(|(id, topic)| (*id, &topic.config));
        for (topic, config) in topics.filter(|(_, config)| config.cleanup_policy.compacts()) {
            let aged = Sweep::Aged {
                topic,
                record_index: older_than(config.min_compaction_lag_ms()),
                tombstone_index: older_than(config.delete_retention_ms()).min(min_member_index),
            };
            if before.get(&topic) != Some(&aged) {
                sweeps.steps.push_back(aged);
            }
            sweeps.last_sent.insert(topic, aged);
        }
    }

    /// The next step that the store is to take.
    pub fn poll_sweep(&mut self) -> Option<Sweep> {
        self.sweeps.steps.pop_front()
    }
}

/// Half of the shortest lag that a compacted topic allows.
fn compaction_period_ms(state: &State) -> u64 {
    let configs = state.topics.values().map(|topic| &topic.config);
    let compacted = configs.filter(|config| config.cleanup_policy.compacts());
    let lag_ms = compacted.map(|it| it.max_compaction_lag_ms()).min();
    lag_ms.map_or(PERIOD_MS, |ms| (ms / 2).clamp(PERIOD_MS_MIN, PERIOD_MS))
}

/// Whether a slice has records below the start of their partition, or of a deleted topic.
pub(super) fn has_dead_records(slice: &SliceInfo, state: &State) -> bool {
    slice.partitions.iter().any(|span| {
        let marks = state.partition(span.partition);
        marks.is_none_or(|marks| span.first_offset < marks.start)
    })
}

fn has_compacted_records(slice: &SliceInfo, state: &State) -> bool {
    let topic = |span: &PartitionSpan| state.topics.get(&span.partition.topic);
    let mut topics = slice.partitions.iter().filter_map(topic);
    topics.any(|topic| topic.config.cleanup_policy.compacts())
}
