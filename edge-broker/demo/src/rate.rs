//! Computes the current rate of growing counters.

use std::collections::VecDeque;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The last second's samples of the counters `C`, each with its time since the start.
#[derive(Debug, Default)]
pub struct Rate<C> {
    samples: VecDeque<(Duration, C)>,
}

impl<C> Rate<C> {
    /// Adds a sample taken at time `at` since the start.
    pub fn handle_sample(&mut self, at: Duration, counters: C) {
        self.samples.push_back((at, counters));
        let is_old = |(next, _): &(Duration, C)| at - *next >= SECOND;
        while self.samples.get(1).is_some_and(is_old) {
            self.samples.pop_front();
        }
    }

    /// The time of the latest sample.
    pub fn elapsed(&self) -> Duration {
        self.samples.back().map_or(Duration::ZERO, |(at, _)| *at)
    }

    /// Returns a counter's latest value, and its rate over the last second.
    pub fn of(&self, counter: impl Fn(&C) -> u64) -> (u64, u64) {
        let (Some(first), Some(last)) = (self.samples.front(), self.samples.back()) else {
            return (0, 0);
        };
        let span_s = (last.0 - first.0).as_secs_f64();
        let (before, total) = (counter(&first.1), counter(&last.1));
        let per_s = total.saturating_sub(before) as f64 / span_s;
        (total, if span_s > 0.0 { per_s as u64 } else { 0 })
    }
}
