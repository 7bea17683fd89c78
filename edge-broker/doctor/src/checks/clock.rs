//! Checks the wall clock by the same criteria as the gateway.

use edge_site::ClockTrust;
use host::machine;
use host::units::show_time;

use crate::line::Line;

const CHECK: &str = "clock";
const FIX: &str = "let the machine reach a time server (UDP port 123), and switch its time service \
                   on: sudo timedatectl set-ntp true";

/// Checks the clock of this process.
pub fn check() -> Line {
    let now_ms = base::wall_ms();
    judge(
        now_ms,
        machine::clock_trust(now_ms),
        machine::clock_synced(),
    )
}

fn judge(now_ms: i64, trust: ClockTrust, is_synced: Option<bool>) -> Line {
    let time = show_time(now_ms);
    match (trust, is_synced) {
        (ClockTrust::Unset, _) => Line::fail(
            CHECK,
            format!("the clock is not set: it shows {time}, so TLS to servers can fail"),
            FIX,
        ),
        (ClockTrust::Unsynced, _) => {
            let detail = format!("it shows {time}, which no time server has confirmed");
            Line::warn(CHECK, detail, FIX)
        }
        (_, Some(true)) => Line::ok(CHECK, format!("{time}, from a time server")),
        _ => Line::ok(CHECK, format!("{time}; no time service detected")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, Ok, Warn};

    #[test]
    fn a_container_without_a_time_service_passes() {
        let outcome = |trust, is_synced| judge(0, trust, is_synced).outcome;
        assert_eq!(outcome(ClockTrust::Right, None), Ok);
        assert_eq!(outcome(ClockTrust::Unsynced, Some(false)), Warn);
        assert_eq!(outcome(ClockTrust::Unset, None), Fail);
    }
}
