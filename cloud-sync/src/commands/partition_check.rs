//! Decides when to count the partitions of the commands' topic. Does no I/O.
//!
//! Only the first partition is read, so commands in an added one would otherwise go unnoticed.

use std::time::{Duration, Instant};

/// The time between two checks while no command arrives.
const IDLE_INTERVAL: Duration = Duration::from_secs(900);
/// The time between two checks while commands arrive. Together with the wait of one fetch, it is
/// less than a minute.
const BUSY_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct PartitionCheck {
    checked_at: Instant,
    interval: Duration,
}

impl PartitionCheck {
    /// Begins at a time at which the partitions were counted.
    pub fn new(now: Instant) -> Self {
        Self {
            checked_at: now,
            interval: IDLE_INTERVAL,
        }
    }

    /// Notes that a command was fetched. Its sender may have put others into another partition.
    pub fn handle_command(&mut self) {
        self.interval = BUSY_INTERVAL;
    }

    /// Returns whether the caller has to count the partitions now.
    pub fn poll_due(&mut self, now: Instant) -> bool {
        let is_due = now - self.checked_at >= self.interval;
        if is_due {
            *self = Self::new(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of half an hour at which a check is due.
    fn checks(commands_at: &[u64]) -> Vec<u64> {
        let start = Instant::now();
        let mut check = PartitionCheck::new(start);
        let is_due = |second: &u64| {
            if commands_at.contains(second) {
                check.handle_command();
            }
            check.poll_due(start + Duration::from_secs(*second))
        };
        (0..=1800).filter(is_due).collect()
    }

    #[test]
    fn only_commands_bring_a_check_forward_and_a_burst_shares_one() {
        assert_eq!(checks(&[]), [900, 1800]);
        assert_eq!(checks(&[100, 101, 102, 110]), [100, 130, 1030]);
    }
}
