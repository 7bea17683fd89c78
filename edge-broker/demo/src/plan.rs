//! The steps of the single-gateway demo, and their timing.
//!
//! `run` performs each step when it is due.

use std::time::Duration;

/// Something the demo does to the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Central does not answer any more.
    CutUplink,
    /// Connections to central are refused: the modem has given up.
    RefuseUplink,
    /// SIGKILL, then a new process on the same data.
    Kill,
    /// Central can be reached again.
    RestoreUplink,
    /// Devices stop publishing new messages, but still repeat unacknowledged ones.
    StopDevices,
}

/// Each step with its time in seconds, for a run of 30 s. Other durations scale these times.
pub const SCRIPT: [(u64, Step); 6] = [
    (5, Step::CutUplink),
    (7, Step::RefuseUplink),
    (9, Step::Kill),
    (14, Step::RestoreUplink),
    (20, Step::Kill),
    (26, Step::StopDevices),
];
const SCRIPT_S: u64 = 30;

/// Scales a 30 s script to a run of `seconds`. Returns each step with its time since the start.
pub fn stretch<S: Copy>(script: &[(u64, S)], seconds: u64) -> Vec<(Duration, S)> {
    let at = |at_s| Duration::from_millis(at_s * 1000 * seconds / SCRIPT_S);
    script
        .iter()
        .map(|(at_s, step)| (at(at_s), *step))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{SCRIPT, stretch};

    #[test]
    fn a_longer_run_stretches_every_step() {
        let script = stretch(&SCRIPT, 60);
        let times_s: Vec<u64> = script.iter().map(|(at, _)| at.as_secs()).collect();
        assert_eq!(times_s, [10, 14, 18, 28, 40, 52]);
    }
}
