//! Figures of a core, for the status and for readers. Nothing here changes anything but what was
//! noted of the wear budget.

use std::sync::Arc;

use edge_log::{TopicPartition, Usage};

use super::SiteCore;
use crate::model::{Alarm, Lead, Marks, Now, PartitionState, State, TopicTable};

/// Counters for status.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Persists done.
    pub commits: u64,
    /// Records appended here.
    pub records: u64,
    /// Bytes written to the device by them.
    pub device_bytes: u64,
    /// Bytes of the records' values, as they came, without those of the gateway's own topics.
    pub payload_bytes: u64,
}

impl<T> SiteCore<T> {
    /// The store's id, also raft's.
    pub fn store_id(&self) -> u64 {
        self.store_id
    }

    /// Whether appends are taken here.
    pub fn leads(&self) -> bool {
        self.leads
    }

    /// The gateway that leads the site. One that decides alone does, also while its disk takes no
    /// writes.
    pub fn lead(&self) -> Lead {
        let alone = self.is_alone().then_some(self.store_id);
        let leader = self.leader();
        Lead {
            gateway: leader.map(|(id, _)| id).or(alone),
            is_here: self.leads || alone.is_some(),
            term: self.term(),
        }
    }

    /// Whether this gateway took something that it does not see in the site's log yet.
    pub fn waits_for_log(&self) -> bool {
        !self.intake.is_empty()
    }

    /// Raft's term.
    pub fn term(&self) -> u64 {
        self.raw.as_ref().map_or(0, |raw| raw.raft.term)
    }

    /// Last index, committed and applied index, durable index.
    pub fn indexes(&self) -> (u64, u64, u64) {
        let last = self
            .raw
            .as_ref()
            .map_or(self.durable_index, |raw| raw.raft.raft_log.last_index());
        (last, self.state.applied_index, self.durable_index)
    }

    /// Bytes in raft's window of frames.
    pub fn window_bytes(&self) -> usize {
        self.raw.as_ref().map_or(0, |raw| raw.store().bytes())
    }

    /// The applied state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// All topics.
    pub fn topics(&self) -> &Arc<TopicTable> {
        &self.table
    }

    /// Figures.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The store's figures of the last report.
    pub fn usage(&self) -> &Usage {
        &self.disk.usage
    }

    /// All alarms.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values()
    }

    /// Whether the filesystem takes no writes: what is there is served, nothing is stored.
    pub fn is_read_only(&self) -> bool {
        self.disk.read_only
    }

    /// Goes on with the wear budget that an earlier process left.
    pub fn restore_wear(&mut self, left_bytes: i64) {
        self.wear.restore(left_bytes);
    }

    /// Bytes that commits may write at once, below 0 they wait; none without a wear budget.
    pub fn wear_left_bytes(&self, now: Now) -> Option<i64> {
        self.wear.left_bytes(now.mono_ms)
    }

    /// The same, if it is to be written down now.
    pub fn take_wear_note(&mut self, now: Now) -> Option<i64> {
        self.wear.note(now.mono_ms)
    }

    /// Marks of a partition.
    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        let topic = self.state.topics.get(&tp.topic)?;
        let applied: &PartitionState = topic.partitions.get(tp.partition as usize)?;
        // Progress that the log cannot take is true all the same.
        let told = self.reported.get(&tp).filter(|_| self.disk.read_only);
        let forwarded = told.map_or(applied.forwarded, |&told| told.max(applied.forwarded));
        let marks = Marks {
            start: applied.start,
            stable_end: self.state.stable_end(tp),
            committed_end: applied.end,
            end: self
                .ends
                .get(&tp)
                .copied()
                .unwrap_or(applied.end)
                .max(applied.end),
            forwarded: topic.config.forward.then_some(forwarded.min(applied.end)),
        };
        assert!(marks.start <= marks.committed_end && marks.committed_end <= marks.end);
        assert!(
            marks
                .forwarded
                .is_none_or(|f| marks.start <= f && f <= marks.committed_end)
        );
        Some(marks)
    }

    /// A moment of the site's time, by the wall clock as it is now. Once a clock was ahead, the
    /// site's time stays ahead, and what it dates would lie in the future.
    pub fn wall_ms_of(&self, now: Now, site_time_ms: i64) -> i64 {
        now.wall_ms - (self.site_clock.peek(now) - site_time_ms)
    }

    /// Bytes of the store that must stay, by its last report.
    pub fn kept_bytes(&self) -> u64 {
        self.disk.kept_bytes
    }

    /// Whether appends of ordinary topics can be stored now.
    pub fn is_ready(&self) -> bool {
        self.leads && self.refusal().is_none()
    }
}
