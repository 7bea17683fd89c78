//! Cuts the queue into proposals, which share one sync.
//!
//! ```text
//! requests    a b  c     d e   f g h  │ now
//! proposals   └ 17 ┘     └18┘  └ 19 ┘
//! ```
//! In a site, a proposal has the date of its newest request. So it takes only requests that have
//! arrived together, and none is dated too early, or more than `DATED_WITHIN_MS` too late.

use std::sync::Arc;

use super::Appender;
use super::queue::QueuedAppend;
use super::uncommitted::OwnProposal;
use crate::core::{Disk, FRAME_BYTES_MAX, Replica};
use crate::model::arrival::{DATED_WITHIN_MS, LATE_MS};
use crate::model::{AppendRequest, Change, Level, Now};

/// The bytes that the proposals of one cut may still take.
struct Room {
    bytes: usize,
    compress_bytes: usize,
}

impl<T> Appender<T> {
    /// Builds proposals from all pending notes and as many queued requests as fit into one frame.
    pub fn cut_proposals(&mut self, now: Now, replica: &Replica, disk: &Disk) {
        self.cut_proposals_within(now, usize::MAX, replica, disk);
    }

    /// Like `cut_proposals`, with a limit on the bytes to compress. Returns whether the limit was
    /// reached.
    pub fn cut_proposals_within(
        &mut self,
        now: Now,
        compress_bytes: usize,
        replica: &Replica,
        disk: &Disk,
    ) -> bool {
        if self.pending.strict_since_ms.is_some() {
            let count = self.pending.queue.len();
            (self.linger).note_proposal(now.mono_ms, count, self.pending.urgency());
        }
        let mut room = Room {
            bytes: FRAME_BYTES_MAX,
            compress_bytes,
        };
        loop {
            self.cut_proposal(now, &mut room, replica, disk);
            let next = self.pending.queue.front();
            if disk.no_space() || !next.is_some_and(|next| room.takes(next)) {
                break;
            }
        }
        self.pending.refresh();
        room.compress_bytes == 0
    }

    fn cut_proposal(&mut self, now: Now, room: &mut Room, replica: &Replica, disk: &Disk) {
        let state = &replica.state;
        let is_dated = state.dates_frames();
        let mut proposal = replica.empty_proposal(self.uncommitted.number(), now.mono_ms);
        proposal.notes.extend(self.take_clock_note(now, replica));
        proposal.notes.extend(self.take_notes(replica));
        let mut senders = Vec::new();
        let mut bytes = 0;
        let mut last_append = 0;
        let mut arrivals = None::<Arrivals>;
        while !disk.no_space()
            && let Some(next) = self.pending.queue.front()
            && room.takes(next)
            && (!is_dated || arrivals.is_none_or(|it| it.with(next).share_a_date(now)))
            && let Some(waiting) = self.pending.pop()
        {
            arrivals = Some(arrivals.unwrap_or(Arrivals::of(&waiting)).with(&waiting));
            room.take(&waiting);
            bytes += waiting.bytes;
            last_append = waiting.number;
            let request = downgraded(waiting.request, state.level);
            proposal.requests.push(request);
            senders.push(waiting.sender);
        }
        let boot_ms = arrivals.map_or(now.mono_ms, |it| it.last_ms);
        let seen = arrivals.map_or(state.applied_index, |it| it.seen);
        proposal.arrival = is_dated.then(|| self.site_time.arrival(boot_ms, seen, state));
        self.provisional.describe(&mut proposal);
        // Nobody waits for relaxed appends, so they need not be spooled at once.
        let since_ms = self.pending.strict_since_ms.unwrap_or(now.mono_ms);
        self.uncommitted.push(OwnProposal {
            proposal: Arc::new(proposal),
            senders,
            bytes,
            last_append,
            since_ms,
            arrived_ms: since_ms.min(self.pending.relaxed_since_ms.unwrap_or(since_ms)),
            no_frame: None,
        });
    }
}

impl Room {
    /// The first request may be larger than a frame.
    fn takes<T>(&self, next: &QueuedAppend<T>) -> bool {
        self.compress_bytes > 0 && (next.bytes <= self.bytes || self.bytes == FRAME_BYTES_MAX)
    }

    fn take<T>(&mut self, append: &QueuedAppend<T>) {
        self.bytes = self.bytes.saturating_sub(append.bytes);
        self.compress_bytes = (self.compress_bytes).saturating_sub(append.request.items.bytes());
    }
}

/// When the requests of a proposal arrived, and the last frame that was applied before all of them.
#[derive(Clone, Copy)]
struct Arrivals {
    first_ms: u64,
    last_ms: u64,
    seen: u64,
}

impl Arrivals {
    fn of<T>(append: &QueuedAppend<T>) -> Arrivals {
        Arrivals {
            first_ms: append.arrived_ms(),
            last_ms: append.arrived_ms(),
            seen: append.seen,
        }
    }

    fn with<T>(self, append: &QueuedAppend<T>) -> Arrivals {
        Arrivals {
            first_ms: self.first_ms.min(append.arrived_ms()),
            last_ms: self.last_ms.max(append.arrived_ms()),
            seen: self.seen.min(append.seen),
        }
    }

    /// Requests that may get into a frame which is not late have the date of that frame.
    fn share_a_date(self, now: Now) -> bool {
        let may_be_in_time = now.mono_ms <= self.last_ms + LATE_MS;
        let frame_ms = self.last_ms + if may_be_in_time { LATE_MS } else { 0 };
        frame_ms <= self.first_ms + DATED_WITHIN_MS
    }
}

/// Takes the changes out of a request that a site at this level cannot read.
fn downgraded(mut request: AppendRequest, level: Level) -> AppendRequest {
    if level < Level::NEWEST {
        let downgrade = |Change { item, entry }| {
            let entry = entry.downgraded_to(level)?;
            Some(Change { item, entry })
        };
        let changes = std::mem::take(&mut request.changes).into_iter();
        request.changes = changes.filter_map(downgrade).collect();
    }
    request
}
