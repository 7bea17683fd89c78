//! Sends messages to the broker and handles its acknowledgements. A message *passes* when the
//! broker acknowledges it, and is *settled* once it has any outcome.

use mqtt_door::codec::client::explain;
use mqtt_door::codec::packet::{QoS, Reason};
use mqtt_door::codec::{Delivered, publish_bytes};
use mqtt_door::message::name;
use uplink::Ms;

use super::Session;
use super::connection::{End, Phase};
use super::evidence::refusal;
use super::newest::RetainFlag;
use super::replay::{QUEUE_MS_MAX, Queue};
use super::retained::RetainedSet;
use super::types::{Outcome, Outgoing, Output};

/// No message is added while this many bytes wait for the socket.
const UNSENT_BYTES_HIGH: usize = 64 << 10;
/// A message counts as ignored this long after a ping confirmed its arrival. That ping follows the
/// message by 5 s.
const IGNORED_MS: Ms = 25_000;

impl Session {
    /// Sends the gateway's status record at QoS 0, because the next one replaces it anyway. Returns
    /// false if the connection is not ready.
    pub(crate) fn handle_status(&mut self, payload: bytes::Bytes) -> bool {
        let is_ready = |it: &&mut super::connection::Connection| it.phase == Phase::Ready;
        let Some(connection) = self.connection.as_mut().filter(is_ready) else {
            return false;
        };
        let options = Delivered {
            qos: QoS::AtMostOnce,
            retain: connection.granted.retain,
            ..Delivered::default()
        };
        connection.publish(&self.settings.status(payload), options);
        true
    }

    /// Fills the window.
    pub(super) fn send_messages(&mut self, now: Ms) {
        if let Some(suspects) = self.aside.poll(now) {
            self.resend.is_stuck |= suspects.iter().any(|it| it.chunk != 0);
            suspects
                .into_iter()
                .rev()
                .for_each(|it| self.window.put_back(it));
        }
        while self.may_send(now) {
            let Some(message) = self.next_message() else {
                return;
            };
            if self.awaits_queue(&message, now) {
                return self.window.put_back(message);
            }
            if let Some(message) = self.send(message, now) {
                return self.window.put_back(message);
            }
        }
    }

    /// Whether a message clears a retained value and must first wait for the broker's queued
    /// messages. An older value from that queue must arrive before the PUBACK, or it would count as
    /// newer.
    fn awaits_queue(&mut self, message: &Outgoing, now: Ms) -> bool {
        let publish = &message.publish;
        if let Some(connection) = &mut self.connection
            && connection.queue != Queue::Empty
            && publish.retain
            && publish.payload.is_empty()
            && self.settings.mapping.matches_in_line(&publish.topic)
        {
            connection.waits_until = *self.queue_awaited_until.get_or_insert(now + QUEUE_MS_MAX);
            return now < connection.waits_until;
        }
        false
    }

    fn may_send(&self, now: Ms) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            connection.phase == Phase::Ready
                && connection.to_send.len() < UNSENT_BYTES_HIGH
                && !connection.keep_alive.is_pong_overdue(now)
                && self.window.len() < connection.granted.in_flight_max.min(self.in_flight_max)
                && self.window.is_open()
                && !self.window.is_out_of_ids()
                && self.rate.next_send_at() <= now
        })
    }

    fn next_message(&mut self) -> Option<Outgoing> {
        if self.outbox.has_urgent_suspect() {
            return self.outbox.take();
        }
        while let Some(message) = self.window.take_retry() {
            if self.outbox.is_wanted(&message) && self.resend.is_wanted(&message) {
                return Some(message);
            }
        }
        if self.aside.is_full() {
            return self.outbox.take();
        }
        if self.resend.takes_turn() {
            return self.resend.take();
        }
        let retained = self
            .retained
            .as_mut()
            .filter(|_| !self.outbox.has_backlog());
        let is_replayed = self.connection.as_ref()?.replay == Queue::Empty || self.has_gap;
        let live = self
            .outbox
            .take()
            .or_else(|| retained?.take(&self.settings.mapping, is_replayed));
        live.or_else(|| self.resend.take())
    }

    /// Sends or settles a message. Returns it if it has to wait.
    fn send(&mut self, mut message: Outgoing, now: Ms) -> Option<Outgoing> {
        if message.too_old_at.is_some_and(|at| at <= now) && !self.newest.is_newest(&message) {
            self.settle(message, Outcome::Expired, now);
            return None;
        }
        let Some(connection) = &mut self.connection else {
            return Some(message);
        };
        // A throttling broker may be limiting the rate of retained messages per topic.
        let pause_ms = self
            .settings
            .retained_pause_ms()
            .or(self.rate.is_throttled.then_some(0));
        match self.newest.retain_flag(&message, pause_ms, now) {
            _ if !connection.granted.retain => {
                // Without its flag, the message could no longer be recognised as the newest.
                if message.too_old_at.is_some() && self.newest.is_newest(&message) {
                    message.too_old_at = None;
                }
                message.unretain();
            }
            RetainFlag::Set => {}
            RetainFlag::Outdated if message.chunk != 0 => {
                if !self.resend.handle_outdated(&mut message) {
                    return None;
                }
            }
            RetainFlag::Outdated if message.source.is_none() => return None,
            RetainFlag::Outdated => message.unretain(),
            RetainFlag::NotBefore(at) => {
                connection.waits_until = at;
                return Some(message);
            }
        }
        let options = delivery(&message, now);
        let bytes = publish_bytes(connection.version(), &message.publish, options);
        let outcome = match message.expires_at.is_some_and(|at| at <= now) {
            true => Some(Outcome::Expired),
            false => connection
                .granted
                .violation(&self.settings, &message.publish, bytes)
                .map(Outcome::Undeliverable),
        };
        if let Some(outcome) = outcome {
            self.settle(message, outcome, now);
            return None;
        }
        let is_alone = message.suspicion.is_alone
            || self.outbox.has_suspect() && options.qos != QoS::AtMostOnce;
        if is_alone {
            let age_ms = self.evidence.age_ms_min(&message.suspicion, now);
            connection.waits_until = connection.began_at + age_ms;
            if now < connection.waits_until {
                connection.has_fresh_pong = false;
                return Some(message);
            }
        }
        if is_alone && !(self.window.is_empty() && connection.has_fresh_pong) {
            if self.window.is_empty() && !connection.keep_alive.awaits_pong() {
                connection.ping(now);
            }
            return Some(message);
        }
        if !self.window.fits(bytes) {
            return Some(message);
        }
        self.write(message, (options, bytes), is_alone, now);
        None
    }

    fn write(
        &mut self,
        message: Outgoing,
        (mut options, bytes): (Delivered, usize),
        is_alone: bool,
        now: Ms,
    ) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        if options.qos != QoS::AtMostOnce {
            options.pkid = self.window.next_id();
        }
        connection.publish(&message.publish, options);
        self.published += 1;
        self.rate.handle_sent(bytes, now);
        self.newest.handle_sent(&message, now);
        let replaces_retained = options.retain && message.source.is_some();
        if let Some(retained) = self.retained.as_mut().filter(|_| replaces_retained) {
            retained.exclude(&message.publish.topic);
        }
        match options.qos {
            QoS::AtMostOnce => self.settle(message, Outcome::Written, now),
            _ => self
                .window
                .add(message, (options.pkid, bytes), is_alone, now),
        }
    }

    pub(super) fn settle(&mut self, message: Outgoing, outcome: Outcome, now: Ms) {
        if matches!(outcome, Outcome::Acknowledged | Outcome::Written) {
            self.note_retained_at_broker(&message);
        }
        match (message.source, outcome) {
            (Some(source), outcome) => self.outbox.settle(source, &message, outcome),
            (None, Outcome::Suspected(cause, why)) => {
                if message.chunk != 0 {
                    self.resend.suspicion = Some(format!("a message is held back: {why}"));
                }
                self.aside.hold(message, cause, now);
            }
            (None, outcome) if message.chunk != 0 => self.resend.settle(&message, outcome),
            // The message is still retained locally, and a dead letter for it would be repeated
            // with each session.
            (None, Outcome::Undeliverable(why) | Outcome::Denied(why)) => {
                let topic = name(&message.publish.topic);
                self.warn("retained", now, || {
                    format!("the retained message of {topic} is not sent again: {why}")
                });
            }
            (None, _) => {}
        }
    }

    pub(super) fn handle_puback(&mut self, pkid: u16, reason: Reason, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let is_state_ack = connection.state_id.take_if(|id| *id == pkid).is_some();
        if !reason.is_error() {
            self.handle_pass(pkid, now);
        } else if is_state_ack {
            self.warn("state", now, || {
                format!("the broker refuses state_topic: {}", explain(reason))
            });
        } else if let Some(outcome) = refusal(reason) {
            if let Some(message) = self.window.answer(pkid, now) {
                // Some brokers close the connection after each refusal.
                self.reconnect.excuse_closes();
                self.settle(message, outcome, now);
            }
        } else {
            self.window.postpone(pkid, reason);
        }
    }

    /// Handles a successful PUBACK.
    fn handle_pass(&mut self, pkid: u16, now: Ms) {
        let Some(message) = self.window.answer(pkid, now) else {
            return;
        };
        self.connection
            .iter_mut()
            .for_each(|connection| connection.has_acked = true);
        self.rate.handle_pass(now);
        self.evidence.handle_pass(&message, now);
        self.outbox.handle_pass(&message, now);
        if let Some(suspect) = self.aside.handle_pass(&message.suspicion) {
            self.window.put_back(suspect);
        }
        self.settle(message, Outcome::Acknowledged, now);
    }

    pub(super) fn handle_pong(&mut self, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let Some(pinged_at) = connection.keep_alive.handle_pong() else {
            return;
        };
        connection.queue.handle_pong();
        connection.replay.handle_pong();
        self.newest.clearings.handle_pong();
        connection.has_fresh_pong = self.window.is_empty();
        if self.window.handle_pong(pinged_at, now) >= IGNORED_MS {
            self.end(End::Ignored, now);
        }
    }

    /// Issues the pings, subscriptions and reads that are due on a ready connection.
    pub(super) fn poll_ready(&mut self, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let is_quiet = self.inbox.is_empty() && !connection.keep_alive.awaits_pong();
        if connection.queue == Queue::Unknown && is_quiet {
            connection.queue = Queue::Pinged;
            connection.ping(now);
        }
        self.queue_awaited_until
            .take_if(|_| connection.queue == Queue::Empty);
        let has_backlog = self.outbox.has_backlog() || connection.queue != Queue::Empty;
        self.retained.take_if(|retained| {
            retained.is_exhausted() && !self.window.has_retained() && self.aside.held.is_empty()
        });
        self.has_gap &= self.retained.is_some();
        self.subscriptions.poll(
            connection,
            &mut self.window,
            has_backlog || self.has_gap,
            now,
        );
        let is_replay_requested = !has_backlog && self.subscriptions.is_settled();
        let awaits_replay =
            is_replay_requested && self.retained.as_ref().is_some_and(RetainedSet::has_waiting);
        if awaits_replay
            && is_quiet
            && connection.replay == Queue::Unknown
            && now >= connection.quiet_at()
        {
            connection.replay = Queue::Pinged;
            connection.ping(now);
        }
        let is_restored = !has_backlog && self.inbox.is_empty() && self.newest.restores_bytes == 0;
        let clearings = &mut self.newest.clearings;
        if is_restored && !clearings.all.is_empty() && !connection.keep_alive.awaits_pong() {
            clearings.pinged = clearings.all.len();
            connection.ping(now);
        }
        if !has_backlog || self.newest.must_restore() {
            self.restore_retained(now);
        }
        while let Some(request) = self.outbox.poll_read() {
            self.outputs.push_back(Output::Read(request));
        }
        if !is_replay_requested {
            return;
        }
        let read = |retained: &mut RetainedSet| retained.poll_read(now);
        self.outputs.extend(self.retained.as_mut().and_then(read));
    }
}

/// Returns the QoS, the retain flag and the remaining expiry time with which to send a message.
fn delivery(message: &Outgoing, now: Ms) -> Delivered<'static> {
    Delivered {
        qos: message.publish.qos,
        retain: message.publish.retain,
        expiry_s: message
            .expires_at
            .map(|at| at.saturating_sub(now).div_ceil(1000) as u32),
        ..Delivered::default()
    }
}
