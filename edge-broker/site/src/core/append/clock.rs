//! Records the state of this gateway's wall clock in the log, once per boot and after each jump.
//!
//! An offset in this module is the wall-clock time minus the time since boot. A `Stretch` is a
//! period in which the offset, and the trust in it, stay the same.

use super::Appender;
use crate::core::{Consensus, Replica};
use crate::model::{ClockTrust, Control, Now, Stretch};

/// What the core knows about its wall clock.
#[derive(Default)]
pub(super) struct Clock {
    trust: Option<ClockTrust>,
    /// The clock state most recently proposed to the log. It may not be committed yet.
    proposed: Option<Stretch>,
    /// The offset that a time service or central has confirmed last.
    confirmed_ms: Option<i64>,
    /// The offsets that were trusted only because they gave a plausible date.
    unconfirmed_ms: Vec<i64>,
    /// Trusted offsets that turned out to be behind a confirmed one. The next frame records them as
    /// wrong.
    refuted_ms: Vec<i64>,
}

/// The maximum number of unconfirmed offsets remembered. Timestamps made with any further ones are
/// never corrected.
const UNCONFIRMED_MAX: usize = 4;

fn stretch(now: Now, trust: ClockTrust) -> Stretch {
    Stretch {
        from_ms: now.mono_ms,
        offset_ms: now.wall_ms.saturating_sub_unsigned(now.mono_ms),
        trust,
    }
}

impl<T> Appender<T> {
    /// Records that the clock is now confirmed, which refutes earlier unconfirmed offsets that were
    /// behind it.
    pub fn note_confirmed_clock(&mut self, now: Now) {
        let (clock, right) = (&mut self.clock, stretch(now, ClockTrust::Right));
        let was_behind = |ms: &i64| *ms < right.offset_ms && !right.has_offset(*ms);
        (clock.refuted_ms).extend(clock.unconfirmed_ms.drain(..).filter(was_behind));
        clock.refuted_ms.truncate(UNCONFIRMED_MAX);
        clock.confirmed_ms = Some(right.offset_ms);
    }

    /// Records how far the wall clock can be trusted. Returns whether a frame is needed to log the
    /// change.
    pub fn note_trust(
        &mut self,
        now: Now,
        trust: ClockTrust,
        replica: &Replica,
        consensus: &Consensus,
    ) -> bool {
        let (clock, current) = (&mut self.clock, stretch(now, trust));
        clock.trust = Some(trust);
        let mut known = clock.unconfirmed_ms.iter().chain(&clock.confirmed_ms);
        let is_new = trust == ClockTrust::Right && !known.any(|ms| current.has_offset(*ms));
        if is_new && clock.unconfirmed_ms.len() < UNCONFIRMED_MAX {
            clock.unconfirmed_ms.push(current.offset_ms);
        }
        let needs_frame = consensus.is_started() && self.unlogged_clock(now, replica).is_some();
        if needs_frame {
            self.notes.since_ms.get_or_insert(now.mono_ms);
        }
        needs_frame
    }

    /// Returns the clock entries for the next frame, where they precede the records stamped by this
    /// clock.
    pub(super) fn take_clock_note(&mut self, now: Now, replica: &Replica) -> Vec<Control> {
        let Some(current) = self.unlogged_clock(now, replica) else {
            return Vec::new();
        };
        self.clock.proposed = Some(current);
        let note = |offset_ms, trust| Control::Clock {
            boot_ms: current.from_ms,
            offset_ms,
            trust,
        };
        let refuted = self.clock.refuted_ms.drain(..);
        let refuted = refuted.map(|offset_ms| note(offset_ms, ClockTrust::Unset));
        refuted
            .chain([note(current.offset_ms, current.trust)])
            .collect()
    }

    /// Returns the current clock state if it still has to be written to the log.
    fn unlogged_clock(&self, now: Now, replica: &Replica) -> Option<Stretch> {
        let current = stretch(now, self.clock.trust?);
        if !self.clock.refuted_ms.is_empty() {
            return Some(current);
        }
        let is_in_flight = |proposed: &Stretch| current.continues(proposed);
        if self.clock.proposed.as_ref().is_some_and(is_in_flight) {
            return None;
        }
        let wanted = replica.state.clocks.wants(replica.config.boot_id, &current);
        wanted.then_some(current)
    }
}
