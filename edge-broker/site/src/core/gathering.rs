//! After a slow sync the next frame waits a moment for the senders that were just answered.
//!
//! A sender with a window sends more when it is answered. Without the wait it just misses the next
//! sync, and the window stays split in two for ever. Five requests of a Kafka producer:
//!
//! ```text
//! without   │ 1 │ 2 3 4 5 │ 6 │ 7 8 9 10 │          five in two syncs
//! with      │ 1 │ 2 3 4 5 6 │ 7 8 9 10 11 │         five in each
//! ```
//! The wait ends when as many requests have come as were answered, so a sender alone never waits.
//! Senders that do not come back cost the others half a sync, and at most 5 ms. `append` asks;
//! what fills `commit_bytes_max` waits for nobody.

/// A faster write is over before a sender is back.
const SLOW_MS: u64 = 5;

/// A Java client needs most of this to send its window again.
const WAIT_MS_MAX: u64 = 5;

/// The senders that are expected back. Times are milliseconds since boot.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    wait_ms: u64,
    /// Requests that were answered, less those that came since.
    expected: usize,
    until_ms: u64,
}

impl Gathering {
    /// A write took so long.
    pub fn note_write(&mut self, took_ms: u64) {
        self.wait_ms = match took_ms < SLOW_MS {
            true => 0,
            false => (took_ms / 2).min(WAIT_MS_MAX),
        };
    }

    /// A sender hears that its request is in the log.
    pub fn note_answer(&mut self, now_ms: u64) {
        let until_ms = now_ms + self.wait_ms;
        if until_ms != self.until_ms {
            (self.expected, self.until_ms) = (0, until_ms);
        }
        self.expected += 1;
    }

    /// A request came whose sender waits for the log.
    pub fn note_request(&mut self) {
        self.expected = self.expected.saturating_sub(1);
    }

    /// When a request that waits since then may go.
    pub fn ready_at_ms(&self, since_ms: u64) -> u64 {
        match self.expected {
            0 => since_ms,
            _ => since_ms.max(self.until_ms),
        }
    }
}
