//! Disconnects a client whose deliveries are stalled because it has skipped acknowledgements.
//!
//! MQTT repeats a message only on a new connection, so that is the only remedy. A client that is
//! merely slow acknowledges in order, and may take as long as it likes.

use super::{Close, GROUP_WINDOW, Protocol};
use crate::codec::packet::{Limit, Reason};

/// The messages in flight are checked this often. Deliveries are stalled if two checks find them
/// blocked, and no answer has come in between.
const CHECK_MS: u64 = 30_000;

/// How long a skipped message may stay unacknowledged. This is limited because all later messages
/// are sent again after a restart.
const SKIPPED_MS_MAX: u64 = 24 * 3_600_000;
/// How many later messages may overtake a skipped one.
const OVERTAKES_MAX: u32 = 1_000_000;

/// The findings of the last check.
pub(super) struct AckTimeout {
    check_at_ms: u64,
    was_blocked: bool,
    /// The packet id of the oldest skipped message, and the time of the check that found it.
    skipped: Option<(u16, u64)>,
}

impl AckTimeout {
    pub(super) fn new(now_ms: u64) -> AckTimeout {
        AckTimeout {
            check_at_ms: now_ms + CHECK_MS,
            was_blocked: false,
            skipped: None,
        }
    }

    /// Records that the client has answered a message.
    pub(super) fn handle_answer(&mut self) {
        self.was_blocked = false;
    }

    /// Expires the timeout at once, because waiting any longer would be in vain.
    pub(super) fn expire(&mut self) {
        (self.check_at_ms, self.was_blocked) = (0, true);
    }
}

impl Protocol {
    /// The time of the next check, if anything is in flight.
    pub(super) fn ack_deadline_ms(&self) -> Option<u64> {
        (self.session.outbox.in_flight() > 0).then_some(self.ack_timeout.check_at_ms)
    }

    /// Checks the messages in flight if a check is due. `is_reading` is whether the socket is being
    /// read, so that acknowledgements could have been seen.
    pub(super) fn check_acks(&mut self, now_ms: u64, is_reading: bool) -> Option<Close> {
        if now_ms < self.ack_deadline_ms()? {
            return None;
        }
        let is_blocked = is_reading && self.is_blocked();
        let is_overdue = self.is_skipped_too_long(now_ms);
        let timeout = &mut self.ack_timeout;
        timeout.check_at_ms = now_ms + CHECK_MS;
        let was_blocked = std::mem::replace(&mut timeout.was_blocked, is_blocked);
        let what = "it has left messages unacknowledged, and only a new connection can repeat them";
        let close = Close::gateway(Reason::QUOTA_EXCEEDED, what);
        (was_blocked && is_blocked || is_overdue).then(|| close.by(Limit::of("mqtt.in_flight_max")))
    }

    /// Whether deliveries wait for an answer that may never come.
    fn is_blocked(&self) -> bool {
        let outbox = &self.session.outbox;
        let lacks_id = self.held_back.is_some() && !outbox.is_on_hold() && outbox.awaits_client();
        let is_full = outbox.in_flight() >= self.effective_window()
            || outbox.leases().count() >= GROUP_WINDOW;
        lacks_id
            || is_full && outbox.skipped().is_some()
            || outbox.leases().any(|lease| lease.is_from_spool)
    }

    fn is_skipped_too_long(&mut self, now_ms: u64) -> bool {
        let before = self.ack_timeout.skipped.take();
        let skipped = self.session.outbox.skipped();
        let Some(skipped) = skipped.filter(|one| one.holds_position) else {
            return false;
        };
        let same = before.filter(|(pkid, _)| *pkid == skipped.pkid);
        let since_ms = same.map_or(now_ms, |(_, since_ms)| since_ms);
        self.ack_timeout.skipped = Some((skipped.pkid, since_ms));
        now_ms - since_ms >= SKIPPED_MS_MAX || skipped.overtakes >= OVERTAKES_MAX
    }
}
