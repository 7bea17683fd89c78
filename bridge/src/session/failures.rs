//! Handles lost connections and busy brokers.
//!
//! After a rate or quota error (0x96, 0x97) or an unspecific error (0x80, 0x83), the uplink pauses,
//! halves its rate, and resends the partition from the refused message on. If the broker answers
//! pings but acknowledges no message for 30 s, the uplink halves its rate and reconnects.

use mqtt_door::codec::client::explain;
use mqtt_door::codec::packet::Reason;
use uplink::{Ms, Stage};

use super::Session;
use super::connection::{Connection, End};
use super::evidence::Close;
use super::lifecycle::DRAIN_MS;
use super::reconnect::Loss;
use super::types::Outcome;

/// The uplink reconnects after this many consecutive busy responses, since it may then reach
/// another node.
const BUSY_RESPONSES_PER_CONNECTION: u32 = 8;
/// Up to this many unsent bytes are assumed to be pings that follow a fully written message.
const PING_BYTES_MAX: usize = 16;
/// If the socket accepts no bytes for this long, the peer is assumed to have stopped reading.
const STALLED_MS: Ms = 1000;

impl Session {
    /// Decides what a lost connection means for the messages in flight and for the next connection.
    pub(super) fn handle_loss(&mut self, connection: &Connection, end: End, now: Ms) {
        let age_ms = now - connection.began_at;
        let had_messages = !self.window.is_empty();
        let was_too_slow = self.extend_keep_alive(connection, now);
        if !matches!(end, End::Planned) {
            self.reconnect.lost_at.get_or_insert(now);
        }
        let (loss, outcome) = match end {
            End::Planned => (Loss::Expected, None),
            End::Closed(description) if !was_too_slow => {
                self.judge_close(connection, &description, now)
            }
            End::Ignored => (Loss::Expected, self.judge_ignored(now)),
            End::Closed(_) => self.blame_nobody(Loss::Closed),
            End::Dismissed(loss, _) => self.blame_nobody(loss),
            End::Silent => {
                let error = self.error(Stage::Request, "a ping was not answered");
                self.reconnect.report(&[error], &self.settings.label, now);
                self.window.handle_timeout(now);
                (Loss::Expected, None)
            }
        };
        self.reconnect
            .handle_loss(loss, age_ms, connection.has_acked, now);
        if let Some(code) = self.window.postponed_by {
            self.slow_down(explain(code), now);
        } else if connection.disconnected_by == Some(Reason::IMPLEMENTATION_SPECIFIC) {
            // ThingsBoard uses this code for its rate limit.
            self.slow_down(explain(Reason::IMPLEMENTATION_SPECIFIC), now);
            self.reconnect.excuse_closes();
        } else if loss == Loss::Closed && had_messages && self.reconnect.keeps_closing() {
            self.rate.handle_closes(now);
        }
        if connection.disconnected_by.is_some() && self.rate.busy_responses > 0 {
            self.reconnect.postpone(now);
        }
        self.requeue();
        self.settle_oldest(outcome, now);
    }

    fn requeue(&mut self) {
        self.window
            .overtaken()
            .for_each(|it| self.outbox.handle_overtaken(it));
        self.window.requeue();
    }

    fn blame_nobody(&mut self, loss: Loss) -> (Loss, Option<Outcome>) {
        self.window.clear_suspects();
        (loss, None)
    }

    /// Raises the keep-alive of the next CONNECT if a large message was in transit for longer than
    /// the current one, and returns whether that was so. Many brokers count only complete packets
    /// as activity, and a ping cannot overtake a message.
    fn extend_keep_alive(&mut self, connection: &Connection, now: Ms) -> bool {
        let announced_s = self.announced_keep_alive_s;
        let allowed_s = connection.granted.keep_alive_s.unwrap_or(announced_s);
        let oldest = self.window.oldest().filter(|it| it.arrived_at.is_none());
        let is_late = oldest.is_some_and(|it| now - it.sent_at >= Ms::from(allowed_s) * 1000);
        if is_late && self.window.is_large() {
            let max_s = self.settings.limits.keep_alive_s.1;
            self.announced_keep_alive_s = announced_s.saturating_mul(4).min(max_s);
            return true;
        }
        if connection.has_acked && self.window.is_empty() {
            self.announced_keep_alive_s = self.settings.config.keep_alive_s;
        }
        false
    }

    /// Weighs a close as evidence against the oldest message in flight. That is the most likely
    /// cause, because all earlier messages were acknowledged.
    fn judge_close(
        &mut self,
        connection: &Connection,
        description: &str,
        now: Ms,
    ) -> (Loss, Option<Outcome>) {
        self.window.suspect_all();
        let Some(oldest) = self.window.oldest() else {
            if let Some(next) = self.window.first_retry() {
                self.evidence
                    .handle_early_close(&next.suspicion, now - connection.began_at, now);
            }
            return self.blame_nobody(Loss::Closed);
        };
        let moved_at = connection
            .keep_alive
            .sent_at
            .max(connection.keep_alive.moved_at);
        let close = Close {
            was_alone: oldest.is_alone,
            was_written: connection.to_send.len() <= PING_BYTES_MAX || now >= moved_at + STALLED_MS,
            before_ms: oldest.sent_at - connection.began_at,
            after_ms: now - oldest.sent_at,
            reason: connection.disconnected_by,
        };
        let is_probe = oldest.message.suspicion.is_probe;
        let (is_strike, outcome) =
            self.evidence
                .handle_close(&mut oldest.message, &close, description, now);
        if is_strike || is_probe && outcome.is_some() {
            self.reconnect.excuse_closes();
            return (Loss::Expected, outcome);
        }
        (Loss::Closed, outcome)
    }

    fn judge_ignored(&mut self, now: Ms) -> Option<Outcome> {
        let description = "no PUBACK came for 30 s, although pings were answered";
        self.slow_down(description.to_owned(), now);
        let oldest = self.window.oldest()?;
        (self.evidence).handle_ignored(&mut oldest.message.suspicion, description, now)
    }

    /// Sends postponed messages again after a pause, once all in flight are answered.
    pub(super) fn poll_postponed(&mut self, now: Ms) {
        let Some(code) = self
            .window
            .postponed_by
            .filter(|_| self.window.is_answered())
        else {
            return;
        };
        self.requeue();
        self.window.start_slowly();
        // The last tries of a suspect hold up all topics, so their pauses do not grow.
        if (self.window.first_retry()).is_some_and(|it| it.suspicion.last_tries > 0) {
            self.rate.resume();
        }
        self.slow_down(explain(code), now);
        let oldest = self.window.first_retry();
        let outcome = oldest.and_then(|it| self.evidence.handle_code(&mut it.suspicion, code, now));
        self.settle_oldest(outcome, now);
        if self
            .rate
            .busy_responses
            .is_multiple_of(BUSY_RESPONSES_PER_CONNECTION)
        {
            self.connection
                .iter_mut()
                .for_each(|it| it.drain(now + DRAIN_MS));
        }
    }

    /// Settles the oldest message with `outcome`, if there is one. Nothing may be in flight.
    fn settle_oldest(&mut self, outcome: Option<Outcome>, now: Ms) {
        debug_assert!(self.window.is_empty());
        if let Some(outcome) = outcome
            && let Some(message) = self.window.take_retry()
        {
            if !matches!(outcome, Outcome::Suspected(..)) {
                self.rate.excuse_closes();
            }
            self.settle(message, outcome, now);
        }
        self.window
            .retain_retries(|message| !self.outbox.take_back(message));
    }

    pub(super) fn slow_down(&mut self, why: String, now: Ms) {
        let rate = &mut self.rate;
        if rate.busy_responses == 0 {
            rate.busy_since = now;
        }
        let (busy_responses, age_ms) =
            (rate.busy_responses.saturating_add(1), now - rate.busy_since);
        let pause_ms = self
            .reconnect
            .busy_ms(busy_responses, rate.sent_bytes, age_ms);
        self.rate.handle_busy(pause_ms, now);
        self.throttled = Some((now, why));
    }
}
