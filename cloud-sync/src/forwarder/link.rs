//! The forwarder's state for a *link*, which is one connection that carries records to a broker:
//! its requests in flight, its measured speed and its delays.

use edge_site::TopicPartition;
use uplink::{
    Tries,
    pace::{Pace, WINDOW_MS},
};

use super::types::Ms;

/// If a single request takes longer than this, the delay is attributed to the link rather than the
/// broker.
const BROKER_MS_MAX: Ms = 6_000;
/// A broker that holds a request for longer than this is stalled, usually because its replicas lag.
const ANSWER_MS_MAX: Ms = 4_000;

/// Throttling is reported once its consecutive delays add up to this.
const THROTTLED_MS_MIN: Ms = 5_000;
/// Throttling counts as over when it has caused no delay for this long.
const UNTHROTTLED_MS: Ms = 10_000;

/// State of one link.
#[derive(Debug)]
pub(crate) struct Link {
    pub state: LinkState,
    pub tries: Tries,
    /// When the link went down, or `None` while it works. This decides whether draining a backlog
    /// is delayed.
    pub down_since: Option<Ms>,
    /// A backlog is not drained before this time.
    pub drain_at: Ms,
    pub throttled_until: Ms,
    /// The sum of the delays that a quota has imposed in a row.
    throttled_ms: Ms,
    /// When the oldest record that is waiting to be batched with others was first seen.
    pub lingering_since: Option<Ms>,
    pub pace: Pace,
    /// A separate pace for reading back, because the other direction may have another speed.
    pub read_pace: Pace,
    /// When the newest answer came.
    pub answered_at: Ms,
}

/// Whether the link is connected.
#[derive(Debug)]
pub(crate) enum LinkState {
    Down { not_before: Ms },
    Connecting,
    Up { in_flight: Vec<InFlight> },
}

/// A request without an answer yet.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub number: u64,
    pub bytes: usize,
    pub parts: Vec<TopicPartition>,
    sent_at: Ms,
    /// The bytes in flight when this request was sent, including its own.
    bytes_ahead: usize,
    /// When the peer's TCP stack was seen to have acknowledged the whole request.
    transmitted_at: Option<Ms>,
}

impl InFlight {
    /// Estimates how long the link took to transfer this request and those ahead of it.
    ///
    /// If the response comes long after the request was transferred, the broker was probably
    /// waiting for its replicas, so that time is excluded. However, a tunnel or proxy also
    /// acknowledges bytes before they arrive. The exclusion therefore applies only up to six
    /// seconds, and can at most double the window.
    fn way_ms(&self, answered_at: Ms, now: Ms) -> Ms {
        let total_ms = now - self.sent_at;
        let alone_ms = now - self.sent_at.max(answered_at);
        match self.transmitted_at {
            Some(at) if alone_ms <= BROKER_MS_MAX => {
                total_ms.min((at - self.sent_at).max(WINDOW_MS / 2))
            }
            _ => total_ms,
        }
    }
}

impl Link {
    pub fn new(now: Ms) -> Self {
        Self {
            state: LinkState::Down { not_before: 0 },
            tries: Tries::default(),
            down_since: Some(now),
            drain_at: 0,
            throttled_until: 0,
            throttled_ms: 0,
            lingering_since: None,
            pace: Pace::default(),
            read_pace: Pace::default(),
            answered_at: 0,
        }
    }

    /// Retries the link at once, after a failure of the whole cluster has ended.
    pub fn try_now(&mut self) {
        if let LinkState::Down { not_before } = &mut self.state
            && self.tries.only_early()
        {
            *not_before = 0;
        }
    }

    /// Retries the link at once if its login or a certificate was refused.
    pub fn retry_denied(&mut self) {
        if let LinkState::Down { not_before } = &mut self.state
            && self.tries.denial.is_current()
        {
            *not_before = 0;
        }
    }

    /// Applies the `throttle_time_ms` of a response, during which the broker reads no requests.
    pub fn throttle(&mut self, throttle_ms: Ms, now: Ms) {
        if throttle_ms == 0 {
            return;
        }
        if now >= self.throttled_until + UNTHROTTLED_MS {
            self.throttled_ms = 0;
        }
        let from = self.throttled_until.max(now);
        self.throttled_until = from.max(now + throttle_ms);
        self.throttled_ms += self.throttled_until - from;
    }

    /// Returns the total delay caused by ongoing throttling, if it is long enough to report.
    pub fn throttled_ms(&self, now: Ms) -> Option<Ms> {
        let is_recent = now < self.throttled_until + UNTHROTTLED_MS;
        (is_recent && self.throttled_ms >= THROTTLED_MS_MIN).then_some(self.throttled_ms)
    }

    pub fn is_up(&self) -> bool {
        matches!(self.state, LinkState::Up { .. })
    }

    pub fn in_flight(&self) -> &[InFlight] {
        match &self.state {
            LinkState::Up { in_flight } => in_flight,
            _ => &[],
        }
    }

    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight().iter().map(|request| request.bytes).sum()
    }

    /// How long all that is in flight would take at half of the measured rate.
    pub fn transit_ms(&self) -> Ms {
        2 * self.pace.way_ms(self.in_flight_bytes())
    }

    /// Whether there is capacity for one more request.
    pub fn has_capacity(&self, in_flight_max: usize) -> bool {
        let count = self.in_flight().len();
        count == 0 || (count < in_flight_max && self.in_flight_bytes() < self.pace.window_bytes())
    }

    /// Handles a lost or failed connection. Returns the unanswered requests.
    pub fn disconnected(&mut self, not_before: Ms) -> Vec<InFlight> {
        self.pace.restart();
        self.read_pace.restart();
        if !self.in_flight().is_empty() {
            self.pace.slow_down();
        }
        self.close(not_before)
    }

    /// Like `disconnected`, but leaves the measured speed unchanged, because the network was not at
    /// fault.
    pub fn close(&mut self, not_before: Ms) -> Vec<InFlight> {
        match std::mem::replace(&mut self.state, LinkState::Down { not_before }) {
            LinkState::Up { in_flight } => in_flight,
            _ => Vec::new(),
        }
    }

    /// Notes a request that is being sent.
    pub fn push(&mut self, number: u64, bytes: usize, parts: Vec<TopicPartition>, now: Ms) {
        let bytes_ahead = self.in_flight_bytes() + bytes;
        if let LinkState::Up { in_flight } = &mut self.state {
            in_flight.push(InFlight {
                number,
                bytes,
                parts,
                sent_at: now,
                bytes_ahead,
                transmitted_at: None,
            });
        }
    }

    /// Returns since when the broker has owed the response to a request, or `None` if that is less
    /// than `ANSWER_MS_MAX`.
    ///
    /// The time that the link needs to carry the request does not count.
    pub fn unanswered_since(&self, number: u64, now: Ms) -> Option<Ms> {
        let mut requests = self.in_flight().iter();
        let request = requests.find(|request| request.number == number)?;
        let carried_at = request.sent_at + self.pace.way_ms(request.bytes_ahead);
        let arrived_at = carried_at
            .max(request.transmitted_at?)
            .max(self.throttled_until);
        // Responses arrive in order, so a recent one shows that the broker is making progress.
        let since = arrived_at.max(self.answered_at);
        (now >= since + ANSWER_MS_MAX).then_some(since)
    }

    /// Records that the peer's TCP stack has acknowledged all requests up to `number`.
    pub fn note_transmitted(&mut self, number: u64, now: Ms) {
        let LinkState::Up { in_flight } = &mut self.state else {
            return;
        };
        for request in in_flight.iter_mut().filter(|r| r.number <= number) {
            request.transmitted_at.get_or_insert(now);
        }
    }

    /// Removes an answered request, and updates the link's measured speed from it.
    pub fn answered(&mut self, number: u64, window_bytes_max: usize, now: Ms) -> Option<InFlight> {
        let LinkState::Up { in_flight } = &mut self.state else {
            return None;
        };
        let index = in_flight
            .iter()
            .position(|request| request.number == number)?;
        let request = in_flight.remove(index);
        self.tries = Tries::default();
        let transfer_ms = request.way_ms(self.answered_at, now);
        self.answered_at = now;
        self.pace
            .learn(request.bytes_ahead, transfer_ms, window_bytes_max);
        Some(request)
    }
}

#[cfg(test)]
mod tests;
