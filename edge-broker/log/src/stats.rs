//! Counters of one store and the durations of its last syncs.

use crate::Durations;

/// The counters of a store since it was opened.
#[derive(Debug, Default)]
pub struct Stats {
    pub entry_bytes_written: u64,
    pub syncs: u64,
    /// The total duration of all syncs.
    pub sync_us: u64,
    pub poisoned_slices: u64,
    pub sync_times: Durations,
}

impl Stats {
    /// Runs a sync, and counts it with its duration.
    pub fn time_sync<T>(&mut self, disk: &impl crate::Disk, sync: impl FnOnce() -> T) -> T {
        let before_us = disk.now_us();
        let synced = sync();
        self.note_sync(disk.now_us() - before_us);
        synced
    }

    /// Notes a sync.
    pub fn note_sync(&mut self, us: u64) {
        self.syncs += 1;
        self.sync_us += us;
        self.sync_times.add(us);
    }
}
