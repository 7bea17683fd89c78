//! Observes clients: it holds the counters, throttles log messages, and delays repeated offenders.

use std::sync::Mutex;
use std::time::Instant;

use base::lock;
use door::departures::Departures;
use door::limits::{Penalties, SaidLately};
use door::rates::Rates;

use super::Counters;
use crate::config::BrokerConfig;

/// Counters, log throttling and penalties, with the monotonic clock that they use.
pub(crate) struct Monitor {
    pub(crate) counters: Counters,
    pub(crate) departures: Departures,
    pub(crate) rates: Rates,
    penalties: Mutex<Penalties>,
    log_throttle: Mutex<SaidLately>,
    started: Instant,
}

impl Monitor {
    pub(crate) fn new(config: &BrokerConfig) -> Monitor {
        Monitor {
            counters: Counters::default(),
            departures: Departures::default(),
            rates: Rates::default(),
            penalties: Mutex::new(Penalties::new(config.mqtt.hold_s_max * 1000)),
            log_throttle: Mutex::new(SaidLately::new(config.log_repeat_s * 1000)),
            started: Instant::now(),
        }
    }

    /// Applies a reloaded configuration.
    pub(crate) fn set_config(&self, config: &BrokerConfig) {
        lock(&self.penalties).set_hold_ms_max(config.mqtt.hold_s_max * 1000);
        lock(&self.log_throttle).set_repeat_ms(config.log_repeat_s * 1000);
    }

    /// Milliseconds of monotonic time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Counts refusals caused by the setting `key`, for `status`.
    pub(crate) fn count_limit(&self, key: &'static str, count: u64) {
        *lock(&self.counters.limits).entry(key).or_default() += count;
    }

    /// Whether to log this message for the client. Returns false if it was logged recently.
    pub(crate) fn should_log(&self, client_id: &[u8], what: &'static str) -> bool {
        lock(&self.log_throttle).may_say(self.now_ms(), client_id, what)
    }

    /// Records another refusal of a client, and returns how long to delay it as a penalty for
    /// repeating.
    pub(crate) fn hold_ms(&self, client: &[u8]) -> u64 {
        lock(&self.penalties).hold_ms(self.now_ms(), client)
    }
}
