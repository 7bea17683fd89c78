//! Decides how much of a device's writes this process has caused. It reads no file and no clock.
//!
//! The writes between two readings are estimated from this process's dirty pages and syncs. If
//! those can explain the device's count, that count is used, and also calibrates the estimate for
//! this machine. If the device's count is higher, another program has written too, and the
//! calibrated estimate is used. Other programs therefore cannot use up the write budget.

/// The usual cost of a commit of ext4's journal: a descriptor, one or two blocks, and an end.
const METADATA_BYTES: f64 = 14_336.0;

/// The highest mean cost of such a commit that still counts as ours.
const METADATA_BYTES_MAX: f64 = 32_768.0;

/// The most that a dirty byte can cost and still count as ours.
const DATA_FACTOR_MAX: f64 = 1.15;

/// The interval at which ext4 commits changed file times by itself.
const METADATA_INTERVAL_MS: f64 = 5000.0;

/// The most that the filesystem may still write for us after a reading, beside dirty pages.
const LATE_BYTES_MAX: f64 = 65_536.0;

/// The decay factor applied to earlier readings in the calibration.
const DECAY: f64 = 0.95;

/// The counters at one moment. Those that the kernel does not show are `None`.
#[derive(Clone, Copy, Default)]
pub struct Reading {
    pub at_ms: u64,
    /// Bytes that all programs have written to the device.
    pub device_bytes: Option<u64>,
    /// Bytes of the pages that this process has made dirty.
    pub dirtied_bytes: Option<u64>,
    pub metadata_syncs: u32,
}

/// Our part of the device's writes.
pub struct Share {
    last: Reading,
    bytes: u64,
    dirtied_at_ms: u64,
    /// Bytes that our earlier writes may still cause.
    late_bytes: f64,
    /// Sums over the recent readings without another writer. Their ratio corrects the estimate.
    measured: f64,
    estimated: f64,
}

impl Share {
    pub fn new(first: Reading) -> Share {
        Share {
            last: first,
            bytes: 0,
            dirtied_at_ms: first.at_ms,
            late_bytes: 0.0,
            measured: METADATA_BYTES,
            estimated: METADATA_BYTES,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn read_at_ms(&self) -> u64 {
        self.last.at_ms
    }

    /// Adds this process's share of the writes since the last reading.
    pub fn add(&mut self, now: Reading) {
        let last = std::mem::replace(&mut self.last, now);
        let device = increase(last.device_bytes, now.device_bytes);
        let Some(dirtied) = increase(last.dirtied_bytes, now.dirtied_bytes) else {
            self.bytes += device.unwrap_or(0.0) as u64;
            return;
        };
        let mut commits = 0.0;
        if dirtied > 0.0 {
            let pause_ms = now.at_ms - std::mem::replace(&mut self.dirtied_at_ms, now.at_ms);
            let syncs = now.metadata_syncs.wrapping_sub(last.metadata_syncs);
            commits = f64::from(syncs) + (pause_ms as f64 / METADATA_INTERVAL_MS).min(1.0);
        }
        let estimate = dirtied + commits * METADATA_BYTES;
        let ours_max = dirtied * DATA_FACTOR_MAX + commits * METADATA_BYTES_MAX + self.late_bytes;
        let mut late_max = self.late_bytes.min(LATE_BYTES_MAX);
        let ours = match device {
            Some(device) if device <= ours_max => {
                // Idle intervals must not decay the calibration.
                let decay = if dirtied > 0.0 { DECAY } else { 1.0 };
                self.measured = self.measured * decay + device;
                self.estimated = self.estimated * decay + estimate;
                // The allowance is renewed only here. Otherwise another program's steady writes
                // would sometimes be counted as ours.
                late_max = LATE_BYTES_MAX;
                device
            }
            _ => (estimate * self.measured / self.estimated).min(ours_max),
        };
        let unwritten = (dirtied - ours).max(0.0);
        self.late_bytes = (ours_max - ours).min(unwritten + late_max);
        self.bytes += ours as u64;
    }
}

/// Returns the increase of a counter. The increase is unknown if the counter has wrapped, as a
/// device's does after 2 TiB on a 32-bit kernel.
fn increase(before: Option<u64>, now: Option<u64>) -> Option<f64> {
    Some(now?.checked_sub(before?)? as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writes of one second: dirtied bytes, metadata syncs, and their cost at the device.
    type Second = (u64, u32, u64);

    const IN_PLACE: Second = (409_600, 0, 412_000);
    const APPENDS: Second = (480_000, 100, 1_860_000);
    const QUIET: Second = (4096, 0, 6500);
    const WITHOUT_JOURNAL: Second = (480_000, 100, 890_000);
    const LARGE_PAGES: Second = (1_638_400, 0, 412_000);
    const FLOOD: Second = (50_000_000, 300, 55_000_000);

    /// Simulates an hour. `device` computes the device's counter from the current second and our
    /// bytes so far.
    #[track_caller]
    fn assert_counted(load: Second, device: impl Fn(u64, u64) -> Option<u64>) {
        let (dirtied, syncs, cost) = load;
        let reading = |second| Reading {
            at_ms: second * 1000,
            device_bytes: device(second, second * cost),
            dirtied_bytes: Some(second * dirtied),
            metadata_syncs: (second as u32 * syncs).wrapping_sub(1000),
        };
        let mut share = Share::new(reading(0));
        (1..=3600).for_each(|second| share.add(reading(second)));
        let (counted, real) = (share.bytes(), 3600 * cost);
        assert!(
            counted.abs_diff(real) <= real / 4,
            "{load:?}: {counted} of {real}"
        );
    }

    #[test]
    fn the_cost_on_this_machine_is_learnt_and_kept_while_another_program_writes() {
        for load in [
            IN_PLACE,
            APPENDS,
            QUIET,
            WITHOUT_JOURNAL,
            LARGE_PAGES,
            FLOOD,
        ] {
            assert_counted(load, |_, ours| Some(ours));
            assert_counted(load, |second, ours| Some(ours + second / 30 * 90_000_000));
            assert_counted(load, |second, ours| {
                Some(ours + second.saturating_sub(60) * 90_000_000)
            });
        }
    }

    #[test]
    fn the_estimate_serves_if_the_device_is_hidden_or_never_ours_alone() {
        for load in [IN_PLACE, APPENDS, QUIET, FLOOD, (0, 0, 0), (0, 100, 0)] {
            assert_counted(load, |_, _| None);
            assert_counted(load, |second, ours| Some(3 * ours + second * 4096));
        }
    }

    #[test]
    fn a_wrapped_or_lagging_counter_is_not_mistaken_for_another_writer() {
        assert_counted(APPENDS, |_, ours| Some(ours % 10_000_000));
        assert_counted(IN_PLACE, |second, _| Some(second / 2 * 2 * IN_PLACE.2));
    }

    #[test]
    fn the_device_counter_is_used_without_a_process_counter() {
        let reading = |bytes| Reading {
            device_bytes: Some(bytes),
            ..Reading::default()
        };
        let mut share = Share::new(reading(1000));
        share.add(reading(5000));
        assert_eq!(share.bytes(), 4000);
    }
}
