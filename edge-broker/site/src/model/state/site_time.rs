//! Sets the site time back, and corrects the dates that the state recorded while it was ahead.

use super::{Applied, State};

impl State {
    pub(super) fn set_time_back(&mut self, to_ms: i64, by_ms: i64, applied: &mut Applied) {
        self.site_time_ms = to_ms;
        self.ages.set_back.note(self.applied_index, to_ms, by_ms);
        let set_back = self.ages.set_back;
        let correct = |ms: &mut i64| *ms = set_back.corrected_ms(*ms);
        self.ledger.correct_dates(&correct);
        self.ledger.cursors.correct_dates(&correct);
        let partitions = self.topics.values_mut().flat_map(|it| &mut it.partitions);
        let samples = partitions.flat_map(|partition| &mut partition.samples);
        samples.for_each(|(_, ms)| correct(ms));
        // This makes the shell publish the timestamp corrections, which include the step back.
        applied.corrections_changed = true;
    }

    /// The site time as it would be without any step back, to order events by.
    pub fn monotonic_time_ms(&self) -> i64 {
        let set_back = &self.ages.set_back;
        let monotonic_ms = set_back.monotonic_ms(self.applied_index, self.site_time_ms);
        monotonic_ms.unwrap_or(self.site_time_ms)
    }
}
