//! Records that the disk lost, and the jump of all next offsets behind them.

use edge_log::{TopicId, TopicPartition};

use super::{Applied, State};
use crate::control::Level;
use crate::holes::{LostOffsets, Span};
use crate::ledger::LossCause;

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
        if self.level >= Level::SEVENTH {
            self.ledger.note_acknowledged(cause, count, now_ms);
        }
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
            self.jump_offsets(applied);
        }
        self.incarnation = store_id;
        self.rename_only_voter(store_id);
    }

    /// All next offsets are far behind those that anybody may have given.
    pub(super) fn jump_offsets(&mut self, applied: &mut Applied) {
        for (&topic, state) in &mut self.topics {
            for (partition, marks) in (0..).zip(&mut state.partitions) {
                marks.jump_to(marks.end + INCARNATION_JUMP);
                applied.touched.push(TopicPartition { topic, partition });
            }
        }
    }
}
