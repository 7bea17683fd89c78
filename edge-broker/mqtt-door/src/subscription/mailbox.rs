//! The mailbox of a session: a bounded queue of the messages for its client.
//!
//! Publishers (at QoS 0) and the live dispatcher (for committed messages) add to the queue. The
//! connection's task, called the owner, removes from it. Using a single queue preserves the order
//! of each topic.
//!
//! A message from the log is never dropped when the queue is full. Instead the mailbox falls
//! *behind*: it records the message's position, and the connection reads the log from there until
//! it has caught up. QoS 0 publishers wait for a client that keeps reading (see `backpressure`).
//! For any other client, old QoS 0 messages are shed, and the caller counts them. Messages
//! superseded by a later one on their topic are shed first, so that the client does not end up with
//! a stale value.
//!
//! Live messages that arrive while the connection is catching up wait in the queue. Each records
//! the frame of the log that must be delivered before it:
//!
//! ```text
//! the connection reads    frame 7    frame 8              frame 9
//! the queue holds                             OFF (8)                OPEN (9)
//! ```
//!
//! The mailbox of a persistent session outlives the connection. It then only *notes* which frames
//! have messages for it (see `backlog`), and the next connection reads those frames. Proposals in
//! the spool are always noted rather than queued (see `spooled`).

mod backpressure;
mod floor;
mod metrics;
mod rare;
mod spooled;
mod unread;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use bytes::Bytes;
use edge_site::{Gauge, Held, LogPosition};

use self::backpressure::Backpressure;
pub(crate) use self::backpressure::PauseEnd;
use self::floor::Floor;
use self::metrics::ClientMetrics;
use self::rare::Rare;
pub(crate) use self::spooled::{InFlight, Spooled};
use crate::codec::packet::QoS;
use crate::message::Delivery;
use crate::payloads::{Payloads, Shortage};
use crate::position::backlog::{
    AMPLE_BYTES, Backlog, BacklogLimits, SPANS_AMPLE, SPANS_MAX, SPANS_MIN,
};
use crate::position::log_cursor::{LogCursor, NextRead, Reading};

/// How a message comes into a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Directly from its publisher. All earlier messages of its topic are in frame `after_frame` of
    /// the log or before it.
    Live { after_frame: u64 },
    /// From the log, where it has this position.
    Log(LogPosition),
    /// From a shared subscription's group. These messages are always accepted, because a group
    /// gives each client only a few at a time.
    Group,
}

impl Source {
    /// The position in the log, if the message comes from there.
    pub(crate) fn position(self) -> Option<LogPosition> {
        match self {
            Source::Live { .. } | Source::Group => None,
            Source::Log(position) => Some(position),
        }
    }
}

/// The mailbox of one session.
pub(crate) struct Mailbox {
    /// The id of the session.
    pub(crate) id: u64,
    pub(crate) client_id: Bytes,
    contents: Mutex<Contents>,
    /// Whether the mailbox notes frames instead of queueing messages. Readable without the lock.
    is_noting: AtomicBool,
    pub(crate) floor: Floor,
    /// Whether the session has given up filters whose messages may still wait.
    pub(super) has_ended: AtomicBool,
    /// The number of filters that the session has given up.
    pub(super) generation: AtomicU32,
    /// A digest of the session's filters.
    filters: AtomicU32,
    /// The last proposal that was dispatched from the spool when the filters changed.
    filters_after: AtomicU64,
    /// Whether missed frames may have changed retained values that the client has.
    has_stale_retained: AtomicBool,
    /// The bytes that the session's connection holds outside the mailbox.
    external_bytes: AtomicUsize,
    /// The client's metrics, which its connection updates.
    pub(crate) metrics: ClientMetrics,
    /// Bytes that all connections hold together.
    all_bytes: Arc<Gauge>,
    pub(crate) payloads: Arc<Payloads>,
}

/// The outcome of `push_all`.
#[derive(Default)]
#[must_use]
pub(crate) struct PushOutcome {
    /// Messages at QoS 0 that were dropped for lack of space.
    pub(crate) shed: Vec<Delivery>,
    /// Whether the mailbox has just become crowded, so that the caller should yield to its owner
    /// before adding more. A mailbox that stays crowded because its client does not read delays
    /// nobody.
    pub(crate) is_crowded: bool,
    /// Whether so many live messages wait that their publishers should pause.
    pub(crate) is_backed_up: bool,
}

/// The state of a mailbox that its lock protects.
pub(crate) struct Contents {
    queue: VecDeque<Waiting>,
    /// The session's position in the log.
    pub(crate) log: LogCursor,
    /// The session's position in the spool. `None` until the spool has a message for it.
    spool: Option<Box<Spooled>>,
    rare: Option<Box<Rare>>,
    /// The charge for the backlog and the two parts above.
    backlog_held: Held,
    /// The bytes of queued live QoS 0 messages, excluding large ones.
    qos_0_bytes: usize,
    /// The bytes of queued QoS 0 messages from the log.
    logged_qos_0_bytes: usize,
    /// The bytes of queued QoS 1 and 2 messages.
    qos_1_bytes: usize,
    /// The bytes of large live messages, counted separately so that they do not displace small
    /// ones.
    large_bytes: usize,
    /// The part of the four sizes above that is large payloads, which `Payloads` charges.
    shared_bytes: usize,
    /// The charge for the rest of the four sizes, which is updated in batches.
    queue_held: Held,
    /// `None` until the mailbox first makes publishers pause.
    backpressure: Option<Box<Backpressure>>,
    waker: Option<Waker>,
}

/// A queued message.
struct Waiting {
    /// The frame of the log that must be delivered before this message, or 0 for none.
    after_frame: u64,
    /// The spooled proposal that has to be delivered before this message.
    after_proposal: u64,
    delivery: Delivery,
}

/// The size limit for each kind of queued messages that `Contents` counts, except the large ones.
const QUEUE_BYTES_MAX: usize = 256 << 10;
/// The size limit for large live messages. Several cameras can send a picture at the same moment.
const LARGE_BYTES_MAX: usize = 8 << 20;
/// The extra space that shedding frees. Shedding scans the whole queue, so it frees enough for
/// several messages.
const SHED_EXTRA_BYTES: usize = QUEUE_BYTES_MAX / 4;
/// A mailbox with more than this many bytes at QoS 0, or at the other levels, is crowded.
const CROWDED_BYTES: usize = QUEUE_BYTES_MAX / 2;
/// The most bytes to put into a mailbox at once. They fit into any mailbox that is not crowded.
pub(crate) const PUSH_BYTES_MAX: usize = QUEUE_BYTES_MAX / 4;
/// Mailboxes stop accepting messages at this percentage of the doors' memory budget. Slow readers
/// therefore fall behind and read the log before any client is refused or disconnected for lack of
/// memory.
const MAILBOXES_PERCENT: usize = 85;
/// A lower limit for messages from the log. They can wait in the log, and should not cause QoS 0
/// messages to be shed.
const LOGGED_PERCENT: usize = 70;
/// An empty queue accepts a message up to this size as long as it fits into the whole memory
/// budget.
const SMALL_BYTES_MAX: usize = 2 << 10;

impl Mailbox {
    pub(crate) fn new(id: u64, client_id: Bytes, payloads: Arc<Payloads>) -> Mailbox {
        let all_bytes = payloads.doors().clone();
        let contents = Contents {
            queue: VecDeque::new(),
            log: LogCursor::new(),
            spool: None,
            rare: None,
            backlog_held: Held::of(&all_bytes),
            qos_0_bytes: 0,
            logged_qos_0_bytes: 0,
            qos_1_bytes: 0,
            large_bytes: 0,
            shared_bytes: 0,
            queue_held: Held::of(&all_bytes),
            backpressure: None,
            waker: None,
        };
        Mailbox {
            id,
            client_id,
            contents: Mutex::new(contents),
            is_noting: AtomicBool::new(false),
            floor: Floor::default(),
            has_ended: AtomicBool::new(false),
            generation: AtomicU32::new(0),
            filters: AtomicU32::new(0),
            filters_after: AtomicU64::new(0),
            has_stale_retained: AtomicBool::new(false),
            external_bytes: AtomicUsize::new(0),
            metrics: ClientMetrics::default(),
            all_bytes,
            payloads,
        }
    }

    /// Records the bytes that the connection holds outside the mailbox. Returns whether they grew.
    pub(crate) fn note_held(&self, bytes: usize) -> bool {
        if bytes == self.external_bytes.load(Ordering::Relaxed) {
            return false;
        }
        let before = self.external_bytes.swap(bytes, Ordering::Relaxed);
        if bytes >= before {
            self.all_bytes.add(bytes - before);
        } else {
            self.all_bytes.sub(before - bytes);
        }
        bytes > before
    }

    /// Returns the most bytes that disconnecting the client could free, or 0 if it is already being
    /// closed.
    pub(crate) fn held_bytes(&self) -> usize {
        let contents = self.lock();
        if contents.log.is_closed() {
            return 0;
        }
        let unsent_bytes = self.metrics.unsent_payload_bytes.get() as usize;
        contents.queued_bytes() + unsent_bytes + self.external_bytes.load(Ordering::Relaxed)
    }

    /// Returns a value that changes whenever the client takes a message, or a part of a large one.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let metrics = &self.metrics;
        (metrics.sent.get(), metrics.unsent_payload_bytes.get())
    }

    /// Adds deliveries to the queue in order.
    ///
    /// Skips messages from the log that the connection will read itself.
    pub(crate) fn push_all(
        &self,
        deliveries: impl Iterator<Item = (Source, Delivery)>,
    ) -> PushOutcome {
        let mut contents = self.lock();
        let was_crowded = contents.is_crowded();
        let mut outcome = PushOutcome::default();
        let mut should_wake = false;
        if contents.queue.is_empty() {
            contents.queue = VecDeque::with_capacity(deliveries.size_hint().0);
        }
        let mut guaranteed_capacity = self.guaranteed_capacity(&contents);
        for (source, mut delivery) in deliveries {
            let Some(after_frame) = self.admit_after(&mut contents, source, &delivery) else {
                continue;
            };
            should_wake = true;
            guaranteed_capacity = guaranteed_capacity.saturating_sub(delivery.bytes());
            if delivery.has_large_payload() {
                guaranteed_capacity = 0;
                if source == Source::Group {
                    (self.payloads).claim(self.id, &mut delivery, Shortage::Accept);
                }
            }
            if guaranteed_capacity > 0 || source == Source::Group {
                contents.add(after_frame, delivery);
            } else {
                let shed = &mut outcome.shed;
                self.push_if_fits(&mut contents, (source, after_frame), delivery, shed);
            }
        }
        if contents.queue.len() <= contents.queue.capacity() / 4 {
            contents.queue.shrink_to_fit();
        }
        contents.count_queue();
        outcome.is_crowded = contents.is_crowded() && !was_crowded;
        outcome.is_backed_up = contents.live_bytes() > CROWDED_BYTES;
        if should_wake {
            wake(contents);
        }
        outcome
    }

    /// Returns how many bytes are certain to pass `has_capacity_for`, whatever the kind of message.
    fn guaranteed_capacity(&self, contents: &Contents) -> usize {
        let all_bytes_max = self.all_bytes.bytes_max() / 100 * LOGGED_PERCENT;
        let queue_capacity = QUEUE_BYTES_MAX.saturating_sub(contents.queued_bytes());
        queue_capacity.min(all_bytes_max.saturating_sub(self.all_bytes.bytes()))
    }

    /// Adds a message near a limit. If it does not fit, the mailbox falls behind or sheds messages.
    fn push_if_fits(
        &self,
        contents: &mut Contents,
        (source, after_frame): (Source, u64),
        mut delivery: Delivery,
        shed: &mut Vec<Delivery>,
    ) {
        contents.count_queue();
        if self.admits(source, &mut delivery, contents) {
            contents.add(after_frame, delivery);
        } else if let Source::Log(from) = source {
            contents.log.handle_full_queue(from);
        } else if delivery.qos == QoS::AtMostOnce {
            let is_memory_short = match delivery.has_large_payload() {
                true => !self.payloads.has_space_for(delivery.bytes()),
                false => self.all_bytes.bytes() + delivery.bytes() > self.mailboxes_bytes_max(),
            };
            if is_memory_short {
                self.all_bytes.note_refusal("a message at QoS 0");
            }
            shed.extend(contents.shed_for(&delivery));
            match self.admits(source, &mut delivery, contents) {
                true => contents.add(after_frame, delivery),
                false => shed.push(delivery),
            }
        }
    }

    /// Whether a message fits. If it does, it gets a claim on its large payload.
    fn admits(&self, source: Source, delivery: &mut Delivery, contents: &Contents) -> bool {
        let shortage = match source {
            Source::Log(_) => Shortage::Wait,
            _ => Shortage::Shed,
        };
        self.has_capacity_for(delivery, contents)
            && self.payloads.claim(self.id, delivery, shortage)
    }

    /// Returns the frame that must be delivered before this message, or `None` if the message is
    /// not to be queued. In the `Noted` state, a message from the log is added to the backlog
    /// instead.
    fn admit_after(
        &self,
        contents: &mut Contents,
        source: Source,
        delivery: &Delivery,
    ) -> Option<u64> {
        let log = &mut contents.log;
        match source {
            _ if log.is_closed() => None,
            Source::Log(position) if log.is_live_at(position) => Some(0),
            Source::Log(position) if log.is_noting() => {
                log.handle_noted(position.frame, delivery.bytes() as u64, self.spans_max());
                contents.count_backlog();
                None
            }
            Source::Log(_) => None,
            // QoS 0 messages are not queued for an offline client.
            _ if log.is_away() => None,
            Source::Live { after_frame } if !log.is_live() => Some(after_frame),
            Source::Live { .. } | Source::Group => Some(0),
        }
    }

    /// Empties the mailbox when its session ends, and makes it accept nothing more.
    pub(crate) fn close(&self) {
        let mut contents = self.lock();
        contents.log.handle_close();
        while contents.pop().is_some() {}
    }

    /// Tells the owner to ask for the subscriptions whose retained values may be outdated.
    pub(super) fn note_stale_retained(&self) {
        self.has_stale_retained.store(true, Ordering::Release);
        wake(self.lock());
    }

    /// Whether `note_stale_retained` was called since the last time.
    pub(crate) fn take_stale_retained(&self) -> bool {
        let flag = &self.has_stale_retained;
        flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::AcqRel)
    }

    /// Whether the session has given up filters whose messages may still wait.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Whether the mailbox notes frames instead of queueing messages.
    pub(crate) fn is_noting(&self) -> bool {
        self.is_noting.load(Ordering::Acquire)
    }

    /// Adds messages from the log to the backlog, and returns how many old ones were dropped to
    /// stay within `limits`. Returns `None` if the mailbox is queueing messages instead of noting
    /// them.
    pub(crate) fn note(
        &self,
        messages: impl Iterator<Item = (LogPosition, usize)>,
        limits: &BacklogLimits,
    ) -> Option<u64> {
        if !self.is_noting() {
            return None;
        }
        let spans_max = self.spans_max();
        let mut contents = self.lock();
        if !contents.log.is_noting() {
            return None;
        }
        if contents.log.is_closed() {
            return Some(0);
        }
        let log = &mut contents.log;
        for (position, bytes) in messages {
            log.handle_noted(position.frame, bytes as u64, spans_max);
        }
        let dropped = log.drop_oldest(limits);
        contents.count_backlog();
        Some(dropped)
    }

    fn spans_max(&self) -> usize {
        // Offline clients never free memory, so their backlogs must not use up the budget.
        match self.all_bytes.bytes() / (self.all_bytes.bytes_max() / 8).max(1) {
            0 if self.all_bytes.bytes() < AMPLE_BYTES => SPANS_AMPLE,
            0 => SPANS_MAX,
            1 => SPANS_MIN,
            _ => SPANS_MIN / 4,
        }
    }

    /// Restores the frames in which messages may wait, after a start of the gateway.
    pub(crate) fn restore(&self, backlog: Backlog) {
        let mut contents = self.lock();
        contents.log.handle_load(backlog);
        contents.count_backlog();
        self.is_noting.store(true, Ordering::Release);
    }

    /// Prepends the frames from `from` up to the dispatcher's current frame to the backlog, as
    /// unscanned. The dispatcher notes later frames itself.
    pub(crate) fn prepend_unscanned(&self, from: u64, dispatching: impl FnOnce() -> u64) {
        let mut contents = self.lock();
        contents.log.prepend_unscanned(from, dispatching());
        contents.count_backlog();
    }

    /// Refines the backlog with the result of scanning the frames up to `to`, whose contents were
    /// unknown at start-up.
    pub(crate) fn refine(&self, to: u64, found: Backlog) {
        let mut contents = self.lock();
        contents.log.handle_scanned(to, found);
        contents.count_backlog();
    }

    /// Switches to noting frames when the client of a persistent session disconnects.
    ///
    /// `resend_frames` lists the frames of messages that have left the queue and must be sent
    /// again. `passed` is the frame up to which the connection has read the log, if it was catching
    /// up. `dispatching` returns the dispatcher's current frame.
    pub(crate) fn leave(
        &self,
        resend_frames: impl Iterator<Item = u64>,
        passed: u64,
        dispatching: impl FnOnce() -> u64,
    ) {
        let mut contents = self.lock();
        let queued = std::mem::take(&mut contents.queue);
        let mut frames: Vec<u64> = resend_frames.collect();
        for Waiting { delivery, .. } in queued {
            contents.release(&delivery);
            frames.extend(delivery.position.map(|position| position.frame));
        }
        contents.count_queue();
        // Call `dispatching` under the lock, so that every later frame will be noted.
        contents
            .log
            .handle_disconnect(frames, passed, dispatching());
        contents.waker = None;
        contents.count_backlog();
        self.is_noting.store(true, Ordering::Release);
    }

    /// Records that the client is connected again.
    pub(crate) fn attach(&self) {
        let mut contents = self.lock();
        contents.log.handle_connect();
        if let Some(spooled) = &mut contents.spool {
            spooled.handle_connect();
        }
    }

    /// Returns the position from which the connection must read the log, or `None` if delivery is
    /// live.
    pub(crate) fn reads_from(&self, contents: &mut Contents) -> Option<LogPosition> {
        if contents.log.is_live() {
            return None;
        }
        let from = contents.log.poll_read();
        if from.is_none() {
            self.is_noting.store(false, Ordering::Release);
        }
        from
    }

    /// Takes note of how far the owner has read the log, and decides how it goes on.
    ///
    /// The dispatcher publishes its frame index before it touches any mailbox. So it will itself
    /// deliver every frame after `dispatching`, if that was asked for under the mailbox's lock.
    pub(crate) fn handle_read(
        &self,
        contents: &mut Contents,
        reading: &mut Reading,
        dispatching: u64,
    ) -> NextRead {
        let next = contents.log.handle_read(reading, dispatching);
        contents.count_backlog();
        if next == NextRead::Live {
            self.is_noting.store(false, Ordering::Release);
        }
        next
    }

    /// The oldest frame with a message that the client does not have.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        let contents = self.lock();
        let queued = contents.queue.iter().find_map(|one| one.delivery.position);
        contents.log.first_unfinished(queued.map(|at| at.frame))
    }

    /// Returns the number of messages pending for the client, excluding any not yet counted.
    pub(crate) fn waiting(&self) -> u64 {
        let contents = self.lock();
        contents.log.backlog().messages() + contents.queue.len() as u64
    }

    /// Whether more messages may be pending than `waiting` returns.
    pub(crate) fn may_have_more(&self) -> bool {
        self.lock().log.may_have_more()
    }

    /// Whether the queue has space for a message. If it has none of its QoS, any size fits, as long
    /// as all mailboxes together are within their share.
    fn has_capacity_for(&self, delivery: &Delivery, contents: &Contents) -> bool {
        let (queued_bytes, bytes_max) = match (delivery.qos, delivery.position) {
            (QoS::AtMostOnce, None) if is_large(delivery) => {
                (contents.large_bytes, contents.large_bytes_max())
            }
            (QoS::AtMostOnce, None) => (contents.qos_0_bytes, contents.live_bytes_max()),
            (QoS::AtMostOnce, _) => (contents.logged_qos_0_bytes, QUEUE_BYTES_MAX),
            _ => (contents.qos_1_bytes, QUEUE_BYTES_MAX),
        };
        let bytes = delivery.bytes();
        let all_bytes = self.all_bytes.bytes();
        let percent = match delivery.position {
            _ if queued_bytes == 0 && bytes <= SMALL_BYTES_MAX => 100,
            Some(_) => LOGGED_PERCENT,
            None => MAILBOXES_PERCENT,
        };
        (queued_bytes == 0 || queued_bytes + bytes <= bytes_max)
            && all_bytes + delivery.own_bytes() <= self.all_bytes.bytes_max() / 100 * percent
    }

    /// Whether all connections together use more memory than the mailboxes' share of the budget.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.all_bytes.bytes() > self.mailboxes_bytes_max()
    }

    fn mailboxes_bytes_max(&self) -> usize {
        self.all_bytes.bytes_max() / 100 * MAILBOXES_PERCENT
    }

    /// Locks the contents for the mailbox's owner.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Contents> {
        base::lock(&self.contents)
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.note_held(0);
    }
}

/// Whether a message crowds a mailbox by itself.
fn is_large(delivery: &Delivery) -> bool {
    delivery.bytes() > CROWDED_BYTES
}

fn sender_and_topic(delivery: &Delivery) -> (&Bytes, &Bytes) {
    (&delivery.message.client_id, &delivery.message.publish.topic)
}

/// Unlocks a mailbox, and wakes its owner.
fn wake(mut contents: MutexGuard<'_, Contents>) {
    let waker = contents.waker.take();
    drop(contents);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Contents {
    /// Registers the owner to be woken when the mailbox next receives something.
    pub(crate) fn register(&mut self, cx: &Context) {
        match &self.waker {
            Some(waker) if waker.will_wake(cx.waker()) => {}
            _ => self.waker = Some(cx.waker().clone()),
        }
    }

    /// Returns the number of queued messages.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the total size of the queued messages.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.live_bytes() + self.logged_qos_0_bytes + self.qos_1_bytes
    }

    /// Bytes of the live messages at QoS 0.
    fn live_bytes(&self) -> usize {
        self.qos_0_bytes + self.large_bytes
    }

    /// Returns the QoS of the next message, or `None` if the queue is empty or messages from the
    /// log or the spool must be delivered first. If the owner is reading the log itself,
    /// `delivered` is the last frame that it has delivered.
    pub(crate) fn next_qos(&self, delivered: Option<u64>) -> Option<QoS> {
        let delivered = self.log.delivered(delivered);
        let first = self.queue.front()?;
        let is_next = first.after_frame <= delivered && !self.waits_for_spool(first);
        is_next.then_some(first.delivery.qos)
    }

    /// Updates the backlog's charge against the memory budget.
    pub(crate) fn count_backlog(&mut self) {
        let spool = self.spool.as_deref().map_or(0, Spooled::held_bytes);
        let rare = self.rare.as_deref().map_or(0, Rare::held_bytes);
        let bytes = self.log.backlog().held_bytes() + spool + rare;
        self.backlog_held.set(bytes);
    }

    /// Updates the queue's charge against the memory budget.
    pub(crate) fn count_queue(&mut self) {
        self.queue_held.set(self.queued_bytes() - self.shared_bytes);
    }

    /// Removes the first message. Call `next_qos` first to check that it may be delivered.
    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        let first = self.pop_uncounted();
        self.count_queue();
        first
    }

    /// Like `pop`, but for a caller that takes many, and then calls `count_queue`.
    #[inline]
    pub(crate) fn pop_uncounted(&mut self) -> Option<Delivery> {
        let Waiting { delivery, .. } = self.queue.pop_front()?;
        self.release(&delivery);
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
        Some(delivery)
    }

    /// Whether this message of the log was delivered while it was in this gateway's spool.
    pub(crate) fn is_repeat(&self, delivery: &Delivery) -> bool {
        let message = &delivery.message;
        let has_received = self.has_received(message.proposal, &message.publish.topic);
        delivery.position.is_some() && (has_received || delivery.known_from.is_some())
    }

    fn is_crowded(&self) -> bool {
        (self.live_bytes() + self.logged_qos_0_bytes).max(self.qos_1_bytes) > CROWDED_BYTES
    }

    #[inline]
    fn add(&mut self, after_frame: u64, delivery: Delivery) {
        let bytes = delivery.bytes();
        *self.bytes_of(&delivery) += bytes;
        self.shared_bytes += delivery.shared_bytes();
        self.queue.push_back(Waiting {
            after_frame,
            after_proposal: self.last_spooled(),
            delivery,
        });
    }

    #[inline]
    fn release(&mut self, delivery: &Delivery) {
        let bytes = delivery.bytes();
        *self.bytes_of(delivery) -= bytes;
        self.shared_bytes -= delivery.shared_bytes();
        self.relieve_publishers();
    }

    fn bytes_of(&mut self, delivery: &Delivery) -> &mut usize {
        match (delivery.qos, delivery.position) {
            (QoS::AtMostOnce, None) if is_large(delivery) => &mut self.large_bytes,
            (QoS::AtMostOnce, None) => &mut self.qos_0_bytes,
            (QoS::AtMostOnce, _) => &mut self.logged_qos_0_bytes,
            _ => &mut self.qos_1_bytes,
        }
    }

    /// How many bytes of its own kind are shed for a live message that does not fit.
    fn excess_bytes_for(&self, delivery: &Delivery) -> usize {
        let bytes = delivery.bytes();
        if is_large(delivery) {
            // Large messages are few, so no more of them are shed than necessary.
            return match (self.large_bytes + bytes).saturating_sub(self.large_bytes_max()) {
                // The shared budget is full rather than this mailbox.
                0 => bytes,
                excess_bytes => excess_bytes,
            };
        }
        let kept_bytes_max = (QUEUE_BYTES_MAX - SHED_EXTRA_BYTES).saturating_sub(bytes);
        let excess_bytes = self.qos_0_bytes.saturating_sub(kept_bytes_max);
        // If the shared budget is full rather than this mailbox, shed a quarter of the queued
        // bytes.
        excess_bytes.max(bytes).max(self.qos_0_bytes / 4)
    }

    /// Sheds live QoS 0 messages to free space for `delivery`, and returns them. Messages
    /// superseded by a later one with the same sender and topic are shed first, then the others. In
    /// both cases the oldest go first.
    fn shed_for(&mut self, delivery: &Delivery) -> Vec<Delivery> {
        let sheds_large = is_large(delivery);
        let mut excess_bytes = self.excess_bytes_for(delivery);
        let mut seen_topics = HashSet::from([sender_and_topic(delivery)]);
        let mut candidates = Vec::new();
        for (at, Waiting { delivery, .. }) in self.queue.iter().enumerate().rev() {
            let is_newest = seen_topics.insert(sender_and_topic(delivery));
            let is_live = delivery.qos == QoS::AtMostOnce && delivery.position.is_none();
            if is_live && is_large(delivery) == sheds_large {
                candidates.push((is_newest, at, delivery.bytes()));
            }
        }
        candidates.sort_unstable();
        let mut is_shed = vec![false; self.queue.len()];
        for (_, at, bytes) in candidates {
            if excess_bytes == 0 {
                break;
            }
            is_shed[at] = true;
            excess_bytes = excess_bytes.saturating_sub(bytes);
        }
        let mut is_shed = is_shed.into_iter();
        let all = std::mem::take(&mut self.queue).into_iter();
        let (shed, kept): (VecDeque<_>, _) = all.partition(|_| is_shed.next() == Some(true));
        self.queue = kept;
        let shed: Vec<_> = shed.into_iter().map(|one| one.delivery).collect();
        shed.iter().for_each(|delivery| self.release(delivery));
        self.count_queue();
        shed
    }
}

#[cfg(test)]
mod tests;
