//! Frees space on a filesystem that other programs fill. Nothing is deleted unless enough can be
//! deleted for appends to go on.
//!
//! A single gateway deletes the oldest *history*: records of topics with `drop-oldest` that nobody
//! is known to need.
//!
//! | reader | needs |
//! |---|---|
//! | an uplink, also with `hold = false` | its topics, from its mark on |
//! | a rule | its input, from its mark or from the start of its open window on |
//! | a consumer group | each partition in which it has committed an offset, from there on |
//! | an open transaction | its partitions, from its first record on |
//! | an MQTT session, a shared subscription, a device | the messages that wait for it |
//!
//! Sessions read frames, and all other readers offsets. So where a session is behind, the start of
//! a partition moves over the messages that wait, and the store keeps only their records. Such a
//! partition is *thinned*. `waiting` says which records those are.
//!
//! The log may have the only copy of its history, so it keeps half of the size that it had in the
//! shortage. Otherwise a program that takes all freed space would empty it.

use std::ops::Range;

use edge_log::{SliceInfo, Usage};

use super::{Moves, Part, Planner, Reach, add_move, is_valid};
use crate::model::waiting::first_frame_of_sessions;
use crate::model::{Level, LossCause, State, is_internal};

/// What the planner knows of a store that goes on in its own space.
#[derive(Clone, Copy)]
pub(crate) struct Reuse {
    /// The size down to which history may be deleted, or `None` if none may.
    pub history_bytes_min: Option<u64>,
}

/// The records that one pass over the slices deletes. No pass deletes what waits for a session.
#[derive(Clone, Copy, PartialEq)]
enum Pass {
    /// History that has been delivered, and so has another copy.
    DeliveredHistory,
    History,
    /// All that has been delivered, even if a consumer group has not read it.
    Delivered,
}

impl Planner<'_> {
    /// Plans deletions for a filesystem that lacks this many bytes. Returns the bytes that are held
    /// back for sessions, and would be deleted rather than refuse an append.
    pub(super) fn yield_to_other_files(&mut self, lacking: u64) -> u64 {
        let usage = self.situation.usage;
        if usage.debt_bytes > 0 {
            let mut utmost = self.clone();
            utmost.take_unneeded(u64::MAX);
            utmost.take(u64::MAX, Reach::Delivered);
            let slices = usage.slices.iter().filter(|slice| is_valid(slice));
            let slices = slices.filter(|slice| !slice.partitions.is_empty());
            let bytes: u64 = slices.map(|slice| slice.bytes).sum();
            if bytes.saturating_sub(utmost.remaining_bytes()) < usage.debt_bytes {
                return 0;
            }
        }
        self.take_unneeded(lacking);
        let mut rest = self.clone();
        rest.take(lacking, Reach::Delivered);
        if self.reuse.is_none() || self.is_last_resort() {
            *self = rest;
            return 0;
        }
        rest.freed_bytes - self.freed_bytes
    }

    /// Whether appends stand still, and nothing is under way that could free space.
    fn is_last_resort(&self) -> bool {
        let (state, usage) = (self.situation.state, self.situation.usage);
        let wanted = frames_to_search(state, usage);
        usage.append_bytes_left == 0
            && !usage.closing
            && self.freed_bytes + self.droppable_soon_bytes(Reach::Oldest) == 0
            && wanted.is_none_or(|frames| frames.end <= self.waiting.frames.end)
    }

    fn take_unneeded(&mut self, lacking: u64) {
        let Some(reuse) = self.reuse else {
            return;
        };
        let first_needed = self.first_needed_frame();
        self.take_pass(Pass::DeliveredHistory, lacking, 0, first_needed);
        if let Some(bytes_min) = reuse.history_bytes_min {
            self.take_pass(Pass::History, lacking, bytes_min, first_needed);
        }
        self.take_pass(Pass::Delivered, lacking, 0, first_needed);
    }

    /// Plans deletions slice by slice until `lacking` bytes are freed, or until the log would
    /// become smaller than `bytes_min`.
    fn take_pass(&mut self, pass: Pass, lacking: u64, bytes_min: u64, first_needed: u64) {
        let droppable: Vec<_> = self.parts().filter(|part| part.slice.droppable).collect();
        let mut remaining_bytes = self.remaining_bytes();
        for parts in droppable.chunk_by(|a, b| a.slice.number == b.slice.number) {
            if self.freed_bytes >= lacking {
                return;
            }
            let slice = parts[0].slice;
            let is_passed = slice.last_index < first_needed;
            let live: u64 = parts.iter().map(|part| self.live_bytes(part)).sum();
            let gain = |part| Some((part, self.gain(part, pass, is_passed)?));
            let taken: Vec<_> = parts.iter().filter_map(gain).collect();
            let left = live - taken.iter().map(|(_, gain)| gain.bytes).sum::<u64>();
            let freed = |live| slice.packed_bytes(slice.freed_bytes(live));
            if freed(left) <= freed(live) {
                continue;
            }
            remaining_bytes -= size_with(slice, live).saturating_sub(size_with(slice, left));
            if remaining_bytes < bytes_min {
                return;
            }
            self.freed_bytes += freed(left) - freed(live);
            for (part, Gain { loss, thins, .. }) in taken {
                let (tp, start) = (part.span.partition, self.start_without(part));
                if thins {
                    add_move(&mut self.plan.thinned, tp, start, loss);
                } else {
                    add_move(&mut self.plan.moves, tp, start, loss);
                }
            }
        }
    }

    /// What a pass gains from a part, or `None` if it leaves the part alone. `is_passed` says that
    /// no session needs its slice.
    fn gain(&self, part: &Part<'_>, pass: Pass, is_passed: bool) -> Option<Gain> {
        let (topic, _) = self.lookup(part.span.partition)?;
        let is_internal = is_internal(&topic.name);
        let loss = if self.is_below_start(part) {
            None
        } else if pass != Pass::Delivered && self.is_unread(part) {
            return None;
        } else if let Some(loss) = self.loss_of(part, Reach::Delivered) {
            loss
        } else {
            let is_history = !is_internal && self.drops_oldest(topic) && pass == Pass::History;
            (is_history && !self.spared.contains(&part.key()))
                .then_some(Some(LossCause::StorageFull))?
        };
        let thins = !is_passed && !is_internal;
        let kept_bytes = if thins { self.waiting_bytes(part)? } else { 0 };
        let bytes = self.live_bytes(part).saturating_sub(kept_bytes);
        (bytes > 0).then_some(Gain { bytes, loss, thins })
    }

    /// Whether a reader of offsets needs a part.
    pub(super) fn is_unread(&self, part: &Part<'_>) -> bool {
        let (state, tp) = (self.situation.state, part.span.partition);
        let mut needed_from = vec![state.stable_end(tp)];
        needed_from.extend(self.delivery(tp).least);
        needed_from.extend(state.rule_marks(tp).into_iter().map(|(_, first)| first));
        needed_from.extend(state.offsets_of_groups(tp));
        let start = self.start_without(part);
        needed_from.into_iter().any(|offset| offset < start)
    }

    /// Whether only sessions can read a part under the plan so far.
    pub(super) fn is_below_start(&self, part: &Part<'_>) -> bool {
        let tp = part.span.partition;
        let start = self.lookup(tp).map_or(0, |(_, marks)| marks.start);
        let planned = |moves: &Moves| moves.get(&tp).map_or(start, |it| it.0.max(start));
        part.next_offset <= planned(&self.plan.thinned).max(planned(&self.plan.around))
    }

    /// The bytes of a part that the store keeps under the plan so far.
    pub(super) fn live_bytes(&self, part: &Part<'_>) -> u64 {
        if self.is_dead(part) {
            return 0;
        }
        let kept = self.is_below_start(part).then(|| self.waiting_bytes(part));
        kept.flatten().unwrap_or(part.span.bytes)
    }

    /// The bytes of a part that wait for sessions, or `None` if that is not known.
    pub(super) fn waiting_bytes(&self, part: &Part<'_>) -> Option<u64> {
        let kept = self.waiting.batches.get(&part.span.partition)?;
        let bytes = kept.bytes_of(part.span.first_offset..part.next_offset)?;
        Some(bytes.min(part.span.bytes))
    }

    /// The first frame in which a message may wait. The position of a new session can be older than
    /// its subscriptions for a moment.
    pub(super) fn first_needed_frame(&self) -> u64 {
        first_frame_of_sessions(self.situation.state).max(self.waiting.frames.start)
    }

    /// The least size that the slices have once all dead records of the plan so far are removed.
    fn remaining_bytes(&self) -> u64 {
        let parts: Vec<_> = self.parts_of(|_| true).collect();
        let remaining = |parts: &[Part<'_>]| {
            let live = parts.iter().map(|part| self.live_bytes(part));
            size_with(parts[0].slice, live.sum())
        };
        let slices = parts.chunk_by(|a, b| a.slice.number == b.slice.number);
        slices.map(remaining).sum()
    }
}

/// The deletion of one part, or of all in it that waits for no session.
struct Gain {
    bytes: u64,
    loss: Option<LossCause>,
    /// Whether a session is behind the part.
    thins: bool,
}

/// The least size that a slice has with this many bytes of its batches.
fn size_with(slice: &SliceInfo, live_bytes: u64) -> u64 {
    if live_bytes >= slice.batch_bytes() {
        return slice.bytes;
    }
    slice.packed_bytes(live_bytes)
}

/// The frames that could be deleted if it were known which of their messages wait for sessions.
pub(crate) fn frames_to_search(state: &State, usage: &Usage) -> Option<Range<u64>> {
    let first_needed = first_frame_of_sessions(state);
    let droppable = || {
        usage
            .slices
            .iter()
            .filter(|it| it.droppable && is_valid(it))
    };
    let last = droppable().next_back()?.last_index;
    let first = droppable().find(|slice| slice.last_index >= first_needed)?;
    (state.level >= Level::DELIVERIES).then_some(first.first_index..last + 1)
}
