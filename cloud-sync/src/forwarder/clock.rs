//! Central refuses stamps that are impossible by its clock: the sender's fault, or that of a clock?
//!
//! Kafka takes no record that is stamped more than an hour ahead, by its default of
//! `message.timestamp.after.max.ms`. If even a stamp of this moment were refused, this gateway's
//! clock is wrong, or central's is:
//!
//! ```text
//! central takes 09:00 to 15:00, this gateway's clock shows 17:00   its clock: the records wait
//! central takes 09:00 to 15:00, this gateway's clock shows 14:00   the record: `_dead_letter`
//! ```
//! Records that wait are tried again when the clock is set, because then their stamps are
//! corrected, and every five minutes: a stamp that is two hours ahead is possible an hour later. So
//! records of a clock that nobody ever sets arrive late, but they arrive. Meanwhile the alarm
//! `clock.refused` names both times. A clock that is ahead makes no stamp too old: a record that is
//! too old for central goes to `_dead_letter`.
//!
//! A batch packed before a step of the clock, or right after it or a start, blames nobody: its
//! stamps may lack their corrections. The same holds once a time service confirms the clock: then
//! the boots before are corrected. Records wait up to two minutes for that.

use std::ops::RangeInclusive;

use edge_site::TopicPartition;

use super::{
    Forwarder,
    types::{Ms, Note, Output, Rewind},
};
use crate::status::ClockRefusal;

/// The clock jumped if it differs by so much from what it should show.
const CLOCK_STEP_MS: i64 = 1_000;
/// For this long after a start or a clock step the corrections may be missing.
const CORRECTIONS_MS: Ms = 5_000;
/// How soon records are tried again that may have been packed without them.
const REPACK_MS: Ms = 2_000;
/// How often one record asks whether its stamp is possible by now.
const RETRY_MS: Ms = 300_000;
/// How often to check whether the clock was set, while records wait for that.
const POLL_MS: Ms = 5_000;
/// A stamp that this clock passed so long ago is too old: clocks in local time are ahead by 14 h.
const OLD_MS: i64 = 86_400_000;

/// The wall clock, as far as the forwarder knows it. Without [`Forwarder::handle_clock`] it knows
/// nothing, and no clock is ever blamed.
#[derive(Debug, Default)]
pub(super) struct WallClock {
    /// The time it shows at 0 ms, and since when it has run evenly.
    stands: Option<(i64, Ms)>,
    /// Nobody doubts it.
    is_right: bool,
    refused: Option<Refused>,
}

#[derive(Debug)]
struct Refused {
    since: Ms,
    last: Ms,
    taken_ms: Option<(i64, i64)>,
}

impl WallClock {
    pub(super) fn shows(&self, now: Ms) -> Option<i64> {
        let (offset_ms, _) = self.stands?;
        Some(offset_ms.saturating_add_unsigned(now))
    }

    /// Whether what was packed at a moment may lack its corrections.
    fn lacks_corrections(&self, packed_at: Ms) -> bool {
        self.stands
            .is_some_and(|(_, since)| packed_at < since + CORRECTIONS_MS)
    }
}

impl Forwarder {
    /// Records the wall clock's time, and whether it is believed to be right. This is called often,
    /// so that a clock step is noticed.
    pub fn handle_clock(&mut self, wall_ms: i64, is_right: bool, now: Ms) {
        let offset_ms = wall_ms.saturating_sub_unsigned(now);
        let even = |(before, _): &(i64, Ms)| (offset_ms - before).abs() < CLOCK_STEP_MS;
        if self.clock.stands.as_ref().is_some_and(even) && self.clock.is_right == is_right {
            return;
        }
        self.clock = WallClock {
            stands: Some((offset_ms, now)),
            is_right,
            refused: None,
        };
        for partition in self.partitions.values_mut() {
            partition.not_before = partition.not_before.min(now + REPACK_MS);
        }
        self.dirty = true;
    }

    /// Takes the refusal of records for their stamps, by their places in the oldest batch: true if
    /// a clock is to blame, and the partition waits.
    pub(super) fn waits_for_clock_of(
        &mut self,
        tp: TopicPartition,
        refused: &[(u32, String)],
        now: Ms,
    ) -> bool {
        // Central lists records that it refuses for something else as well.
        let taken = refused.iter().find_map(|(_, why)| taken_stamps(why));
        let Some(wait) = self.wait_for_clock(tp, taken.as_ref(), now) else {
            return false;
        };
        if wait == RETRY_MS {
            self.blame_clock(taken, now);
        }
        self.refusal_is_over(tp);
        let ahead = refused.iter().map(|(index, _)| *index).min().unwrap_or(0);
        if let Some(partition) = self.partitions.get_mut(&tp) {
            // Central has nothing against those before the first; without any, one asks for all.
            partition.chunk_records_max = ahead.max(1);
            partition.rewind(Rewind::Reread);
            partition.failures = 0;
            partition.not_before = if ahead > 0 { now } else { now + wait };
        }
        true
    }

    /// How long to wait where a clock is to blame.
    fn wait_for_clock(
        &mut self,
        tp: TopicPartition,
        taken: Option<&RangeInclusive<i64>>,
        now: Ms,
    ) -> Option<Ms> {
        let wall_ms = self.clock.shows(now)?;
        let held = self.partitions.get(&tp)?.held.front()?;
        let newest_ms = held.chunk.batch.as_ref()?.max_timestamp_ms();
        let is_wrong = match taken {
            // A clock that is ahead makes no stamp too old.
            Some(taken) => *taken.end() < wall_ms.min(newest_ms) || wall_ms < *taken.start(),
            // Central refuses what this clock has just passed, so it would refuse a stamp of now.
            None => (wall_ms - OLD_MS..=wall_ms).contains(&newest_ms),
        };
        match self.clock.lacks_corrections(held.since) {
            true => Some(REPACK_MS),
            false if is_wrong => Some(RETRY_MS),
            false => (!self.clock.is_right && self.awaits_clock(now)).then_some(POLL_MS),
        }
    }

    fn blame_clock(&mut self, taken: Option<RangeInclusive<i64>>, now: Ms) {
        if self.clock.refused.is_none() {
            self.outputs.push_back(Output::Note(Note::StampsRefused));
        }
        let since = self.clock.refused.as_ref().map_or(now, |known| known.since);
        self.clock.refused = Some(Refused {
            since,
            last: now,
            taken_ms: taken.map(RangeInclusive::into_inner),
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

/// Kafka names the stamps that it takes: "… The timestamp should be within [1000, 9000]". Without
/// a limit the second number is now + 2⁶³ − 1, which overflows to a negative one.
fn taken_stamps(reason: &str) -> Option<RangeInclusive<i64>> {
    let (_, range) = reason.rsplit_once("within [")?;
    let (from, to) = range.split_once(']')?.0.split_once(", ")?;
    let (from, to): (i64, i64) = (from.parse().ok()?, to.parse().ok()?);
    Some(from..=if to < from { i64::MAX } else { to })
}
