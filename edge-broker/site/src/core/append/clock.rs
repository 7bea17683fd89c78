//! Says in the log how this gateway's clock stands: once in each boot, and when it leapt.

use super::Appender;
use crate::core::{Consensus, Replica};
use crate::model::{ClockTrust, Control, Now, Stretch};

/// This core's knowledge of its clock.
#[derive(Default)]
pub(super) struct Clock {
    trust: Option<ClockTrust>,
    /// The newest word about it, which may not be committed yet.
    said: Option<Stretch>,
}

impl<T> Appender<T> {
    /// Takes how far the wall clock can be believed. Returns whether a frame is wanted for that.
    pub fn note_trust(
        &mut self,
        now: Now,
        trust: ClockTrust,
        replica: &Replica,
        consensus: &Consensus,
    ) -> bool {
        self.clock.trust = Some(trust);
        let is_news = consensus.is_started() && self.news_of_clock(now, replica).is_some();
        if is_news {
            self.notes.since_ms.get_or_insert(now.mono_ms);
        }
        is_news
    }

    /// News of the clock for the next frame, ahead of the records that this clock stamped.
    pub(super) fn take_clock_note(&mut self, now: Now, replica: &Replica) -> Option<Control> {
        let news = self.news_of_clock(now, replica)?;
        self.clock.said = Some(news);
        Some(Control::Clock {
            boot_ms: news.from_ms,
            offset_ms: news.offset_ms,
            trust: news.trust,
        })
    }

    fn news_of_clock(&self, now: Now, replica: &Replica) -> Option<Stretch> {
        let news = Stretch {
            from_ms: now.mono_ms,
            offset_ms: now.wall_ms.saturating_sub_unsigned(now.mono_ms),
            trust: self.clock.trust?,
        };
        let is_under_way = |said: &Stretch| news.continues(said);
        if self.clock.said.as_ref().is_some_and(is_under_way) {
            return None;
        }
        let wanted = replica.state.clocks.wants(replica.config.boot_id, &news);
        wanted.then_some(news)
    }
}
