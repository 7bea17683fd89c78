//! An in-memory disk that injects faults from a seed: lost, torn and reordered writes, and syncs
//! that falsely report success.
//!
//! ```text
//! put, write_at ──> pending ── sync ──> durable
//!                      │
//!                 power_cut: each pending value for itself lost, whole, torn at 512 or 4,096
//!                            bytes, or garbage; unsynced creations, renames and removals
//!                            happened or did not
//! ```
//! As on Linux, data covered by a failed sync can still be read, but no later sync makes it
//! durable. A lying sync returns `Ok` and persists nothing. The same seed and the same calls give
//! the same disk. No clock, file or thread is used, and time passes only through `advance_ms`.
//!
//! This module has the controls for tests. The disk's contents and the effects of a power cut are
//! in its submodules. The simulations in this crate and in edge-site use it.

mod closed;
mod contents;
mod disk;
mod power_cut;
mod slice;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use closed::MemClosed;
use contents::{Contents, crashed};
pub use slice::MemSlice;

use crate::DiskError;

/// Random faults, in addition to those that a test injects directly.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// On average, one in this many syncs fails with EIO. 0 means never.
    pub sync_fails_one_in: u32,
    /// On average, one in this many syncs returns `Ok` but persists nothing. 0 means never.
    pub sync_lies_one_in: u32,
    /// On average, one in this many reads of a value fails with EIO. 0 means never.
    pub read_fails_one_in: u32,
}

/// Event counters of a disk, with which tests check that an event happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemStats {
    /// Operations that change the disk.
    pub operations: u64,
    /// Syncs asked for.
    pub syncs: u64,
    /// Syncs that failed.
    pub syncs_failed: u64,
    /// Power cuts.
    pub power_cuts: u64,
    /// Full scans of closed slices.
    pub looked_through: u64,
}

/// A disk in memory. Clones are the same disk.
#[derive(Clone)]
pub struct MemDisk {
    contents: Arc<Mutex<Contents>>,
    generation: u64,
}

impl MemDisk {
    /// An empty disk of unlimited size.
    pub fn new(seed: u64) -> MemDisk {
        let contents = Contents {
            rng: fastrand::Rng::with_seed(seed),
            generation: 0,
            crash_in: None,
            crashed: false,
            now_ms: 0,
            capacity_bytes: u64::MAX,
            faults: Faults::default(),
            fail_syncs: 0,
            fail_sync_nth: None,
            fail_reads: (0, 0),
            denies: false,
            read_only: false,
            block_bytes: 4096,
            written_bytes: 0,
            stats: MemStats::default(),
            slices: BTreeMap::new(),
            files: BTreeMap::new(),
            quarantined: BTreeMap::new(),
            ghosts: BTreeSet::new(),
            inner: BTreeMap::new(),
        };
        MemDisk {
            contents: Arc::new(Mutex::new(contents)),
            generation: 0,
        }
    }

    /// Simulates a power cut. The seed decides whether unsynced data survives, or is lost, torn or
    /// garbled. Existing handles fail from now on, so use the returned one.
    #[must_use]
    pub fn power_cut(&self) -> MemDisk {
        let mut contents = self.lock();
        contents.power_cut();
        for inner in contents.inner.values_mut() {
            *inner = inner.power_cut();
        }
        drop(contents);
        self.restarted()
    }

    /// Simulates killing and restarting the process. All written data survives, synced or not.
    /// Existing handles fail from now on, so use the returned one.
    #[must_use]
    pub fn restarted(&self) -> MemDisk {
        let mut contents = self.lock();
        contents.generation += 1;
        contents.crashed = false;
        contents.crash_in = None;
        contents
            .slices
            .values_mut()
            .for_each(|slice| slice.full = false);
        for inner in contents.inner.values_mut() {
            *inner = inner.restarted();
        }
        MemDisk {
            contents: Arc::clone(&self.contents),
            generation: contents.generation,
        }
    }

    /// Returns an independent copy of the disk, like an image made with `dd`.
    #[must_use]
    pub fn image(&self) -> MemDisk {
        let mut contents = self.lock().clone();
        let inner = contents.inner.values_mut();
        inner.for_each(|inner| *inner = inner.image());
        MemDisk {
            contents: Arc::new(Mutex::new(contents)),
            generation: self.generation,
        }
    }

    /// Advances the disk's clock.
    pub fn advance_ms(&self, ms: u64) {
        let mut contents = self.lock();
        contents.now_ms += ms;
        contents
            .inner
            .values()
            .for_each(|inner| inner.advance_ms(ms));
    }

    /// Lets `operations` more operations succeed. After that everything fails, until a power cut or
    /// restart.
    pub fn crash_after(&self, operations: u64) {
        self.lock().crash_in = Some(operations);
    }

    /// Whether the crash scheduled by [`crash_after`](MemDisk::crash_after) has happened.
    pub fn is_crashed(&self) -> bool {
        self.lock().crashed
    }

    /// Makes the next `count` syncs fail.
    pub fn fail_syncs(&self, count: u32) {
        self.lock().fail_syncs = count;
    }

    /// The n-th sync from now fails, 1 being the next; 0 = none.
    pub fn fail_sync_nth(&self, nth: u64) {
        self.lock().fail_sync_nth = nth.checked_sub(1);
    }

    /// Lets `after` reads of plain files and closed slices succeed, then fails the next `count`.
    pub fn fail_reads(&self, after: u32, count: u32) {
        let mut contents = self.lock();
        contents.fail_reads = (after, count);
        contents.denies = false;
    }

    /// Lets `after` reads of plain files and closed slices succeed, then denies all further ones,
    /// as if the files belonged to another user.
    pub fn deny_reads(&self, after: u32) {
        let mut contents = self.lock();
        contents.fail_reads = (after, u32::MAX);
        contents.denies = true;
    }

    /// Makes the filesystem read-only, or writable again.
    pub fn set_read_only(&self, read_only: bool) {
        self.lock().read_only = read_only;
    }

    /// Sets the page size, to simulate a different kernel.
    pub fn set_block_bytes(&self, bytes: usize) {
        self.lock().block_bytes = bytes;
    }

    /// Sets the rates of random faults.
    pub fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Sets the size of the disk; it may become smaller than what is on it.
    pub fn set_capacity_bytes(&self, bytes: u64) {
        self.lock().capacity_bytes = bytes;
    }

    /// Flips a byte of a stored value, chosen by the seed; false when the slice has none.
    pub fn corrupt_value(&self, number: u64) -> bool {
        let mut contents = self.lock();
        let mut rng = contents.rng.clone();
        let Some(slice) = contents.slices.get_mut(&number) else {
            return false;
        };
        if slice.values.is_empty() {
            return false;
        }
        let nth = rng.usize(..slice.values.len());
        if let Some(value) = slice.values.values_mut().nth(nth) {
            let at = rng.usize(..value.bytes.len());
            value.bytes[at] ^= 1 << rng.u8(..8);
            value.torn = true;
        }
        contents.rng = rng;
        true
    }

    /// Makes the `nth` value of a slice (counted from 0) unreadable after `reads` more reads.
    /// Returns `false` if there is no such value.
    pub fn spoil_value(&self, number: u64, nth: usize, reads: u32) -> bool {
        let mut contents = self.lock();
        let slice = contents.slices.get_mut(&number);
        slice.is_some_and(|slice| {
            let key = slice.values.keys().nth(nth).copied();
            slice.spoiled.extend(key.map(|key| (key, reads)));
            key.is_some()
        })
    }

    /// Makes a whole slice unreadable, or readable again.
    pub fn set_unreadable(&self, number: u64, unreadable: bool) {
        if let Some(slice) = self.lock().slices.get_mut(&number) {
            slice.unreadable = unreadable;
        }
    }

    /// Sets whether attempts to remove or quarantine a slice fail.
    pub fn pin_slice(&self, number: u64, pinned: bool) {
        if let Some(slice) = self.lock().slices.get_mut(&number) {
            slice.pinned = pinned;
        }
    }

    /// Removes a plain file, or damages it when `flip` is set; false when there is none.
    pub fn damage_file(&self, name: &str, flip: bool) -> bool {
        let mut contents = self.lock();
        let mut rng = contents.rng.clone();
        let found = match contents
            .files
            .get_mut(name)
            .and_then(|file| file.current.as_mut())
        {
            Some(bytes) if flip && !bytes.is_empty() => {
                let at = rng.usize(..bytes.len());
                bytes[at] ^= 1 << rng.u8(..8);
                true
            }
            Some(_) => contents.files.remove(name).is_some(),
            None => false,
        };
        contents.rng = rng;
        if let Some(file) = contents.files.get_mut(name) {
            file.durable = file.current.clone();
        }
        found
    }

    /// The counts so far.
    pub fn stats(&self) -> MemStats {
        self.lock().stats
    }

    /// Numbers of the slices that exist.
    pub fn slices(&self) -> Vec<u64> {
        let contents = self.lock();
        contents
            .slices
            .iter()
            .filter(|(_, s)| !s.removed)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Slices in quarantine.
    pub fn quarantined(&self) -> usize {
        self.lock().quarantined.len()
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the contents. Fails if the disk has crashed, or if this handle predates a restart.
    fn live(&self) -> Result<MutexGuard<'_, Contents>, DiskError> {
        let contents = self.lock();
        if contents.crashed || contents.generation != self.generation {
            return Err(crashed());
        }
        Ok(contents)
    }
}
