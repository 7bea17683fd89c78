//! Handles a store that has no free space. Appends wait for retention to free some, or are refused.
//!
//! ```text
//! a write took the last space ─▶ records stay queued, and publishers wait once it is full
//!     retention can free space ─▶ slices are removed ─▶ the store reports space ─▶ writes resume
//!     it cannot, or freed nothing for five seconds ─▶ appends are refused with `storage.full`
//! ```
//! Control entries are still written in the meantime, because they are what frees the space. The
//! `retention` module decides what may be deleted.

use std::borrow::Cow;

use super::Disk;
use crate::core::retention::Plan;
use crate::core::{Outbox, Output, Replica};
use crate::model::{BYTES_MAX, Now, Refused};

/// How long appends wait for retention to free space.
const WAIT_MS_MAX: u64 = 5000;

/// How long to wait for compaction to free space before the oldest records are deleted.
const COMPACTION_MS_MAX: u64 = 3000;

/// The error for appends once waiting for space has failed.
pub const NO_SPACE: Refused = Refused::Full {
    limit: Cow::Borrowed(BYTES_MAX),
};

/// How often the store's usage is polled while appends wait for space.
const POLL_MS: u64 = 20;

/// The state of the wait for free space.
#[derive(Default)]
pub(super) struct SpaceWait {
    /// When the store ran out of space.
    since_ms: Option<u64>,
    /// When to request the next usage report.
    pub(super) check_at_ms: Option<u64>,
    /// Whether the wait has been given up, so that appends are refused.
    has_given_up: bool,
}

impl SpaceWait {
    /// Whether appends have waited so long that compaction alone is not expected to free the space.
    pub(super) fn has_waited(&self, now: Now) -> bool {
        let since_ms = self.since_ms.unwrap_or(now.mono_ms);
        now.mono_ms >= since_ms + COMPACTION_MS_MAX
    }
}

impl Disk {
    /// Whether nothing may be appended at the moment.
    pub fn no_space(&self) -> bool {
        self.append_bytes_left == Some(0)
    }

    /// Whether nothing may be appended, and waiting does not help.
    pub fn is_stuck(&self) -> bool {
        self.no_space() && self.space_wait.has_given_up
    }

    /// Records the space left for appends. When it runs out, a usage report is requested
    /// immediately.
    pub(super) fn note_space<T>(&mut self, now: Now, append_bytes_left: u64, out: &mut Outbox<T>) {
        self.append_bytes_left = Some(append_bytes_left);
        if !self.no_space() {
            self.space_wait = SpaceWait::default();
        } else if self.space_wait.since_ms.is_none() {
            self.space_wait.since_ms = Some(now.mono_ms);
            self.request_report(out);
        }
    }

    /// Decides after a usage report whether appends keep waiting. They do if the plan frees space,
    /// or if other work may soon.
    pub fn update_space_wait<T>(
        &mut self,
        now: Now,
        planned: &Plan,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let Some(since_ms) = self.space_wait.since_ms else {
            if planned.urgent && self.usage.shortage.is_some() {
                // The slices of a small log fill up faster than checkpoints become due.
                self.cover_slices(replica, out);
            }
            return;
        };
        let uncovered = self.cover_slices(replica, out);
        let usage = &self.usage;
        let is_busy = usage.compacting || usage.closing || self.search.is_behind();
        let may_free = planned.makes_room || is_busy || uncovered;
        let space_wait = &mut self.space_wait;
        space_wait.has_given_up = !may_free || now.mono_ms >= since_ms + WAIT_MS_MAX;
        space_wait.check_at_ms = (!space_wait.has_given_up).then_some(now.mono_ms + POLL_MS);
        if usage.shortage.is_some() {
            // The store can reuse what retention frees, so appends wait as they do for a full log.
            self.filesystem_full = space_wait.has_given_up && usage.filesystem_full;
        }
    }

    /// Starts a checkpoint if a sealed slice is not covered by one, because retention may delete
    /// only covered slices. Returns whether there was such a slice.
    pub(super) fn cover_slices<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) -> bool {
        let covered = self.checkpoints.index;
        let closed = self.usage.slices.iter().filter(|slice| slice.sealed);
        let uncovered = closed.max_by_key(|slice| slice.last_index);
        let uncovered = uncovered.is_some_and(|slice| slice.last_index > covered);
        if uncovered {
            self.save_checkpoint(true, replica, out);
        }
        uncovered
    }

    /// Counts written bytes, and requests an early usage report after half a slice. A fast writer
    /// could otherwise fill the disk between two reports.
    pub(super) fn note_growth<T>(&mut self, bytes: u64, replica: &Replica, out: &mut Outbox<T>) {
        self.bytes_since_report += bytes;
        if self.bytes_since_report > replica.config.site.store.slice_bytes / 2 {
            self.request_report(out);
        }
    }

    /// Requests another usage report if the poll interval has passed.
    pub fn check_space<T>(&mut self, now: Now, out: &mut Outbox<T>) {
        let due = |at: &mut u64| now.mono_ms >= *at;
        if self.space_wait.check_at_ms.take_if(due).is_some() {
            self.request_report(out);
        }
    }

    pub(super) fn request_report<T>(&mut self, out: &mut Outbox<T>) {
        if !self.report_wanted {
            self.report_wanted = true;
            out.push(Output::WantReport);
        }
    }
}
