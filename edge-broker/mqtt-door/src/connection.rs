//! The task of one connection: it reads the socket, drives the protocol, appends and writes.
//!
//! ```text
//!   socket ─read─▶ frames ─▶ protocol ─▶ batcher ─▶ Site::append ─▶ tickets
//!   socket ◀─write─ transmit ◀─ acks in order ◀──────────────────────────┘
//!                      ▲
//!                      └─ mailbox (live, committed), catch-up, spool, retained, repeats, replay
//! ```
//!
//! Everything is polled in one task, without an allocation or a lock per message. The socket is
//! read while acknowledgements are pending. A full queue at the site applies backpressure to the
//! socket, but pings and acknowledgements that have already arrived are still handled.
//!
//! A *turn* is one poll of the task. It consists of *rounds*, each of which runs every step once. A
//! *ticket* is the future for the outcome of an append.

mod ack_wait;
mod backpressure;
mod batcher;
mod blocked;
mod cleanup;
mod close;
mod logs;
mod memory;
mod outbound;
mod precedence;
mod rate_limit;
mod reload;
mod repeats;
mod replay;
mod retained;
mod stall;
mod takeover;
mod throttle;
mod timers;
mod unsubscribe;
mod without_disk;

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use base::wall_ms;
use bytes::BytesMut;
use door::accounts::QuotaLease;
use door::stall::Unread;
use edge_site::{AppendRequest, Held, LossCause, Pressure, Ticket, TryAppendError, Urgency};
use smol::io::{AsyncRead, AsyncWrite};

use self::ack_wait::AckWait;
use self::backpressure::Permits;
use self::batcher::{Batch, Batcher, Sent};
use self::blocked::{Blocked, BlockedAppend, is_delivery_ack};
pub(crate) use self::memory::footprint;
use self::precedence::Precedence;
use self::rate_limit::RateLimits;
pub(crate) use self::reload::{ListenerPolicy, Origin};
use self::repeats::Repeater;
use self::replay::Replays;
use self::retained::RetainedStream;
use self::takeover::Takeover;
use self::throttle::{Throttle, is_publish};
use crate::codec::packet::{Packet, Publish, QoS, Reason, Version};
use crate::codec::{decode, frame_bytes, take_plain_puback};
use crate::delivery::catch_up::{CatchUp, SpoolReader};
use crate::hub::Hub;
use crate::message::{ENTRY_BYTES, Outcome};
use crate::presence::Online;
use crate::protocol::{Close, PendingAck, Protocol, Step};
use crate::publish::large::is_large;
use crate::publish::unstored;
use crate::queue::push_sparingly;
use crate::retained::refuse_together;
use crate::session::EndedFilters;
use crate::session::clients::{ConnectionDetails, Registered};
use crate::subscription::ending::Ending;
use crate::subscription::mailbox::{Mailbox, PUSH_BYTES_MAX};

/// The byte stream of a connection.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Transport for S {}

/// One connection after its CONNECT.
pub(crate) struct Connection<S> {
    hub: Arc<Hub>,
    stream: S,
    protocol: Protocol,
    mailbox: Arc<Mailbox>,
    /// The client's registration, which is taken when the connection ends.
    registered: Option<Registered>,
    /// The session's charge against the memory budget.
    session_memory: Held,
    /// The backpressure state, which exists only while memory is short.
    permits: Option<Box<Permits>>,
    received: BytesMut,
    /// The allocated sizes of `received` and of the transmit buffer. A buffer's own capacity omits
    /// the bytes that were consumed from its front.
    received_bytes: usize,
    transmit_bytes: usize,
    /// The number of bytes at the front of `received` whose pings and acknowledgements have already
    /// been handled.
    looked_ahead: usize,
    eof: bool,
    /// Whether the socket was drained in this turn. It wakes the task when more bytes arrive.
    is_socket_drained: bool,
    /// Whether the last call of `parse` handled only publishes, which leave nothing to deliver.
    took_only_publishes: bool,
    write_failed: bool,
    /// The length of `received` when publishes were last parsed from it.
    parsed_buffer_bytes: usize,
    /// The bytes of QoS 0 messages accepted in this turn, which may now be in subscribers'
    /// mailboxes.
    qos0_bytes: usize,
    /// A run of consecutive messages of one topic that bypass the log. `parse` delivers them
    /// together.
    unstored: Vec<Publish>,
    batcher: Batcher,
    batches: VecDeque<Batch>,
    blocked: Blocked,
    in_flight: VecDeque<InFlightAppend>,
    in_flight_bytes: usize,
    /// When the client's last append completed, or when it connected if none has.
    answered_ms: u64,
    /// The deadline until which publishes wait for the client's last SUBSCRIBE or UNSUBSCRIBE.
    subscribing_until_ms: u64,
    ack_wait: VecDeque<AckWait>,
    catch_up: Option<Box<CatchUp>>,
    spool: Option<Box<SpoolReader>>,
    retained: RetainedStream,
    /// Live messages delivered since the last retained one.
    live_in_a_row: u32,
    /// Set while retained messages wait for older ones, or go ahead of later ones.
    precedence: Option<Box<Precedence>>,
    /// The filters that the client gave up while messages were under way to it.
    ended: Option<Box<EndedFilters>>,
    /// Empty except while the packets of one read, or the answers of one append, are handled.
    ending: Ending,
    /// Set while the client may be owed the newest message of some topic.
    repeater: Option<Box<Repeater>>,
    /// The readers of its subscriptions to history and last values.
    replays: Option<Box<Replays>>,
    rate_limits: Option<Box<RateLimits>>,
    /// The quota throttle, which is created when the client first publishes under a quota.
    throttle: Option<Box<Throttle>>,
    takeover: Option<Box<Takeover>>,
    /// The client's online state, if presence is enabled for it.
    online: Option<Box<Online>>,
    /// The listener that accepted the connection. It is `None` only in tests.
    origin: Option<Origin>,
    /// The version of the configuration that was applied last, or `None` before the first turn.
    config_version: Option<u64>,
    timer: smol::Timer,
    timer_ms: Option<u64>,
}

struct InFlightAppend {
    ticket: Ticket,
    sent: Sent,
}

/// The maximum number of rounds in one poll before the task yields.
const ROUNDS_MAX: usize = 8;
/// How many bytes are read ahead to find the pings of a client that is under backpressure.
const LOOKAHEAD_BYTES_MAX: usize = 128 << 10;

/// The maximum size of one socket read.
const READ_BYTES: usize = 64 << 10;

/// The maximum size of a run of unstored messages. A nearly full mailbox still has to accept one
/// more run from each publisher before that publisher pauses.
const RUN_BYTES_MAX: usize = 16 << 10;

/// Batched publishes are submitted at this size, even if more have already been received.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// A client that is silent for this long after an acknowledgement was not waiting for it, so its
/// next message may linger a few milliseconds for a group commit. The value is several times that
/// linger, so that a loop of requests and replies is not mistaken for a pause.
pub(crate) const UNHURRIED_MS: u64 = 20;

/// How long a client's publishes wait for its subscription. While there is no leader, a QoS 2
/// message can block the subscription.
const SUBSCRIBING_MS_MAX: u64 = 5000;

/// Whether a step made progress, or the reason to close the connection.
type Polled = Result<bool, Close>;

fn lost() -> Close {
    Close::gateway(Reason::UNSPECIFIED, "the connection was lost")
}

impl<S: Transport> Connection<S> {
    pub(crate) fn new(
        hub: Arc<Hub>,
        stream: S,
        protocol: Protocol,
        registered: Registered,
        mailbox: Arc<Mailbox>,
        received: &[u8],
        origin: Option<Origin>,
    ) -> Box<Self> {
        Box::new(Connection {
            session_memory: Held::of(hub.site.memory().kept()),
            permits: None,
            answered_ms: hub.monitor.now_ms(),
            hub,
            stream,
            protocol,
            mailbox,
            registered: Some(registered),
            // The bytes are copied, because a slice would keep the whole CONNECT allocated.
            received: BytesMut::from(received),
            received_bytes: received.len(),
            transmit_bytes: 0,
            looked_ahead: 0,
            eof: false,
            is_socket_drained: false,
            took_only_publishes: false,
            write_failed: false,
            parsed_buffer_bytes: 0,
            qos0_bytes: 0,
            unstored: Vec::new(),
            batcher: Batcher::default(),
            batches: VecDeque::new(),
            blocked: Blocked::default(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            subscribing_until_ms: 0,
            ack_wait: VecDeque::new(),
            catch_up: None,
            spool: None,
            retained: RetainedStream::default(),
            live_in_a_row: 0,
            precedence: None,
            ended: None,
            ending: Ending::default(),
            repeater: None,
            replays: None,
            rate_limits: None,
            throttle: None,
            takeover: None,
            online: None,
            origin,
            config_version: None,
            timer: smol::Timer::never(),
            timer_ms: None,
        })
    }

    /// Says whether the bytes that came with the CONNECT have waited through a stall.
    pub(crate) fn after(mut self: Box<Self>, unread: Option<Unread>) -> Box<Self> {
        self.batcher.unread = unread.filter(|it| it.is_given_up);
        self
    }

    /// Serves the client until either side ends the connection.
    ///
    /// The connection and its cleanup are kept out of this future to make it small, because ten
    /// thousand idle connections may be waiting at the first await.
    pub(crate) async fn run(mut self: Box<Self>) {
        self.introduce();
        self.resume();
        self.resume_replays();
        let close = std::future::poll_fn(|cx| self.poll(cx)).await;
        Box::pin(self.end(close)).await;
    }

    /// Adds the client to the list of connected clients.
    fn introduce(&self) {
        // A resumed session reuses its mailbox, which still has the metrics of earlier connections.
        self.mailbox.metrics.received.set(0);
        self.mailbox.metrics.noted.clear();
        self.mailbox.metrics.sent.set(0);
        self.mailbox.metrics.waits.clear();
        if let Some(registered) = &self.registered {
            let access = self.protocol.session().access.as_ref();
            let details = ConnectionDetails {
                user: access.and_then(|access| access.user()).map(Box::from),
                is_guest: access.is_some_and(|access| access.is_guest()),
                version: self.protocol.version(),
                keep_alive_s: self.protocol.keep_alive_s(),
                since_ms: self.hub.monitor.now_ms(),
            };
            self.hub.clients.introduce(registered, details);
        }
    }

    /// Runs one turn, which does all the work that is possible without waiting.
    fn poll(&mut self, cx: &mut Context) -> Poll<Close> {
        self.is_socket_drained = false;
        self.qos0_bytes = 0;
        for _ in 0..ROUNDS_MAX {
            match self.round(cx) {
                Err(close) => return Poll::Ready(close),
                Ok(true) if self.is_qos0_budget_spent() => break,
                Ok(true) => {}
                Ok(false) => {
                    self.rest();
                    return Poll::Pending;
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the subscribers should empty their mailboxes before more QoS 0 messages are taken.
    fn is_qos0_budget_spent(&self) -> bool {
        self.qos0_bytes >= PUSH_BYTES_MAX
    }

    /// Runs each step once. Returns whether a step may have created work for an earlier one.
    fn round(&mut self, cx: &mut Context) -> Polled {
        let now_ms = self.hub.monitor.now_ms();
        self.check_memory();
        self.follow_quota(now_ms);
        let mut progress = self.poll_blocked(cx, now_ms)?;
        self.poll_tickets(cx, now_ms)?;
        progress |= self.poll_deliveries(cx, now_ms)?;
        let polls_socket = !self.is_socket_drained;
        let mut was_read = self.received.is_empty() && self.poll_read(cx, now_ms);
        let parsed = self.parse(now_ms)?;
        let awaits_write = !self.protocol.has_capacity() || self.permits.is_some();
        progress |= self.poll_write(cx) && awaits_write;
        was_read |= self.poll_read(cx, now_ms);
        progress |= match parsed && self.awaits_only_tickets() {
            true => self.poll_tickets(cx, now_ms)?,
            false => parsed || was_read,
        };
        if progress {
            // After the last round, `rest` does this.
            self.note_held();
        }
        // Packets that arrived before EOF are handled first, since one may be a DISCONNECT.
        let had_input = parsed || was_read;
        if self.eof && !had_input && !self.is_full() && !self.is_paced(now_ms) {
            let takeover = self.takeover.as_ref();
            return Err(takeover.map_or_else(lost, |it| it.close.clone()));
        }
        self.check_takeover(now_ms, self.is_socket_drained && !had_input)?;
        // Check timeouts only after a read found nothing, so that a stall of this task is not
        // mistaken for a silent client.
        if polls_socket && !was_read {
            self.check_time(now_ms)?;
        }
        self.poll_timer(cx, now_ms);
        Ok(progress)
    }

    /// Whether everything read so far has been submitted, so that another round would only poll the
    /// tickets.
    fn awaits_only_tickets(&self) -> bool {
        let is_plain = self.permits.is_none() && self.takeover.is_none() && !self.is_blocked();
        self.took_only_publishes && self.is_socket_drained && self.received.is_empty() && is_plain
    }

    /// Writes to the socket until it would block. Returns whether there was progress.
    fn poll_write(&mut self, cx: &mut Context) -> bool {
        let mut progress = false;
        self.transmit_bytes = self.transmit_bytes.max(self.protocol.transmit().capacity());
        while let unsent @ [_, ..] = self.protocol.unsent() {
            if self.write_failed {
                self.protocol.handle_written(unsent.len());
                continue;
            }
            match Pin::new(&mut self.stream).poll_write(cx, unsent) {
                Poll::Pending => break,
                Poll::Ready(Ok(count)) if count > 0 => self.protocol.handle_written(count),
                // The client is gone, but packets that it sent before are still read.
                Poll::Ready(_) => self.write_failed = true,
            }
            progress = true;
        }
        progress
    }

    fn poll_read(&mut self, cx: &mut Context, now_ms: u64) -> bool {
        let is_full = self.is_full() || self.is_paced(now_ms);
        let answered = is_full && self.look_ahead(now_ms);
        let may_read = match is_full {
            true => self.received.len() < LOOKAHEAD_BYTES_MAX,
            false => !self.is_qos0_budget_spent() && self.protocol.client_keeps_up(),
        };
        let bytes_max = self.read_bytes_max(cx, is_full);
        if self.eof || self.is_socket_drained || !may_read || bytes_max == 0 {
            return answered;
        }
        with_scratch(|scratch| {
            let read = || Pin::new(&mut self.stream).poll_read(cx, &mut scratch[..bytes_max]);
            match door::stall::poll_noting(&mut self.batcher.unread, read) {
                Poll::Pending => {
                    self.is_socket_drained = true;
                    answered
                }
                Poll::Ready(Ok(0) | Err(_)) => {
                    self.eof = true;
                    true
                }
                Poll::Ready(Ok(count)) => {
                    self.protocol.handle_bytes(now_ms);
                    let is_new = self.received.is_empty();
                    let before = if is_new { 0 } else { self.received_bytes };
                    receive(&mut self.received, &scratch[..count]);
                    self.received_bytes = before.max(self.received.capacity());
                    true
                }
            }
        })
    }

    /// Parses received packets and submits their publishes, until it has to wait for more bytes,
    /// for capacity or for a topic.
    fn parse(&mut self, now_ms: u64) -> Polled {
        let mut progress = false;
        if self.received.is_empty() || self.is_full() || self.is_paced(now_ms) {
            return Ok(false);
        }
        if self.waits_after_stall() {
            return Ok(true);
        }
        if self.batcher.refresh(&self.hub, self.received.len()) {
            self.wait_for_old_routes();
            return Ok(true);
        }
        self.parsed_buffer_bytes = self.received.len();
        let wall_ms = wall_ms();
        let has_quota = self.quota().is_some_and(QuotaLease::limits_publishing);
        let mut end = Ok(());
        self.took_only_publishes = true;
        while !self.is_blocked()
            && !self.awaits_answers()
            && self.batcher.bytes() < BATCH_BYTES_MAX
            && !self.is_qos0_budget_spent()
            && !self.is_paced(now_ms)
        {
            let before = self.received.len();
            let first = self.received.first().copied();
            self.took_only_publishes &= first.is_none_or(is_publish);
            match self.parse_one(now_ms, wall_ms, has_quota) {
                Ok(true) => {
                    progress = true;
                    // A subscriber does not choose how many messages it has to acknowledge.
                    let messages = u64::from(!first.is_some_and(is_delivery_ack));
                    self.charge_packet(now_ms, messages, before - self.received.len());
                }
                Ok(false) => break,
                Err(close) => {
                    end = Err(close);
                    break;
                }
            }
        }
        self.end_subscriptions();
        self.deliver_unstored();
        // Publishes that precede a DISCONNECT or an error are still stored.
        self.append_batches(now_ms)?;
        self.log_refusals();
        end.map(|()| progress)
    }

    fn parse_one(&mut self, now_ms: u64, wall_ms: i64, has_quota: bool) -> Polled {
        let was_looked_ahead = self.looked_ahead > 0;
        if !was_looked_ahead && let Some(pkid) = take_plain_puback(&mut self.received) {
            self.protocol.handle_puback(now_ms, pkid);
            return Ok(true);
        }
        let version = self.protocol.version();
        let bytes_max = self.protocol.limits().packet_bytes_max;
        let found = frame_bytes(&self.received, Some(version), bytes_max)?;
        let Some((header, length)) = found.filter(|(_, length)| *length <= self.received.len())
        else {
            return Ok(false);
        };
        if has_quota && is_publish(self.received[0]) && !self.has_turn(now_ms, length) {
            return Ok(false);
        }
        self.looked_ahead = self.looked_ahead.saturating_sub(length);
        let was_handled = was_looked_ahead && is_delivery_ack(self.received[0]);
        let packet = decode(version, &mut self.received, header, length)?;
        if was_handled {
            return Ok(true);
        }
        if let Packet::Subscribe(subscribe) = &packet {
            self.charge_session();
            self.count_free_replays(subscribe);
        }
        if matches!(packet, Packet::Subscribe(_) | Packet::Unsubscribe { .. }) {
            self.deliver_unstored();
            self.subscribing_until_ms = now_ms + SUBSCRIBING_MS_MAX;
        } else if matches!(packet, Packet::Publish(_)) {
            self.end_subscriptions();
        }
        match self.protocol.handle_packet(now_ms, packet) {
            Step::Idle => {}
            Step::Append(publish) => return self.take(now_ms, publish, wall_ms),
            Step::Duplicate(publish) => self.handle_duplicate(&publish),
            Step::Refused(publish) => self.count_refused_one(&publish),
            Step::Change(changes, pending) => {
                if let PendingAck::SubAck(_, _, granted) = &pending {
                    let after = self.hub.site.committed_index();
                    self.hub.subscriptions.expect(&self.mailbox, granted, after);
                }
                let protocol = &mut self.protocol;
                self.batcher.change(protocol, changes, pending);
            }
            Step::Close(close) => return Err(close),
            step => self.apply_subscription_step(step),
        }
        Ok(true)
    }

    /// Applies the changes of subscriptions whose append has been answered.
    fn apply_ready_steps(&mut self) {
        for step in self.protocol.take_ready() {
            self.apply_subscription_step(step);
        }
        self.end_subscriptions();
    }

    /// Applies changes of subscriptions that have been acknowledged to the client. A call of
    /// `end_subscriptions` has to follow.
    fn apply_subscription_step(&mut self, step: Step) {
        match step {
            Step::Subscribe(granted) => {
                self.subscribe(&granted);
                self.ending.handle_subscribed(&granted);
            }
            Step::Unsubscribe(filters) => self.give_up_filters(filters),
            other => debug_assert!(false, "{other:?} is not about subscriptions"),
        }
    }

    /// Handles an incoming publish. A QoS 0 message is delivered as soon as the ordering of its
    /// topic allows. The message is also appended to the log, unless its route disables that.
    fn take(&mut self, now_ms: u64, mut publish: Publish, wall_ms: i64) -> Polled {
        self.count_received(&publish);
        if let Some(last) = self.unstored.last() {
            if publish.qos == QoS::AtMostOnce
                && !publish.retain
                && publish.topic == last.topic
                && (self.unstored.len() + 1) * (ENTRY_BYTES + publish.bytes()) <= RUN_BYTES_MAX
            {
                self.qos0_bytes += ENTRY_BYTES + publish.bytes();
                self.unstored.push(publish);
                return Ok(true);
            }
            self.deliver_unstored();
        }
        let hub = &self.hub;
        let client_id = self.protocol.sender();
        let has_reason_code =
            publish.qos > QoS::AtMostOnce && self.protocol.version() == Version::V5;
        if has_reason_code && let Some(refused) = hub.retained.refusal(&publish) {
            return self.refuse(now_ms, &publish, &refused);
        }
        let is_unstored =
            hub.router.is_unstored(&publish.topic) && unstored::applies(hub, &publish, client_id);
        if !is_unstored {
            hub.retained.limit(&mut publish, client_id);
        }
        if publish.qos == QoS::AtMostOnce {
            self.qos0_bytes += ENTRY_BYTES + publish.bytes();
        }
        let skips_disk = hub.disk.is_skipped() && self.skips_disk(&publish);
        let mut turn = None;
        if publish.qos > QoS::AtMostOnce {
            if !skips_disk {
                turn = hub.sequencer.turn_after(&publish.topic);
            }
        } else if publish.retain && !is_unstored {
            // A retained message is delivered when it enters the retained index.
        } else if hub.site.memory().pressure() >= Pressure::ShedQos0 {
            // QoS 0 is shed first, so the message is neither delivered nor stored.
            hub.site.memory().note_refusal("a message at QoS 0");
            let cause = LossCause::QosZeroOverload;
            hub.router.lost_one(cause, &publish, client_id);
            return Ok(true);
        } else if is_unstored {
            self.unstored.push(publish);
            return Ok(true);
        } else if let Some(relief) = hub.sequencer.deliver(&publish, client_id) {
            self.blocked.subscriber = Some(Box::pin(relief.wait()));
        }
        if skips_disk {
            return self.take_without_disk(now_ms, &publish);
        }
        if turn.is_none()
            && !is_large(&publish)
            && self.batcher.find_target(hub, &publish, client_id)
        {
            return self.add_to_batch(now_ms, publish, wall_ms);
        }
        self.wait_for_target(publish, turn);
        Ok(true)
    }

    fn deliver_unstored(&mut self) {
        let run = std::mem::take(&mut self.unstored);
        if let Some(relief) = unstored::deliver(&self.hub, run, self.protocol.client_id()) {
            self.blocked.subscriber = Some(Box::pin(relief.wait()));
        }
    }

    fn count_received(&self, publish: &Publish) {
        let counters = &self.hub.monitor.counters;
        counters.received.add(1);
        counters.payload_bytes_in.add(publish.payload.len() as u64);
        self.mailbox.metrics.received.add_one();
    }

    /// Adds a publish whose target is known to the current batch.
    fn add_to_batch(&mut self, now_ms: u64, publish: Publish, wall_ms: i64) -> Polled {
        let protocol = &mut self.protocol;
        let added = self.batcher.add(&self.hub, protocol, publish, wall_ms);
        match added {
            Ok(()) => Ok(true),
            Err((publish, refused)) => self.refuse(now_ms, &publish, &refused),
        }
    }

    /// Submits the batched publishes to the site in order, until its queue is full.
    pub(super) fn append_batches(&mut self, now_ms: u64) -> Polled {
        self.batcher.move_to(&mut self.batches);
        let mut progress = false;
        while self.blocked.append.is_none()
            && let Some(mut batch) = self.batches.pop_front()
        {
            progress = true;
            if let Some(age) = self.batcher.age() {
                self.hub.site.backdate(&mut batch.request, age);
            }
            let sent = batch.sent;
            match self.try_append(now_ms, batch.request) {
                Ok(ticket) => {
                    self.track_append(ticket, sent);
                    if batch.is_awaited {
                        self.hub.request_commit();
                    }
                }
                // A batch with only QoS 0 messages is shed instead of waiting.
                Err(TryAppendError::Busy(_)) if sent.append.is_none() => {
                    self.lost(LossCause::QosZeroOverload, &sent.sheddable);
                }
                Err(TryAppendError::Busy(mut request)) => {
                    request.items.shrink_to_fit();
                    let bytes = request.items.held_bytes();
                    let site = self.hub.site.clone();
                    let append = Box::pin(async move { site.append(request).await });
                    self.blocked.append = Some(Box::new(BlockedAppend {
                        append,
                        sent,
                        bytes,
                    }));
                }
                Err(TryAppendError::Refused(refused)) => {
                    self.handle_outcome(now_ms, &sent, Err(refused))?;
                }
            }
        }
        Ok(progress)
    }

    fn try_append(&self, now_ms: u64, request: AppendRequest) -> Result<Ticket, TryAppendError> {
        let has_paused = self.in_flight.is_empty() && now_ms >= self.answered_ms + UNHURRIED_MS;
        let urgency = match &self.throttle {
            Some(throttle) if throttle.has_waited => Urgency::Throttled,
            _ if has_paused => Urgency::Unhurried,
            _ => Urgency::Hurried,
        };
        self.hub.try_append(request, urgency)
    }

    fn track_append(&mut self, ticket: Ticket, mut sent: Sent) {
        if let Some(in_line) = &mut sent.in_line {
            in_line.submitted(ticket.number());
        }
        if sent.append.is_none() {
            // QoS 0 needs no acknowledgement. If it is refused, the site counts it.
            return;
        }
        self.in_flight_bytes += sent.bytes;
        push_sparingly(&mut self.in_flight, InFlightAppend { ticket, sent });
    }

    fn poll_tickets(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let mut progress = false;
        while let Poll::Ready(outcome) = self.poll_first_ticket(cx) {
            progress = true;
            if let Some(InFlightAppend { sent, .. }) = self.in_flight.pop_front() {
                self.in_flight_bytes -= sent.bytes;
                self.handle_ticket_resolved(now_ms, sent, outcome)?;
            }
        }
        Ok(self.poll_ack_wait(cx, now_ms)? || progress)
    }

    /// Propagates a refusal to the QoS 0 messages that were in an append or are queued after it.
    fn settle_qos0(&self, sent: &Sent, outcome: &Outcome) {
        self.count_refused(sent, outcome);
        if let Some(in_line) = &sent.in_line
            && !outcome.as_ref().is_ok_and(|done| done.refused.is_empty())
        {
            in_line.refused();
        }
    }

    /// Handles the outcome of an append, and sends the acknowledgements that are now due.
    fn handle_outcome(
        &mut self,
        now_ms: u64,
        sent: &Sent,
        mut outcome: Outcome,
    ) -> Result<(), Close> {
        let answered = match &outcome {
            Err(refused) if refused.is_from_disk() => {
                self.handle_disk_refusal(now_ms, sent, refused)
            }
            _ => Ok(()),
        };
        self.settle_qos0(sent, &outcome);
        refuse_together(&mut outcome, sent.retained);
        let Some(append) = sent.append else {
            return answered;
        };
        self.answered_ms = now_ms;
        let first_refused = match &outcome {
            Err(refused) => Some(refused),
            Ok(appended) => appended.refused.first().map(|one| &one.why),
        };
        if let Some(refused) = first_refused {
            self.log_refused(None, refused);
        }
        let before = self.protocol.in_line();
        let is_refused = outcome.is_err();
        let close = self.protocol.handle_outcome(now_ms, append, outcome);
        self.apply_ready_steps();
        let released = (before - self.protocol.in_line()) as u64;
        let counters = &self.hub.monitor.counters;
        if is_refused {
            let unstored = sent.spares.len() as u64;
            counters.refused.add(released.saturating_sub(unstored));
        } else if released > 0 {
            counters.add_acked(released, sent.since.elapsed().as_micros() as u64);
        }
        close.map_or(answered, Err)
    }
}

/// Appends to the receive buffer. It grows with the bytes that have arrived, so that a length which
/// a client merely declares allocates nothing.
fn receive(received: &mut BytesMut, bytes: &[u8]) {
    if received.is_empty() {
        *received = BytesMut::from(bytes);
    } else {
        received.reserve(bytes.len().max(received.len()));
        received.extend_from_slice(bytes);
    }
}

/// Lends out this thread's read buffer, so that idle connections need none of their own. The bytes
/// read are then copied once, into an allocation of the right size.
fn with_scratch<T>(read: impl FnOnce(&mut [u8]) -> T) -> T {
    thread_local! {
        static SCRATCH: std::cell::RefCell<Vec<u8>> = std::cell::RefCell::new(vec![0; READ_BYTES]);
    }
    SCRATCH.with(|scratch| match scratch.try_borrow_mut() {
        Ok(mut scratch) => read(&mut scratch),
        Err(_) => read(&mut vec![0; READ_BYTES]),
    })
}

/// Reads into `received`. Returns the number of bytes, which is 0 at the end of the stream.
pub(crate) async fn read_some<S: AsyncRead + Unpin>(
    stream: &mut S,
    received: &mut BytesMut,
) -> io::Result<usize> {
    std::future::poll_fn(|cx| {
        with_scratch(|scratch| {
            let count = ready!(Pin::new(&mut *stream).poll_read(cx, scratch))?;
            receive(received, &scratch[..count]);
            Poll::Ready(Ok(count))
        })
    })
    .await
}

#[cfg(test)]
mod tests;
