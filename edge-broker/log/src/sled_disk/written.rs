//! Counts the bytes that the device gets because of this process.
//!
//! The kernel has two counters, and neither is enough. That of the process counts the pages that
//! it makes dirty, so it lacks the filesystem's journal, and it takes a page of 16 KiB as written
//! when only one block of it is. That of the device is exact, but includes other programs. This
//! file reads both, and [`share`] decides how much of the device's count is ours.

mod share;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use self::share::{Reading, Share};

/// The least time between two readings, which would otherwise add two system calls to each commit.
const READ_INTERVAL_MS: u64 = 250;

/// The unit of a device's `stat`, whatever the size of its real sectors.
const SECTOR_BYTES: u64 = 512;

/// This counter covers the whole process, as the kernel's counter of dirty pages does.
static METADATA_SYNCS: AtomicU32 = AtomicU32::new(0);

/// Counts a sync of a folder, or of a file that has grown. It commits the filesystem's journal.
pub fn note_metadata_sync() {
    METADATA_SYNCS.fetch_add(1, Ordering::Relaxed);
}

/// Counts the bytes that this process has caused on the device since the counter was created.
pub struct DeviceCounter {
    kernel: Kernel,
    share: Mutex<Share>,
}

impl DeviceCounter {
    /// Counts for the device that holds this folder.
    pub fn new(dir: &Path) -> DeviceCounter {
        let device = fs::metadata(dir).and_then(|found| {
            let major = rustix::fs::major(found.dev());
            let minor = rustix::fs::minor(found.dev());
            File::open(format!("/sys/dev/block/{major}:{minor}/stat"))
        });
        let kernel = Kernel {
            process: File::open("/proc/self/io").ok(),
            device: device.ok(),
            opened: Instant::now(),
        };
        DeviceCounter {
            share: Mutex::new(Share::new(kernel.read(0))),
            kernel,
        }
    }

    /// The count. It never falls, and rises in steps that may cover many commits.
    pub fn bytes(&self) -> u64 {
        let mut share = self.share.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ms = self.kernel.opened.elapsed().as_millis() as u64;
        // Read every time during the first interval, so that start-up writes show at once.
        if now_ms < READ_INTERVAL_MS || now_ms >= share.read_at_ms() + READ_INTERVAL_MS {
            share.add(self.kernel.read(now_ms));
        }
        share.bytes()
    }
}

struct Kernel {
    /// `/proc/self/io`, which some kernels are built without.
    process: Option<File>,
    /// The device's `stat` file. It is missing on btrfs, overlay and network filesystems, and in
    /// containers that hide `/sys`.
    device: Option<File>,
    opened: Instant,
}

impl Kernel {
    fn read(&self, at_ms: u64) -> Reading {
        let sectors = number_in(self.device.as_ref(), "", 6);
        Reading {
            at_ms,
            device_bytes: sectors.map(|sectors| sectors.saturating_mul(SECTOR_BYTES)),
            dirtied_bytes: number_in(self.process.as_ref(), "\nwrite_bytes:", 0),
            metadata_syncs: METADATA_SYNCS.load(Ordering::Relaxed),
        }
    }
}

/// Parses the whitespace-separated number at `position`, counted from 0, after `label` in the file.
fn number_in(file: Option<&File>, label: &str, position: usize) -> Option<u64> {
    let mut bytes = [0; 512];
    let len = file?.read_at(&mut bytes, 0).ok()?;
    let (_, rest) = std::str::from_utf8(&bytes[..len]).ok()?.split_once(label)?;
    rest.split_ascii_whitespace().nth(position)?.parse().ok()
}
