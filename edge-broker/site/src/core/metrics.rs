//! Queries of the shell to a core: its metrics, its status, and the marks for readers.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::{TopicPartition, Usage};

use super::{Heard, Leader, SiteCore};
use crate::core::compacted_keys::CompactedFill;
use crate::model::{
    Alarm, Lead, Marks, Member, Mends, Now, PartitionState, SpoolEnd, State, TopicTable,
};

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
        self.replica.store_id
    }

    /// Whether appends are taken here.
    pub fn leads(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::is_ready)
    }

    /// The gateway that leads the site. One that decides alone does, also while its disk takes no
    /// writes.
    pub fn lead(&self) -> Lead {
        let alone = self.is_alone().then_some(self.replica.store_id);
        let leader = self.leader();
        Lead {
            gateway: leader.map(|(id, _)| id).or(alone),
            is_here: self.leads() || alone.is_some(),
            term: self.term(),
        }
    }

    /// Whether this gateway took something that it does not see in the site's log yet.
    pub fn waits_for_log(&self) -> bool {
        !self.appender.uncommitted().is_empty()
    }

    /// Raft's term.
    pub fn term(&self) -> u64 {
        self.consensus.term()
    }

    /// Last index, committed and applied index, durable index.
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

    /// The store's figures of the last report.
    pub fn usage(&self) -> &Usage {
        self.disk.usage()
    }

    /// All alarms.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.out.alarms()
    }

    /// Whether the filesystem takes no writes: what is there is served, nothing is stored.
    pub fn is_read_only(&self) -> bool {
        self.disk.is_read_only()
    }

    /// Goes on with the wear budget that an earlier process left.
    pub fn restore_wear(&mut self, left_bytes: i64) {
        self.disk.wear_mut().restore(left_bytes);
    }

    /// Bytes that commits may write at once, below 0 they wait; none without a wear budget.
    pub fn wear_left_bytes(&self, now: Now) -> Option<i64> {
        self.disk.wear().left_bytes(now.mono_ms)
    }

    /// Returns `wear_left_bytes` if that value is due to be stored.
    pub fn take_wear_note(&mut self, now: Now) -> Option<i64> {
        self.disk.wear_mut().note(now.mono_ms)
    }

    /// Marks of a partition.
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

    /// A moment of the site's time, by the wall clock as it is now. The two differ while that
    /// clock is behind and is not believed.
    pub fn wall_ms_of(&self, now: Now, site_time_ms: i64) -> i64 {
        now.wall_ms - (self.proposer.site_time_ms(now, &self.replica) - site_time_ms)
    }

    /// Bytes of the store that must stay, by its last report.
    pub fn kept_bytes(&self) -> u64 {
        self.disk.kept_bytes()
    }

    /// The smallest limit that a member of the site has for its log.
    pub(crate) fn site_bytes_max(&self) -> u64 {
        self.disk.site_bytes_max()
    }

    /// Whether appends of ordinary topics can be stored now.
    pub fn is_ready(&self) -> bool {
        self.leads() && self.disk.refusal(&self.replica).is_none()
    }

    /// Whether the disk takes appends for every topic, also for those that refuse when it is full.
    pub(crate) fn has_space(&self) -> bool {
        !self.disk.is_full() && self.disk.refusal(&self.replica).is_none()
    }

    /// Whether this gateway's word is enough for a commit.
    pub fn is_alone(&self) -> bool {
        self.consensus.is_alone(&self.replica)
    }

    /// The leader and its term, as far as this gateway knows.
    pub fn leader(&self) -> Option<(u64, u64)> {
        self.consensus.leader()
    }

    /// The last hello of a gateway.
    pub fn heard(&self, id: u64) -> Option<&Heard> {
        self.consensus.heard(id)
    }

    /// The gateways of the site, by this log or by the word of a member that knows more.
    pub fn gateways(&self) -> &BTreeMap<u64, Member> {
        self.consensus.gateways(&self.replica)
    }

    /// The last index of this log that another member reported having.
    pub fn copied_index(&self) -> u64 {
        self.consensus.copied_index(&self.replica)
    }

    /// Whether a gateway of a pair goes on if the other one fails now, as far as is known here.
    pub fn may_go_on(&self, id: u64) -> bool {
        self.consensus.may_go_on(id, &self.replica)
    }

    /// Whether messages wait on this disk for a log that stands still.
    pub fn spools(&self) -> bool {
        self.appender.spools()
    }

    /// How far the spool goes.
    pub(crate) fn spool_end(&self) -> SpoolEnd {
        self.appender.spool_end()
    }

    /// How much of their share the compacted topics keep.
    pub(crate) fn compacted_fill(&self) -> CompactedFill {
        self.disk.compacted_fill()
    }

    /// How old the oldest record is, by the running time that retention counts: a clock that was
    /// wrong when it was stamped does not make it older.
    pub fn oldest_age_ms(&self, now: Now) -> Option<u64> {
        self.disk.oldest_age_ms(now, &self.replica)
    }

    /// Whether the store has to refuse entries beyond its limit, because another gateway proposes
    /// them. Otherwise this gateway may have to make the room, which takes entries, and it can be
    /// over its limit already: its spool has grown, or the limit was lowered.
    pub fn enforces_limit(&self) -> bool {
        self.consensus.remote_leader().is_some()
    }

    /// Whether the site's level lets the store use a journal and packs.
    #[doc(hidden)]
    pub fn may_journal(&self) -> bool {
        self.replica.state.level >= crate::model::Level::JOURNAL
    }

    /// The memory of groups, transactions and producers.
    pub(crate) fn kafka_bytes(&self) -> usize {
        self.kafka_memory.bytes(self.leader.as_ref())
    }

    /// The corrections of wrong stamps, if they changed since the last call.
    pub fn take_mends(&mut self) -> Option<Mends> {
        self.out
            .take_corrections_changed()
            .then(|| self.replica.state.clocks.mends())
    }
}
