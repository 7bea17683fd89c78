//! Corrects the timestamps by which messages expire, using everything that is known about wrong
//! clocks.

use std::sync::Arc;

use edge_log::TopicPartition;

use super::Site;
use crate::model::clock_steps::ClockSteps;
use crate::model::committed_frame::LogPosition;
use crate::model::set_back::SetBack;
use crate::model::{Correction, corrected_ms};
use crate::shell::site_thread::read_clocks_with_sleep;

/// The corrections of a partition's timestamps, and the date to compare them with.
pub struct Dates {
    /// The wall clock.
    pub now_ms: i64,
    corrections: Arc<[Correction]>,
    set_back: SetBack,
    clock_steps: ClockSteps,
}

impl Dates {
    /// Corrects the time `stored_ms` at which the record at `offset` was stored. `frame` is the
    /// index of its frame, or 0 if that is unknown.
    pub fn stored_ms(&self, frame: u64, offset: i64, stored_ms: i64) -> i64 {
        let stored_ms = corrected_ms(&self.corrections, offset, stored_ms);
        self.clock_steps
            .corrected_ms(self.set_back.date_ms(frame, stored_ms))
    }

    /// The age of the record at a position, which has this timestamp.
    pub fn age_ms(&self, at: LogPosition, stored_ms: i64) -> i64 {
        self.now_ms - self.stored_ms(at.frame, at.offset, stored_ms)
    }
}

impl Site {
    /// Returns the current time and the corrections that are needed to compute the age of a
    /// partition's messages.
    pub fn dates(&self, tp: TopicPartition) -> Dates {
        let (corrections, set_back) = (self.corrections(tp), self.set_back());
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

    /// The backward steps of site time. A step is published before the frame that contains it can
    /// be read.
    pub fn set_back(&self) -> SetBack {
        *self.shared().set_back.read()
    }
}
