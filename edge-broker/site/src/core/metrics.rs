//! Methods by which the shell reads a core's metrics, status and partition offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::{TopicPartition, Usage};

use super::{Heard, Leader, SiteCore};
use crate::core::compacted_keys::CompactedFill;
use crate::model::{
    Alarm, Corrections, Lead, Marks, Member, Now, PartitionState, SpoolEnd, State, TopicTable,
};

/// Counters for status.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// The number of completed persist jobs.
    pub commits: u64,
    /// Records appended here.
    pub records: u64,
    /// The bytes that commits have written to the device.
    pub device_bytes: u64,
    /// The total size of record values as received, excluding the gateway's own topics.
    pub payload_bytes: u64,
}

impl<T> SiteCore<T> {
    /// The store's id, which is also the Raft node id.
    pub fn store_id(&self) -> u64 {
        self.replica.store_id
    }

    /// Whether this gateway is the leader and is ready to accept appends.
    pub fn leads(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::is_ready)
    }

    /// The site's current leader. A gateway that commits alone counts as the leader even while its
    /// disk accepts no writes.
    pub fn lead(&self) -> Lead {
        let alone = self.is_alone().then_some(self.replica.store_id);
        let leader = self.leader();
        Lead {
            gateway: leader.map(|(id, _)| id).or(alone),
            is_here: self.leads() || alone.is_some(),
            term: self.term(),
        }
    }

    /// Whether this gateway has accepted requests that it has not yet seen in the site's log.
    pub fn waits_for_log(&self) -> bool {
        !self.appender.uncommitted().is_empty()
    }

    /// Raft's term.
    pub fn term(&self) -> u64 {
        self.consensus.term()
    }

    /// Returns the last index, the applied index (which is also committed) and the durable index.
    pub fn indexes(&self) -> (u64, u64, u64) {
        let durable = self.disk.durable_index();
        let last = self.consensus.last_index().unwrap_or(durable);
        (last, self.replica.state.applied_index, durable)
    }

    /// Bytes in raft's window of frames.
    pub fn window_bytes(&self) -> usize {
        self.consensus.window_bytes()
    }

    /// The applied state.
    pub fn state(&self) -> &State {
        &self.replica.state
    }

    /// All topics.
    pub fn topics(&self) -> &Arc<TopicTable> {
        &self.replica.table
    }

    /// Returns the counters.
    pub fn counters(&self) -> Counters {
        let (commits, device_bytes) = self.disk.written();
        Counters {
            commits,
            device_bytes,
            ..self.proposer.record_counters()
        }
    }

    /// The store's usage as last reported.
    pub fn usage(&self) -> &Usage {
        self.disk.usage()
    }

    /// All alarms.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.out.alarms()
    }

    /// Whether the filesystem is read-only. Existing records are then served, but no new ones are
    /// stored.
    pub fn is_read_only(&self) -> bool {
        self.disk.is_read_only()
    }

    /// Restores the wear budget that an earlier process saved.
    pub fn restore_wear(&mut self, left_bytes: i64) {
        self.disk.wear_mut().restore(left_bytes);
    }

    /// The bytes that commits may write without delay. Commits wait while the value is negative.
    /// Returns `None` if there is no wear budget.
    pub fn wear_left_bytes(&self, now: Now) -> Option<i64> {
        self.disk.wear().left_bytes(now.mono_ms)
    }

    /// Returns `wear_left_bytes` if that value is due to be stored.
    pub fn take_wear_note(&mut self, now: Now) -> Option<i64> {
        self.disk.wear_mut().note(now.mono_ms)
    }

    /// The current offsets of a partition, or `None` if it does not exist.
    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        let topic = self.replica.state.topics.get(&tp.topic)?;
        let applied: &PartitionState = topic.partitions.get(tp.partition as usize)?;
        let end = self.leader.as_ref().and_then(|leader| leader.end_of(tp));
        let marks = Marks {
            start: applied.start,
            stable_end: self.replica.state.stable_end(tp),
            committed_end: applied.end,
            end: end.unwrap_or(applied.end).max(applied.end),
            forwarded: self.mark_of(&self.replica.cursors[0], tp),
        };
        assert!(marks.start <= marks.committed_end && marks.committed_end <= marks.end);
        Some(marks)
    }

    /// Converts site time to wall-clock time. The two differ while the wall clock is behind and is
    /// not trusted.
    pub fn wall_ms_of(&self, now: Now, site_time_ms: i64) -> i64 {
        now.wall_ms - (self.proposer.site_time_ms(now, &self.replica) - site_time_ms)
    }

    /// The bytes in the store that must not be deleted, according to its last report.
    pub fn kept_bytes(&self) -> u64 {
        self.disk.pinned_bytes()
    }

    /// The smallest limit that a member of the site has for its log.
    pub(crate) fn site_bytes_max(&self) -> u64 {
        self.disk.site_bytes_max()
    }

    /// Whether appends of ordinary topics can be stored now.
    pub fn is_ready(&self) -> bool {
        self.leads() && !self.disk.hangs() && self.disk.refusal(&self.replica).is_none()
    }

    /// Whether the disk takes appends for every topic, also for those that refuse when it is full.
    pub(crate) fn has_space(&self) -> bool {
        !self.disk.is_full() && self.disk.refusal(&self.replica).is_none()
    }

    /// Whether this gateway can commit without confirmation from another one.
    pub fn is_alone(&self) -> bool {
        self.consensus.is_alone(&self.replica)
    }

    /// The leader and its term, as far as this gateway knows.
    pub fn leader(&self) -> Option<(u64, u64)> {
        self.consensus.leader()
    }

    /// The last heartbeat received from a gateway.
    pub fn heard(&self, id: u64) -> Option<&Heard> {
        self.consensus.heard(id)
    }

    /// The site's members, according to the local log or to a newer list from another member.
    pub fn gateways(&self) -> &BTreeMap<u64, Member> {
        self.consensus.gateways(&self.replica)
    }

    /// The last index of this log that another member reported having.
    pub fn copied_index(&self) -> u64 {
        self.consensus.copied_index(&self.replica)
    }

    /// Whether this member of a pair would continue if the other one failed now, as far as this
    /// gateway knows.
    pub fn may_go_on(&self, id: u64) -> bool {
        self.consensus.may_go_on(id, &self.replica)
    }

    /// Whether messages are waiting in the local spool because the log is stalled.
    pub fn spools(&self) -> bool {
        self.appender.spools()
    }

    /// The end position of the spool.
    pub(crate) fn spool_end(&self) -> SpoolEnd {
        self.appender.spool_end()
    }

    /// How much of their share of the log the compacted topics use.
    pub(crate) fn compacted_fill(&self) -> CompactedFill {
        self.disk.compacted_fill()
    }

    /// The age of the oldest record in running time, as retention counts it. A wrong timestamp does
    /// not affect it.
    pub fn oldest_age_ms(&self, now: Now) -> Option<u64> {
        self.disk.oldest_age_ms(now, &self.replica)
    }

    /// Whether the store must refuse entries beyond its size limit, which is the case when another
    /// gateway leads. Otherwise this gateway may have to write entries in order to free space. It
    /// can be over the limit by then, because its spool has grown or the limit was lowered.
    pub fn enforces_limit(&self) -> bool {
        self.consensus.remote_leader().is_some()
    }

    /// The memory used by consumer groups, transactions and producers.
    pub(crate) fn kafka_bytes(&self) -> usize {
        self.kafka_memory.bytes(self.leader.as_ref())
    }

    /// The corrections of wrong timestamps, if they changed since the last call.
    pub fn take_corrections(&mut self) -> Option<Corrections> {
        self.out
            .take_corrections_changed()
            .then(|| self.replica.state.clocks.corrections())
    }
}
