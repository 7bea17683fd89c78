//! Exponential back-off for retries, from one second up to a minute.
//!
//! The caller passes in the time. The store has one `Pause` for its caller's retries. Upkeep has
//! one for each kind of work, so that a lasting failure of one kind does not delay the others.

const WAIT_MS_MIN: u64 = 1000;
const WAIT_MS_MAX: u64 = 60_000;

/// The pause before the next attempt. It is zero as long as attempts succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    wait_ms: u64,
    until_ms: u64,
}

impl Pause {
    /// Records a failed attempt and doubles the pause. Returns the new pause in milliseconds, for
    /// callers that use a different clock.
    pub fn failed(&mut self, now_ms: u64) -> u64 {
        self.wait_ms = (self.wait_ms * 2).clamp(WAIT_MS_MIN, WAIT_MS_MAX);
        self.until_ms = now_ms + self.wait_ms;
        self.wait_ms
    }

    /// Records a successful attempt, which resets the pause.
    pub fn worked(&mut self) {
        *self = Pause::default();
    }

    /// Whether the last try failed.
    pub fn is_failing(&self) -> bool {
        self.wait_ms > 0
    }

    /// Whether the pause is over, so that the operation may be retried.
    pub fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }
}

#[cfg(test)]
mod tests;
