//! Paces outgoing messages so that no second exceeds the rate that the settings or the broker
//! allow.

use uplink::Ms;

/// The most time that a delayed sender may make up in one burst.
const BURST_US: u64 = 20_000;
/// The time over which one second's quota is spread. The margin allows for `BURST_US`.
const SECOND_US: u64 = 1_030_000;
/// A halved rate is raised by a quarter after this time, and then at ever shorter intervals.
const RAISE_MS: Ms = 10_000;
/// The shortest interval between raises. It applies from the start if the rate was halved for
/// closed connections, since the broker has not reported any overload.
const RAISE_MS_MIN: Ms = 1000;
/// The first halving does not go below this rate, however little was being sent.
const FIRST_PER_S_MIN: u64 = 10;
/// A lowered rate that has grown to this value is no longer enforced.
const UNLIMITED_PER_S: u64 = 100_000;

#[derive(Default)]
pub(super) struct Rate {
    messages_per_s_max: u64,
    bytes_per_s_max: u64,
    /// The reduced limit in messages per second, after the broker has throttled the uplink.
    pub(super) lowered: Option<u64>,
    raise_at: Ms,
    raise_ms: Ms,
    /// The number of busy responses from the broker since the last acknowledged message.
    pub(super) busy_responses: u32,
    /// When the first of those responses arrived.
    pub(super) busy_since: Ms,
    /// Whether no message has been acknowledged since the last halving. Halving again would not
    /// help then.
    is_halved: bool,
    /// Whether the broker has reported being busy since the rate was last at its configured value.
    pub(super) is_throttled: bool,
    /// The bytes sent since the last busy response.
    pub(super) sent_bytes: usize,
    next_send_us: u64,
    /// The current second, and the messages that were sent in it.
    second: (u64, u64),
    /// The most messages sent in one second since the last halving.
    peak: u64,
}

impl Rate {
    pub(super) fn new(messages_per_s_max: u64, bytes_per_s_max: u64) -> Rate {
        Rate {
            messages_per_s_max,
            bytes_per_s_max,
            raise_ms: RAISE_MS,
            ..Rate::default()
        }
    }

    /// The time from which the next message may be sent.
    pub(super) fn next_send_at(&self) -> Ms {
        self.next_send_us / 1000
    }

    pub(super) fn handle_sent(&mut self, bytes: usize, now: Ms) {
        let per_s = self.lowered.unwrap_or(self.messages_per_s_max);
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
        let by_count = SECOND_US.checked_div(per_s);
        let by_bytes = (bytes as u64 * SECOND_US).checked_div(self.bytes_per_s_max);
        let from_us = self.next_send_us.max((now * 1000).saturating_sub(BURST_US));
        self.next_send_us = from_us + by_count.max(by_bytes).unwrap_or(0);
        let sent_this_second = if self.second.0 == now / 1000 {
            self.second.1
        } else {
            0
        };
        self.second = (now / 1000, sent_this_second + 1);
        self.peak = self.peak.max(sent_this_second + 1);
    }

    /// Pauses sending and lowers the rate when the broker reports that it is busy.
    pub(super) fn handle_busy(&mut self, pause_ms: Ms, now: Ms) {
        self.busy_responses = self.busy_responses.saturating_add(1);
        (self.is_throttled, self.sent_bytes) = (true, 0);
        self.next_send_us = self.next_send_us.max((now + pause_ms) * 1000);
        self.halve(RAISE_MS, now);
    }

    /// Ends the pause that follows a busy response.
    pub(super) fn resume(&mut self) {
        if std::mem::take(&mut self.busy_responses) > 0 {
            self.next_send_us = 0;
        }
    }

    /// Halves the rate because connections keep closing with messages in flight, which is how some
    /// brokers throttle.
    pub(super) fn handle_closes(&mut self, now: Ms) {
        self.halve(RAISE_MS_MIN, now);
    }

    /// Discounts the last closes, because a message that the broker refuses explains them.
    pub(super) fn excuse_closes(&mut self) {
        self.lowered.take_if(|_| !self.is_throttled);
    }

    fn halve(&mut self, raise_ms: Ms, now: Ms) {
        if !std::mem::replace(&mut self.is_halved, true) || self.lowered.is_none() {
            let used = self.peak.max(2 * FIRST_PER_S_MIN);
            self.lowered = Some((used.min(self.lowered.unwrap_or(self.ceiling())) / 2).max(1));
        }
        self.peak = 0;
        (self.raise_ms, self.raise_at) = (raise_ms, now + raise_ms);
    }

    /// Handles an acknowledged message, and raises a lowered rate if that is due.
    pub(super) fn handle_pass(&mut self, now: Ms) {
        (self.busy_responses, self.is_halved) = (0, false);
        if let Some(per_s) = self.lowered.filter(|_| now >= self.raise_at) {
            self.lowered = Some(per_s + per_s.div_ceil(4)).filter(|new| *new < self.ceiling());
            self.is_throttled &= self.lowered.is_some();
            self.raise_ms = (self.raise_ms * 3 / 4).max(RAISE_MS_MIN);
            self.raise_at = now + self.raise_ms;
        }
    }

    fn ceiling(&self) -> u64 {
        match self.messages_per_s_max {
            0 => UNLIMITED_PER_S,
            configured => configured,
        }
    }
}
