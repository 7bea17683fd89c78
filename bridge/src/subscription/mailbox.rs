//! The mailbox of a session: a bounded queue of the messages for its client.
//!
//! Publishers (QoS 0) and the live dispatcher (committed messages) put in, the connection's task
//! takes out. One queue keeps the order of each topic.
//!
//! Without room, a message from the log is never dropped: the mailbox then falls *behind*,
//! remembers from which position on, and the connection reads the log until it has caught up.
//! Publishers at QoS 0 wait for a client that keeps reading (`backpressure`). For any other client
//! room is made: old messages go, first those that a later one of their topic follows, so that an
//! older state is not the last that the client hears. The caller counts them.
//!
//! Live messages that come meanwhile wait here for their turn. Each names the frame of the log
//! that it comes behind:
//!
//! ```text
//! the connection reads    frame 7    frame 8              frame 9
//! the queue holds                             OFF (8)                OPEN (9)
//! ```
//!
//! The mailbox of a persistent session stays when its client goes. From then on it only *notes*
//! the frames that have messages for it (`backlog`), and the next connection reads those.
//! Proposals of the spool are always noted (`spooled`).

mod backpressure;
mod metrics;
mod spooled;
mod unread;

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use bytes::Bytes;
use edge_site::{Gauge, LogPosition};

use self::backpressure::Backpressure;
pub(crate) use self::backpressure::Relief;
use self::metrics::ClientMetrics;
pub(crate) use self::spooled::{InFlight, SpoolCursor};
use crate::codec::packet::QoS;
use crate::message::{Delivery, Message};
use crate::spool::Spool;
use crate::subscription::backlog::{Backlog, BacklogLimits, SPANS_MAX, SPANS_MIN};

/// The position of a session in the stream of committed frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryState {
    /// The session gets what the dispatcher finds, from this position on.
    Live { from: LogPosition },
    /// The session reads frames itself, from this position on.
    Behind { from: LogPosition },
    /// The session reads the frames of its backlog; the dispatcher adds to that.
    Noted,
}

/// How a message comes into a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// From its publisher, at once. All of its topic that came before it is in this frame of the
    /// log or in an earlier one.
    Live { behind: u64 },
    /// From the log, where it has this position.
    Log(LogPosition),
    /// From the group of a shared subscription, which gives a client few at once: there is always
    /// room for them.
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
    /// The number of the session.
    pub(crate) id: u64,
    pub(crate) client_id: Bytes,
    contents: Mutex<Contents>,
    /// The mailbox notes frames and takes no messages; asked for without the lock.
    is_noting: AtomicBool,
    /// Bytes that its connection holds elsewhere.
    beside_bytes: AtomicUsize,
    /// Figures that the connection counts.
    pub(crate) metrics: ClientMetrics,
    /// Bytes that all connections hold together.
    all_bytes: Arc<Gauge>,
}

/// The outcome of `push_all`.
#[derive(Default)]
#[must_use]
pub(crate) struct Put {
    /// Messages at QoS 0 that were dropped for lack of space.
    pub(crate) shed: Vec<Delivery>,
    /// The mailbox has just become crowded: its owner should have a turn before more comes. One
    /// that stays crowded, because its client does not read, keeps nobody waiting.
    pub(crate) is_crowded: bool,
    /// Whether so many live messages wait that their publishers should pause.
    pub(crate) is_backed_up: bool,
}

/// The contents of a mailbox; the owner sees them under its lock.
pub(crate) struct Contents {
    queue: VecDeque<Waiting>,
    pub(crate) state: DeliveryState,
    /// The frames that wait while it is [`DeliveryState::Noted`].
    pub(crate) backlog: Backlog,
    /// None until the spool has something for it.
    spool: Option<Box<SpoolCursor>>,
    /// The oldest frame with something that left the queue and that the client does not have. Only
    /// persistent sessions say it.
    pub(crate) cursor: Option<u64>,
    /// Frames that the backlog takes in memory, as it is counted in `all_bytes`.
    backlog_bytes: usize,
    /// The client is not connected.
    is_away: bool,
    /// Whether the session is ending, so that the mailbox accepts nothing more.
    is_closed: bool,
    /// The bytes of the live messages at QoS 0, of those from the log at QoS 0, and of the others.
    qos_0_bytes: usize,
    logged_qos_0_bytes: usize,
    qos_1_bytes: usize,
    /// Large live messages count apart, so that they do not displace small ones.
    large_bytes: usize,
    /// The sum of these sizes as counted in `all_bytes`, which is updated for many messages at
    /// once.
    counted_bytes: usize,
    /// The mailbox's owner has taken everything up to this frame from the log, when it last had to
    /// read that.
    pub(crate) read_to: u64,
    /// The number of the last removal of records whose effect on the backlog is counted.
    pub(crate) counted_removal: u64,
    /// None until publishers first had to wait for it.
    backpressure: Option<Box<Backpressure>>,
    all_bytes: Arc<Gauge>,
    waker: Option<Waker>,
}

/// One in the queue.
struct Waiting {
    /// The frame of the log that has to be delivered before it. 0 means that it is next.
    behind: u64,
    /// The spooled proposal that has to be delivered before this message.
    after_proposal: u64,
    delivery: Delivery,
}

/// Each of the four kinds of messages takes at most this.
const QUEUE_BYTES_MAX: usize = 256 << 10;
/// Room is made for more than one message at once: each time the whole queue is looked at.
const ROOM_BYTES: usize = QUEUE_BYTES_MAX / 4;
/// A mailbox with more than this at QoS 0 is crowded.
const CROWDED_BYTES: usize = QUEUE_BYTES_MAX / 2;
/// Bytes that are put into a mailbox at once, at most. One that is not crowded has room for them.
pub(crate) const PUT_BYTES_MAX: usize = QUEUE_BYTES_MAX / 4;
/// Mailboxes stop at this part of what the doors may hold: slow readers fall behind and read the
/// log, before anybody is refused or closed for want of memory.
const MAILBOXES_PERCENT: usize = 85;
/// Messages from the log stop earlier: they can wait there, before QoS 0 is shed for their sake.
const LOGGED_PERCENT: usize = 70;
/// An empty queue takes a message of this size as long as there is any room.
const SMALL_BYTES_MAX: usize = 2 << 10;

impl Mailbox {
    pub(crate) fn new(id: u64, client_id: Bytes, all_bytes: Arc<Gauge>) -> Mailbox {
        let contents = Contents {
            queue: VecDeque::new(),
            state: DeliveryState::Live {
                from: LogPosition::start_of(0),
            },
            backlog: Backlog::default(),
            spool: None,
            cursor: None,
            backlog_bytes: 0,
            is_away: false,
            is_closed: false,
            qos_0_bytes: 0,
            logged_qos_0_bytes: 0,
            qos_1_bytes: 0,
            large_bytes: 0,
            counted_bytes: 0,
            read_to: 0,
            counted_removal: 0,
            backpressure: None,
            all_bytes: all_bytes.clone(),
            waker: None,
        };
        Mailbox {
            id,
            client_id,
            contents: Mutex::new(contents),
            is_noting: AtomicBool::new(false),
            beside_bytes: AtomicUsize::new(0),
            metrics: ClientMetrics::default(),
            all_bytes,
        }
    }

    /// Notes the bytes that the connection holds elsewhere; says whether they grew.
    pub(crate) fn note_held(&self, bytes: usize) -> bool {
        if bytes == self.beside_bytes.load(Ordering::Relaxed) {
            return false;
        }
        let before = self.beside_bytes.swap(bytes, Ordering::Relaxed);
        if bytes >= before {
            self.all_bytes.add(bytes - before);
        } else {
            self.all_bytes.sub(before - bytes);
        }
        bytes > before
    }

    /// Bytes that closing the client would give back: none if that has begun.
    pub(crate) fn held_bytes(&self) -> usize {
        let contents = self.lock();
        if contents.is_closed {
            return 0;
        }
        contents.queued_bytes() + self.beside_bytes.load(Ordering::Relaxed)
    }

    /// Puts deliveries in, in their order.
    ///
    /// One from the log that the connection reads for itself is left to it.
    pub(crate) fn push_all(&self, deliveries: impl Iterator<Item = (Source, Delivery)>) -> Put {
        let mut contents = self.lock();
        let was_crowded = contents.is_crowded();
        let (mut put, mut is_news) = (Put::default(), false);
        if contents.queue.is_empty() {
            contents.queue = VecDeque::with_capacity(deliveries.size_hint().0);
        }
        let mut sure_bytes = self.sure_bytes(&contents);
        for (source, delivery) in deliveries {
            let Some(behind) = self.place(&mut contents, source, &delivery) else {
                continue;
            };
            is_news = true;
            sure_bytes = sure_bytes.saturating_sub(delivery.bytes());
            match sure_bytes > 0 || source == Source::Group {
                true => contents.add(behind, delivery),
                false => self.put_if_fits(&mut contents, (source, behind), delivery, &mut put.shed),
            }
        }
        if contents.queue.len() <= contents.queue.capacity() / 4 {
            contents.queue.shrink_to_fit();
        }
        contents.count_queue();
        put.is_crowded = contents.is_crowded() && !was_crowded;
        put.is_backed_up = contents.live_bytes() > CROWDED_BYTES;
        let waker = if is_news { contents.waker.take() } else { None };
        drop(contents);
        wake(waker);
        put
    }

    /// The bytes for which `has_capacity_for` would say yes, whatever the messages are.
    fn sure_bytes(&self, contents: &Contents) -> usize {
        let all_bytes_max = self.all_bytes.bytes_max() / 100 * LOGGED_PERCENT;
        let own = QUEUE_BYTES_MAX.saturating_sub(contents.queued_bytes());
        own.min(all_bytes_max.saturating_sub(self.all_bytes.bytes()))
    }

    /// Adds a message near a limit. If it does not fit, the mailbox falls behind or sheds messages.
    fn put_if_fits(
        &self,
        contents: &mut Contents,
        (source, behind): (Source, u64),
        delivery: Delivery,
        shed: &mut Vec<Delivery>,
    ) {
        contents.count_queue();
        if self.has_capacity_for(&delivery, contents) {
            contents.add(behind, delivery);
        } else if let Source::Log(from) = source {
            contents.state = DeliveryState::Behind { from };
        } else if delivery.qos == QoS::AtMostOnce {
            if self.all_bytes.bytes() + delivery.bytes() > self.mailboxes_bytes_max() {
                self.all_bytes.note_refusal("a message at QoS 0");
            }
            shed.extend(contents.make_room_for(&delivery));
            match self.has_capacity_for(&delivery, contents) {
                true => contents.add(behind, delivery),
                false => shed.push(delivery),
            }
        }
    }

    /// The frame that a message comes behind. `None` means that it is not for the queue.
    fn place(&self, contents: &mut Contents, source: Source, delivery: &Delivery) -> Option<u64> {
        match (source, contents.state) {
            _ if contents.is_closed => None,
            (Source::Log(place), DeliveryState::Live { from }) if place >= from => Some(0),
            (Source::Log(place), DeliveryState::Noted) => {
                let bytes = delivery.bytes() as u64;
                contents.backlog.note(place.frame, bytes, self.spans_max());
                contents.count_backlog();
                None
            }
            (Source::Log(_), _) => None,
            // At QoS 0 nothing waits for a client that is away.
            _ if contents.is_away => None,
            (Source::Group, _) | (Source::Live { .. }, DeliveryState::Live { .. }) => Some(0),
            (Source::Live { behind }, _) => Some(behind),
        }
    }

    /// Empties the mailbox when its session ends, and makes it accept nothing more.
    pub(crate) fn close(&self) {
        let mut contents = self.lock();
        contents.is_closed = true;
        while contents.pop().is_some() {}
    }

    /// Whether the mailbox notes frames and takes no messages.
    pub(crate) fn is_noting(&self) -> bool {
        self.is_noting.load(Ordering::Acquire)
    }

    /// Notes messages of the log, and returns how many were dropped to free space. Returns `None`
    /// if the mailbox takes messages instead of noting them.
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
        if contents.state != DeliveryState::Noted {
            return None;
        }
        if contents.is_closed {
            return Some(0);
        }
        let is_away = contents.is_away;
        let backlog = &mut contents.backlog;
        messages.for_each(|(place, bytes)| backlog.note(place.frame, bytes as u64, spans_max));
        // A client that is back is reading the oldest messages, and would get what we count.
        let dropped = match is_away {
            true => backlog.drop_oldest(limits),
            false => 0,
        };
        contents.count_backlog();
        Some(dropped)
    }

    fn spans_max(&self) -> usize {
        // Absent clients give nothing back, so their backlogs must not fill the buffers.
        match self.all_bytes.bytes() / (self.all_bytes.bytes_max() / 8).max(1) {
            0 => SPANS_MAX,
            1 => SPANS_MIN,
            _ => SPANS_MIN / 4,
        }
    }

    /// Restores the frames in which messages may wait, after a start of the gateway.
    pub(crate) fn restore(&self, backlog: Backlog) {
        let mut contents = self.lock();
        (contents.state, contents.backlog) = (DeliveryState::Noted, backlog);
        contents.is_away = true;
        contents.count_backlog();
        self.is_noting.store(true, Ordering::Release);
    }

    /// Messages may wait in frames from this one on, up to the one that the dispatcher is at. What
    /// it came to later is noted already.
    pub(crate) fn look_back(&self, from: u64, dispatching: impl FnOnce() -> u64) {
        let mut contents = self.lock();
        let before = Backlog::unknown(from, dispatching());
        let noted = std::mem::replace(&mut contents.backlog, before);
        contents.backlog.extend(noted);
        contents.count_backlog();
    }

    /// Refines the backlog with what was found in the frames up to `to`, which were unknown at the
    /// start.
    pub(crate) fn refine(&self, to: u64, found: Backlog) {
        let mut contents = self.lock();
        if contents.is_away && contents.backlog.refine(to, found) {
            contents.count_backlog();
        }
    }

    /// Makes the mailbox only note frames, because the client has left and its session stays.
    /// `earlier` are frames with messages that left the queue and have to be sent again. The
    /// connection read the log up to `passed`, if it had to. `dispatching` asks which frame the
    /// dispatcher is at.
    pub(crate) fn leave(
        &self,
        earlier: impl Iterator<Item = u64>,
        passed: u64,
        dispatching: impl FnOnce() -> u64,
    ) {
        let mut contents = self.lock();
        let queued = std::mem::take(&mut contents.queue);
        let mut frames: Vec<u64> = earlier.collect();
        for Waiting { delivery, .. } in queued {
            contents.release(&delivery);
            frames.extend(delivery.position.map(|position| position.frame));
        }
        contents.count_queue();
        frames.sort_unstable();
        if let DeliveryState::Behind { from } = contents.state {
            let from = from.frame.max(passed + 1);
            // Asked under the lock: what the dispatcher begins later is noted.
            contents.backlog = Backlog::unknown(from, dispatching());
        }
        contents.backlog.pass(passed);
        contents.backlog.add(frames.into_iter());
        (contents.state, contents.cursor) = (DeliveryState::Noted, None);
        (contents.is_away, contents.waker) = (true, None);
        contents.count_backlog();
        self.is_noting.store(true, Ordering::Release);
    }

    /// Records that the client is connected again.
    pub(crate) fn attach(&self) {
        let mut contents = self.lock();
        contents.is_away = false;
        contents.spool.iter_mut().for_each(|cursor| cursor.rewind());
    }

    /// The position from which on its connection has to read the log. `None` means that it gets all
    /// live.
    pub(crate) fn reads_from(&self, contents: &mut Contents) -> Option<LogPosition> {
        match contents.state {
            DeliveryState::Live { .. } => None,
            DeliveryState::Behind { from } => Some(from),
            DeliveryState::Noted => {
                let first = contents.backlog.first();
                if first.is_none() {
                    self.go_live(contents, 0);
                }
                first.map(LogPosition::start_of)
            }
        }
    }

    /// Switches to live delivery, once everything up to this frame is found. The dispatcher
    /// delivers the later frames.
    pub(crate) fn go_live(&self, contents: &mut Contents, passed: u64) {
        let from = LogPosition::start_of(passed + 1);
        contents.state = DeliveryState::Live { from };
        self.is_noting.store(false, Ordering::Release);
    }

    /// The oldest frame with a message that the client does not have.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        let contents = self.lock();
        let queued = contents.queue.iter().find_map(|one| one.delivery.position);
        let state = match contents.state {
            DeliveryState::Live { .. } => None,
            DeliveryState::Behind { from } => Some(from.frame),
            DeliveryState::Noted => contents.backlog.first(),
        };
        let all = [contents.cursor, queued.map(|at| at.frame), state];
        all.into_iter().flatten().min()
    }

    /// Messages that wait for the client, as far as somebody counted.
    pub(crate) fn waiting(&self) -> u64 {
        let contents = self.lock();
        contents.backlog.messages() + contents.queue.len() as u64
    }

    /// Whether there may be more than `waiting` says.
    pub(crate) fn may_have_more(&self) -> bool {
        let contents = self.lock();
        let is_behind = matches!(contents.state, DeliveryState::Behind { .. });
        is_behind || !contents.backlog.is_counted()
    }

    /// Whether a message fits. If the queue has none of its QoS, any size fits, as long as all
    /// mailboxes together are within their share.
    fn has_capacity_for(&self, delivery: &Delivery, contents: &Contents) -> bool {
        let (queued_bytes, bytes_max) = match (delivery.qos, delivery.position) {
            (QoS::AtMostOnce, None) if is_large(delivery) => {
                (contents.large_bytes, contents.live_bytes_max())
            }
            (QoS::AtMostOnce, None) => (contents.qos_0_bytes, contents.live_bytes_max()),
            (QoS::AtMostOnce, _) => (contents.logged_qos_0_bytes, QUEUE_BYTES_MAX),
            _ => (contents.qos_1_bytes, QUEUE_BYTES_MAX),
        };
        let (bytes, all_bytes) = (delivery.bytes(), self.all_bytes.bytes());
        let percent = match delivery.position {
            _ if queued_bytes == 0 && bytes <= SMALL_BYTES_MAX => 100,
            Some(_) => LOGGED_PERCENT,
            None => MAILBOXES_PERCENT,
        };
        (queued_bytes == 0 || queued_bytes + bytes <= bytes_max)
            && all_bytes + bytes <= self.all_bytes.bytes_max() / 100 * percent
    }

    /// Whether all connections together hold so much that slow readers have to make do with less.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.all_bytes.bytes() > self.mailboxes_bytes_max()
    }

    fn mailboxes_bytes_max(&self) -> usize {
        self.all_bytes.bytes_max() / 100 * MAILBOXES_PERCENT
    }

    /// Locks the contents for the mailbox's owner.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Contents> {
        door::lock(&self.contents)
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.note_held(0);
    }
}

impl Drop for Contents {
    fn drop(&mut self) {
        let left = self.counted_bytes + self.backlog_bytes;
        self.all_bytes.sub(left);
    }
}

/// Whether a message crowds a mailbox by itself.
fn is_large(delivery: &Delivery) -> bool {
    delivery.bytes() > CROWDED_BYTES
}

fn sender_and_topic(delivery: &Delivery) -> (&Bytes, &Bytes) {
    let Message {
        publish, client_id, ..
    } = &*delivery.message;
    (client_id, &publish.topic)
}

fn wake(waker: Option<Waker>) {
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

    /// The number of messages in it.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Bytes of the messages in it.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.live_bytes() + self.logged_qos_0_bytes + self.qos_1_bytes
    }

    /// Bytes of the live messages at QoS 0.
    fn live_bytes(&self) -> usize {
        self.qos_0_bytes + self.large_bytes
    }

    /// Returns the QoS of the next message. `None` means that there is none, or something of the
    /// log comes first. `delivered` is the frame up to which the owner delivered the log, if it
    /// reads that itself.
    pub(crate) fn next_qos(&self, delivered: Option<u64>) -> Option<QoS> {
        let delivered = match self.state {
            DeliveryState::Live { .. } => u64::MAX,
            DeliveryState::Behind { from } => delivered.unwrap_or(from.frame.saturating_sub(1)),
            DeliveryState::Noted => delivered.unwrap_or(self.before_backlog()),
        };
        let first = self.queue.front()?;
        let is_next = first.behind <= delivered && !self.waits_for_spool(first);
        is_next.then_some(first.delivery.qos)
    }

    /// The last frame before the backlog.
    fn before_backlog(&self) -> u64 {
        let first = self.backlog.first();
        first.map_or(u64::MAX, |first| first.saturating_sub(1))
    }

    /// Tells the account how much memory the backlog takes.
    pub(crate) fn count_backlog(&mut self) {
        let spool = self.spool.as_deref().map_or(0, SpoolCursor::held_bytes);
        let bytes = self.backlog.held_bytes() + spool;
        self.all_bytes.add(bytes);
        let before = std::mem::replace(&mut self.backlog_bytes, bytes);
        self.all_bytes.sub(before);
    }

    /// Tells the account how much memory the queue takes.
    pub(crate) fn count_queue(&mut self) {
        let bytes = self.queued_bytes();
        let before = std::mem::replace(&mut self.counted_bytes, bytes);
        if bytes > before {
            self.all_bytes.add(bytes - before);
        } else if bytes < before {
            self.all_bytes.sub(before - bytes);
        }
    }

    /// The first one; the caller asked `next_qos`.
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

    /// Whether the client has had this one from the spool, and does not need it again.
    pub(crate) fn is_repeat(&self, delivery: &Delivery, spool: &Spool) -> bool {
        let message = &delivery.message;
        delivery.position.is_some()
            && self.has_had(message.proposal, &message.publish.topic)
            && !spool.comes_again(&message.publish.topic, message.proposal)
    }

    fn is_crowded(&self) -> bool {
        self.live_bytes() + self.logged_qos_0_bytes > CROWDED_BYTES
    }

    #[inline]
    fn add(&mut self, behind: u64, delivery: Delivery) {
        let bytes = delivery.bytes();
        *self.bytes_of(&delivery) += bytes;
        self.queue.push_back(Waiting {
            behind,
            after_proposal: self.last_spooled(),
            delivery,
        });
    }

    #[inline]
    fn release(&mut self, delivery: &Delivery) {
        let bytes = delivery.bytes();
        *self.bytes_of(delivery) -= bytes;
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

    /// Sheds messages at QoS 0: first those that a later one of their sender and topic follows,
    /// then the others; the oldest first.
    fn make_room_for(&mut self, delivery: &Delivery) -> Vec<Delivery> {
        let left_bytes_max = (QUEUE_BYTES_MAX - ROOM_BYTES).saturating_sub(delivery.bytes());
        let (queued_bytes, sheds_large) = (*self.bytes_of(delivery), is_large(delivery));
        let excess_bytes = queued_bytes.saturating_sub(left_bytes_max);
        // If all mailboxes together are full and this one is not, a quarter goes.
        let mut excess_bytes = excess_bytes.max(delivery.bytes()).max(queued_bytes / 4);
        let mut later = HashSet::from([sender_and_topic(delivery)]);
        let mut line = Vec::new();
        for (at, Waiting { delivery, .. }) in self.queue.iter().enumerate().rev() {
            let is_last = later.insert(sender_and_topic(delivery));
            let is_live = delivery.qos == QoS::AtMostOnce && delivery.position.is_none();
            if is_live && is_large(delivery) == sheds_large {
                line.push((is_last, at, delivery.bytes()));
            }
        }
        line.sort_unstable();
        let mut goes = vec![false; self.queue.len()];
        for (_, at, bytes) in line {
            if excess_bytes == 0 {
                break;
            }
            goes[at] = true;
            excess_bytes = excess_bytes.saturating_sub(bytes);
        }
        let mut goes = goes.into_iter();
        let all = std::mem::take(&mut self.queue).into_iter();
        let (shed, left): (VecDeque<_>, _) = all.partition(|_| goes.next() == Some(true));
        self.queue = left;
        let shed: Vec<_> = shed.into_iter().map(|one| one.delivery).collect();
        shed.iter().for_each(|delivery| self.release(delivery));
        self.count_queue();
        shed
    }
}

#[cfg(test)]
mod tests;
