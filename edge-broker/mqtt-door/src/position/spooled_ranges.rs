//! The numbers of the proposals that were dispatched from the spool.
//!
//! ```text
//! proposals   … 16      17 … 36                     crash      1001
//!             applied   committed, never spooled               spooled
//! ```
//! After a crash, a gateway may learn only from the next leader that its last proposals were
//! committed. They then arrive after higher numbers from the spool, and no subscriber has had them.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

/// The maximum number of ranges. Each outage adds one, and the messages of an evicted range may be
/// delivered twice.
const RANGES_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct SpooledRanges(VecDeque<Range<u64>>);

impl SpooledRanges {
    /// Adds a number that is above all earlier ones.
    pub(crate) fn push(&mut self, number: u64) {
        match self.0.back_mut() {
            Some(last) if last.end == number => last.end += 1,
            _ => self.0.push_back(number..number + 1),
        }
        if self.0.len() > RANGES_MAX {
            self.0.pop_front();
        }
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.contains_any(number, number)
    }

    /// Whether any of the numbers `from..=to` is there.
    pub(crate) fn contains_any(&self, from: u64, to: u64) -> bool {
        let at = self.0.partition_point(|range| range.end <= from);
        self.0.get(at).is_some_and(|range| range.start <= to)
    }

    /// The parts of `numbers` that are there.
    pub(crate) fn within(&self, numbers: &RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
        let (from, to) = (*numbers.start(), *numbers.end());
        let parts = self
            .0
            .iter()
            .map(|it| from.max(it.start)..=to.min(it.end - 1));
        parts.filter(|part| !part.is_empty()).collect()
    }
}
