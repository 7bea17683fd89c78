//! Tracks a *shortage*, the time in which other files leave the filesystem less free space than the
//! store has to keep.
//!
//! A store that may reuse space goes on appending in a shortage, but only into space that it has
//! freed itself and that no other program has taken since. A small store could free nothing, so it
//! may first grow to a few slices, by up to half of what is free.
//!
//! The sizes are saved in a file. Otherwise each restart would begin a new shortage, and halve the
//! log or the free space again.

use crate::{Disk, DiskError, Shortage, StoreConfig};

/// The file with the two [`Sizes`], as decimal numbers of bytes. The second may be missing.
const FILE: &str = "shortage";

/// The least margin of a store with slices of the usual size, which is enough for one journal.
const MARGIN_BYTES_MIN: u64 = 2 << 20;

/// A store may grow to this many slices of the configured size.
const SMALL_SLICES: u64 = 4;

/// Space is freed by whole slices, so they are kept small enough for this many to fit.
const SLICES_MIN: u64 = 8;

/// The size below which slices are not made smaller.
const SLICE_BYTES_MIN: u64 = 1 << 20;

/// The store's size and the filesystem's free space.
#[derive(Clone, Copy, Debug)]
pub struct Fill {
    pub used_bytes: u64,
    pub free_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sizes {
    /// The store's size at the start of the shortage.
    start_bytes: u64,
    /// See [`Shortage::peak_bytes`].
    peak_bytes: u64,
}

/// The state of the shortage.
#[derive(Debug)]
pub struct Tracker {
    may_reuse: bool,
    slice_bytes: u64,
    /// The size up to which the store may grow.
    small_bytes: u64,
    /// `None` if there is no shortage.
    sizes: Option<Sizes>,
    /// The values that the file has.
    saved: Option<Sizes>,
}

impl Tracker {
    /// Reads what an earlier process has saved.
    pub fn load(disk: &impl Disk, config: &StoreConfig) -> Tracker {
        let file = disk.read_file(FILE, 64).ok().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&file);
        let mut numbers = text.split_whitespace().map_while(|it| it.parse().ok());
        let saved = numbers.next().map(|start_bytes| Sizes {
            start_bytes,
            peak_bytes: numbers.next().unwrap_or(start_bytes),
        });
        Tracker {
            may_reuse: false,
            slice_bytes: config.slice_bytes,
            small_bytes: u64::from(config.may_use_reserve) * SMALL_SLICES * config.slice_bytes,
            sizes: None,
            saved,
        }
    }

    pub fn allow_reuse(&mut self, may_reuse: bool) {
        self.may_reuse = may_reuse;
        self.sizes = self.sizes.or(self.saved).filter(|_| may_reuse);
    }

    pub fn may_reuse(&self) -> bool {
        self.may_reuse
    }

    /// The current shortage, if there is one.
    pub fn current(&self, fill: Fill) -> Option<Shortage> {
        let sizes = self.sizes?;
        // The store has grown by no more than it leaves free.
        let half_way =
            (sizes.start_bytes.saturating_add(fill.used_bytes)).midpoint(fill.free_bytes);
        Some(Shortage {
            peak_bytes: sizes.peak_bytes,
            limit_bytes: half_way.min(self.small_bytes).max(sizes.peak_bytes),
        })
    }

    /// Begins a shortage, unless one has begun already or the store may not reuse space, and notes
    /// how far the store has grown.
    pub fn handle_short(&mut self, fill: Fill) {
        let grown = self.current(fill).map_or(u64::MAX, |it| it.limit_bytes);
        if self.may_reuse {
            let sizes = self.sizes.get_or_insert(Sizes {
                start_bytes: fill.used_bytes,
                peak_bytes: 0,
            });
            sizes.peak_bytes = sizes.peak_bytes.max(grown.min(fill.used_bytes));
        }
    }

    /// Ends the shortage if the filesystem has clearly more to spare than the store itself has
    /// freed. `step_bytes` is the space that retention frees at a time.
    pub fn end_if_relieved(&mut self, used_bytes: u64, spare_bytes: u64, step_bytes: u64) {
        let peak_bytes = self.sizes.map_or(0, |it| it.peak_bytes);
        // A log that has shrunk by many steps has expired, and does not need that space back.
        let freed_bytes = peak_bytes.saturating_sub(used_bytes).min(4 * step_bytes);
        if spare_bytes > freed_bytes + step_bytes {
            self.sizes = None;
        }
    }

    /// The size at which a slice is closed.
    pub fn slice_bytes(&self, fill: Fill) -> u64 {
        let limit_bytes = self.current(fill).map_or(u64::MAX, |it| it.limit_bytes);
        (self.slice_bytes).min(SLICE_BYTES_MIN.max(limit_bytes / SLICES_MIN))
    }

    /// Up to one slice stays free for the journal, rewrites, checkpoints and control entries,
    /// without which nothing could be freed.
    fn margin_bytes(&self, fill: Fill) -> u64 {
        (self.slice_bytes).min(MARGIN_BYTES_MIN.max(self.slice_bytes(fill)))
    }

    /// The bytes by which the store's files may grow.
    pub fn usable_bytes(&self, fill: Fill) -> u64 {
        let limit_bytes = self.current(fill).map_or(0, |it| it.limit_bytes);
        let left_bytes = limit_bytes.saturating_sub(fill.used_bytes);
        (left_bytes.min(fill.free_bytes)).saturating_sub(self.margin_bytes(fill))
    }

    /// The bytes that the store has to free before any are usable, or `None` without a shortage.
    pub fn debt_bytes(&self, fill: Fill, overdrawn_bytes: u64) -> Option<u64> {
        let (limit_bytes, margin_bytes) =
            (self.current(fill)?.limit_bytes, self.margin_bytes(fill));
        let beyond_limit = (fill.used_bytes + margin_bytes).saturating_sub(limit_bytes);
        let beyond_free = (overdrawn_bytes + margin_bytes).saturating_sub(fill.free_bytes);
        Some(beyond_limit.max(beyond_free))
    }

    /// Whether the file is up to date, apart from a little growth.
    pub fn is_saved(&self) -> bool {
        let (Some(saved), Some(sizes)) = (self.saved, self.sizes) else {
            return self.saved == self.sizes;
        };
        saved.start_bytes == sizes.start_bytes
            && saved.peak_bytes.abs_diff(sizes.peak_bytes) < SLICE_BYTES_MIN
    }

    /// Writes the file, or removes it if the shortage is over.
    pub fn save(&mut self, disk: &impl Disk) -> Result<(), DiskError> {
        match self.sizes {
            Some(it) => {
                let text = format!("{} {}", it.start_bytes, it.peak_bytes);
                disk.replace_file(FILE, text.as_bytes())?;
            }
            None => disk.remove_file(FILE)?,
        }
        self.saved = self.sizes;
        Ok(())
    }
}
