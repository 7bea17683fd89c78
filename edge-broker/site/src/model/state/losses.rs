//! Counts the records that are dropped or lost by the disk, and makes all offsets jump ahead after
//! a disk loss.

use std::ops::Range;

use edge_log::{TopicId, TopicPartition};

use super::{Applied, State};
use crate::model::control::Level;
use crate::model::ledger::LossCause;
use crate::model::state::holes::{LostOffsets, Span};

/// How far every partition's next offset jumps after a store has lost data, so that no offset is
/// assigned twice.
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

    /// Moves the start offsets of partitions because the store is full.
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

    /// Moves the start offsets of partitions, but lets the store keep what it has below them.
    pub(super) fn thin(
        &mut self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        applied: &mut Applied,
    ) {
        self.keeping_stored(starts, |state, starts| {
            for (tp, start) in starts {
                state.move_start(tp, start, loss, applied);
            }
        });
    }

    /// Like [`overwrite`](State::overwrite), but lets the store keep what it has below the starts.
    pub(super) fn overwrite_around(
        &mut self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        is_awaited: bool,
        applied: &mut Applied,
    ) {
        self.keeping_stored(starts, |state, starts| {
            state.overwrite(starts, loss, is_awaited, applied);
        });
    }

    /// Leaves the first stored offsets where they are while `move_starts` moves the starts.
    fn keeping_stored(
        &mut self,
        starts: Vec<(TopicPartition, i64)>,
        move_starts: impl FnOnce(&mut State, Vec<(TopicPartition, i64)>),
    ) {
        let stored = starts.iter().map(|&(tp, _)| (tp, self.first_stored(tp)));
        let stored: Vec<_> = stored.collect();
        move_starts(self, starts);
        for (tp, kept_from) in stored {
            if kept_from < self.first_stored(tp) {
                self.holes.kept_from.insert(tp, kept_from);
            }
        }
    }

    /// Counts the unread records below an offset, which are about to be removed. Each counts once
    /// for every consumer group that has a committed offset in the partition and has not reached
    /// the record. Records that an archive still serves count only if they are deleted explicitly.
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

    /// Counts the losses when an archive is about to stop serving a partition. A group whose offset
    /// is below the log's start loses the records in between.
    pub(super) fn count_unserved(&mut self, tp: TopicPartition) {
        if let Some((served, marks)) = self.served_offsets(tp).zip(self.partition(tp)) {
            let count = self.unread_in_archive(tp, served.start..marks.start);
            self.count_removed_unread(tp, count);
        }
    }

    /// The number of unread records among `offsets`, summed over all consumer groups. The offsets
    /// lie before the start of the log. Offsets that were skipped by a jump do not count.
    pub fn unread_in_archive(&self, tp: TopicPartition, offsets: Range<i64>) -> u64 {
        let unread = |offset: i64| (offsets.end - offset.max(offsets.start)).max(0);
        let counts = self.offsets_of_groups(tp).map(unread);
        counts.map(|count| (count % INCARNATION_JUMP) as u64).sum()
    }

    /// The offsets that consumer groups have committed in a partition.
    pub(crate) fn offsets_of_groups(&self, tp: TopicPartition) -> impl Iterator<Item = i64> {
        let groups = self.coordinated.groups.values();
        let offsets = groups.filter_map(move |group| Some(group.offsets.get(&tp)?.offset));
        offsets.filter(|offset| *offset >= 0)
    }

    fn count_removed_unread(&mut self, tp: TopicPartition, count: u64) {
        let name = self.topic_name(Some(tp.topic));
        self.count_dropped(LossCause::RemovedUnread, Some(tp.topic), &name, count);
    }

    /// Registers records that the disk lost. Each counts once, however often it is reported.
    pub(super) fn record_lost(&mut self, lost: &[Span], applied: &mut Applied) {
        for &(tp, from, to) in lost {
            let topic_name = self.topic_name(Some(tp.topic));
            let Some(marks) = self.partition_mut(tp) else {
                continue;
            };
            let from = from.max(marks.start);
            // The records may already lie in a gap, if a replay missed them. They may also lie
            // beyond the end, if the replay stopped earlier, and then the new incarnation's jump
            // covers them.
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

    /// Starts a new incarnation under `store_id`, recording the lost records and making all offsets
    /// jump ahead.
    pub(super) fn start_incarnation(
        &mut self,
        store_id: u64,
        lost: &[Span],
        applied: &mut Applied,
    ) {
        if self.incarnation == store_id {
            return;
        }
        self.record_lost(lost, applied);
        // The very first incarnation needs no jump, because no offsets were assigned before it.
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
