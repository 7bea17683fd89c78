//! Manages the lifecycle of a connection: dialling, CONNACK, setup and closing.

use bytes::{BufMut, Bytes};
use mqtt_door::codec::Delivered;
use mqtt_door::codec::client::{DISCONNECT, ServerConnAck, explain};
use mqtt_door::codec::packet::{QoS, Reason};
use uplink::{ConnectError, Ms, Stage};

use super::Session;
use super::connection::{Connection, End, Phase};
use super::keep_alive::KeepAlive;
use super::persistence::{Finding, SessionSupport, Unanswered};
use super::reconnect::Loss;
use super::replay::Queue;
use super::retained::RetainedSet;
use super::types::Output;
use crate::address::Address;
use crate::limits::Granted;
use crate::settings::Login;

/// How long a connection that is closed on purpose waits for outstanding acknowledgements.
pub(super) const DRAIN_MS: Ms = 5000;
/// How long a connection waits for outstanding acknowledgements when the gateway stops.
const STOP_MS: Ms = 2000;

impl Session {
    pub(super) fn address(&self) -> &Address {
        &self.settings.addresses[self.reconnect.address]
    }

    pub(super) fn error(&self, stage: Stage, reason: &str) -> ConnectError {
        ConnectError::new(stage, &self.address().to_string(), reason)
    }

    /// Handles the result of [`Output::Dial`].
    pub(crate) fn handle_dialed(&mut self, dialed: Result<Login, ConnectError>, now: Ms) {
        match dialed {
            Ok(_) if self.is_stopping => self.close(false),
            Ok(login) => {
                self.persistence
                    .unanswered
                    .handle_connect(self.reconnect.dialect());
                self.connection = Some(Connection::new(
                    &self.settings,
                    (self.reconnect.dialect(), &login),
                    self.announced_keep_alive_s,
                    self.incoming_bytes_max,
                    now,
                ));
            }
            Err(error) => self.fail(error, now),
        }
    }

    /// Handles a closed or failed socket. A TLS alert is reported as [`Stage::Tls`].
    pub(crate) fn handle_closed(&mut self, error: ConnectError, now: Ms) {
        match (self.phase(), error.stage) {
            (Some(Phase::Connecting), Stage::Tls) => {
                self.close(false);
                self.fail(error, now);
            }
            (_, Stage::Request) => self.end(End::Silent, now),
            _ => self.end(End::Closed(error.reason), now),
        }
    }

    /// Stops sending, and closes the connection once the outstanding acknowledgements have arrived.
    pub(crate) fn handle_stop(&mut self, now: Ms) {
        self.is_stopping = true;
        match &mut self.connection {
            Some(connection) if connection.is_established() => connection.drain(now + STOP_MS),
            Some(_) => self.close(true),
            None => {}
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|it| it.is_established())
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopping && self.connection.is_none() && self.inbox.is_empty()
    }

    pub(super) fn handle_connack(&mut self, connack: &ServerConnAck, now: Ms) {
        self.persistence.unanswered.handle_connack();
        let dialect = self.reconnect.dialect();
        let is_guess = connack.reason != Reason::UNSUPPORTED_VERSION;
        if dialect.is_refused_by(connack) && self.reconnect.lower_dialect(is_guess, now) {
            return self.close(false);
        }
        if let Some(error) = self.settings.refusal(self.address(), dialect, connack) {
            // A keep-alive that was extended may be more than the broker allows.
            self.announced_keep_alive_s = self.settings.config.keep_alive_s;
            self.close(false);
            self.fail(error, now);
            // The broker is busy, or a quota or the rate of connections is exceeded.
            if matches!(connack.reason, Reason(0x89 | 0x97 | 0x9f)) {
                self.reconnect.postpone(now);
            }
            return;
        }
        self.handle_session(connack, now);
        match self.reconnect.confirm_dialect(now) {
            true => self.set_up(connack, now),
            false => self.close(true),
        }
    }

    /// Acts on what CONNACK says about the uplink's session.
    fn handle_session(&mut self, connack: &ServerConnAck, now: Ms) {
        let is_clean = self.settings.config.clean_session;
        let finding = self
            .persistence
            .handle_connack(connack.session_present, is_clean);
        self.granted_expiry_s = connack.properties.session_expiry_s;
        if finding == Finding::Lost {
            let address = self.address().to_string();
            let consequence = match self.subscriptions.all.is_empty() {
                true => "and perhaps also messages that it had acknowledged",
                false => "so messages for the in lines may be missing",
            };
            self.warn("session", now, || {
                format!(
                    "{address} has lost the uplink's session, {consequence}; check that the broker \
                     stores sessions on disk, and for long enough"
                )
            });
        }
        if !connack.session_present {
            self.subscriptions.known.clear();
        }
        let may_retain = self.settings.limits.retain && self.settings.broker_may_retain();
        if !may_retain || connack.properties.refuses_retain {
            self.retained = None;
        } else if finding != Finding::Unchanged {
            self.begin_retained_pass();
        }
    }

    pub(super) fn begin_retained_pass(&mut self) {
        self.retained_passes += 1;
        self.retained = Some(RetainedSet::new(self.retained_passes, None));
        self.sample = None;
    }

    /// Applies the broker's limits and sends the first requests.
    fn set_up(&mut self, connack: &ServerConnAck, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let (version, broker) = (connection.version(), &connack.properties);
        connection.phase = Phase::Subscribing;
        connection.granted = Granted::new(&self.settings, version, broker);
        if let Some(interval_s) = connection.granted.keep_alive_s {
            connection.keep_alive =
                KeepAlive::new(interval_s.min(self.settings.config.keep_alive_s), now);
        }
        if connack.session_present && !self.subscriptions.all.is_empty() {
            connection.queue = Queue::Unknown;
        }
        self.subscriptions.are_shared_off = broker.refuses_shared;
        self.outbox.mark_backlog();
        let may_be_new =
            connack.session_present && self.persistence.unanswered.has(connection.dialect);
        match may_be_new && connection.granted.retain && self.settings.broker_may_retain() {
            true => self.request_sample(now),
            false => self.subscribe(now),
        }
    }

    /// Subscribes, and publishes the state message that reports the uplink as connected.
    pub(super) fn subscribe(&mut self, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        self.persistence.unanswered = Unanswered::default();
        connection.awaits_sample = false;
        connection.subscribed_at = now;
        connection.answered_at = now;
        self.subscriptions.begin(
            connection,
            &mut self.window,
            self.outbox.has_backlog() || self.has_gap,
        );
        if let Some(state) = self.settings.remote_state(true) {
            let options = Delivered {
                qos: QoS::AtLeastOnce,
                pkid: *connection.state_id.insert(self.window.next_id()),
                retain: connection.granted.retain,
                ..Delivered::default()
            };
            connection.publish(&state, options);
        }
    }

    /// Begins to publish once the connection is set up.
    pub(super) fn become_ready(&mut self, now: Ms) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let is_set_up = self.subscriptions.is_settled() && connection.state_id.is_none();
        if connection.phase != Phase::Subscribing || !is_set_up || connection.awaits_sample {
            return;
        }
        connection.phase = Phase::Ready;
        if self.persistence.session_support == SessionSupport::InDoubt {
            // Reconnect to find out whether the broker stores sessions (see `persistence`).
            self.persistence.is_checking = true;
            return connection.drain(now + DRAIN_MS);
        }
        let (dialect, was_reachable) = (connection.dialect.name(), self.reconnect.is_reachable);
        self.inbox.state = self.settings.local_state(true);
        let down_ms = self.reconnect.handle_ready(now);
        let after = down_ms
            .map(|ms| format!(" after {} s", ms / 1000))
            .unwrap_or_default();
        let level = if was_reachable {
            log::Level::Debug
        } else {
            log::Level::Info
        };
        let (name, address) = (self.settings.label.name(), self.address());
        log::log!(
            level,
            "uplink {name}: connected to {address} with {dialect}{after}"
        );
    }

    pub(super) fn handle_disconnect(&mut self, reason: Reason, text: Option<String>, now: Ms) {
        let text = text.map(|text| format!(", {text}")).unwrap_or_default();
        let description = format!("the broker disconnected: {}{text}", explain(reason));
        self.connection
            .iter_mut()
            .for_each(|it| it.disconnected_by = Some(reason));
        let end = match reason {
            Reason::TAKEN_OVER => End::Dismissed(Loss::TakenOver, description),
            Reason::RATE_TOO_HIGH | Reason::QUOTA_EXCEEDED | Reason::SERVER_BUSY => {
                self.slow_down(explain(reason), now);
                End::Dismissed(Loss::Expected, description)
            }
            Reason::RECEIVE_MAXIMUM_EXCEEDED => {
                self.in_flight_max = (self.window.len() / 2).max(1);
                End::Dismissed(Loss::Expected, description)
            }
            // The broker is shutting down or has moved, or the keep-alive or maximum connect time
            // has expired.
            Reason(0x8b | 0x8d | 0x9c | 0x9d | 0xa0) => End::Dismissed(Loss::Expected, description),
            _ => End::Closed(description),
        };
        self.end(end, now);
    }

    /// Dials, pings or closes, whichever is due.
    pub(super) fn poll_connection(&mut self, now: Ms) {
        if self.is_stopping {
            self.reconnect.next_at = None;
        } else if self.reconnect.next_at.take_if(|at| *at <= now).is_some() {
            self.outputs.push_back(Output::Dial(self.reconnect.address));
        }
        if self.sample_deadline().is_some_and(|at| at <= now) {
            self.end_sampling(false, now);
        }
        let Some(connection) = &mut self.connection else {
            return;
        };
        if self.inbox.paused_until(now).is_some() {
            // Do not time out: responses may be waiting in the socket, which is not being read.
            (connection.keep_alive.heard_at, connection.answered_at) = (now, now);
        }
        let is_due = |at: Option<Ms>| at.is_some_and(|at| at <= now);
        if is_due(connection.renew_at) || self.inbox.needs_new_connection() {
            connection.drain(now + DRAIN_MS);
        }
        if is_due(connection.ping_at(self.window.oldest_sent_at())) {
            connection.ping(now);
        }
        let is_idle = self.window.is_answered() && self.inbox.is_empty();
        if is_due(connection.dead_at(self.window.way_ms())) {
            self.end(End::Silent, now);
        } else if matches!(connection.phase, Phase::Draining(until) if is_idle || until <= now) {
            self.end(End::Planned, now);
        }
    }

    /// Ends the connection, and decides what follows from the way in which it ended.
    pub(super) fn end(&mut self, end: End, now: Ms) {
        let Some(mut connection) = self.connection.take() else {
            return;
        };
        let phase = connection.phase;
        log::debug!(
            "uplink {}: the connection ends: {end:?}",
            self.settings.label.name()
        );
        let is_graceful = matches!(end, End::Planned | End::Ignored);
        self.close_socket(is_graceful.then_some(&mut connection));
        let is_taken_over = matches!(end, End::Dismissed(Loss::TakenOver, _));
        if matches!(phase, Phase::Connecting | Phase::Subscribing) && !is_taken_over {
            return self.fail_setup(&connection, &end, now);
        }
        self.inbox.state = self.settings.local_state(false);
        self.handle_loss(&connection, end, now);
    }

    fn fail_setup(&mut self, connection: &Connection, end: &End, now: Ms) {
        let phase = connection.phase;
        self.window.clear_suspects();
        if phase == Phase::Connecting && !matches!(end, End::Silent) {
            self.announced_keep_alive_s = self.settings.config.keep_alive_s;
        }
        let awaited = match phase {
            Phase::Connecting => "CONNECT",
            _ if connection.awaits_sample => "a request for one of the uplink's retained messages",
            _ if self.subscriptions.is_settled() => {
                "the message for state_topic, which needs a right there"
            }
            _ => "the subscriptions, which need a right there",
        };
        let error = match end {
            End::Closed(_)
                if phase == Phase::Connecting && self.reconnect.lower_dialect(true, now) =>
            {
                return;
            }
            End::Closed(description) | End::Dismissed(_, description) => {
                let stage = if phase == Phase::Connecting {
                    Stage::Protocol
                } else {
                    Stage::Refused
                };
                let error = self.error(stage, &format!("{description}, in answer to {awaited}"));
                error.denied_if(connection.disconnected_by == Some(Reason::NOT_AUTHORIZED))
            }
            _ => self.error(
                Stage::Request,
                &format!("nothing came in answer to {awaited}"),
            ),
        };
        self.fail(error, now);
    }

    fn fail(&mut self, error: ConnectError, now: Ms) {
        self.persistence.is_checking = false;
        let label = &self.settings.label;
        log::debug!("uplink {}: {}", label.name(), error.describe(label));
        if self.reconnect.handle_failure(error, label, now) {
            self.window.clear_suspects();
        }
    }

    fn close(&mut self, is_graceful: bool) {
        let mut connection = self.connection.take().filter(|_| is_graceful);
        self.close_socket(connection.as_mut());
    }

    /// Asks the driver to close the socket. A graceful DISCONNECT cancels the will, so in that case
    /// the offline state message is published first.
    fn close_socket(&mut self, graceful: Option<&mut Connection>) {
        self.inbox.handle_end();
        self.newest.clearings.pinged = 0;
        let mut last_bytes = Bytes::new();
        if let Some(connection) = graceful {
            let (state, retain) = (self.settings.remote_state(false), connection.granted.retain);
            if let Some(state) = state.filter(|_| connection.phase != Phase::Connecting) {
                connection.publish(
                    &state,
                    Delivered {
                        retain,
                        ..Delivered::default()
                    },
                );
            }
            connection.to_send.put_slice(DISCONNECT);
            last_bytes = connection.to_send.split().freeze();
        }
        self.outputs.push_back(Output::Close(last_bytes));
    }
}
