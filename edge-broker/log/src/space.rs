//! Tracks free space against the store's own limit and the filesystem's, and manages the ballast
//! file.
//!
//! ```text
//! bytes_max ── reserve (one rewrite, checkpoints, control entries) ── append_bytes_left ── used
//! ```
//! The site stops accepting appends when `append_bytes_left` is 0. Entries that it has already
//! proposed may use the reserve, so that the entries which free space can still be written. A
//! leader may even write beyond the reserve (`Store::enforce_limit`).
//!
//! The ballast is a file that is deleted when the filesystem itself is full, and recreated once
//! there is space.

mod shortage;

use self::shortage::{Fill, Tracker};
use crate::pause::Pause;
use crate::{Disk, DiskError, Shortage, StoreConfig};

const BALLAST: &str = "ballast";

/// The limits and the counted use of the disk.
#[derive(Debug)]
pub struct DiskSpace {
    bytes_max: u64,
    reserve_bytes: u64,
    wanted_bytes: u64,
    free_bytes_min: u64,
    ballast_bytes: u64,
    /// Size of the ballast file. 0 means that there is none.
    ballast_file_bytes: u64,
    /// The back-off after creating the ballast failed although there was space.
    ballast_pause: Pause,
    used_bytes: u64,
    free_bytes: u64,
    /// See [`Disk::overdrawn_bytes`].
    overdrawn_bytes: u64,
    /// Set when the filesystem reports that it is full, until there is space again.
    full: bool,
    shortage: Tracker,
}

impl DiskSpace {
    /// Reads the free space, and creates the ballast if it fits.
    pub fn new<D: Disk>(disk: &D, config: &StoreConfig) -> DiskSpace {
        let mut space = DiskSpace {
            bytes_max: 0,
            reserve_bytes: 0,
            wanted_bytes: 0,
            free_bytes_min: config.free_bytes_min,
            ballast_bytes: config.ballast_bytes,
            ballast_file_bytes: disk.file_bytes(BALLAST),
            ballast_pause: Pause::default(),
            used_bytes: 0,
            free_bytes: 0,
            overdrawn_bytes: 0,
            full: false,
            shortage: Tracker::load(disk, config),
        };
        space.set_limit(config);
        if space.ballast_bytes == 0 && space.has_ballast() {
            space.drop_ballast(disk);
        }
        space.refresh(disk);
        space
    }

    /// Takes the store's own limit from its settings.
    pub fn set_limit(&mut self, config: &StoreConfig) {
        self.bytes_max = config.bytes_max;
        self.reserve_bytes = config.reserve_bytes();
        self.wanted_bytes = config.wanted_bytes();
    }

    /// Sets whether appends may use the space that the store frees during a shortage.
    pub fn allow_reuse(&mut self, may_reuse: bool) {
        self.shortage.allow_reuse(may_reuse);
        self.check_relief();
        self.check_shortage();
    }

    /// See [`DiskSpace::allow_reuse`].
    pub fn may_reuse(&self) -> bool {
        self.shortage.may_reuse()
    }

    /// The current shortage, if the store may reuse space.
    pub fn shortage(&self) -> Option<Shortage> {
        self.shortage.current(self.fill())
    }

    /// The size at which a slice is closed, which is smaller for a small log in a shortage.
    pub fn slice_bytes(&self) -> u64 {
        self.shortage.slice_bytes(self.fill())
    }

    /// The bytes that the store has to free before the filesystem lets it append again.
    pub fn debt_bytes(&self) -> u64 {
        let wanted_bytes = self.free_bytes_min + self.overdrawn_bytes;
        let until_spare = wanted_bytes.saturating_sub(self.free_bytes);
        let until_reuse = self.shortage.debt_bytes(self.fill(), self.overdrawn_bytes);
        until_spare.min(until_reuse.unwrap_or(u64::MAX))
    }

    fn fill(&self) -> Fill {
        Fill {
            used_bytes: self.used_bytes,
            free_bytes: self.free_bytes,
        }
    }

    /// Whether the shortage's file is up to date.
    pub fn is_shortage_saved(&self) -> bool {
        self.shortage.is_saved()
    }

    /// Brings the shortage's file up to date.
    pub fn save_shortage<D: Disk>(&mut self, disk: &D) -> Result<(), DiskError> {
        self.shortage.save(disk)
    }

    /// Begins a shortage if the filesystem has nothing to spare.
    fn check_shortage(&mut self) {
        if self.full || self.spare_bytes() < FILE_BYTES_PER_BYTE {
            self.shortage.handle_short(self.fill());
        }
    }

    /// Ends the shortage if other programs have made space. No job may be running, because the
    /// space that it frees would count as theirs.
    pub fn check_relief(&mut self) {
        if !self.full {
            let (used_bytes, spare_bytes) = (self.used_bytes, self.spare_bytes());
            (self.shortage).end_if_relieved(used_bytes, spare_bytes, self.wanted_bytes);
        }
    }

    /// The free space beyond what is left for other programs.
    fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.free_bytes_min)
    }

    fn reusable_bytes(&self) -> u64 {
        self.shortage.usable_bytes(self.fill())
    }

    /// Removes the ballast once it is no longer configured.
    fn drop_ballast<D: Disk>(&mut self, disk: &D) {
        match disk.remove_file(BALLAST) {
            Ok(()) => self.ballast_file_bytes = 0,
            Err(error) => log::warn!(
                "the file ballast in the data folder is of no use any more and cannot be removed, \
                 delete it: {error}"
            ),
        }
    }

    /// Reads the filesystem's free space, and recreates the ballast if twice its size is free.
    pub fn refresh<D: Disk>(&mut self, disk: &D) {
        self.free_bytes = disk.free_bytes();
        self.overdrawn_bytes = 0;
        if self.free_bytes == 0 {
            if self.may_reuse() {
                // The ballast goes before any message. A write need not fail first, as root's
                // does not.
                self.release_ballast(disk);
                self.free_bytes = disk.free_bytes();
            }
            self.overdrawn_bytes = disk.overdrawn_bytes();
        }
        let spare = self.spare_bytes();
        if self.ballast_bytes > 0 && !self.has_ballast() && spare > 2 * self.ballast_bytes {
            self.create_ballast(disk);
        }
        if self.full && spare > 2 * self.ballast_bytes {
            self.full = false;
        }
        self.check_shortage();
    }

    fn create_ballast<D: Disk>(&mut self, disk: &D) {
        let now_ms = disk.now_ms();
        if !self.ballast_pause.is_over(now_ms) {
            return;
        }
        match disk.allocate_file(BALLAST, self.ballast_bytes) {
            Ok(()) => {
                self.ballast_file_bytes = self.ballast_bytes;
                self.ballast_pause.worked();
            }
            Err(error) => {
                let wait_ms = self.ballast_pause.failed(now_ms);
                log::warn!(
                    "cannot reserve space for the time when the disk is full; free some space, and \
                     the gateway tries again in {wait_ms} ms: {error}"
                );
            }
        }
    }

    /// Sets the total size of the store's files.
    pub fn set_used(&mut self, bytes: u64) {
        self.used_bytes = bytes;
    }

    /// Records that a file grew by `bytes`.
    pub fn grow(&mut self, bytes: u64) {
        self.used_bytes += bytes;
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
        self.check_shortage();
    }

    /// Records that the filesystem is full, and deletes the ballast so that opening, checkpoints
    /// and retention can still work.
    pub fn give_up_ballast<D: Disk>(&mut self, disk: &D) {
        self.full = true;
        self.check_shortage();
        self.release_ballast(disk);
    }

    fn release_ballast<D: Disk>(&mut self, disk: &D) {
        if self.has_ballast() && disk.remove_file(BALLAST).is_ok() {
            log::warn!(
                "the filesystem is full, free space on it (df -h); the gateway gave up its reserve \
                 of {} bytes, so that it can go on",
                self.ballast_file_bytes
            );
            self.ballast_file_bytes = 0;
        }
    }

    /// Returns the reason for refusing `bytes` more, if they do not fit even with the reserve.
    pub fn refuses(&self, bytes: u64) -> Option<String> {
        (self.used_bytes + bytes > self.bytes_max)
            .then(|| format!("{} of {} bytes are used", self.used_bytes, self.bytes_max))
    }

    /// Bytes that may still be appended.
    pub fn append_bytes_left(&self) -> u64 {
        let spare = if self.full { 0 } else { self.spare_bytes() };
        let usable = spare.max(self.reusable_bytes());
        self.own_bytes_left().min(usable / FILE_BYTES_PER_BYTE)
    }

    /// Like `append_bytes_left`, but by the store's own limit alone.
    pub fn own_bytes_left(&self) -> u64 {
        appendable_bytes(self.bytes_max, self.reserve_bytes + self.used_bytes)
    }

    /// Returns how much of the store's limit its files use.
    pub fn bytes_used(&self) -> u64 {
        self.used_bytes
    }

    /// Whether the filesystem is below its minimum of free space, or has reported that it is full,
    /// and the store has no space of its own to reuse.
    pub fn filesystem_full(&self) -> bool {
        (self.full || self.spare_bytes() == 0) && self.reusable_bytes() < FILE_BYTES_PER_BYTE
    }

    /// Whether the filesystem is full, or takes appends only because the store frees space.
    pub fn is_filesystem_short(&self) -> bool {
        self.filesystem_full() || self.shortage().is_some()
    }

    /// Whether the ballast file exists.
    pub fn has_ballast(&self) -> bool {
        self.ballast_file_bytes > 0
    }

    /// Bytes the ballast takes now.
    pub fn ballast_file_bytes(&self) -> u64 {
        self.ballast_file_bytes
    }
}

impl StoreConfig {
    fn reserve_bytes(&self) -> u64 {
        (2 * self.slice_bytes).min(self.bytes_max / 4)
    }

    /// The bytes that may still be appended to such a store while its files take `used_bytes`.
    pub fn append_bytes_left(&self, used_bytes: u64) -> u64 {
        appendable_bytes(self.bytes_max, self.reserve_bytes() + used_bytes)
    }
}

fn appendable_bytes(bytes_max: u64, taken_bytes: u64) -> u64 {
    bytes_max.saturating_sub(taken_bytes) / FILE_BYTES_PER_BYTE
}

/// An approximate upper bound on file bytes per appended byte. The actual ratio is 1.05 for large
/// commits, 1.4 for commits of 500 bytes, and higher for smaller ones.
pub const FILE_BYTES_PER_BYTE: u64 = 2;

/// Gives the ballast up while the store is still opening.
pub fn give_up_ballast_file<D: Disk>(disk: &D) -> Result<(), DiskError> {
    log::warn!(
        "the filesystem is full, free space on it (df -h); the gateway gives up its reserve, so \
         that it can start"
    );
    disk.remove_file(BALLAST)
}
