//! The sans-I/O state machine of an MQTT uplink. Its inputs are bytes, task results and the time.
//! It produces bytes to send and [`Output`]s for the driver.
//!
//! ```text
//!  log ─▶ outbox ───────┬─▶ window ─▶ connection ◀─▶ broker
//!         retained set ─┘                 │
//!  log ◀─ inbox ◀─────────────────────────┘
//! ```
//! Each of these owns its state. `lifecycle`, `failures`, `outbound` and `inbound` pass events
//! between them.

mod aside;
mod checkpoint;
mod clearings;
mod connection;
mod evidence;
mod failures;
mod inbound;
mod inbox;
mod keep_alive;
mod lifecycle;
mod newest;
mod outbound;
mod outbox;
mod partition;
mod persistence;
mod rate;
mod reconnect;
mod replay;
mod report;
mod resend;
mod retained;
mod sample;
mod search;
mod subscriptions;
mod topic;
mod types;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Buf;
use door::limits::SaidLately;
use edge_site::{Marks, TopicPartition};
use mqtt_door::codec::client::ServerPacket;
use mqtt_door::codec::encode_for;
use mqtt_door::codec::packet::{Reason, Reply};
use uplink::Ms;

use self::aside::Aside;
pub(super) use self::checkpoint::Checkpoint;
use self::checkpoint::Served;
use self::connection::{Connection, End, Phase};
use self::evidence::Evidence;
use self::inbox::Inbox;
use self::newest::Newest;
pub(super) use self::newest::Value;
use self::outbox::Outbox;
use self::persistence::{Persistence, Unanswered};
use self::rate::Rate;
use self::reconnect::Reconnect;
pub(super) use self::replay::Replayed;
use self::resend::Resend;
use self::retained::RetainedSet;
use self::sample::Sample;
use self::subscriptions::Subscriptions;
pub(super) use self::types::{
    Arrival, Freshness, Incoming, LocalTopic, Outgoing, Output, Read, ReadRequest, RetainedPage,
    Retention, hash,
};
use self::window::Window;
use crate::settings::Settings;

/// A warning of one kind is logged no more often than this.
const LOG_REPEAT_MS: Ms = 60_000;
/// With this many unsent bytes, the broker is considered to have stopped reading.
const UNSENT_BYTES_MAX: usize = 32 << 20;

/// The state of one uplink for as long as this gateway leads.
pub(super) struct Session {
    settings: Arc<Settings>,
    /// The largest message that is accepted from the broker.
    incoming_bytes_max: usize,
    reconnect: Reconnect,
    connection: Option<Connection>,
    outbox: Outbox,
    /// The retained messages that must still be sent to the broker, if any.
    retained: Option<RetainedSet>,
    /// Whether the retained messages make up for a gap in the backlog. If so, they are sent before
    /// the broker's own are requested.
    has_gap: bool,
    /// A counter that identifies the current pass over the retained messages.
    retained_passes: u64,
    /// The outgoing messages in flight.
    window: Window,
    /// Decides whether a failure is the fault of a message.
    evidence: Evidence,
    /// Suspect messages that are held back and cannot be reread from the log.
    aside: Aside,
    resend: Resend,
    /// The keep-alive to announce in the next CONNECT. Pings still use the configured interval.
    announced_keep_alive_s: u16,
    /// A reduced limit for the window, set when the broker reports that its Receive Maximum was
    /// exceeded.
    in_flight_max: usize,
    rate: Rate,
    /// The time and the reason of the last slowdown that the broker caused.
    throttled: Option<(Ms, String)>,
    subscriptions: Subscriptions,
    inbox: Inbox,
    /// What is known about whether the broker keeps sessions.
    persistence: Persistence,
    sample: Option<Sample>,
    /// The session expiry in the last CONNACK.
    granted_expiry_s: Option<u32>,
    /// Resolves conflicts between retained values that cross in transit.
    newest: Newest,
    /// Until this deadline, messages that clear a retained value wait for the broker to deliver its
    /// queued messages. It persists across reconnects.
    queue_awaited_until: Option<Ms>,
    /// The broker and `out` lines to record as served once all due retained messages are sent.
    served: Served,
    /// The last checkpoint that was passed to the driver.
    checkpoint: Checkpoint,
    outputs: VecDeque<Output>,
    recent_warnings: SaidLately,
    /// PUBLISH packets that were written.
    published: u64,
    is_stopping: bool,
}

impl Session {
    pub(super) fn new(
        settings: Arc<Settings>,
        checkpoint: Checkpoint,
        incoming_bytes_max: usize,
        seed: u64,
        now: Ms,
    ) -> Session {
        let (limits, mut inbox) = (&settings.limits, Inbox::default());
        inbox.state = settings.local_state(false);
        let served = Served::default().within(&settings);
        let old_lines = checkpoint.served.within(&settings);
        let retained = match checkpoint.is_retained_due {
            true => Some(RetainedSet::new(0, None)),
            false => (old_lines != served).then(|| RetainedSet::new(0, Some(old_lines))),
        };
        Session {
            incoming_bytes_max,
            reconnect: Reconnect::new(&settings, seed, now),
            connection: None,
            outbox: Outbox::default(),
            retained,
            has_gap: checkpoint.has_gap,
            retained_passes: 0,
            window: Window::new(limits.in_flight_bytes_max, seed as u16),
            evidence: Evidence::default(),
            aside: Aside::default(),
            resend: Resend::default(),
            announced_keep_alive_s: settings.config.keep_alive_s,
            in_flight_max: usize::MAX,
            rate: Rate::new(limits.messages_per_s_max, limits.bytes_per_s_max),
            throttled: None,
            subscriptions: Subscriptions::new(
                settings.mapping.subscriptions(),
                &checkpoint,
                settings.config.refused_retry_ms_max,
            ),
            inbox,
            persistence: Persistence {
                session_support: checkpoint.session_support,
                had_session: checkpoint.had_session && checkpoint.served.has_broker(&settings),
                is_checking: false,
                unanswered: Unanswered::new(checkpoint.is_unanswered),
            },
            sample: None,
            granted_expiry_s: None,
            newest: Newest::new(&checkpoint.clearings),
            queue_awaited_until: None,
            served,
            checkpoint,
            outputs: VecDeque::new(),
            recent_warnings: SaidLately::new(LOG_REPEAT_MS),
            published: 0,
            is_stopping: false,
            settings,
        }
    }

    /// Sets the topics that the uplink sends. Their offsets follow through `handle_marks`.
    pub(super) fn handle_topics(&mut self, topics: Vec<LocalTopic>) {
        self.outbox.handle_topics(topics);
    }

    /// Updates a partition's offsets. Returns whether the current retained messages must be sent,
    /// because the log has dropped unsent messages that may have changed them.
    pub(super) fn handle_marks(&mut self, tp: TopicPartition, marks: &Marks) -> bool {
        let mut ready = self
            .connection
            .iter()
            .filter(|it| it.phase != Phase::Connecting);
        let is_due = self.outbox.handle_marks(tp, marks)
            && self.settings.broker_may_retain()
            && ready.all(|it| it.granted.retain);
        if is_due {
            self.has_gap = true;
            self.begin_retained_pass();
            self.outbox.mark_backlog();
        }
        is_due
    }

    pub(super) fn handle_read(
        &mut self,
        request: &ReadRequest,
        mut read: Result<Read, String>,
        now: Ms,
    ) {
        if let Ok(read) = &mut read {
            self.newest.handle_read(&mut read.messages);
        }
        self.outbox.handle_read(request, read, now);
    }

    /// Handles a page of retained messages. `page` is `None` if the read failed.
    pub(super) fn handle_retained(
        &mut self,
        pass_number: u64,
        page: Option<RetainedPage>,
        now: Ms,
    ) {
        if let Some(retained) = &mut self.retained {
            retained.handle_page(pass_number, page, now);
        }
    }

    /// Handles the result of writing a partition's dead letters.
    pub(super) fn handle_dead_letters(
        &mut self,
        tp: TopicPartition,
        written: Result<(), String>,
        now: Ms,
    ) {
        self.outbox.handle_dead_letters(tp, written, now);
    }

    /// Acknowledges the messages of the last [`Output::Store`], which are now on disk.
    pub(super) fn handle_stored(&mut self, now: Ms) {
        for ack in self.inbox.handle_stored(now) {
            self.reply(&ack);
        }
    }

    /// Retries a topic and the refused subscriptions. Returns false if the uplink does not forward
    /// that topic.
    pub(super) fn handle_retry(&mut self, topic: &str, now: Ms) -> bool {
        self.subscriptions.retry_at = self.subscriptions.retry_at.map(|_| now);
        self.reconnect.next_at = self.reconnect.next_at.map(|_| now);
        self.rate.resume();
        self.outbox.handle_retry(topic)
    }

    /// Ends the waits after a refused login, certificate or subscription.
    pub(super) fn retry_denied(&mut self, now: Ms) {
        self.subscriptions.retry_at = self.subscriptions.retry_at.map(|_| now);
        self.reconnect.retry_denied(now);
    }

    /// Allows each message of a partition before `end` only one more attempt before it becomes a
    /// dead letter.
    pub(super) fn handle_skip(&mut self, topic: &str, partition: u32, end: i64) {
        let topics = self.outbox.topics.values_mut();
        topics
            .filter(|it| it.name == topic)
            .for_each(|it| it.skip(partition, end));
    }

    /// Whether the socket should be read.
    pub(super) fn wants_bytes(&self, now: Ms) -> bool {
        self.inbox.paused_until(now).is_none()
    }

    /// Handles bytes received from the socket.
    pub(super) fn handle_bytes(&mut self, bytes: &[u8], now: Ms) {
        if let Some(connection) = &mut self.connection {
            connection.received.extend_from_slice(bytes);
            connection.keep_alive.heard_at = now;
        }
        while let Some(connection) = &mut self.connection {
            // 0xd0 starts a PINGRESP.
            if !connection.received.is_empty() && connection.received[0] != 0xd0 {
                connection.answered_at = now;
            }
            match connection.decoder.decode(&mut connection.received) {
                Ok(Some(packet)) => self.handle_packet(packet, now),
                Ok(None) if connection.to_send.len() > UNSENT_BYTES_MAX => {
                    self.end(End::Silent, now)
                }
                Ok(None) => return,
                Err(violation) => self.end(End::Closed(violation.to_string()), now),
            }
        }
    }

    fn handle_packet(&mut self, packet: ServerPacket, now: Ms) {
        let is_connecting = self.phase() == Some(Phase::Connecting);
        match packet {
            ServerPacket::ConnAck(connack) if is_connecting => self.handle_connack(&connack, now),
            ServerPacket::Disconnect(reason, text) => self.handle_disconnect(reason, text, now),
            ServerPacket::ConnAck(_) => {
                self.end(End::Closed("it sent a second CONNACK".into()), now)
            }
            _ if is_connecting => {
                self.end(End::Closed("its first answer is not a CONNACK".into()), now)
            }
            ServerPacket::PubAck(pkid, reason) => self.handle_puback(pkid, reason, now),
            ServerPacket::Publish(publish) => self.handle_publish(&publish, now),
            ServerPacket::Unusable(head, flaw) => self.handle_unusable(&head, flaw, now),
            ServerPacket::PubRel(pkid) => self.reply(&Reply::PubComp(pkid, Reason::SUCCESS)),
            ServerPacket::SubAck(pkid, codes) => {
                if let Some(connection) = &mut self.connection {
                    connection.suback_at = Some(now);
                    connection.replay_time.handle_suback(now);
                }
                self.subscriptions.handle_answer(pkid, &codes, now)
            }
            ServerPacket::UnsubAck(pkid) => self.subscriptions.handle_answer(pkid, &[], now),
            ServerPacket::PingResp => self.handle_pong(now),
        }
        self.become_ready(now);
    }

    fn phase(&self) -> Option<Phase> {
        self.connection.as_ref().map(|connection| connection.phase)
    }

    fn reply(&mut self, reply: &Reply) {
        if let Some(connection) = &mut self.connection {
            encode_for(connection.version(), reply, &mut connection.to_send);
        }
    }

    /// The bytes for the socket.
    pub(super) fn bytes_to_send(&self) -> &[u8] {
        self.connection
            .as_ref()
            .map_or(&[], |connection| &connection.to_send)
    }

    /// Records that `count` bytes were written to the socket.
    pub(super) fn handle_written(&mut self, count: usize, now: Ms) {
        if let Some(connection) = &mut self.connection {
            connection.to_send.advance(count);
            connection.keep_alive.sent_at = now;
        }
    }

    /// Whether a ping is unanswered. If so, the driver calls `handle_tcp_progress` when TCP makes
    /// progress.
    pub(super) fn awaits_pong(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|connection| connection.keep_alive.awaits_pong())
    }

    pub(super) fn handle_tcp_progress(&mut self, now: Ms) {
        if let Some(connection) = &mut self.connection {
            connection.keep_alive.moved_at = now;
        }
    }

    /// Runs everything that is due, and returns the outputs for the driver to execute.
    pub(super) fn poll_outputs(&mut self, now: Ms) -> VecDeque<Output> {
        self.poll_postponed(now);
        self.outbox.poll(&mut self.outputs, now);
        self.poll_connection(now);
        self.send_messages(now);
        self.outbox.poll(&mut self.outputs, now);
        if self.phase() == Some(Phase::Ready) {
            self.poll_ready(now);
        } else {
            self.restore_retained(now);
        }
        self.outputs
            .extend(self.inbox.poll_store().map(Output::Store));
        self.poll_checkpoint();
        std::mem::take(&mut self.outputs)
    }

    /// Emits the checkpoint if it has changed. It goes ahead of any `Store` and `Progress` outputs,
    /// because it is needed to resume from them after a crash.
    fn poll_checkpoint(&mut self) {
        let old_lines = self.retained.as_ref().and_then(|it| it.except.as_ref());
        let mut checkpoint = Checkpoint {
            is_retained_due: self.retained.is_some() && old_lines.is_none(),
            is_unconfirmed: self.subscriptions.is_unconfirmed,
            had_session: self.persistence.had_session,
            is_unanswered: self.persistence.unanswered.has_any(),
            has_gap: self.has_gap,
            session_support: self.persistence.session_support,
            ..Checkpoint::default()
        };
        let served = old_lines.unwrap_or(&self.served);
        let (previous, filters) = (&self.checkpoint, &self.subscriptions.known);
        if (checkpoint.flags(), served, filters)
            != (previous.flags(), &previous.served, &previous.filters)
            || self.newest.clearings.all != previous.clearings
        {
            checkpoint.clearings.clone_from(&self.newest.clearings.all);
            checkpoint.served.clone_from(served);
            checkpoint.filters.clone_from(filters);
            self.checkpoint = checkpoint.clone();
            self.outputs.push_front(Output::Checkpoint(checkpoint));
        }
    }

    /// The time at which `poll_outputs` must be called again, if nothing happens before.
    pub(super) fn deadline(&self, now: Ms) -> Option<Ms> {
        let Some(connection) = &self.connection else {
            return self
                .reconnect
                .next_at
                .into_iter()
                .chain(self.outbox.deadline())
                .min();
        };
        let phase_deadlines = match connection.phase {
            Phase::Draining(until) => [Some(until), None, None, None],
            Phase::Ready => [
                connection.renew_at,
                self.subscriptions.retry_at,
                self.retained
                    .as_ref()
                    .and_then(|it| {
                        it.paused_until
                            .or(it.has_waiting().then(|| connection.quiet_at()))
                    })
                    .filter(|at| *at > now),
                Some(self.rate.next_send_at().max(connection.waits_until)).filter(|at| *at > now),
            ],
            Phase::Connecting | Phase::Subscribing => [self.sample_deadline(), None, None, None],
        };
        let common_deadlines = [
            connection.ping_at(self.window.oldest_sent_at()),
            connection.dead_at(self.window.way_ms()),
            self.inbox.paused_until(now),
            self.outbox.deadline(),
            self.aside.retry_at,
        ];
        phase_deadlines
            .into_iter()
            .chain(common_deadlines)
            .flatten()
            .min()
    }

    /// Returns the memory used by the messages that the session holds.
    pub(super) fn held_bytes(&self) -> usize {
        self.outbox.waiting_bytes
            + self.window.bytes
            + self.inbox.bytes()
            + self.newest.restores_bytes
    }

    /// Logs a warning, unless one of its kind was logged lately.
    fn warn(&mut self, kind: &'static str, now: Ms, description: impl FnOnce() -> String) {
        if self.recent_warnings.may_say(now, b"", kind) {
            log::warn!("uplink {}: {}", self.settings.label.name(), description());
        }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
