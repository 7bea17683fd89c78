//! Tells a device whose clock has gone back from one that empties a buffer. Does no I/O.
//!
//! ```text
//! arrival        12:00:00   12:00:10   12:00:20
//! a buffer       12:00:00   11:00:00   11:30:00   its times run faster than their arrival
//! a wrong clock  12:00:00   11:00:10   11:00:20   they keep pace
//! ```
//! A clock that was ahead shows its correction sooner, because no reading comes from the future.

use routes::{Implausible, check_own_time};

use crate::engine::window::{Periods, Reading};

/// Readings have to keep pace for this long. Many devices count only whole seconds.
const PACE_KEPT_MS: i64 = 2000;
const RESOLUTION_MS: i64 = 1000;
/// The longest wait for a newer reading, which would show the older ones to be a replay.
const PATIENCE_MS_MAX: i64 = 60_000;

/// What the readings of one key have shown since the rule's start.
#[derive(Default)]
pub(super) struct DeviceClock {
    /// The arrival of the newest reading.
    newest_arrival_ms: Option<i64>,
    /// The time between that and the arrival of the one before.
    interval_ms: i64,
    /// The time and the arrival of the first older reading that the later ones keep pace with.
    first_older: Option<(i64, i64)>,
}

impl DeviceClock {
    /// The clock of a key whose last reading has arrived at this time.
    pub fn after(arrival_ms: i64) -> DeviceClock {
        DeviceClock {
            newest_arrival_ms: Some(arrival_ms),
            ..DeviceClock::default()
        }
    }

    /// Returns whether a reading shows that the clock has gone back from `newest_ms`. If not, a
    /// reading of an earlier period is late.
    pub fn handle_reading(
        &mut self,
        newest_ms: Option<i64>,
        reading: &Reading<'_>,
        periods: &Periods,
    ) -> bool {
        let (time_ms, arrival_ms) = (reading.row.time_ms(), reading.row.timestamp_ms);
        let is_older = newest_ms > Some(time_ms);
        // What comes from a spool keeps pace too, but has arrived before the newest reading.
        let newest_arrival_ms = self.newest_arrival_ms.or(newest_ms).unwrap_or(arrival_ms);
        let since_newest_ms = arrival_ms.saturating_sub(newest_arrival_ms);
        let is_overdue = since_newest_ms >= (self.interval_ms / 2 * 3).min(PATIENCE_MS_MAX);
        let keeps_pace = is_older && since_newest_ms >= 0 && self.keeps_pace(time_ms, arrival_ms);
        let is_corrected = |newest_ms: i64| {
            let is_future = periods.around(newest_ms).start > arrival_ms.max(newest_arrival_ms);
            let is_punctual = time_ms.abs_diff(arrival_ms) < newest_ms.abs_diff(arrival_ms) / 2;
            // If the gateway's own clock was set back, the newest arrival is in the future too.
            let is_far_ahead = check_own_time(newest_ms, arrival_ms) == Err(Implausible::Ahead);
            is_future && is_punctual || is_far_ahead && !reading.is_spooled
        };
        let has_gone_back =
            keeps_pace && is_overdue || is_older && newest_ms.is_some_and(is_corrected);
        if has_gone_back || !is_older {
            (self.newest_arrival_ms, self.first_older) = (Some(arrival_ms), None);
            self.interval_ms = since_newest_ms.clamp(0, PATIENCE_MS_MAX);
        }
        has_gone_back
    }

    fn keeps_pace(&mut self, time_ms: i64, arrival_ms: i64) -> bool {
        let (first_ms, first_arrival_ms) = *self.first_older.get_or_insert((time_ms, arrival_ms));
        let passed_ms = arrival_ms.saturating_sub(first_arrival_ms);
        let drift_ms =
            (time_ms.saturating_sub(first_ms).saturating_sub(passed_ms)).saturating_abs();
        if drift_ms > passed_ms / 4 + RESOLUTION_MS {
            self.first_older = Some((time_ms, arrival_ms));
        }
        passed_ms >= PACE_KEPT_MS && drift_ms <= passed_ms / 4
    }
}
