//! Sends requests to the referee, and explains the alarm when it cannot break a tie. The referee
//! stores the *line*, the record of which gateway of a pair may continue alone.
//!
//! One request is in flight at a time. After an error the line may or may not have changed, and a
//! request may still arrive after its sender has given up. The `pair` module decides what to
//! request and what a response means.
//!
//! Each gateway of a pair reads the line twice a minute. A gateway that gets no response could not
//! continue alone, and reports that to the other one, which may still be able to reach the referee.

use super::{Consensus, LocalState};
use crate::core::{Outbox, Output, PeerMessage, Replica};
use crate::model::Now;
use crate::model::referee::{Intent, Line, RefereeRequest};

/// The minimum interval between requests.
const PAUSE_MS: u64 = 200;

/// The delay before the next request after an error, or while the line names the other gateway.
const RETRY_MS: u64 = 1000;

/// The delay between reads once the referee has been failing for `SILENT_MS_MAX`, or while it
/// reports an older generation than the site has seen.
const SLOW_RETRY_MS: u64 = 20_000;

/// The line is read this often, so that the status shows the loss of the referee within a minute.
const POLL_MS: u64 = 30_000;

/// The timeout for a response.
const TIMEOUT_MS: u64 = 30_000;

/// How long the referee is retried every second after the first error, before an alarm is raised.
const SILENT_MS_MAX: u64 = 15_000;

/// How long a [`PeerMessage::NoReferee`] is valid. It is repeated every [`RETRY_MS`].
const NO_REFEREE_MS: u64 = 3 * RETRY_MS;

/// When a [`PeerMessage::NoReferee`] was last sent and received, counting only time in which this
/// process was running.
#[derive(Default)]
pub(super) struct NoReferee {
    sent_ms: u64,
    heard_ms: Option<u64>,
}

const REFEREE_FIX: &str = "start the referee or repair the network to it, or correct site.referee \
                           and restart the gateway";

const FORGOT_FIX: &str = "keep both gateways running: they take note of the new line";

const PROMOTE_FIX: &str = "bring the other gateway or its link back; only if it is off: \
                           edge-broker site promote --the-other-is-off";

const ALONE_FIX: &str = "bring the referee or the other gateway back; only if that gateway is off: \
                         edge-broker site promote --the-other-is-off";

impl Consensus {
    /// Handles the referee's response. Returns false if no request was in flight.
    pub fn handle_referee(
        &mut self,
        now: Now,
        answer: Result<Line, String>,
        replica: &Replica,
    ) -> bool {
        let Some((request, _)) = self.pair.in_flight.take() else {
            return false;
        };
        match answer {
            Ok(line) => {
                self.pair.fails_since_ms = None;
                let granted = request.is_some_and(|request| {
                    let names_us = line.alone == Some(request.who);
                    names_us && request.wish != Intent::Both && line.generation > request.generation
                });
                self.pair.mine = granted || self.pair.mine && self.pair.line == Some(line);
                self.pair.line = Some(line);
                if let Some(line) = self.line(replica) {
                    self.pair.generation_max = line.generation;
                }
            }
            Err(why) => {
                self.pair.fails_since_ms.get_or_insert(now.mono_ms);
                self.pair.last_error = why;
            }
        }
        true
    }

    /// Reads the line periodically, so that an unreachable referee is noticed before it is needed.
    pub fn poll_referee<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        let others = self.heartbeats.heard.values();
        let peer_is_ahead =
            others.map(|heard| heard.hello.generation).max() > Some(self.generation(replica));
        let pause_ms = match (self.pair.fails_since_ms, self.pair.line) {
            (Some(since), _) if now.mono_ms < since + SILENT_MS_MAX => RETRY_MS,
            (Some(_), _) => SLOW_RETRY_MS,
            (None, Some(_)) if self.line(replica).is_none() => SLOW_RETRY_MS,
            (None, Some(_)) if !peer_is_ahead => POLL_MS,
            _ => RETRY_MS,
        };
        self.send_if_due(now, pause_ms, None, out);
    }

    /// Asks for a change of the line, and reads it first if it is not known.
    pub fn ask_referee<T>(
        &mut self,
        now: Now,
        intent: Intent,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let who = self.id;
        let named = self.line(replica).and_then(|line| line.alone);
        let names_peer = named.is_some_and(|id| id != who);
        let would_be_refused = names_peer && intent != Intent::Promoted;
        let pause_ms = match self.pair.fails_since_ms.is_some() || would_be_refused {
            true => RETRY_MS,
            false => PAUSE_MS,
        };
        let request = self
            .pair
            .line
            .filter(|_| !would_be_refused)
            .map(|line| RefereeRequest {
                who,
                generation: line.generation,
                wish: intent,
            });
        if self.send_if_due(now, pause_ms, request, out)
            && request.is_some()
            && intent == Intent::Both
        {
            // Until the response arrives, it is unknown whether the line has changed.
            (self.pair.line, self.pair.mine) = (None, false);
        }
    }

    /// Sends a request, unless one is in flight or was sent within `pause_ms`. `None` only reads
    /// the line. Returns whether it was sent.
    fn send_if_due<T>(
        &mut self,
        now: Now,
        pause_ms: u64,
        request: Option<RefereeRequest>,
        out: &mut Outbox<T>,
    ) -> bool {
        let pair = &mut self.pair;
        let is_pending = |(_, at): &(Option<RefereeRequest>, u64)| now.mono_ms < at + TIMEOUT_MS;
        let is_too_recent = |at: u64| now.mono_ms < at + pause_ms;
        if pair.in_flight.as_ref().is_some_and(is_pending)
            || pair.sent_at_ms.is_some_and(is_too_recent)
        {
            return false;
        }
        pair.in_flight = Some((request, now.mono_ms));
        pair.sent_at_ms = Some(now.mono_ms);
        out.push(Output::AskReferee(request));
        true
    }

    /// Whether a gateway of a pair would need the referee to continue alone, but cannot reach it.
    pub(super) fn lacks_referee(&self, id: u64, replica: &Replica) -> bool {
        let fails = self.pair.fails_since_ms.is_some();
        if id == self.id {
            return match replica.config.site.referee {
                true => fails && !self.holds_line(replica),
                false => !replica.state.members.held,
            };
        }
        let is_fresh = |at_ms: u64| self.elections.uptime_ms < at_ms + NO_REFEREE_MS;
        self.pair.no_referee.heard_ms.is_some_and(is_fresh) || fails && self.heard(id).is_none()
    }

    /// Notifies the other gateway of a pair that this one has no referee, and so could not continue
    /// alone.
    pub fn report_missing_referee<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        let uptime_ms = self.elections.uptime_ms;
        let is_due = uptime_ms >= self.pair.no_referee.sent_ms + RETRY_MS;
        if !is_due || replica.state.voters.len() != 2 || !self.lacks_referee(self.id, replica) {
            return;
        }
        self.pair.no_referee.sent_ms = uptime_ms;
        if let Some(&other) = replica.state.voters.iter().find(|id| **id != self.id) {
            out.push(Output::Send(other, PeerMessage::NoReferee));
        }
    }

    pub fn handle_no_referee(&mut self) {
        self.pair.no_referee.heard_ms = Some(self.elections.uptime_ms);
    }

    /// Returns the alarm text and remedy if the tie between two gateways cannot be broken.
    pub(super) fn referee_alarm(
        &self,
        now: Now,
        local: LocalState,
        replica: &Replica,
    ) -> Option<(String, &'static str)> {
        let (voters, _) = self.newest_members(replica);
        let other = voters.iter().copied().find(|id| *id != self.id);
        match (voters.len(), other) {
            (2, Some(other)) => self.pair_alarm(now, other, local, replica),
            // A second gateway gets its vote only with the help of the referee.
            (1, None) => Some((self.referee_silence(now)?, REFEREE_FIX)),
            _ => None,
        }
    }

    fn pair_alarm(
        &self,
        now: Now,
        other: u64,
        local: LocalState,
        replica: &Replica,
    ) -> Option<(String, &'static str)> {
        let gone = self.is_gone(other, local);
        let name = replica.name_of(other);
        if !replica.config.site.referee {
            let text = format!("{name} is away, and no referee says that this gateway may go on");
            return (gone && !self.holds_line(replica)).then_some((text, PROMOTE_FIX));
        }
        if self.pair.line.is_some() && self.line(replica).is_none() {
            let (ours, theirs) = (self.generation(replica), self.pair.line.unwrap_or_default());
            let theirs = theirs.generation;
            let text = format!("the referee forgot changes: {ours} known, {theirs} there");
            return Some((text, if gone { PROMOTE_FIX } else { FORGOT_FIX }));
        }
        if gone
            && self
                .line(replica)
                .is_some_and(|line| line.alone == Some(other))
        {
            let text = format!("{name} went on alone, and has messages that are not here");
            return Some((text, PROMOTE_FIX));
        }
        let fix = if gone { ALONE_FIX } else { REFEREE_FIX };
        Some((self.referee_silence(now)?, fix))
    }

    /// The last error of a referee that has not answered for a while.
    fn referee_silence(&self, now: Now) -> Option<String> {
        let since_ms = self.pair.fails_since_ms?;
        let is_long = now.mono_ms >= since_ms + SILENT_MS_MAX;
        is_long.then(|| format!("no answer from the referee: {}", self.pair.last_error))
    }
}
