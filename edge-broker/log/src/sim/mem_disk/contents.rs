//! The state of the simulated disk: its durable and pending data, and the faults to inject.
//!
//! It is protected by the lock in [`MemDisk`]. `power_cut` implements the effects of a power cut.

use std::collections::{BTreeMap, BTreeSet};

use super::MemDisk;
use super::{Faults, MemStats};
use crate::DiskError;

#[derive(Clone)]
pub struct Contents {
    pub rng: fastrand::Rng,
    /// Incremented at each restart, which invalidates older handles.
    pub generation: u64,
    /// How many operations are left before a scheduled crash.
    pub crash_in: Option<u64>,
    pub crashed: bool,
    pub now_ms: u64,
    pub capacity_bytes: u64,
    pub faults: Faults,
    pub fail_syncs: u32,
    pub fail_sync_nth: Option<u64>,
    /// How many more reads succeed, and how many fail after them.
    pub fail_reads: (u32, u32),
    /// Whether failing reads return `Denied` rather than an I/O error.
    pub denies: bool,
    pub read_only: bool,
    pub block_bytes: usize,
    pub written_bytes: u64,
    pub stats: MemStats,
    pub slices: BTreeMap<u64, SliceData>,
    pub files: BTreeMap<String, FileData>,
    pub quarantined: BTreeMap<String, SliceData>,
    /// Slices that were removed because their creation failed. A power cut may bring them back.
    pub ghosts: BTreeSet<u64>,
    /// Folders that are disks of their own.
    pub inner: BTreeMap<String, MemDisk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Durable,
    Pending,
    /// A sync of the value failed or lied. It can be read, but no later sync makes it durable.
    Orphan,
}

#[derive(Clone)]
pub struct Value {
    pub bytes: Vec<u8>,
    pub state: State,
    /// Whether a power cut or a test has corrupted the value.
    pub torn: bool,
}

#[derive(Clone, Default)]
pub struct SliceData {
    pub values: BTreeMap<(u64, u32), Value>,
    pub unsynced: BTreeSet<(u64, u32)>,
    /// Whether the slice's creation is durable.
    pub created: bool,
    /// Whether the slice was removed. A power cut may bring it back, unless `gone` is set.
    pub removed: bool,
    /// Whether the removal is durable. The slice still takes up space.
    pub gone: bool,
    /// The slice's path in quarantine, if it was moved there.
    pub aside: Option<String>,
    /// Whether removing or moving the slice fails.
    pub pinned: bool,
    /// Whether opening the slice fails.
    pub damaged: bool,
    /// Values that become unreadable, each with the number of reads that still succeed.
    pub spoiled: BTreeMap<(u64, u32), u32>,
    /// Whether all reads of the slice fail.
    pub unreadable: bool,
    /// Whether a write failed for lack of space. All further writes fail until a restart.
    pub full: bool,
    pub bytes: u64,
}

impl SliceData {
    /// Counts a read of a value, and returns whether it succeeds.
    pub fn reads(&mut self, key: (u64, u32)) -> bool {
        let left = self.spoiled.get_mut(&key);
        let is_spoiled = left.is_some_and(|left| {
            let exhausted = *left == 0;
            *left = left.saturating_sub(1);
            exhausted
        });
        !self.unreadable && !is_spoiled
    }

    /// Makes the pending values durable, or orphans them if `durable` is false.
    fn settle(&mut self, durable: bool) {
        let values = &mut self.values;
        self.unsynced.retain(|key| {
            let Some(value) = values.get_mut(key) else {
                return false;
            };
            if value.state == State::Pending {
                value.state = match durable {
                    true => State::Durable,
                    false => State::Orphan,
                };
            }
            value.state != State::Durable
        });
    }
}

#[derive(Clone, Default)]
pub struct FileData {
    pub durable: Option<Vec<u8>>,
    pub current: Option<Vec<u8>>,
    /// The current content replaced the durable one, and the folder was not synced yet.
    pub renamed: bool,
    pub pending: Vec<(usize, Vec<u8>)>,
    pub orphaned: Vec<(usize, Vec<u8>)>,
}

impl FileData {
    /// Makes the current content durable, as a sync of the folder does.
    pub fn make_durable(&mut self) {
        self.durable = self.current.clone();
        self.renamed = false;
    }
}

pub fn crashed() -> DiskError {
    DiskError::Io("the machine is down".into())
}

pub enum SyncOutcome {
    Works,
    Fails,
    Lies,
}

impl Contents {
    /// Starts an operation that changes the disk. A scheduled crash takes effect here.
    pub fn step(&mut self) -> Result<(), DiskError> {
        if self.read_only {
            return Err(DiskError::ReadOnly);
        }
        self.stats.operations += 1;
        if let Some(left) = &mut self.crash_in {
            if *left == 0 {
                self.crashed = true;
                return Err(crashed());
            }
            *left -= 1;
        }
        Ok(())
    }

    /// Starts a read, and fails it if a test has arranged that.
    pub fn may_read(&mut self) -> Result<(), DiskError> {
        match &mut self.fail_reads {
            (_, 0) => Ok(()),
            (0, _) if self.denies => Err(DiskError::Denied {
                what: "read denied".into(),
                remedy: "allow it".into(),
            }),
            (0, count) => {
                *count -= 1;
                Err(DiskError::Io("read failed".into()))
            }
            (after, _) => {
                *after -= 1;
                Ok(())
            }
        }
    }

    pub fn one_in(&mut self, n: u32) -> bool {
        n > 0 && self.rng.u32(..n) == 0
    }

    /// Whether this sync works, fails or lies.
    pub fn sync_outcome(&mut self) -> Result<SyncOutcome, DiskError> {
        self.step()?;
        self.stats.syncs += 1;
        let nth = self.fail_sync_nth == Some(0);
        self.fail_sync_nth = self.fail_sync_nth.and_then(|left| left.checked_sub(1));
        let counted = self.fail_syncs > 0;
        self.fail_syncs = self.fail_syncs.saturating_sub(1);
        if counted || nth || self.one_in(self.faults.sync_fails_one_in) {
            self.stats.syncs_failed += 1;
            return Ok(SyncOutcome::Fails);
        }
        if self.one_in(self.faults.sync_lies_one_in) {
            return Ok(SyncOutcome::Lies);
        }
        Ok(SyncOutcome::Works)
    }

    /// Syncs a slice. Its pending values become durable or orphaned, depending on the outcome.
    pub fn sync_slice(&mut self, number: u64) -> Result<SyncOutcome, DiskError> {
        let outcome = self.sync_outcome()?;
        let works = matches!(outcome, SyncOutcome::Works);
        let slice = self.slice(number)?;
        // A slice that ran out of space has not even passed its values to the disk.
        if !slice.full {
            slice.settle(works);
        }
        Ok(outcome)
    }

    /// Syncs the `slices` folder. This covers all changes to its entries, even one whose own sync
    /// failed, because the next change wrote the same block again.
    pub fn sync_slice_names(&mut self) -> Result<SyncOutcome, DiskError> {
        let outcome = self.sync_outcome()?;
        if matches!(outcome, SyncOutcome::Works) {
            self.ghosts.clear();
            let removed = self.slices.values_mut().filter(|slice| slice.removed);
            removed.for_each(|slice| slice.gone = true);
        }
        Ok(outcome)
    }

    pub fn bytes_used(&self) -> u64 {
        let slices = self.slices.values().chain(self.quarantined.values());
        let files = self.files.values().filter_map(|file| file.current.as_ref());
        slices.map(|slice| slice.bytes).sum::<u64>()
            + files.map(|bytes| bytes.len() as u64).sum::<u64>()
    }

    pub fn take_space(&mut self, bytes: u64) -> Result<(), DiskError> {
        if self.capacity_bytes != u64::MAX
            && self.bytes_used().saturating_add(bytes) > self.capacity_bytes
        {
            return Err(DiskError::Full);
        }
        self.written_bytes += bytes;
        Ok(())
    }

    pub fn slice(&mut self, number: u64) -> Result<&mut SliceData, DiskError> {
        match self.slices.get_mut(&number) {
            Some(slice) if !slice.removed => Ok(slice),
            _ => Err(DiskError::Io(format!("there is no slice {number}"))),
        }
    }

    pub fn file(&mut self, name: &str) -> Result<&mut FileData, DiskError> {
        match self.files.get_mut(name) {
            Some(file) if file.current.is_some() => Ok(file),
            _ => Err(DiskError::Io(format!("there is no file {name}"))),
        }
    }

    /// Removes a slice, or moves it to the path `aside`, without making that durable. Returns
    /// whether the slice existed.
    pub fn unlink_slice(&mut self, number: u64, aside: Option<&str>) -> Result<bool, DiskError> {
        self.step()?;
        let Some(slice) = self.slices.get_mut(&number) else {
            return Ok(false);
        };
        if slice.pinned {
            return Err(DiskError::Io(format!("slice {number} cannot be moved")));
        }
        slice.removed = true;
        slice.aside = aside.map(str::to_string);
        Ok(true)
    }

    /// Removes a slice so that no power cut brings it back.
    pub fn forget_slice(&mut self, number: u64) {
        if let Some(mut slice) = self.slices.remove(&number)
            && let Some(name) = slice.aside.take()
        {
            self.quarantined.insert(name, slice);
        }
        self.files.retain(|name, _| slice_of(name) != Some(number));
    }

    /// Whether the folder that a file is in exists.
    pub fn has_folder_of(&self, name: &str) -> bool {
        slice_of(name).is_none_or(|number| self.slices.get(&number).is_some_and(|s| !s.removed))
    }
}

/// The slice in whose folder a file is.
pub fn slice_of(name: &str) -> Option<u64> {
    name.strip_prefix("slices/")?
        .split('/')
        .next()?
        .parse()
        .ok()
}

pub fn overwrite(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if content.len() < offset + bytes.len() {
        content.resize(offset + bytes.len(), 0);
    }
    content[offset..offset + bytes.len()].copy_from_slice(bytes);
}
