//! Derives message rates from counters, and estimates how long the free space will last.
//!
//! `app` adds a sample every second, and `parts` reads the rates. The current time is passed in by
//! the caller.

use std::collections::{BTreeMap, VecDeque};

use edge_site::state::INCARNATION_JUMP;

use crate::report::{Report, Topic, Uplink};

/// The window over which rates are averaged.
const RATE_WINDOW_MS: u64 = 10_000;

/// The window over which the growth of `pinned_bytes` is measured.
const GROWTH_WINDOW_MS: u64 = 3_600_000;
/// The interval between growth samples.
const GROWTH_STEP_MS: u64 = 60_000;

/// Growth over a shorter time is mostly noise, because slices are created and deleted whole.
const GROWTH_SPAN_MS_MIN: u64 = 600_000;

/// Counters at one moment.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Messages received at the MQTT door.
    pub received: u64,
    /// Messages received at the device door.
    pub device_received: u64,
    /// Records that the server of each uplink has acknowledged.
    pub forwarded: BTreeMap<String, u64>,
    /// The bytes of the log that must be retained.
    pub pinned_bytes: u64,
    /// Committed ends of all partitions, by topic.
    pub topics: BTreeMap<String, Vec<u64>>,
}

impl Sample {
    /// Extracts the counters from a report.
    pub fn of(report: &Report) -> Sample {
        let ends = |topic: &Topic| {
            let ends = topic.partitions.iter();
            let ends = ends.map(|partition| partition.committed_end.max(0) as u64);
            (topic.name.clone(), ends.collect())
        };
        let forwarded = |one: &Uplink| Some((one.name.clone(), one.forward.as_ref()?.forwarded));
        Sample {
            received: report.devices.counts.received,
            device_received: report.device_door.counts.received,
            forwarded: report.uplinks.iter().filter_map(forwarded).collect(),
            pinned_bytes: report.log.bytes_kept,
            topics: report.topics.iter().map(ends).collect(),
        }
    }
}

/// The newest samples.
#[derive(Debug, Default)]
pub struct Rates {
    recent: VecDeque<(u64, Sample)>,
    /// Pairs of a time and `pinned_bytes`, a minute apart.
    growth: VecDeque<(u64, u64)>,
}

impl Rates {
    /// Takes a sample at `now_ms`.
    pub fn handle_sample(&mut self, now_ms: u64, sample: Sample) {
        let due = |last: &(u64, u64)| now_ms.saturating_sub(last.0) >= GROWTH_STEP_MS;
        if self.growth.back().is_none_or(due) {
            self.growth.push_back((now_ms, sample.pinned_bytes));
        }
        self.recent.push_back((now_ms, sample));
        keep_window(&mut self.recent, now_ms, RATE_WINDOW_MS);
        keep_window(&mut self.growth, now_ms, GROWTH_WINDOW_MS);
    }

    /// Incoming MQTT messages per second.
    pub fn received_per_s(&self) -> f64 {
        self.rate(|sample| sample.received)
    }

    /// Incoming messages per second at the doors that can use the spool.
    pub fn spool_in_per_s(&self) -> f64 {
        self.rate(|sample| sample.received + sample.device_received)
    }

    /// Records forwarded per second by the uplink `name`.
    pub fn uplink_per_s(&self, name: &str) -> f64 {
        self.rate(|sample| sample.forwarded.get(name).copied().unwrap_or(0))
    }

    /// Records appended per second to the topic `name`.
    pub fn topic_per_s(&self, name: &str) -> f64 {
        let (Some((_, first)), Some((_, last))) = (self.recent.front(), self.recent.back()) else {
            return 0.0;
        };
        let ends = |sample: &Sample| sample.topics.get(name).cloned().unwrap_or_default();
        let first = ends(first);
        let appended = |(at, end): (usize, u64)| {
            let before = first.get(at).copied().unwrap_or(0);
            // Offsets skip `INCARNATION_JUMP` after a data loss, and that gap holds no records.
            end.saturating_sub(before) % INCARNATION_JUMP.unsigned_abs()
        };
        let appended = ends(last).into_iter().enumerate().map(appended).sum();
        self.per_s(appended)
    }

    /// The seconds until `available_bytes` are used up. `None` if there is no growth, or too little
    /// history.
    pub fn until_full_s(&self, available_bytes: u64) -> Option<u64> {
        let ((first_at, first), (last_at, last)) = (self.growth.front()?, self.growth.back()?);
        let (span_ms, grown) = (last_at - first_at, last.checked_sub(*first)?);
        if span_ms < GROWTH_SPAN_MS_MIN || grown == 0 {
            return None;
        }
        let seconds = u128::from(available_bytes) * u128::from(span_ms) / u128::from(grown) / 1000;
        u64::try_from(seconds).ok()
    }

    fn rate(&self, counter: impl Fn(&Sample) -> u64) -> f64 {
        let (Some((_, first)), Some((_, last))) = (self.recent.front(), self.recent.back()) else {
            return 0.0;
        };
        self.per_s(counter(last).saturating_sub(counter(first)))
    }

    /// Converts a count within the retained samples into a rate per second.
    fn per_s(&self, count: u64) -> f64 {
        let at = |sample: Option<&(u64, Sample)>| sample.map_or(0, |(at_ms, _)| *at_ms);
        match at(self.recent.back()) - at(self.recent.front()) {
            0 => 0.0,
            span_ms => count as f64 * 1000.0 / span_ms as f64,
        }
    }
}

/// Drops old samples, except for the newest one that is at least `window_ms` old, so that the rest
/// span the whole window.
fn keep_window<T>(samples: &mut VecDeque<(u64, T)>, now_ms: u64, window_ms: u64) {
    let is_old = |(at_ms, _): &(u64, T)| now_ms.saturating_sub(*at_ms) >= window_ms;
    while samples.get(1).is_some_and(is_old) {
        samples.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::{Rates, Sample};

    fn received(count: u64) -> Sample {
        Sample {
            received: count,
            topics: [("mqtt".into(), vec![count])].into(),
            ..Sample::default()
        }
    }

    #[test]
    fn a_rate_is_over_the_newest_ten_seconds() {
        let mut rates = Rates::default();
        assert_eq!(rates.received_per_s(), 0.0);
        for second in 0..=60_u64 {
            // 5 a second for half a minute, then 200.
            let count = if second <= 30 {
                second * 5
            } else {
                150 + (second - 30) * 200
            };
            rates.handle_sample(second * 1000, received(count));
        }
        assert_eq!(rates.received_per_s(), 200.0);
        assert_eq!(rates.topic_per_s("mqtt"), 200.0);
        assert_eq!(rates.topic_per_s("unknown"), 0.0);
        assert!(rates.recent.len() <= 12);
    }

    #[test]
    fn a_counter_that_decreased_gives_a_rate_of_zero() {
        let mut rates = Rates::default();
        rates.handle_sample(0, received(100));
        rates.handle_sample(1000, received(0));
        assert_eq!(rates.received_per_s(), 0.0);
    }

    /// After a data loss, offsets skip `INCARNATION_JUMP`. That gap must not count as messages.
    #[test]
    fn an_offset_jump_does_not_count_as_messages() {
        let mut rates = Rates::default();
        rates.handle_sample(0, received(7));
        rates.handle_sample(1000, received(7 + (1 << 32) + 5));
        assert_eq!(rates.topic_per_s("mqtt"), 5.0);
    }

    #[test]
    fn time_until_full_needs_ten_minutes_of_growth() {
        let mut rates = Rates::default();
        let grow = |rates: &mut Rates, minute: u64| {
            let sample = Sample {
                pinned_bytes: minute * 1_000_000,
                ..Sample::default()
            };
            rates.handle_sample(minute * 60_000, sample);
        };
        (0..=9).for_each(|minute| grow(&mut rates, minute));
        assert_eq!(rates.until_full_s(1_000_000_000), None);
        (10..=200).for_each(|minute| grow(&mut rates, minute));
        assert_eq!(rates.until_full_s(1_000_000_000), Some(60_000));
        assert!(rates.growth.len() <= 62);
    }
}
