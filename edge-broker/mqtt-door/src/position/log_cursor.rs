//! The position of one session in the log, and who finds its next messages.
//!
//! ```text
//!          the queue is full                  the client disconnects
//! Live ─────────────────────────▶ Behind ────────────────────────────▶ Noted
//!  ▲ ▲                              │                                    │
//!  │ └── it reaches the dispatcher ─┘                                    │
//!  └────────────────────── it has read its backlog ──────────────────────┘
//! ```
//! A live session becomes `Noted`, too, when its client disconnects.

use edge_site::LogPosition;

use super::backlog::{Backlog, BacklogLimits, Head};
use super::removals::Uncounted;

/// Who finds the next messages of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeliveryState {
    /// The dispatcher delivers the session's messages, starting at `from`.
    Live { from: LogPosition },
    /// The session reads the log itself, starting at `from`.
    Behind { from: LogPosition },
    /// The session reads the frames in its backlog, to which the dispatcher keeps adding.
    Noted,
}

/// The position of one session in the log.
pub(crate) struct LogCursor {
    state: DeliveryState,
    /// The frames still to be read while the state is [`DeliveryState::Noted`].
    backlog: Backlog,
    /// The oldest frame with a message that has left the queue but is not known to have reached the
    /// client. Only set for persistent sessions.
    in_flight: Option<u64>,
    /// The client is not connected.
    is_away: bool,
    /// The session has ended or moved, so that it gets nothing more.
    is_closed: bool,
    /// The number of the last removal of records from the log that the backlog's counts reflect.
    counted_removal: u64,
    /// Changes whenever a group ceases to be served or watched here. The group keeps its cursor,
    /// but a count that began earlier cannot find its messages any more.
    epoch: u32,
    /// The last frame that the session had fully read when it last had to catch up from the log.
    read_to: u64,
    /// Up to this frame, the log may have more messages for the session than its backlog counts.
    /// The client has had some of them, or nobody has counted them.
    inexact_to: u64,
}

/// How far a session that catches up has read.
pub(crate) struct Reading {
    /// Records before this one were delivered.
    from: LogPosition,
    /// The last frame that has been searched completely.
    passed: u64,
    /// The number of messages that were read since a span of the backlog was last completed.
    messages: u64,
    /// Whether the count of the span that is being read cannot be compared with `messages`.
    is_inexact: bool,
}

impl Reading {
    pub(crate) fn new(from: LogPosition) -> Reading {
        Reading {
            from,
            passed: from.frame.saturating_sub(1),
            messages: 0,
            is_inexact: false,
        }
    }

    /// The position from which the records of a frame are wanted.
    pub(crate) fn from(&self) -> LogPosition {
        self.from
    }

    /// The last frame that has been searched completely.
    pub(crate) fn passed(&self) -> u64 {
        self.passed
    }

    /// The first position that has not been searched.
    pub(crate) fn unread_from(&self) -> LogPosition {
        self.from.max(LogPosition::start_of(self.passed + 1))
    }

    /// Records that a message for the session was read, even if its client has had it.
    pub(crate) fn handle_message(&mut self) {
        self.messages += 1;
    }

    /// Records that the frames up to this one have been searched completely.
    pub(crate) fn handle_passed(&mut self, frame: u64) {
        self.passed = frame;
    }

    /// Records that a frame has been searched up to this position, where the search goes on.
    pub(crate) fn handle_piece(&mut self, next: LogPosition) {
        self.from = self.from.max(next);
    }
}

/// What a session that catches up does between two frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextRead {
    /// It reads the next frame.
    Continue,
    /// It reads on at a later frame, because [`Reading::passed`] has jumped ahead.
    Seek,
    /// It first reports the removals that reach the frame `from`, because it may have missed
    /// messages.
    CheckRemovals { from: u64 },
    /// It stops reading, because the dispatcher delivers from here on.
    Live,
}

/// The messages that were still undelivered when a session ended.
pub(crate) struct Abandoned {
    /// The number of messages that were counted exactly.
    counted: u64,
    /// Frames that have to be read to find the others.
    pub(super) uncounted: Head,
    /// Messages before this position were either delivered or are included in `counted`.
    pub(super) from: LogPosition,
    /// The number of the last removal that was counted for the session.
    pub(super) counted_removal: u64,
}

impl Abandoned {
    /// The number of messages that are known without reading the log.
    pub(crate) fn counted(&self) -> u64 {
        self.counted
    }

    /// Whether the log has to be read to find further messages.
    pub(crate) fn needs_count(&self) -> bool {
        self.uncounted.first().is_some()
    }
}

/// The state of a cursor when a recount of its backlog began.
#[derive(Clone, Copy, Default)]
pub(super) struct RecountStart {
    counted_removal: u64,
    epoch: u32,
}

impl LogCursor {
    /// Creates the cursor of a new session, which is live.
    pub(crate) fn new() -> LogCursor {
        LogCursor {
            state: DeliveryState::Live {
                from: LogPosition::start_of(0),
            },
            backlog: Backlog::default(),
            in_flight: None,
            is_away: false,
            is_closed: false,
            counted_removal: 0,
            epoch: 0,
            read_to: 0,
            inexact_to: 0,
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        matches!(self.state, DeliveryState::Live { .. })
    }

    /// Whether the dispatcher has to queue the message at this position.
    #[inline]
    pub(crate) fn is_live_at(&self, position: LogPosition) -> bool {
        matches!(self.state, DeliveryState::Live { from } if position >= from)
    }

    /// Whether the dispatcher has to add the session's messages to its backlog.
    #[inline]
    pub(crate) fn is_noting(&self) -> bool {
        self.state == DeliveryState::Noted
    }

    /// Whether the client is offline.
    pub(crate) fn is_away(&self) -> bool {
        self.is_away
    }

    /// Whether the session has ended or moved.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(crate) fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Whether more messages may wait than the backlog has counted.
    pub(crate) fn may_have_more(&self) -> bool {
        matches!(self.state, DeliveryState::Behind { .. }) || !self.backlog.is_counted()
    }

    /// The first frame of the backlog, if the client is offline.
    pub(super) fn first_offline(&self) -> Option<u64> {
        self.backlog.first().filter(|_| self.is_away)
    }

    /// The number of the last removal of records that the backlog's counts reflect.
    pub(super) fn counted_removal(&self) -> u64 {
        self.counted_removal
    }

    /// Records that the session has ended or moved.
    pub(crate) fn handle_close(&mut self) {
        self.is_closed = true;
    }

    /// Makes a live session fall behind, because the message at `from` fits into no queue.
    pub(crate) fn handle_full_queue(&mut self, from: LogPosition) {
        debug_assert!(self.is_live_at(from), "an unread message is skipped");
        self.state = DeliveryState::Behind { from };
    }

    /// Adds a message of this frame to the backlog.
    pub(crate) fn handle_noted(&mut self, frame: u64, bytes: u64, spans_max: usize) {
        debug_assert!(self.is_noting(), "nobody will read this backlog");
        self.backlog.note(frame, bytes, spans_max);
    }

    /// Records the oldest frame with a message that was sent and is not acknowledged.
    pub(crate) fn handle_in_flight(&mut self, first: Option<u64>) {
        self.in_flight = first;
    }

    /// Records that a message has left the queue. It has a frame unless it came from memory.
    pub(crate) fn handle_dequeued(&mut self, frame: Option<u64>) {
        self.in_flight = self.in_flight.or(frame);
    }

    /// Refines the backlog of an offline session by a scan of the frames up to `to`.
    pub(crate) fn handle_scanned(&mut self, to: u64, found: Backlog) {
        if self.is_away {
            self.backlog.refine(to, found);
        }
    }

    /// Returns the spans that these removals may have affected, and those without an exact count.
    /// Returns `None` if there are none, or if the client is connected and so notices gaps itself.
    pub(super) fn begin_recount(&mut self, removals: &Uncounted) -> Option<(Head, RecountStart)> {
        if !self.is_away || self.is_closed {
            return None;
        }
        self.backlog.interrupt_recount();
        let head = self.backlog.head(removals.to);
        head.first()?;
        let start = RecountStart {
            counted_removal: std::mem::replace(&mut self.counted_removal, removals.removal),
            epoch: self.epoch,
        };
        Some((head, start))
    }

    /// Whether the session has ended or moved since a recount began.
    pub(super) fn has_left_since(&self, start: RecountStart) -> bool {
        self.is_closed || self.epoch != start.epoch
    }

    /// Replaces the spans of `head` by what the log still has. Returns false if they have changed
    /// since the recount began, so that it has to be repeated.
    pub(super) fn finish_recount(
        &mut self,
        start: RecountStart,
        head: &Head,
        found: Backlog,
    ) -> bool {
        // A client that has returned meanwhile reads on, so its backlog cannot be counted again.
        if !self.backlog.has_open_recount() || self.backlog.replace_head(head, found) {
            return true;
        }
        self.counted_removal = start.counted_removal;
        false
    }

    /// Makes this the cursor of an offline session that is loaded from the log.
    pub(crate) fn handle_load(&mut self, backlog: Backlog) {
        self.state = DeliveryState::Noted;
        self.backlog = backlog;
        self.is_away = true;
    }

    /// Records that the dispatcher is about to stop delivering to this group.
    pub(crate) fn handle_stop_serving(&mut self) {
        self.epoch = self.epoch.wrapping_add(1);
    }

    /// Records that a worker has finished a job which is back in its group's backlog.
    pub(crate) fn handle_finished_late(&mut self, frame: u64) {
        self.backlog.mark_uncounted(frame);
    }

    /// Puts the frames `from..=to`, which nobody has scanned, in front of the backlog.
    pub(crate) fn prepend_unscanned(&mut self, from: u64, to: u64) {
        let noted = std::mem::replace(&mut self.backlog, Backlog::unknown(from, to));
        self.backlog.extend(noted);
    }

    /// Drops the oldest messages of an offline session that are beyond `limits`, and returns their
    /// number.
    pub(crate) fn drop_oldest(&mut self, limits: &BacklogLimits) -> u64 {
        // A connected client is reading the oldest messages, so it would still receive those that
        // we counted as dropped.
        if !self.is_away {
            return 0;
        }
        self.backlog.drop_oldest(limits)
    }

    /// Records that the client is connected again, and will read its backlog.
    pub(crate) fn handle_connect(&mut self) {
        self.is_away = false;
        self.backlog.interrupt_recount();
        self.inexact_to = self.inexact_to.max(self.backlog.uncounted_to());
    }

    /// Switches to noting frames when the client disconnects.
    ///
    /// `frames` has one entry for each message that was queued, read or sent, and that the client
    /// has not acknowledged. `passed` is the frame up to which the session had read the log, if it
    /// was catching up. The dispatcher notes every frame after `dispatching` itself.
    pub(crate) fn handle_disconnect(
        &mut self,
        mut frames: Vec<u64>,
        passed: u64,
        dispatching: u64,
    ) {
        frames.sort_unstable();
        let sent_to = match self.state {
            DeliveryState::Live { .. } => dispatching,
            DeliveryState::Behind { from } => {
                // Nobody has noted which of the frames since then have messages for the session.
                self.backlog = Backlog::unknown(from.frame.max(passed + 1), dispatching);
                dispatching
            }
            DeliveryState::Noted => {
                // The frames that were read last stay in the backlog, because nobody has checked
                // yet whether they lacked a message.
                if self.backlog.first().is_some_and(|first| first <= passed) {
                    self.backlog.mark_uncounted(passed);
                }
                passed.max(frames.last().copied().unwrap_or(0))
            }
        };
        self.inexact_to = self.inexact_to.max(sent_to);
        let first = frames.first().copied();
        self.backlog.add(frames.into_iter());
        debug_assert!(
            first.is_none_or(|first| self.backlog.first().is_some_and(|it| it <= first)),
            "the position passes an unacknowledged message"
        );
        self.state = DeliveryState::Noted;
        self.in_flight = None;
        self.is_away = true;
    }

    /// Returns the position from which the session must read the log, or `None` if it is live. A
    /// session with an empty backlog becomes live at once.
    pub(crate) fn poll_read(&mut self) -> Option<LogPosition> {
        match self.state {
            DeliveryState::Live { .. } => None,
            DeliveryState::Behind { from } => Some(from),
            DeliveryState::Noted => {
                let first = self.backlog.first();
                if first.is_none() {
                    self.go_live(0);
                }
                first.map(LogPosition::start_of)
            }
        }
    }

    /// Takes note of how far the session has read, once it has sent all that it found. The
    /// dispatcher delivers every frame after `dispatching` to a session that becomes live now.
    pub(crate) fn handle_read(&mut self, reading: &mut Reading, dispatching: u64) -> NextRead {
        self.read_to = reading.passed;
        if let DeliveryState::Behind { from } = &mut self.state
            && from.frame == reading.from.frame
        {
            // A session that ends inside a large transaction has lost only the rest of it.
            *from = reading.from.max(*from);
        }
        let next = match self.state {
            DeliveryState::Noted => self.pass_backlog(reading),
            _ if dispatching <= reading.passed => NextRead::Live,
            _ => NextRead::Continue,
        };
        if next == NextRead::Live {
            self.go_live(reading.passed);
        }
        next
    }

    fn pass_backlog(&mut self, reading: &mut Reading) -> NextRead {
        let Some(first) = self.backlog.first() else {
            return NextRead::Live;
        };
        reading.is_inexact |= first <= self.inexact_to;
        let waited = self.backlog.messages();
        // The log reports a removal only to a reader that passes its last frame, which a sparse
        // backlog skips. So the messages of each span are compared with its count.
        if self.backlog.pass(reading.passed) {
            let expected = waited - self.backlog.messages();
            let read = std::mem::take(&mut reading.messages);
            let is_inexact = std::mem::take(&mut reading.is_inexact);
            if is_inexact || read < expected {
                return NextRead::CheckRemovals { from: first };
            }
        }
        match self.backlog.first() {
            None => NextRead::Live,
            Some(next) if next > reading.passed + 1 => {
                reading.passed = next - 1;
                NextRead::Seek
            }
            Some(_) => NextRead::Continue,
        }
    }

    fn go_live(&mut self, passed: u64) {
        debug_assert_eq!(
            self.backlog.first(),
            None,
            "the position passes an unread frame"
        );
        let from = LogPosition::start_of(passed + 1);
        self.state = DeliveryState::Live { from };
    }

    /// The position from which the session still has to read the log itself.
    pub(crate) fn unread_from(&self) -> Option<LogPosition> {
        match self.state {
            DeliveryState::Live { .. } => None,
            DeliveryState::Behind { from } => Some(from),
            DeliveryState::Noted => self.backlog.first().map(LogPosition::start_of),
        }
    }

    fn first_unread(&self) -> Option<u64> {
        self.unread_from().map(|from| from.frame)
    }

    /// The oldest frame with a message that the client lacks. `queued` is that of the queue.
    pub(crate) fn first_unfinished(&self, queued: Option<u64>) -> Option<u64> {
        let frames = [self.in_flight, queued, self.first_unread()];
        frames.into_iter().flatten().min()
    }

    /// The last frame whose messages have been queued or sent. While the session reads the log,
    /// `read` says how far it has come.
    #[inline]
    pub(crate) fn delivered(&self, read: Option<u64>) -> u64 {
        if self.is_live() {
            return u64::MAX;
        }
        let before_unread = self.first_unread().map(|frame| frame.saturating_sub(1));
        read.or(before_unread).unwrap_or(u64::MAX)
    }

    /// Records that the session has given up a filter, and returns the unread frames in `from..=to`
    /// that may have had messages for it.
    pub(crate) fn handle_unsubscribe(&mut self, from: u64, to: u64) -> Abandoned {
        let mut unread = Backlog::default();
        match self.state {
            DeliveryState::Live { .. } => {}
            DeliveryState::Behind { from: behind } => {
                unread = Backlog::unknown(from.max(behind.frame), to);
            }
            DeliveryState::Noted => {
                for (first, last) in self.backlog.spans_until(to) {
                    unread.extend(Backlog::unknown(first.max(from), last));
                }
                // The counts of these spans include the messages of the filter.
                self.backlog.mark_uncounted(unread.uncounted_to());
            }
        }
        Abandoned {
            counted: 0,
            uncounted: unread.head(u64::MAX),
            from: LogPosition::start_of(0),
            counted_removal: self.counted_removal,
        }
    }

    /// Gives up the messages of a session that ends. `queued` is the number of those in its queue,
    /// and `last_frame` is the last frame that may have one.
    pub(crate) fn abandon(&mut self, queued: u64, last_frame: u64) -> Abandoned {
        self.handle_close();
        let mut from = LogPosition::start_of(0);
        let mut backlog = std::mem::take(&mut self.backlog);
        if let DeliveryState::Behind { from: behind } = self.state {
            from = behind.max(LogPosition::start_of(self.read_to + 1));
            backlog = Backlog::unknown(from.frame, last_frame);
        }
        let all = backlog.head(u64::MAX);
        Abandoned {
            counted: queued + all.counted(),
            uncounted: all.uncounted(),
            from,
            counted_removal: self.counted_removal,
        }
    }
}
