//! Says in the log how this gateway's clock stands: once in each boot, and when it leapt.

use super::SiteCore;
use crate::model::{ClockTrust, Control, Mends, Now, Stretch};

/// This core's knowledge of its clock.
#[derive(Default)]
pub(super) struct Clock {
    trust: Option<ClockTrust>,
    /// The newest word about it, which may not be committed yet.
    said: Option<Stretch>,
    pub(super) mends_changed: bool,
}

/// Site time: the wall clock, but it never goes back and never stands still.
#[derive(Default)]
pub(super) struct SiteClock {
    pub(super) site_ms: i64,
    pub(super) mono_ms: u64,
}

impl SiteClock {
    pub(super) fn peek(&self, now: Now) -> i64 {
        let elapsed = now.mono_ms.saturating_sub(self.mono_ms);
        self.site_ms
            .saturating_add_unsigned(elapsed)
            .max(now.wall_ms)
    }

    pub(super) fn advance(&mut self, now: Now) -> i64 {
        self.site_ms = self.peek(now);
        self.mono_ms = self.mono_ms.max(now.mono_ms);
        self.site_ms
    }
}

impl<T> SiteCore<T> {
    /// How far the wall clock can be believed; called now and then, and when it leapt.
    ///
    /// Without this call nothing is said, and no stamp is ever mended.
    pub fn handle_clock(&mut self, now: Now, trust: ClockTrust) {
        self.clock.trust = Some(trust);
        if self.raw.is_some() && self.news_of_clock(now).is_some() {
            self.notes.since_ms.get_or_insert(now.mono_ms);
            self.advance(now);
        }
    }

    /// News of the clock for the next frame, ahead of the records that this clock stamped.
    pub(super) fn say_clock(&mut self, now: Now) -> Option<Control> {
        let news = self.news_of_clock(now)?;
        self.clock.said = Some(news);
        Some(Control::Clock {
            boot_ms: news.from_ms,
            offset_ms: news.offset_ms,
            trust: news.trust,
        })
    }

    fn news_of_clock(&self, now: Now) -> Option<Stretch> {
        let news = Stretch {
            from_ms: now.mono_ms,
            offset_ms: now.wall_ms.saturating_sub_unsigned(now.mono_ms),
            trust: self.clock.trust?,
        };
        let is_under_way = |said: &Stretch| news.continues(said);
        if self.clock.said.as_ref().is_some_and(is_under_way) {
            return None;
        }
        let wanted = self.state.clocks.wants(self.config.boot_id, &news);
        wanted.then_some(news)
    }

    /// The corrections of wrong stamps, if they changed since the last call.
    pub fn take_mends(&mut self) -> Option<Mends> {
        std::mem::take(&mut self.clock.mends_changed).then(|| self.state.clocks.mends())
    }
}

#[cfg(test)]
mod tests;
