//! Decides when a device has given up a filter. This module does no I/O.
//!
//! Firmware may subscribe after its first session has opened, and the protocol has no UNSUBSCRIBE.
//! So a filter that a session lacks has only *lapsed*: it stays in the stored session, and its
//! commands wait. It is given up when the device has run for some time without naming it. The times
//! are kept only in memory, so they begin anew when the gateway starts.

use std::time::{Duration, Instant};

use firmware_client::wire::FILTERS_MAX;

/// How long a device may run without a filter.
const PATIENCE: Duration = Duration::from_secs(600);
/// The same while other commands are held up. A session that the device finishes counts as this
/// long, so that a device that sleeps gets them at its next wake.
const SHORT_PATIENCE: Duration = Duration::from_secs(30);
/// A pause between two sightings of a device counts as at most this long, because a device that is
/// away cannot subscribe.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The lapsed filters of a device.
#[derive(Clone, Default)]
pub struct Lapsed {
    /// Each filter, and how long the device has run without it.
    filters: Vec<(String, Duration)>,
    seen_at: Option<Instant>,
}

/// The filters to store for a device that had `stored`, and now opens a session with `named`.
pub fn with_lapsed(stored: &[String], named: &[String]) -> Vec<String> {
    let lapsed = Vec::from_iter(stored.iter().filter(|it| !named.contains(it)));
    if lapsed.len() <= FILTERS_MAX && named.iter().all(|it| stored.contains(it)) {
        // Firmware that subscribes late at each start costs no write.
        return stored.to_vec();
    }
    let lapsed = lapsed.into_iter().take(FILTERS_MAX);
    named.iter().chain(lapsed).cloned().collect()
}

impl Lapsed {
    /// Handles a new session, which has `named` of the filters in `stored`.
    pub fn handle_opened(&mut self, stored: &[String], named: &[String], now: Instant) {
        self.handle_seen(now);
        self.filters.retain(|(filter, _)| !named.contains(filter));
        for filter in stored {
            if !named.contains(filter) && !self.has(filter) {
                self.filters.push((filter.clone(), Duration::ZERO));
            }
        }
    }

    /// Notes that the device is connected.
    pub fn handle_seen(&mut self, now: Instant) {
        if let Some(before) = self.seen_at.replace(now) {
            self.add(now.duration_since(before).min(PAUSE_MAX));
        }
    }

    /// Notes that the device has finished its session.
    pub fn handle_finished(&mut self) {
        self.add(SHORT_PATIENCE);
    }

    fn add(&mut self, time: Duration) {
        for (_, without) in &mut self.filters {
            *without += time;
        }
    }

    pub fn has(&self, filter: &str) -> bool {
        self.filters.iter().any(|(lapsed, _)| lapsed == filter)
    }

    /// Forgets the filters that are no longer stored.
    pub fn keep_only(&mut self, stored: &[String]) {
        self.filters.retain(|(filter, _)| stored.contains(filter));
    }

    pub fn is_given_up(&self, filter: &str, is_urgent: bool) -> bool {
        let patience = if is_urgent { SHORT_PATIENCE } else { PATIENCE };
        let mut filters = self.filters.iter();
        filters.any(|(lapsed, without)| lapsed == filter && *without >= patience)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    #[test]
    fn a_session_keeps_as_many_lapsed_filters_as_firmware_can_have() {
        for (stored, named, kept) in [
            ("ab", "", "ab"),
            ("ab", "ba", "ab"),
            ("ab", "c", "cab"),
            ("abcdef", "g", "gabcd"),
            ("abcdef", "", "abcd"),
        ] {
            assert_eq!(
                with_lapsed(&filters(stored), &filters(named)),
                filters(kept)
            );
        }
    }

    #[test]
    fn a_connected_device_gives_a_filter_up_after_ten_minutes_or_sooner_if_that_is_urgent() {
        let (mut lapsed, begun) = (Lapsed::default(), Instant::now());
        lapsed.handle_opened(&filters("ab"), &filters("a"), begun);
        for seconds in 0..700 {
            lapsed.handle_seen(begun + Duration::from_secs(seconds));
            assert_eq!(lapsed.is_given_up("b", false), seconds >= 600);
            assert_eq!(lapsed.is_given_up("b", true), seconds >= 30);
            assert!(!lapsed.is_given_up("a", true));
        }
    }

    #[test]
    fn a_device_that_sleeps_gives_a_filter_up_only_if_it_never_names_it() {
        for subscribes in [false, true] {
            let (mut lapsed, begun) = (Lapsed::default(), Instant::now());
            let stored = filters("a");
            for day in 0..30 {
                let now = begun + Duration::from_hours(24 * day);
                lapsed.handle_opened(&stored, &[], now);
                assert_eq!(lapsed.is_given_up("a", false), !subscribes && day >= 15);
                assert_eq!(lapsed.is_given_up("a", true), !subscribes && day >= 1);
                if subscribes {
                    lapsed.handle_opened(&stored, &stored, now);
                }
                lapsed.handle_finished();
            }
        }
    }

    #[test]
    fn a_line_that_breaks_before_the_device_subscribes_costs_it_no_filter() {
        let (mut lapsed, begun) = (Lapsed::default(), Instant::now());
        lapsed.handle_opened(&filters("a"), &[], begun);
        lapsed.handle_opened(&filters("a"), &[], begun + Duration::from_hours(24));
        assert!(!lapsed.is_given_up("a", true));
    }
}
