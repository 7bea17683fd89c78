//! Lets a full store delete around the messages that wait for sessions.
//!
//! Where a session is behind, the start of a partition moves over such messages, and the store
//! keeps only their records, which `waiting` lists. A slice is therefore searched before it is
//! taken. If appends stand still for that, they come first, and the slice goes whole.

use super::{Part, Planner, Reach, add_move};
use crate::model::{Level, is_internal};

impl Planner<'_> {
    /// Like [`take`](Planner::take), but the records that wait for sessions stay.
    pub(super) fn take_around_sessions(&mut self, lacking: u64, reach: Reach) {
        // The list of a shortage has no limit, and an older program in the site makes none.
        if self.waiting.is_shortage || self.situation.state.level < Level::TWELFTH {
            return self.take(lacking, reach);
        }
        let first_needed = self.first_needed_frame();
        let droppable: Vec<_> = self.parts().filter(|part| part.slice.droppable).collect();
        for parts in droppable.chunk_by(|a, b| a.slice.number == b.slice.number) {
            if self.freed_bytes >= lacking || self.awaits_search {
                return;
            }
            if self.gain_in_slice(parts, reach) == 0 {
                continue;
            }
            let last_index = parts[0].slice.last_index;
            self.plan.reached_frame = self.plan.reached_frame.max(last_index);
            if last_index < first_needed {
                self.take_slice(parts, reach);
            } else if last_index < self.waiting.frames.end {
                self.thin_slice(parts, reach);
            } else if self.waiting.holds_up_peer || self.situation.waited && self.freed_bytes == 0 {
                self.take_slice(parts, reach);
            } else {
                self.awaits_search = true;
            }
        }
    }

    /// Plans the deletion of all that may go in one slice, except for the records that wait.
    fn thin_slice(&mut self, parts: &[Part<'_>], reach: Reach) {
        let mut thinned = Vec::new();
        let mut live_bytes = 0;
        for part in parts {
            let loss = self.loss_of(part, reach);
            match loss.filter(|_| !self.is_dead(part) && !self.is_below_start(part)) {
                Some(loss) => {
                    let kept_bytes = self.waiting_bytes(part);
                    live_bytes += kept_bytes.unwrap_or(0);
                    thinned.push((part, loss));
                }
                None => live_bytes += self.live_bytes(part),
            }
        }
        let slice = parts[0].slice;
        let freed = slice.packed_bytes(slice.freed_bytes(live_bytes));
        let gain = freed.saturating_sub(self.freed_in_slice(parts, |_| false));
        if gain == 0 {
            return;
        }
        for (part, loss) in thinned {
            let (tp, start) = (part.span.partition, self.start_without(part));
            let topic = self.lookup(tp);
            if topic.is_some_and(|(topic, _)| is_internal(&topic.name)) {
                add_move(&mut self.plan.moves, tp, start, loss);
            } else {
                add_move(&mut self.plan.around, tp, start, loss);
            }
        }
        self.freed_bytes += gain;
    }
}
