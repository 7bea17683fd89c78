//! Records that are dropped or that the disk lost, and the jump of all next offsets after those.

use std::ops::Range;

use edge_log::{TopicId, TopicPartition};

use super::{Applied, State};
use crate::model::control::Level;
use crate::model::ledger::LossCause;
use crate::model::state::holes::{LostOffsets, Span};

/// How far every next offset jumps when a store lost something: no offset is ever given twice.
pub const INCARNATION_JUMP: i64 = 1 << 32;

impl State {
    /// Counts acknowledged messages that are gone.
    pub(super) fn count_dropped(
        &mut self,
        cause: LossCause,
        topic: Option<TopicId>,
        topic_name: &str,
        count: u64,
    ) {
        let now_ms = self.site_time_ms;
        self.ledger.add(cause, topic, topic_name, count, now_ms);
        self.note_drops(cause, count);
    }

    pub(super) fn note_drops(&mut self, cause: LossCause, count: u64) {
        if self.level >= Level::SEVENTH {
            let (now_ms, ran_ms) = (self.site_time_ms, self.ages.ran_until_last_ms());
            self.ledger.recent.note_drops(cause, count, now_ms, ran_ms);
        }
    }

    /// Moves the start offsets of partitions, for retention or a deletion.
    pub(super) fn expire(
        &mut self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        applied: &mut Applied,
    ) {
        for (tp, start) in starts {
            self.ledger.recent.overwritten.remove(&tp.topic);
            self.move_start(tp, start, loss, applied);
        }
    }

    /// The full store moves the starts of partitions.
    pub(super) fn overwrite(
        &mut self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        is_awaited: bool,
        applied: &mut Applied,
    ) {
        for (tp, start) in starts {
            if self.topics.contains_key(&tp.topic) {
                self.ledger.recent.overwritten.insert(tp.topic);
            }
            let count = self.move_start(tp, start, loss, applied);
            if let Some(cause) = loss.filter(|_| is_awaited) {
                self.note_drops(cause, count);
            }
        }
    }

    /// The records of a partition below an offset are about to go. Each counts once for every
    /// consumer group that has committed an offset there and has not come to the record. Those
    /// that an archive goes on serving do not count, unless somebody has deleted them.
    pub(super) fn count_unread_by_groups(
        &mut self,
        tp: TopicPartition,
        below: i64,
        is_deletion: bool,
    ) {
        let Some(marks) = self.partition(tp).filter(|_| self.level >= Level::SEVENTH) else {
            return;
        };
        let served = self.served_offsets(tp).filter(|_| !is_deletion);
        let served = served.unwrap_or_default();
        let unread = |offset: i64| {
            let (from, to) = (offset.max(marks.start), below.min(marks.end));
            let spared = marks.records_between(from.max(served.start), to.min(served.end));
            marks.records_between(from, to) - spared
        };
        let count = self.offsets_of_groups(tp).map(unread).sum();
        self.count_removed_unread(tp, count);
    }

    /// Counts the losses when an archive is about to stop serving a partition. The groups that are
    /// behind the log lose the records in between.
    pub(super) fn count_unserved(&mut self, tp: TopicPartition) {
        if let Some((served, marks)) = self.served_offsets(tp).zip(self.partition(tp)) {
            let count = self.unread_in_archive(tp, served.start..marks.start);
            self.count_removed_unread(tp, count);
        }
    }

    /// The sum over all consumer groups of the records that each has yet to read among these
    /// offsets, which lie before the start of the log. A jump of the offsets has no records.
    #[doc(hidden)]
    pub fn unread_in_archive(&self, tp: TopicPartition, offsets: Range<i64>) -> u64 {
        let unread = |offset: i64| (offsets.end - offset.max(offsets.start)).max(0);
        let counts = self.offsets_of_groups(tp).map(unread);
        counts.map(|count| (count % INCARNATION_JUMP) as u64).sum()
    }

    fn offsets_of_groups(&self, tp: TopicPartition) -> impl Iterator<Item = i64> {
        let groups = self.coordinated.groups.values();
        let offsets = groups.filter_map(move |group| Some(group.offsets.get(&tp)?.offset));
        offsets.filter(|offset| *offset >= 0)
    }

    fn count_removed_unread(&mut self, tp: TopicPartition, count: u64) {
        let name = self.topic_name(Some(tp.topic));
        self.count_dropped(LossCause::RemovedUnread, Some(tp.topic), &name, count);
    }

    /// Records that the disk lost: each that there was counts once, however often it is told.
    pub(super) fn lose(&mut self, lost: &[Span], applied: &mut Applied) {
        for &(tp, from, to) in lost {
            let topic_name = self.topic_name(Some(tp.topic));
            let Some(marks) = self.partition_mut(tp) else {
                continue;
            };
            let from = from.max(marks.start);
            // They may lie in a gap, if a replay missed them, or beyond the end, if it ended before
            // them; the jump of a new incarnation covers those.
            marks.add_gap(from, to.min(marks.end));
            let lost = LostOffsets {
                topic_name,
                partition: tp.partition,
                first: from,
                last: to - 1,
            };
            let count = self.holes.not_told(&lost);
            if count == 0 {
                continue;
            }
            self.count_dropped(LossCause::DiskLoss, Some(tp.topic), &lost.topic_name, count);
            self.holes.add(lost);
            applied.touched.push(tp);
        }
    }

    pub(super) fn jump(&mut self, store_id: u64, lost: &[Span], applied: &mut Applied) {
        if self.incarnation == store_id {
            return;
        }
        self.lose(lost, applied);
        // The very first incarnation has given nothing away before.
        if self.incarnation != 0 || self.topics.values().any(|t| !t.partitions.is_empty()) {
            self.jump_offsets(INCARNATION_JUMP, applied);
        }
        self.incarnation = store_id;
        self.rename_only_voter(store_id);
    }

    /// Moves all next offsets far beyond any that another gateway may have assigned.
    pub(super) fn jump_offsets(&mut self, by: i64, applied: &mut Applied) {
        if self.level >= Level::EIGHTH {
            self.sessions.note_jump(self.applied_index);
        }
        for (&topic, state) in &mut self.topics {
            for (partition, marks) in (0..).zip(&mut state.partitions) {
                marks.jump_to(marks.end + by);
                applied.touched.push(TopicPartition { topic, partition });
            }
        }
    }
}
