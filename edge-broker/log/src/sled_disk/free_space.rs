//! Measures the free space of a filesystem, which may keep a reserve of blocks for root.
//!
//! ```text
//! f_bfree    │ reserve for root │ f_bavail │
//! overdrawn  │ f_bfree │ missing│             f_bavail is 0, however much is missing
//! ```
//! No call tells the size of the reserve. It shows as the difference of the two figures, but only
//! while it is whole.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Stands for a reserve that was never seen whole.
const UNKNOWN: u64 = u64::MAX;

/// The free space of one filesystem.
#[derive(Debug)]
pub struct FreeSpace {
    reserve_bytes: AtomicU64,
}

impl FreeSpace {
    pub fn new() -> FreeSpace {
        FreeSpace {
            reserve_bytes: UNKNOWN.into(),
        }
    }

    /// The bytes that every user may take, and those that are missing from root's reserve.
    pub fn measure(&self, dir: &Path) -> (u64, u64) {
        let Ok(stat) = rustix::fs::statvfs(dir) else {
            return (u64::MAX, 0);
        };
        let blocks = [stat.f_blocks, stat.f_bfree, stat.f_bavail];
        let [total, free, available] = blocks.map(|count| count * stat.f_frsize);
        if available > 0 {
            let reserve = free.saturating_sub(available);
            self.reserve_bytes.store(reserve, Ordering::Relaxed);
            return (available, 0);
        }
        let reserve = match self.reserve_bytes.load(Ordering::Relaxed) {
            UNKNOWN => usual_reserve(total, free),
            seen => seen,
        };
        (0, reserve.saturating_sub(free))
    }
}

/// Estimates the reserve of a filesystem that was full at the start. ext4 keeps 5 % of its blocks
/// for root, and 2 % or at most 16 MiB for itself. `total` lacks the blocks of its metadata.
fn usual_reserve(total: u64, free: u64) -> u64 {
    if free == 0 {
        // ext4 never hands out its own part, so this filesystem has no such reserve.
        return 0;
    }
    total / 19 + (total / 50).min(16 << 20)
}
