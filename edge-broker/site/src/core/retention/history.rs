//! Frees space for a single gateway whose filesystem other programs have filled, by deleting the
//! oldest *history*: records of topics with `drop-oldest` that nobody is known to need.
//!
//! | reader | needs |
//! |---|---|
//! | an uplink, also with `hold = false` | its topics, from its mark on |
//! | a rule | its input, from its mark or from the start of its open window on |
//! | a consumer group | each partition in which it has committed an offset, from there on |
//! | an open transaction | its partitions, from its first record on |
//! | a persistent MQTT session, a shared subscription, a device | every topic, from its frame on |
//!
//! The log may have the only copy of its history, so it keeps half of the size that it had at the
//! start of the shortage. Otherwise a program that takes all freed space would empty it.

use edge_log::SliceInfo;

use super::{Part, Planner};
use crate::model::{State, is_internal};

/// The history that may be deleted.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum History {
    /// Only what has been delivered, and so has another copy.
    Delivered,
    All,
}

impl Planner<'_> {
    /// Plans deletions slice by slice until `lacking` bytes are freed, or until the log would
    /// become smaller than `bytes_min`.
    pub(super) fn take_history(&mut self, lacking: u64, history: History, bytes_min: u64) {
        let first_needed = first_frame_of_sessions(self.situation.state);
        let is_passed = |slice: &SliceInfo| slice.droppable && slice.last_index < first_needed;
        let passed: Vec<_> = self.parts().filter(|it| is_passed(it.slice)).collect();
        for parts in passed.chunk_by(|a, b| a.slice.number == b.slice.number) {
            if self.freed_bytes >= lacking {
                return;
            }
            let before = self.freed_in_slice(parts, |_| false);
            let after = self.freed_in_slice(parts, |part| self.is_history(part, history));
            if after <= before {
                continue;
            }
            let earlier_moves = self.plan.moves.clone();
            for part in parts {
                if !self.is_dead(part) && self.is_history(part, history) {
                    self.move_to(part.span.partition, self.start_without(part), None);
                }
            }
            if self.remaining_bytes() < bytes_min {
                self.plan.moves = earlier_moves;
                return;
            }
            self.freed_bytes += after - before;
        }
    }

    /// Whether a part is history, provided that all sessions have passed its slice.
    fn is_history(&self, part: &Part<'_>, history: History) -> bool {
        let (state, tp) = (self.situation.state, part.span.partition);
        let Some((topic, _)) = self.lookup(tp) else {
            return false;
        };
        if is_internal(&topic.name) || !self.drops_oldest(topic) {
            return false;
        }
        if history == History::Delivered && !self.is_delivered(topic, part) {
            return false;
        }
        let mut needed_from = vec![state.stable_end(tp)];
        needed_from.extend(self.delivery(tp).least);
        needed_from.extend(state.rule_marks(tp).into_iter().map(|(_, first)| first));
        needed_from.extend(state.offsets_of_groups(tp));
        let start = self.start_without(part);
        needed_from.into_iter().all(|offset| offset >= start)
    }

    /// The least size that the slices have once all dead records of the plan so far are removed.
    fn remaining_bytes(&self) -> u64 {
        let parts: Vec<_> = self.parts_of(|_| true).collect();
        let remaining = |parts: &[Part<'_>]| {
            let slice = parts[0].slice;
            if !parts.iter().any(|part| self.is_dead(part)) {
                return slice.bytes;
            }
            let live = parts.iter().filter(|part| !self.is_dead(part));
            slice.packed_bytes(live.map(|part| part.span.bytes).sum())
        };
        let slices = parts.chunk_by(|a, b| a.slice.number == b.slice.number);
        slices.map(remaining).sum()
    }
}

/// The first frame that a persistent MQTT session, a shared subscription or a device may still
/// need. The log does not say which topics their filters match.
fn first_frame_of_sessions(state: &State) -> u64 {
    let clients = state.clients.iter().map(|(_, session)| {
        let mark = state.clients.mark_of(session.gateway);
        session.place.unwrap_or(mark)
    });
    let devices = state.sessions.iter().map(|(_, _, position)| position.frame);
    clients.chain(devices).min().unwrap_or(u64::MAX)
}
