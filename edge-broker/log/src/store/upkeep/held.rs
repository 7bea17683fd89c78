//! The slices that upkeep leaves alone, because a snapshot has yet to read them.
//!
//! ```text
//! slices   read already │ held │ held │ … │ written since the snapshot began
//!          free           not removed,      free
//!                         not rewritten
//! ```
//! Appends take priority. A full store first lets the site free space among the slices that were
//! already read, but gives up the held ones rather than refuse an append. A new snapshot waits
//! while space is being freed, because the removals would overtake it at once.
//!
//! Without the hold, compaction could remove a record for a later one that the backup lacks.

use crate::catalog::{Catalog, SliceEntry};
use crate::hold::{Frames, has_any};
use crate::{Disk, Store, TopicPartition};

/// How long the site has to free space among the slices that were read.
const LOW_SPACE_GRACE_MS: u64 = 3000;

/// A copy of the snapshots' holds, taken before each job is chosen, so that the choice sees a
/// consistent state.
#[derive(Default)]
pub struct Held {
    frames: Vec<Frames>,
    /// Slices from this frame on are not reported to the site as droppable.
    hidden_from: Option<u64>,
    /// When the store became short of space, if it is.
    short_since_ms: Option<u64>,
}

impl Held {
    /// Whether no slice is held.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Whether a slice has to stay as it is.
    pub fn has(&self, slice: &SliceEntry) -> bool {
        self.frames.iter().any(|frames| has_any(slice, frames))
    }

    /// Whether a slice is hidden from the site's attempts to free space.
    pub fn hides(&self, slice: &SliceEntry) -> bool {
        self.hidden_from
            .is_some_and(|from| slice.last_index() >= from)
    }
}

impl<D: Disk> Store<D> {
    /// Refreshes the copy of the snapshots' holds. They are ignored if space is too short.
    pub(super) fn refresh_holds(&mut self, now_ms: u64) {
        let (left, wanted) = (self.append_bytes_left(), self.config.wanted_bytes());
        let since_ms = self.upkeep.held.short_since_ms.unwrap_or(now_ms);
        let short_since_ms = (left < wanted).then_some(since_ms);
        let has_time = short_since_ms.is_none_or(|since| now_ms < since + LOW_SPACE_GRACE_MS);
        let is_freeing_space = left < wanted && has_time;
        let mut frames = self.shared.holds.enforce(!is_freeing_space);
        if left < wanted / 2 || self.space.filesystem_full() {
            frames.clear();
        }
        let firsts = frames.iter().filter_map(|frames| frames.front());
        let first = firsts.map(|range| *range.start()).min();
        let hidden_from = first.filter(|at| has_time && self.live_bytes_before(*at) >= wanted);
        self.upkeep.stale |= frames != self.upkeep.held.frames;
        self.upkeep.held = Held {
            frames,
            hidden_from,
            short_since_ms,
        };
    }

    /// Tells the snapshots that hold a slice that it is about to lose records of some partitions.
    pub(super) fn note_held_removal(
        &self,
        catalog: &Catalog,
        number: u64,
        partitions: impl Fn() -> Vec<TopicPartition>,
    ) {
        if let Some(slice) = catalog.get(number) {
            self.shared.holds.note_removal(slice, partitions);
        }
    }

    fn live_bytes_before(&self, index: u64) -> u64 {
        let catalog = self.shared.catalog();
        let before = catalog.slices().filter(|slice| slice.last_index() < index);
        before.map(SliceEntry::live_file_bytes).sum()
    }
}

/// The partitions that have records in a slice.
pub fn partitions_in(catalog: &Catalog, number: u64) -> Vec<TopicPartition> {
    let spans = catalog.parts_of(number).into_iter();
    spans.map(|span| span.partition).collect()
}
