//! Notices the changes at the gateway after which a denied login or certificate may be accepted.

use base::{Stamp, date};

/// The clock counts as newly set if it has moved by more than this against the steady clock.
const CLOCK_STEP_MS: u64 = 2000;

/// The files and the clock of one uplink, as they were last seen.
#[derive(Default)]
pub(super) struct Remedies {
    stamps: Vec<Option<Stamp>>,
    offsets_ms: [i64; 2],
}

/// How far the machine's date and the gateway's are ahead of the steady clock. Certificates are
/// checked by the first, and tokens are signed with the second.
pub(super) fn clock_offsets_ms() -> [i64; 2] {
    [date::machine_ms(), base::wall_ms()].map(|ms| ms - date::steady_ms())
}

impl Remedies {
    /// Returns whether a file with a secret or a certificate has changed.
    pub fn handle_stamps(&mut self, stamps: Vec<Option<Stamp>>) -> bool {
        let has_changed = stamps != self.stamps;
        self.stamps = stamps;
        has_changed
    }

    /// Returns whether the clock has been set.
    pub fn handle_clock(&mut self, offsets_ms: [i64; 2]) -> bool {
        let before = std::mem::replace(&mut self.offsets_ms, offsets_ms);
        let mut pairs = before.into_iter().zip(offsets_ms);
        pairs.any(|(before, now)| before.abs_diff(now) > CLOCK_STEP_MS)
    }
}
