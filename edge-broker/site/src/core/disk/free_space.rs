//! A store without free space: appends wait for what retention frees, or are refused.
//!
//! ```text
//! a write took the last space ─▶ no frame takes records, the queue fills, who comes next waits
//!     report: something goes ─▶ starts move, slices go ─▶ a report with space ─▶ frames again
//!     report: nothing can go, or none went for five seconds ─▶ refused, storage.full
//! ```
//! Control entries go on meanwhile: they make the space. What may go is `retention`'s business.

use std::borrow::Cow;

use super::Disk;
use crate::core::retention::Plan;
use crate::core::{Outbox, Output, Replica};
use crate::model::{BYTES_MAX, Now, Refused};

/// Space that retention frees is waited for so long.
const WAIT_MS_MAX: u64 = 5000;

/// Space that compaction frees is waited for so long, before the oldest records go.
const COMPACTION_MS_MAX: u64 = 3000;

/// The refusal after that time.
pub const NO_SPACE: Refused = Refused::Full {
    limit: Cow::Borrowed(BYTES_MAX),
};

/// Meanwhile the store is asked this often.
const POLL_MS: u64 = 20;

/// The wait of appends for space.
#[derive(Default)]
pub(super) struct SpaceWait {
    /// Since when there is no space.
    since_ms: Option<u64>,
    /// When to ask the store again.
    pub(super) check_at_ms: Option<u64>,
    /// Nothing will come of it: appends are refused.
    over: bool,
}

impl SpaceWait {
    /// Whether appends waited for so long that compaction alone will not make the space.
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
        self.no_space() && self.room.over
    }

    /// Notes the disk's space for appends; with none left, its figures are asked for at once.
    pub(super) fn note_space<T>(&mut self, now: Now, append_bytes_left: u64, out: &mut Outbox<T>) {
        self.append_bytes_left = Some(append_bytes_left);
        if !self.no_space() {
            self.room = SpaceWait::default();
        } else if self.room.since_ms.is_none() {
            self.room.since_ms = Some(now.mono_ms);
            self.ask_for_report(out);
        }
    }

    /// After a report: whether waiting goes on, because something goes by the plan or may soon.
    pub fn judge_space<T>(
        &mut self,
        now: Now,
        planned: &Plan,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let Some(since_ms) = self.room.since_ms else {
            return;
        };
        let uncovered = self.cover_slices(replica, out);
        let usage = &self.usage;
        let hope = planned.makes_room || usage.compacting || usage.closing || uncovered;
        let room = &mut self.room;
        room.over = !hope || now.mono_ms >= since_ms + WAIT_MS_MAX;
        room.check_at_ms = (!room.over).then_some(now.mono_ms + POLL_MS);
    }

    /// Returns whether retention needs a new checkpoint. It may delete only what a checkpoint
    /// covers.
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

    /// Asks for a report early, because a fast writer could fill the disk between two of them.
    pub(super) fn note_growth<T>(&mut self, bytes: u64, replica: &Replica, out: &mut Outbox<T>) {
        self.bytes_since_report += bytes;
        if self.bytes_since_report > replica.config.site.store.slice_bytes / 2 {
            self.ask_for_report(out);
        }
    }

    /// Asks again when it is time to.
    pub fn check_space<T>(&mut self, now: Now, out: &mut Outbox<T>) {
        let due = |at: &mut u64| now.mono_ms >= *at;
        if self.room.check_at_ms.take_if(due).is_some() {
            self.ask_for_report(out);
        }
    }

    pub(super) fn ask_for_report<T>(&mut self, out: &mut Outbox<T>) {
        if !self.report_wanted {
            self.report_wanted = true;
            out.push(Output::WantReport);
        }
    }
}
