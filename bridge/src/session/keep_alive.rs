//! Schedules pings, and decides when an unresponsive connection is considered dead.
//!
//! The timeout counts from the last byte sent or received, so that a slow link is not mistaken for
//! a dead one.
//!
//! A large message gets the time that it needs at the last known rate, and each timeout at least
//! doubles that. If it takes longer than the keep-alive, the next connection announces a longer
//! one.

use std::collections::VecDeque;

use uplink::Ms;

/// A ping is sent when a message has had no PUBACK for this long.
const PROBE_MS: Ms = 5000;
const TIMEOUT_MS_MIN: Ms = 3000;
const TIMEOUT_MS_MAX: Ms = 30_000;

pub(super) struct KeepAlive {
    interval_ms: Ms,
    pub(super) sent_at: Ms,
    pub(super) heard_at: Ms,
    /// When the peer's TCP stack last accepted bytes.
    pub(super) moved_at: Ms,
    /// The times of the pings that are not answered.
    pings: VecDeque<Ms>,
    pinged_at: Ms,
}

impl KeepAlive {
    pub(super) fn new(interval_s: u16, now: Ms) -> KeepAlive {
        KeepAlive {
            interval_ms: Ms::from(interval_s) * 1000,
            sent_at: now,
            heard_at: now,
            moved_at: now,
            pings: VecDeque::new(),
            pinged_at: now,
        }
    }

    pub(super) fn timeout_ms(&self) -> Ms {
        self.interval_ms.clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX)
    }

    fn probe_ms(&self) -> Ms {
        PROBE_MS.min(self.interval_ms)
    }

    pub(super) fn awaits_pong(&self) -> bool {
        !self.pings.is_empty()
    }

    /// The time of the next ping. `waits_since` is when the oldest message in flight was sent.
    pub(super) fn ping_at(&self, waits_since: Option<Ms>) -> Option<Ms> {
        if self.awaits_pong() {
            // The PINGRESP may be queued after a long message, and the broker must still hear from
            // us meanwhile.
            return (self.heard_at > self.pinged_at).then_some(self.sent_at + self.interval_ms);
        }
        // Ping early, because many proxies close a connection after 60 idle seconds, which is also
        // our default interval.
        let idle = self.sent_at.min(self.heard_at) + self.interval_ms * 3 / 4;
        let probe = waits_since.map(|since| since.max(self.pinged_at) + self.probe_ms());
        Some(probe.map_or(idle, |probe| probe.min(idle)))
    }

    pub(super) fn handle_ping(&mut self, now: Ms) {
        (self.pinged_at, self.sent_at) = (now, now);
        self.pings.push_back(now);
    }

    /// Returns the time of the ping that is answered.
    pub(super) fn handle_pong(&mut self) -> Option<Ms> {
        self.pings.pop_front()
    }

    /// Whether a ping is so late that nothing more should be written.
    pub(super) fn is_pong_overdue(&self, now: Ms) -> bool {
        self.pings
            .front()
            .is_some_and(|at| now >= at + self.probe_ms())
    }

    /// The time at which the connection counts as dead, if a ping is not answered.
    pub(super) fn dead_at(&self) -> Option<Ms> {
        let last_activity = self.heard_at.max(self.moved_at);
        self.pings
            .front()
            .map(|at| last_activity.max(*at) + self.timeout_ms())
    }
}
