//! The rate limits of one client. While it is above them, its socket is not read.

use door::limits::Pace;

use super::Connection;
use crate::config::MqttConfig;

/// The shortest pause. The messages that arrive during it share one append, as they do under a
/// quota.
const PAUSE_MS_MIN: u64 = 20;

/// Messages and bytes that a client may send in a second.
pub(super) struct RateLimits {
    /// The configured limits, in messages and bytes per second.
    rates: (u64, u64),
    messages: Pace,
    bytes: Pace,
    /// No packets are parsed before this time.
    until_ms: u64,
}

impl RateLimits {
    /// Returns `None` if no limit is set, so that the connection pays only for a pointer.
    fn of(mqtt: &MqttConfig) -> Option<Box<RateLimits>> {
        let (messages, bytes) = (mqtt.messages_per_s_max, mqtt.bytes_per_s_max);
        (messages > 0 || bytes > 0).then(|| {
            Box::new(RateLimits {
                rates: (messages, bytes),
                messages: Pace::new(messages),
                bytes: Pace::new(bytes),
                until_ms: 0,
            })
        })
    }
}

impl<S> Connection<S> {
    /// Applies the configured rate limits. If they are unchanged, the client's usage so far still
    /// counts.
    pub(super) fn set_rate_limits(&mut self, mqtt: &MqttConfig) {
        let rates = (mqtt.messages_per_s_max, mqtt.bytes_per_s_max);
        if self.rate_limits.as_ref().is_none_or(|it| it.rates != rates) {
            self.rate_limits = RateLimits::of(mqtt);
        }
    }

    /// Charges one packet. If a whole read were charged, each pause would make the next one longer.
    #[inline]
    pub(super) fn charge_packet(&mut self, now_ms: u64, messages: u64, bytes: usize) {
        let Some(rate_limits) = &mut self.rate_limits else {
            return;
        };
        let for_messages = rate_limits.messages.take(now_ms, messages);
        let for_bytes = rate_limits.bytes.take(now_ms, bytes as u64);
        let (key, wait_ms) = match for_messages > for_bytes {
            true => ("mqtt.messages_per_s_max", for_messages),
            false => ("mqtt.bytes_per_s_max", for_bytes),
        };
        if wait_ms > 0 {
            let wait_ms = wait_ms.max(PAUSE_MS_MIN);
            rate_limits.until_ms = now_ms + wait_ms;
            self.mailbox.metrics.waits.note(wait_ms);
            self.hub.monitor.count_limit(key, 1);
            let client_id = self.protocol.sender();
            if self.hub.monitor.should_log(client_id, "pace") {
                let name = crate::message::name(client_id);
                log::warn!("client {name} has to wait, because it sends more than {key} allows");
            }
        }
    }

    /// The time until which the client is paused by its rate limits or its quota.
    pub(super) fn paced_until_ms(&self) -> u64 {
        let for_limits = self.rate_limits.as_ref().map_or(0, |it| it.until_ms);
        for_limits.max(self.throttle.as_ref().map_or(0, |it| it.until_ms))
    }

    /// Whether the client has to wait now.
    pub(super) fn is_paced(&self, now_ms: u64) -> bool {
        now_ms < self.paced_until_ms()
    }
}
