//! PINGREQ, the keep-alive, and the deadline for publishes that are blocked.

use super::{Close, Protocol, Step};
use crate::codec::packet::{Limit, Reason, Reply};

/// The delay before checking for disk space. It is measured once a second, so after this time the
/// measurement is newer than the refusal.
pub(super) const SPACE_CHECK_MS: u64 = 1500;

impl Protocol {
    pub(super) fn handle_ping(&mut self) -> Step {
        if self.pings_answered_ahead > 0 {
            self.pings_answered_ahead -= 1;
        } else {
            self.reply(&Reply::PingResp);
        }
        Step::Idle
    }

    /// Answers a PINGREQ that is queued after blocked publishes. It is not answered again later.
    pub(crate) fn handle_ping_ahead(&mut self, now_ms: u64) {
        self.last_packet_ms = now_ms;
        self.pings_answered_ahead += 1;
        self.reply(&Reply::PingResp);
    }

    /// Counts any bytes as a sign of life, because a client cannot ping in the middle of a packet.
    pub(crate) fn handle_bytes(&mut self, now_ms: u64) {
        self.last_packet_ms = now_ms;
    }

    /// The keep-alive in seconds. 0 means none.
    pub(crate) fn keep_alive_s(&self) -> u16 {
        (self.keep_alive_ms / 1500) as u16
    }

    /// The next moment `handle_space` or `handle_tick` has something to do.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        let silent = (self.keep_alive_ms > 0).then_some(self.last_packet_ms + self.keep_alive_ms);
        let held = self.held_since_ms.map(|ms| ms + self.limits.hold_ms_max);
        let all = [silent, held, self.space_check_at_ms, self.ack_deadline_ms()];
        all.into_iter().flatten().min()
    }

    /// Ends a hold once the disk has space. An MQTT 3.1.1 client sends a publish again only when
    /// it reconnects, and most clients subscribe only then, so the connection is closed.
    pub(crate) fn handle_space(&mut self, now_ms: u64, has_space: bool) -> Option<Close> {
        if now_ms < self.space_check_at_ms? {
            return None;
        }
        self.space_check_at_ms = Some(now_ms + SPACE_CHECK_MS);
        let what = "there is space again, and the client must reconnect to repeat what was refused";
        has_space.then(|| Close::gateway(Reason::SERVER_BUSY, what))
    }

    /// Checks the timers. `is_reading` says that the socket is being read, so that any silence is
    /// the client's.
    pub(crate) fn handle_tick(&mut self, now_ms: u64, is_reading: bool) -> Option<Close> {
        if !is_reading {
            self.last_packet_ms = now_ms;
        }
        if let Some(since_ms) = self.held_since_ms
            && now_ms >= since_ms + self.limits.hold_ms_max
        {
            let what = "a publish waited too long for room in the store";
            let close = Close::gateway(Reason::QUOTA_EXCEEDED, what);
            return Some(close.by(Limit::of("mqtt.hold_s_max")));
        }
        if self.keep_alive_ms > 0 && now_ms >= self.last_packet_ms + self.keep_alive_ms {
            let what = "silent for 1.5 times its keep-alive";
            return Some(Close::gateway(Reason::KEEP_ALIVE_TIMEOUT, what));
        }
        self.check_acks(now_ms, is_reading)
    }
}
