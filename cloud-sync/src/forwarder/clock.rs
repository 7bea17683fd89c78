//! Decides whether a record or a wrong clock is at fault when central rejects a timestamp.
//!
//! With the default `message.timestamp.after.max.ms`, Kafka rejects timestamps more than an hour in
//! the future. If it would reject even the current time, then the gateway's clock or central's is
//! wrong:
//!
//! ```text
//! central takes 09:00 to 15:00, this gateway's clock shows 17:00   its clock: the records wait
//! central takes 09:00 to 15:00, this gateway's clock shows 14:00   the record: `_dead_letter`
//! ```
//! Waiting records are retried when the clock is set, because their timestamps are then corrected.
//! They are also retried every five minutes, since a timestamp that is two hours ahead becomes
//! acceptable an hour later. Records therefore arrive eventually even if the clock is never set.
//! Meanwhile the alarm `clock.refused` shows both times. A fast clock cannot make a timestamp too
//! old, so a record that is too old for central goes to `_dead_letter`.
//!
//! A rejected batch is simply repacked if it was packed before or shortly after a clock step or a
//! start, because its timestamps may not have been corrected yet. The same applies when a time
//! service confirms the clock, which corrects the timestamps from earlier boots. Records wait up to
//! two minutes for that confirmation.

use std::ops::RangeInclusive;

use edge_site::TopicPartition;

use super::{
    Forwarder,
    types::{Ms, Note, Output, Rewind},
};
use uplink::ClockRefusal;

/// A deviation of this size from the expected time counts as a clock step.
const CLOCK_STEP_MS: i64 = 1_000;
/// For this long after a start or a clock step the corrections may be missing.
const CORRECTIONS_MS: Ms = 5_000;
/// The retry delay for records that may have been packed without timestamp corrections.
const REPACK_MS: Ms = 2_000;
/// How often a single record is sent to test whether central now accepts its timestamp.
const RETRY_MS: Ms = 300_000;
/// How often to check whether the clock was set, while records wait for that.
const POLL_MS: Ms = 5_000;
/// A rejected timestamp older than this is not blamed on the clock. A clock set to local time is at
/// most 14 h ahead.
const CLOCK_ERROR_MS_MAX: i64 = 86_400_000;

/// What the forwarder knows about the wall clock. Until [`Forwarder::handle_clock`] is called, no
/// rejection is blamed on a clock.
#[derive(Debug, Default)]
pub(super) struct WallClock {
    /// The wall time at monotonic time 0, and since when the clock has run without a step.
    baseline: Option<(i64, Ms)>,
    /// Whether the clock is trusted.
    is_right: bool,
    refused: Option<Refused>,
}

#[derive(Debug)]
struct Refused {
    since: Ms,
    last: Ms,
    /// The range of timestamps that central accepts, if it reported one.
    taken_ms: Option<(i64, i64)>,
}

impl WallClock {
    /// Returns the wall time at `now`, if known.
    pub(super) fn wall_ms_at(&self, now: Ms) -> Option<i64> {
        let (offset_ms, _) = self.baseline?;
        Some(offset_ms.saturating_add_unsigned(now))
    }

    /// Whether a batch packed at `packed_at` may lack its timestamp corrections.
    fn lacks_corrections(&self, packed_at: Ms) -> bool {
        self.baseline
            .is_some_and(|(_, since)| packed_at < since + CORRECTIONS_MS)
    }
}

impl Forwarder {
    /// Records the wall clock's time, and whether it is believed to be right. This is called often,
    /// so that a clock step is noticed.
    pub fn handle_clock(&mut self, wall_ms: i64, is_right: bool, now: Ms) {
        let offset_ms = wall_ms.saturating_sub_unsigned(now);
        let is_steady = |(before, _): &(i64, Ms)| (offset_ms - before).abs() < CLOCK_STEP_MS;
        if self.clock.baseline.as_ref().is_some_and(is_steady) && self.clock.is_right == is_right {
            return;
        }
        self.clock = WallClock {
            baseline: Some((offset_ms, now)),
            is_right,
            refused: None,
        };
        for partition in self.partitions.values_mut() {
            partition.not_before = partition.not_before.min(now + REPACK_MS);
        }
        self.dirty = true;
    }

    /// Handles records that were rejected for their timestamps. `refused` has their indices in the
    /// oldest batch. Returns true if a clock is at fault, in which case the partition waits.
    pub(super) fn defer_for_clock(
        &mut self,
        tp: TopicPartition,
        refused: &[(u32, String)],
        now: Ms,
    ) -> bool {
        // The list may include records that were refused for other reasons.
        let accepted = refused.iter().find_map(|(_, why)| accepted_timestamps(why));
        let Some(wait) = self.clock_retry_ms(tp, accepted.as_ref(), now) else {
            return false;
        };
        if wait == RETRY_MS {
            self.blame_clock(accepted, now);
        }
        self.clear_refusal(tp);
        let first_refused = refused.iter().map(|(index, _)| *index).min().unwrap_or(0);
        if let Some(partition) = self.partitions.get_mut(&tp) {
            // Send the records before the first rejected one now. If there are none, probe later
            // with a single record.
            partition.chunk_records_max = first_refused.max(1);
            partition.rewind(Rewind::Reread);
            partition.failures = 0;
            partition.not_before = if first_refused > 0 { now } else { now + wait };
        }
        true
    }

    /// Returns how long to wait before a retry, or `None` if no clock is at fault.
    fn clock_retry_ms(
        &mut self,
        tp: TopicPartition,
        accepted: Option<&RangeInclusive<i64>>,
        now: Ms,
    ) -> Option<Ms> {
        let wall_ms = self.clock.wall_ms_at(now)?;
        let held = self.partitions.get(&tp)?.held.front()?;
        let newest_ms = held.chunk.batch.as_ref()?.max_timestamp_ms();
        let is_wrong = match accepted {
            // A fast clock cannot make a timestamp too old.
            Some(accepted) => {
                *accepted.end() < wall_ms.min(newest_ms) || wall_ms < *accepted.start()
            }
            // If central rejects a timestamp from our recent past, it would reject the current time
            // too.
            None => (wall_ms - CLOCK_ERROR_MS_MAX..=wall_ms).contains(&newest_ms),
        };
        match self.clock.lacks_corrections(held.since) {
            true => Some(REPACK_MS),
            false if is_wrong => Some(RETRY_MS),
            false => (!self.clock.is_right && self.awaits_clock(now)).then_some(POLL_MS),
        }
    }

    fn blame_clock(&mut self, accepted: Option<RangeInclusive<i64>>, now: Ms) {
        if self.clock.refused.is_none() {
            self.outputs.push_back(Output::Note(Note::StampsRefused));
        }
        let since = self.clock.refused.as_ref().map_or(now, |it| it.since);
        self.clock.refused = Some(Refused {
            since,
            last: now,
            taken_ms: accepted.map(RangeInclusive::into_inner),
        });
    }

    /// Schedules periodic checks of the clock while records wait for it.
    pub(super) fn schedule_clock(&mut self, now: Ms) {
        if self.clock_refusal(now).is_some() {
            self.wake(now + POLL_MS);
        }
    }

    /// Returns the refusal for `status`. It lasts until the clock is set, or no record was refused
    /// for a while.
    pub fn clock_refusal(&self, now: Ms) -> Option<ClockRefusal> {
        let refused = self.clock.refused.as_ref();
        let refused = refused.filter(|refused| now - refused.last < RETRY_MS + CORRECTIONS_MS)?;
        Some(ClockRefusal {
            since_ms: now - refused.since,
            taken_ms: refused.taken_ms,
        })
    }
}

/// Parses the accepted range from Kafka's error message, "… The timestamp should be within [1000,
/// 9000]". Without a limit, the upper bound is now + 2⁶³ − 1, which overflows to a negative number.
fn accepted_timestamps(reason: &str) -> Option<RangeInclusive<i64>> {
    let (_, range) = reason.rsplit_once("within [")?;
    let (from, to) = range.split_once(']')?.0.split_once(", ")?;
    let (from, to): (i64, i64) = (from.parse().ok()?, to.parse().ok()?);
    Some(from..=if to < from { i64::MAX } else { to })
}
