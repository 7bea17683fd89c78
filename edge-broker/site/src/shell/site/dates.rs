//! The dates by which messages expire, with all that is known about wrong clocks.

use std::sync::Arc;

use edge_log::TopicPartition;

use super::Site;
use crate::model::clock_steps::ClockSteps;
use crate::model::set_back::SetBack;
use crate::model::{Mend, mended_ms};
use crate::shell::site_thread::read_clocks_with_sleep;

/// The corrections of a partition's timestamps, and the date to compare them with.
#[doc(hidden)]
pub struct Dates {
    /// The wall clock.
    pub now_ms: i64,
    corrections: Arc<[Mend]>,
    set_back: SetBack,
    clock_steps: ClockSteps,
}

impl Dates {
    /// When the record at an offset was stored, if it says `stored_ms` and came in this frame. A
    /// caller that does not know the frame passes 0.
    pub fn stored_ms(&self, frame: u64, offset: i64, stored_ms: i64) -> i64 {
        let stored_ms = mended_ms(&self.corrections, offset, stored_ms);
        self.clock_steps
            .corrected_ms(self.set_back.date_ms(frame, stored_ms))
    }
}

impl Site {
    /// How to tell the age of a partition's messages now.
    #[doc(hidden)]
    pub fn dates(&self, tp: TopicPartition) -> Dates {
        let (corrections, set_back) = (self.mends(tp), self.set_back());
        let mut clock_steps = self.shared().clock_steps.lock();
        let now = read_clocks_with_sleep();
        clock_steps.handle_time(now);
        Dates {
            now_ms: now.wall_ms,
            corrections,
            set_back,
            clock_steps: clock_steps.clone(),
        }
    }

    /// How site time has gone back. That is known before the frame which does so can be read.
    #[doc(hidden)]
    pub fn set_back(&self) -> SetBack {
        *self.shared().set_back.read()
    }
}
