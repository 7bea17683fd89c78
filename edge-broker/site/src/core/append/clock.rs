//! Says in the log how this gateway's clock stands: once in each boot, and when it jumped.

use super::Appender;
use crate::core::{Consensus, Replica};
use crate::model::{ClockTrust, Control, Now, Stretch};

/// This core's knowledge of its clock.
#[derive(Default)]
pub(super) struct Clock {
    trust: Option<ClockTrust>,
    /// The newest word about it, which may not be committed yet.
    said: Option<Stretch>,
    /// The offset that a time service or central has confirmed last.
    confirmed_ms: Option<i64>,
    /// The offsets of clocks that were believed only because their dates were possible.
    unconfirmed_ms: Vec<i64>,
    /// The believed clock offsets that were behind a confirmed one, until the next frame says so.
    refuted_ms: Vec<i64>,
}

/// Further clocks that nobody has confirmed are not remembered, and their stamps stay.
const UNCONFIRMED_MAX: usize = 4;

fn stretch(now: Now, trust: ClockTrust) -> Stretch {
    Stretch {
        from_ms: now.mono_ms,
        offset_ms: now.wall_ms.saturating_sub_unsigned(now.mono_ms),
        trust,
    }
}

impl<T> Appender<T> {
    /// Takes that the clock is known to be right now, so that those before it were wrong.
    pub fn note_confirmed_clock(&mut self, now: Now) {
        let (clock, right) = (&mut self.clock, stretch(now, ClockTrust::Right));
        let was_behind = |ms: &i64| *ms < right.offset_ms && !right.has_offset(*ms);
        (clock.refuted_ms).extend(clock.unconfirmed_ms.drain(..).filter(was_behind));
        clock.refuted_ms.truncate(UNCONFIRMED_MAX);
        clock.confirmed_ms = Some(right.offset_ms);
    }

    /// Takes how far the wall clock can be believed. Returns whether a frame is wanted for that.
    pub fn note_trust(
        &mut self,
        now: Now,
        trust: ClockTrust,
        replica: &Replica,
        consensus: &Consensus,
    ) -> bool {
        let (clock, shown) = (&mut self.clock, stretch(now, trust));
        clock.trust = Some(trust);
        let mut known = clock.unconfirmed_ms.iter().chain(&clock.confirmed_ms);
        let is_new = trust == ClockTrust::Right && !known.any(|ms| shown.has_offset(*ms));
        if is_new && clock.unconfirmed_ms.len() < UNCONFIRMED_MAX {
            clock.unconfirmed_ms.push(shown.offset_ms);
        }
        let is_news = consensus.is_started() && self.news_of_clock(now, replica).is_some();
        if is_news {
            self.notes.since_ms.get_or_insert(now.mono_ms);
        }
        is_news
    }

    /// News of the clock for the next frame, ahead of the records that this clock stamped.
    pub(super) fn take_clock_note(&mut self, now: Now, replica: &Replica) -> Vec<Control> {
        let Some(news) = self.news_of_clock(now, replica) else {
            return Vec::new();
        };
        self.clock.said = Some(news);
        let note = |offset_ms, trust| Control::Clock {
            boot_ms: news.from_ms,
            offset_ms,
            trust,
        };
        let refuted = self.clock.refuted_ms.drain(..);
        let refuted = refuted.map(|offset_ms| note(offset_ms, ClockTrust::Unset));
        refuted.chain([note(news.offset_ms, news.trust)]).collect()
    }

    fn news_of_clock(&self, now: Now, replica: &Replica) -> Option<Stretch> {
        let news = stretch(now, self.clock.trust?);
        if !self.clock.refuted_ms.is_empty() {
            return Some(news);
        }
        let is_in_flight = |said: &Stretch| news.continues(said);
        if self.clock.said.as_ref().is_some_and(is_in_flight) {
            return None;
        }
        let wanted = replica.state.clocks.wants(replica.config.boot_id, &news);
        wanted.then_some(news)
    }
}
