//! One connection for records, as the core sees it: what is on the way, its pace, its waits.

use edge_site::TopicPartition;
use uplink::{
    Tries,
    pace::{Pace, WINDOW_MS},
};

use super::types::Ms;

/// A broker that takes longer for one request is taken for a slow link.
const BROKER_MS_MAX: Ms = 6_000;
/// A broker that has a request for longer is held up, mostly because its replicas do not follow.
const ANSWER_MS_MAX: Ms = 4_000;

/// A quota is told once it has delayed a link by so much in a row.
const THROTTLED_MS_MIN: Ms = 5_000;
/// A quota is no longer in the way when it has delayed nothing for so long.
const UNTHROTTLED_MS: Ms = 10_000;

/// State of one link.
#[derive(Debug)]
pub(crate) struct Link {
    pub state: LinkState,
    pub tries: Tries,
    /// Since when it does not work, for the wait before a drain; none while it does.
    pub down_since: Option<Ms>,
    /// A backlog is not drained before that time.
    pub drain_at: Ms,
    pub throttled_until: Ms,
    /// The sum of the delays that a quota has imposed in a row.
    throttled_ms: Ms,
    /// When the oldest record that waits for company was seen.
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
    /// Bytes without an answer when it was sent, its own included.
    on_the_way_bytes: usize,
    /// When the other side's TCP was seen to have all of it.
    left_at: Option<Ms>,
}

impl InFlight {
    /// How long the link took for it and all ahead of it.
    ///
    /// An answer that comes long after the request has left says nothing about the link: the broker
    /// waited for its replicas. But a tunnel or proxy, too, takes bytes before they are there. So
    /// that counts only up to six seconds, and never for more than twice as much the next time.
    fn way_ms(&self, answered_at: Ms, now: Ms) -> Ms {
        let total_ms = now - self.sent_at;
        let alone_ms = now - self.sent_at.max(answered_at);
        match self.left_at {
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

    /// Takes the `throttle_time_ms` of an answer: the broker reads nothing for so long.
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

    /// The delay by a quota that is in the way now, if it is worth telling.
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

    /// Capacity for one more request.
    pub fn has_capacity(&self, in_flight_max: usize) -> bool {
        let count = self.in_flight().len();
        count == 0 || (count < in_flight_max && self.in_flight_bytes() < self.pace.window_bytes())
    }

    /// The connection is gone, or did not come about; the requests that have no answer.
    pub fn disconnected(&mut self, not_before: Ms) -> Vec<InFlight> {
        self.pace.restart();
        self.read_pace.restart();
        if !self.in_flight().is_empty() {
            self.pace.slow_down();
        }
        self.close(not_before)
    }

    /// Like `disconnected`, but for a connection that the link is not to blame for.
    pub fn close(&mut self, not_before: Ms) -> Vec<InFlight> {
        match std::mem::replace(&mut self.state, LinkState::Down { not_before }) {
            LinkState::Up { in_flight } => in_flight,
            _ => Vec::new(),
        }
    }

    /// Notes a request that is being sent.
    pub fn push(&mut self, number: u64, bytes: usize, parts: Vec<TopicPartition>, now: Ms) {
        let on_the_way_bytes = self.in_flight_bytes() + bytes;
        if let LinkState::Up { in_flight } = &mut self.state {
            in_flight.push(InFlight {
                number,
                bytes,
                parts,
                sent_at: now,
                on_the_way_bytes,
                left_at: None,
            });
        }
    }

    /// Since when the broker has owed the answer to a request; none while that is no long time.
    ///
    /// The time that the link needs to carry the request does not count.
    pub fn unanswered_since(&self, number: u64, now: Ms) -> Option<Ms> {
        let mut requests = self.in_flight().iter();
        let request = requests.find(|request| request.number == number)?;
        let carried_at = request.sent_at + self.pace.way_ms(request.on_the_way_bytes);
        let there_at = carried_at.max(request.left_at?).max(self.throttled_until);
        // Answers come in order: one that has just come says that the broker is at work.
        let since = there_at.max(self.answered_at);
        (now >= since + ANSWER_MS_MAX).then_some(since)
    }

    /// Records that the other side's TCP has all requests up to `number`.
    pub fn left(&mut self, number: u64, now: Ms) {
        let LinkState::Up { in_flight } = &mut self.state else {
            return;
        };
        for request in in_flight.iter_mut().filter(|r| r.number <= number) {
            request.left_at.get_or_insert(now);
        }
    }

    /// Takes an answered request out and learns from it what the link carries.
    pub fn answered(&mut self, number: u64, window_bytes_max: usize, now: Ms) -> Option<InFlight> {
        let LinkState::Up { in_flight } = &mut self.state else {
            return None;
        };
        let index = in_flight
            .iter()
            .position(|request| request.number == number)?;
        let request = in_flight.remove(index);
        self.tries = Tries::default();
        let way_ms = request.way_ms(self.answered_at, now);
        self.answered_at = now;
        self.pace
            .learn(request.on_the_way_bytes, way_ms, window_bytes_max);
        Some(request)
    }
}

#[cfg(test)]
mod tests;
