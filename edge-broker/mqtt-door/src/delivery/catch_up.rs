//! A session that fell behind reads committed frames itself, at its own pace.
//!
//! The session starts at the first record that it missed, and becomes live again when it reaches
//! the dispatcher. No message is skipped or repeated. Live messages that arrive meanwhile wait in
//! the mailbox, each until the frame before it has been delivered.
//!
//! If the mailbox has a backlog that lists the frames with messages for the session, only those are
//! read. This is the case for a session that was offline, or that fell behind again before it had
//! caught up. Such sessions request their frames from `walk`, which reads the log once for all of
//! them and returns each session's messages as its *share*.
//!
//! QoS 0 messages come from the mailbox and not from the log. A record does not show which
//! subscribers already received it live, and a marker for that would be forwarded to central with
//! the record.

mod spool;
mod walk;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use edge_site::{
    CommittedFrame, FrameReadError, FrameReader, LogPosition, LossCause, TopicId, TopicPartition,
};
use smol::future::Boxed;

pub(crate) use self::spool::{SpoolReader, decode_from};
use crate::delivery::admission::Admission;
use crate::hub::Hub;
use crate::message::Delivery;
use crate::position::log_cursor::{NextRead, Reading};
use crate::read_ahead::Share;
use crate::router::DecodedBatch;
use crate::session::OpenClaim;
use crate::subscription::mailbox::Mailbox;

type Read = (
    Box<FrameReader>,
    Result<Arc<CommittedFrame>, FrameReadError>,
);

/// The session's own reader of frames, which is created on demand.
enum Reader {
    Closed,
    Idle(Box<FrameReader>),
    /// A read is in progress, and gives the reader back with its result.
    Busy(Boxed<Read>),
}

impl Reader {
    fn idle(&self) -> Option<&FrameReader> {
        match self {
            Reader::Idle(reader) => Some(reader),
            Reader::Closed | Reader::Busy(_) => None,
        }
    }
}

/// Reads missed messages from the log for one session.
pub(crate) struct CatchUp {
    progress: Reading,
    reader: Reader,
    /// A pending request to the shared walk for the next frames.
    request: Option<Boxed<Option<Share>>>,
    /// The messages that the shared walk has read for this session.
    share: Option<Share>,
    /// The session reads by itself up to this frame, because its last request returned nothing.
    unshared_until: u64,
    /// Deliveries from the current frame that have not been returned yet.
    found: VecDeque<Delivery>,
    found_bytes: usize,
    admission: Admission,
    /// Whether the session's position is as certain as it can be, so that `found` may be returned.
    may_deliver: bool,
    /// The delay before retrying after a read error, or before the claim is checked again.
    pause: Option<smol::Timer>,
    /// The last removal of each topic that was reported as a gap.
    gaps: BTreeMap<TopicId, u64>,
}

/// The approximate size of one read from the log, which returns at least one frame.
const READ_BYTES: usize = 256 << 10;
/// The read size when the next frame with messages for the session is known.
const SPARSE_BYTES: usize = 16 << 10;
/// The memory limit for `found`. A frame with more deliveries is read again for the next piece.
const PIECE_BYTES_MAX: usize = 256 << 10;
/// The memory limit for `found` while memory is short.
const PIECE_BYTES_MIN: usize = 16 << 10;

/// The maximum number of backlog spans in one request.
const REQUEST_SPANS_MAX: usize = 16;
/// A session with more filters than this does not use the shared walk.
const REQUEST_FILTERS_MAX: usize = 32;
/// The number of frames that a session reads by itself after a request returned nothing.
const UNSHARED_FRAMES: u64 = 16;

/// The delay between attempts to read a failing store.
const PAUSE: Duration = Duration::from_secs(1);

/// How often a session checks whether its claim is confirmed.
const CLAIM_POLL: Duration = Duration::from_millis(50);

/// The next step of a session that catches up.
pub(crate) enum CatchUpStep {
    /// The next message to deliver.
    Delivery(Delivery),
    /// The session is live again.
    Live,
    /// A message in the mailbox comes before the next frame.
    MailFirst,
    /// Retention removed records of these partitions before they were read.
    Gap { partitions: Vec<TopicPartition> },
    /// The store cannot be read now.
    Failed(String),
}

fn reader_at(hub: &Hub, from: LogPosition, read_bytes: usize) -> Box<FrameReader> {
    let frames = hub.site.frames(Some(from.frame));
    Box::new(frames.reading(read_bytes).read_committed_from(from))
}

fn read_next(hub: &Hub, mut reader: Box<FrameReader>) -> Boxed<Read> {
    let read = hub.read_in_turn(async move {
        let frame = reader.next_committed().await;
        (reader, frame)
    });
    Box::pin(async move {
        let (mut reader, frame) = read.await;
        let frame = match frame.transpose() {
            Some(frame) => frame,
            // Waiting for the next commit takes no turn.
            None => reader.next().await,
        };
        (reader, frame)
    })
}

fn piece_bytes_max(mailbox: &Mailbox) -> usize {
    if mailbox.is_memory_short() {
        PIECE_BYTES_MIN
    } else {
        PIECE_BYTES_MAX
    }
}

/// If a frame may not be delivered yet, returns the last one that may.
fn missed_before(hub: &Hub, frame: &CommittedFrame) -> Option<u64> {
    hub.site.missed_after().filter(|after| *after < frame.index)
}

/// Counts a message whose topic was deleted before the session had it.
fn count_deleted(hub: &Hub, mailbox: &Mailbox, delivery: &Delivery) {
    if !mailbox.lock().is_repeat(delivery) {
        let partition = delivery.position.map(|at| at.partition);
        hub.router.dropped(LossCause::RemovedUnread, partition, 1);
    }
}

impl CatchUp {
    pub(crate) fn new(hub: &Hub, from: LogPosition) -> CatchUp {
        CatchUp {
            progress: Reading::new(from),
            reader: Reader::Idle(reader_at(hub, from, READ_BYTES)),
            request: None,
            share: None,
            unshared_until: 0,
            found: VecDeque::new(),
            found_bytes: 0,
            admission: Admission::default(),
            may_deliver: false,
            pause: None,
            gaps: BTreeMap::new(),
        }
    }

    /// Returns the next delivery, or the reason why there is none.
    ///
    /// - `cursor` is the oldest frame with a message that was sent but not acknowledged.
    /// - `may_want` returns false for topics that none of the session's filters match. Searching
    ///   all subscriptions takes ten times as long, and a frame may hold a thousand messages for a
    ///   thousand clients.
    /// - `filters` returns the session's filters. If there are none, as for a shared subscription,
    ///   the session does not use the shared walk.
    pub(crate) fn poll_next<'f, F: ExactSizeIterator<Item = &'f Bytes>>(
        &mut self,
        hub: &Arc<Hub>,
        mailbox: &Mailbox,
        cursor: Option<u64>,
        may_want: impl Fn(&[u8]) -> bool,
        filters: impl Fn() -> F,
        cx: &mut Context,
    ) -> Poll<CatchUpStep> {
        loop {
            if !self.may_deliver && !self.found.is_empty() {
                std::task::ready!(self.poll_claim(hub, mailbox, cx));
            }
            if let Some(delivery) = self.take_found() {
                return Poll::Ready(CatchUpStep::Delivery(delivery));
            }
            if mailbox.lock().has_spooled_in_flight() {
                return Poll::Pending;
            }
            if let Some(caught) = self.check_mailbox(hub, mailbox, cursor) {
                return Poll::Ready(caught);
            }
            std::task::ready!(self.poll_pause(cx));
            std::task::ready!(self.admission.poll_ready(hub, mailbox.id, cx));
            self.request_frames(hub, mailbox, filters());
            if std::task::ready!(self.poll_share(hub, mailbox, cx)) {
                continue;
            }
            match std::task::ready!(self.poll_frame(hub, cx)) {
                Ok(frame) if let Some(after) = missed_before(hub, &frame) => {
                    // The dispatcher delivers this frame, when it may.
                    self.progress
                        .handle_passed(after.max(self.progress.passed()));
                    self.reader = Reader::Closed;
                }
                Ok(frame) => self.take_piece(hub, mailbox, &may_want, &frame),
                Err(FrameReadError::Gone { partitions }) => {
                    let mut removals = hub.sessions.uncounted_removals(mailbox, 0);
                    removals.retain(|(topic, _)| partitions.iter().any(|it| it.topic == *topic));
                    return Poll::Ready(self.gap(removals));
                }
                Err(error) => {
                    self.pause = Some(smol::Timer::after(PAUSE));
                    return Poll::Ready(CatchUpStep::Failed(error.to_string()));
                }
            }
        }
    }

    /// Waits while a leader is about to decide on the session's claim. The client may have had its
    /// backlog at another gateway. Without a leader, it gets what this gateway's log has for it.
    fn poll_claim(&mut self, hub: &Hub, mailbox: &Mailbox, cx: &mut Context) -> Poll<()> {
        while let Some(claim) = hub.sessions.claims.claim_of(&mailbox.client_id) {
            if claim == OpenClaim::Refused || !hub.sessions.expects_leader() {
                break;
            }
            (self.pause).get_or_insert_with(|| smol::Timer::after(CLAIM_POLL));
            std::task::ready!(self.poll_pause(cx));
        }
        self.may_deliver = true;
        Poll::Ready(())
    }

    /// Returns the step for those of these removals that were not reported yet.
    fn gap(&mut self, mut removals: Vec<(TopicId, u64)>) -> CatchUpStep {
        removals.retain(|&(topic, number)| self.gaps.insert(topic, number) != Some(number));
        let first = |(topic, _)| TopicPartition {
            topic,
            partition: 0,
        };
        let partitions = removals.into_iter().map(first).collect();
        CatchUpStep::Gap { partitions }
    }

    fn poll_pause(&mut self, cx: &mut Context) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            std::task::ready!(Pin::new(pause).poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }

    /// Requests the next frames of the backlog from the shared walk, unless the session already has
    /// them or must read them itself.
    fn request_frames<'f>(
        &mut self,
        hub: &Arc<Hub>,
        mailbox: &Mailbox,
        filters: impl ExactSizeIterator<Item = &'f Bytes>,
    ) {
        self.share
            .take_if(|share| share.until <= self.progress.passed());
        let is_in_frame = self.progress.from() > LogPosition::start_of(self.progress.passed() + 1)
            || self.reader.idle().is_some_and(FrameReader::is_midway);
        let is_reading = matches!(self.reader, Reader::Busy(_));
        let is_served = self.share.is_some() || self.request.is_some() || is_reading;
        let may_request = (1..=REQUEST_FILTERS_MAX).contains(&filters.len());
        let is_unshared = self.progress.passed() < self.unshared_until || !may_request;
        if is_in_frame || is_served || is_unshared || mailbox.is_memory_short() {
            return;
        }
        // A subscription that is made from now on gets nothing of these frames.
        let dispatched = hub.subscriptions.next_frame().saturating_sub(1);
        let contents = mailbox.lock();
        let spans = contents.log.backlog().spans_until(dispatched);
        let spans: Vec<_> = spans.take(REQUEST_SPANS_MAX).collect();
        if contents.log.is_noting() && !spans.is_empty() {
            drop(contents);
            let filters = filters.cloned().collect();
            self.request = Some(walk::request(hub, mailbox.id, filters, spans));
        }
    }

    /// Moves the next frame's messages from the share to `found`, or skips ahead if it has none.
    /// Returns false if there is no share.
    fn poll_share(&mut self, hub: &Hub, mailbox: &Mailbox, cx: &mut Context) -> Poll<bool> {
        if let Some(request) = &mut self.request {
            let share = std::task::ready!(request.as_mut().poll(cx));
            self.request = None;
            self.share = share.filter(|share| share.until > self.progress.passed());
            if self.share.is_none() {
                self.unshared_until = self.progress.passed() + UNSHARED_FRAMES;
            }
        }
        let Some(mut share) = self.share.take() else {
            return Poll::Ready(false);
        };
        let frame = self.progress.passed() + 1;
        let table = hub.site.topics();
        while let Some((at, delivery)) = share.pop_until(frame) {
            let topic = at.partition.topic;
            if at.frame == frame {
                self.progress.handle_message();
            }
            if at.frame < frame {
                // The backlog does not have that frame.
            } else if table.by_id(topic).is_some() {
                self.add_found(delivery);
            } else if !hub.sessions.has_counted(mailbox, topic) {
                count_deleted(hub, mailbox, &delivery);
            }
        }
        let mut passed = frame;
        if self.found.is_empty() {
            passed = share.next_frame().map_or(share.until, |next| next - 1);
        }
        self.progress.handle_passed(passed);
        self.share = Some(share);
        self.reader = Reader::Closed;
        Poll::Ready(true)
    }

    /// Forgets what was read ahead for subscriptions that may have ended.
    pub(crate) fn forget_share(&mut self) {
        self.request = None;
        self.share = None;
    }

    fn add_found(&mut self, delivery: Delivery) {
        self.found_bytes += delivery.own_bytes();
        self.found.push_back(delivery);
    }

    /// Takes back the delivery that was returned last, so that it is returned again.
    pub(crate) fn put_back(&mut self, delivery: Delivery) {
        self.found_bytes += delivery.own_bytes();
        self.found.push_front(delivery);
    }

    fn take_found(&mut self) -> Option<Delivery> {
        let delivery = self.found.pop_front()?;
        self.found_bytes -= delivery.own_bytes();
        Some(delivery)
    }

    /// Adds a frame's deliveries to `found`, up to the memory limit.
    fn take_piece(
        &mut self,
        hub: &Arc<Hub>,
        mailbox: &Mailbox,
        may_want: impl Fn(&[u8]) -> bool,
        frame: &CommittedFrame,
    ) {
        let bytes_max = piece_bytes_max(mailbox);
        let table = hub.site.topics();
        let is_relevant = |TopicPartition { topic, .. }| match table.by_id(topic) {
            Some(known) => !known.is_internal(),
            None => !hub.sessions.has_counted(mailbox, topic),
        };
        let proposal = self.reader.idle().map_or(0, FrameReader::own_proposal);
        let routes = hub.router.routes_at(frame.index);
        for (first, batch) in frame.batches_from(self.progress.from(), is_relevant) {
            let decoded = DecodedBatch::committed(&routes, &table, frame, first, batch);
            let decoded = decoded.of_proposal(proposal, &hub.spool);
            let is_deleted = table.by_id(first.partition.topic).is_none();
            for (at, record) in decoded.messages(false).filter(|one| may_want(&one.1.topic)) {
                let has_large = self.found.back().is_some_and(Delivery::has_large_payload);
                if self.found_bytes >= bytes_max || has_large {
                    return self.resume_at(hub, at);
                }
                let mut delivery = hub.subscriptions.delivery_for(mailbox.id, at, &record);
                if let Some(delivery) = &mut delivery
                    && !self.admission.admit(hub, mailbox.id, delivery)
                {
                    return self.resume_at(hub, at);
                }
                if delivery.is_some() {
                    self.progress.handle_message();
                }
                match delivery {
                    Some(delivery) if is_deleted => count_deleted(hub, mailbox, &delivery),
                    Some(delivery) => self.add_found(delivery),
                    None => {}
                }
            }
        }
        self.admission.cancel();
        self.pass(frame);
    }

    /// Ends a piece before this record, so that its frame is read again.
    fn resume_at(&mut self, hub: &Hub, at: LogPosition) {
        self.progress.handle_piece(at);
        self.reader = Reader::Idle(reader_at(hub, at, READ_BYTES));
    }

    /// Advances past a frame, or past one piece of a frame that commits transactions.
    fn pass(&mut self, frame: &CommittedFrame) {
        if !self.reader.idle().is_some_and(FrameReader::is_midway) {
            self.progress.handle_passed(frame.index);
        } else if let Some((partition, last)) = frame.batches.last() {
            self.progress.handle_piece(LogPosition {
                frame: frame.index,
                partition: *partition,
                offset: last.next_offset(),
            });
        }
    }

    /// Everything up to this frame was given to the session.
    pub(crate) fn delivered(&self) -> u64 {
        if self.found.is_empty() {
            self.progress.passed()
        } else {
            self.progress.passed().saturating_sub(1)
        }
    }

    /// The memory that the catch-up holds, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let read_ahead = match &self.reader {
            Reader::Closed => 0,
            Reader::Idle(reader) => reader.held_bytes(),
            // Assume the full size for a read in progress.
            Reader::Busy(_) => READ_BYTES,
        };
        self.found_bytes + read_ahead
    }

    fn poll_frame(
        &mut self,
        hub: &Hub,
        cx: &mut Context,
    ) -> Poll<Result<Arc<CommittedFrame>, FrameReadError>> {
        loop {
            self.reader = match std::mem::replace(&mut self.reader, Reader::Closed) {
                Reader::Closed => Reader::Idle(reader_at(hub, self.unread_from(), SPARSE_BYTES)),
                Reader::Idle(mut reader) => {
                    if let Some(frame) = reader.try_next() {
                        self.reader = Reader::Idle(reader);
                        return Poll::Ready(Ok(frame));
                    }
                    Reader::Busy(read_next(hub, reader))
                }
                Reader::Busy(mut read) => {
                    let Poll::Ready((reader, frame)) = read.as_mut().poll(cx) else {
                        self.reader = Reader::Busy(read);
                        return Poll::Pending;
                    };
                    self.reader = Reader::Idle(reader);
                    return Poll::Ready(frame);
                }
            };
        }
    }

    /// Checks between two frames whether the session can go live, or whether a message in the
    /// mailbox comes first.
    fn check_mailbox(
        &mut self,
        hub: &Hub,
        mailbox: &Mailbox,
        cursor: Option<u64>,
    ) -> Option<CatchUpStep> {
        let mut contents = mailbox.lock();
        // Set this first, so that no position recorded from now on skips messages in flight.
        contents.log.handle_in_flight(cursor);
        let dispatching = hub.subscriptions.dispatching();
        match mailbox.handle_read(&mut contents, &mut self.progress, dispatching) {
            NextRead::Live => return Some(CatchUpStep::Live),
            NextRead::CheckRemovals { from } => {
                drop(contents);
                let removals = hub.sessions.uncounted_removals(mailbox, from);
                return Some(self.gap(removals));
            }
            NextRead::Seek => self.reader = Reader::Closed,
            NextRead::Continue => {}
        }
        let mail = contents.next_qos(Some(self.progress.passed()));
        mail.map(|_| CatchUpStep::MailFirst)
    }

    /// The first position that has not been searched.
    pub(crate) fn unread_from(&self) -> LogPosition {
        self.progress.unread_from()
    }

    /// The last frame that has been searched completely.
    pub(crate) fn passed(&self) -> u64 {
        self.progress.passed()
    }

    /// The frames with messages that were found but not yet returned, and any partly read frame.
    pub(crate) fn frames(&self) -> Vec<u64> {
        self.frames_with(|_| true)
    }

    /// Like `frames`, but for only some of the messages that were found.
    pub(crate) fn frames_with(&self, is_wanted: impl Fn(LogPosition) -> bool) -> Vec<u64> {
        let found = self.found.iter().filter_map(|one| one.position);
        let found = found.filter(|at| is_wanted(*at)).map(|at| at.frame);
        let begun = (self.progress.from().frame > self.progress.passed())
            .then_some(self.progress.from().frame);
        found.chain(begun).collect()
    }
}

#[cfg(test)]
mod tests;
