//! The configuration of one store, which the embedding program supplies.

/// Limits and sizes of one store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// A slice is closed once it holds this much.
    pub slice_bytes: u64,
    /// How many older slices may be open for reading at once.
    pub slices_open_max: usize,
    /// The size of sled's cache for the slice being written.
    pub cache_bytes: u64,
    /// The newest slices up to this size stay whole for raft.
    pub raft_window_bytes: u64,
    /// The limit on the total size of the store's files.
    pub bytes_max: u64,
    /// The free space that the store leaves on the filesystem for other programs.
    pub free_bytes_min: u64,
    /// Whether a small store may use a part of `free_bytes_min`.
    pub may_use_reserve: bool,
    /// The size of a file that is deleted when the filesystem is full. 0 means no such file.
    pub ballast_bytes: u64,
    /// How many keys compaction tracks at a time. Each takes 29 bytes of memory while it runs. With
    /// more keys, it scans the log several times.
    pub compaction_keys_max: usize,
}

impl StoreConfig {
    /// Returns the free space below which more is reclaimed. Reclaiming starts before the last byte
    /// is used, so that appends need not wait for it.
    pub fn wanted_bytes(&self) -> u64 {
        (2 * self.slice_bytes).min(self.bytes_max / 8)
    }
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            slice_bytes: 16 << 20,
            slices_open_max: 4,
            cache_bytes: 4 << 20,
            raft_window_bytes: 64 << 20,
            bytes_max: 8 << 30,
            free_bytes_min: 512 << 20,
            may_use_reserve: false,
            ballast_bytes: 32 << 20,
            compaction_keys_max: 56 << 10,
        }
    }
}
