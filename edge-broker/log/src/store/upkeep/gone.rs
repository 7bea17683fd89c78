//! Tracks slices that have left the catalogue, until they are deleted or quarantined on disk.
//!
//! Until then a restart would find them again, so each removal is retried with its own back-off. A
//! slice that overwrote entries of an older one in this queue is removed only after that one.

use super::{Upkeep, source};
use crate::catalog::{Catalog, SliceEntry};
use crate::jobs::Job;
use crate::pause::Pause;
use crate::{Disk, Store};

/// A slice that has left the catalogue, but is still on the disk.
#[derive(Debug)]
pub struct Disposal {
    pub number: u64,
    /// The older slices whose entries this one overwrote. That is recorded in their summaries
    /// before this one is removed.
    pub voids: Vec<u64>,
    pub quarantine: bool,
    pub pause: Pause,
}

impl Disposal {
    fn new(number: u64, quarantine: bool) -> Disposal {
        Disposal {
            number,
            voids: Vec::new(),
            quarantine,
            pause: Pause::default(),
        }
    }
}

impl<D: Disk> Upkeep<D> {
    /// Queues the removal of a slice that is not in the catalogue.
    pub fn remove_later(&mut self, number: u64) {
        self.gone.push(Disposal::new(number, false));
    }

    /// Queues a slice that is not in the catalogue to be quarantined.
    pub fn quarantine_later(&mut self, number: u64) {
        self.gone.push(Disposal::new(number, true));
    }

    /// Whether every slice that left the log has also left the folder, so that none can come back.
    pub fn all_gone(&self) -> bool {
        self.gone.is_empty()
    }

    /// Whether a slice has left the catalogue, but is still on the disk.
    pub(super) fn awaits_disposal(&self, number: u64) -> bool {
        self.gone.iter().any(|gone| gone.number == number)
    }
}

impl<D: Disk> Store<D> {
    /// Returns the next job that removes or quarantines a queued slice. A slice waits for older
    /// queued slices whose entries it overwrote, or a restart could bring those entries back.
    pub(super) fn next_disposal(&self, now_ms: u64) -> Option<Job> {
        let is_ready = |gone: &&Disposal| {
            let is_unblocked = !gone
                .voids
                .iter()
                .any(|older| self.upkeep.awaits_disposal(*older));
            gone.pause.is_over(now_ms) && is_unblocked
        };
        let gone = self.upkeep.gone.iter().find(is_ready)?;
        let number = gone.number;
        if gone.quarantine {
            return Some(Job::Quarantine { number });
        }
        let catalog = self.shared.catalog();
        let voided = gone
            .voids
            .iter()
            .filter_map(|older| source(&catalog, *older));
        let voided = voided
            .map(|source| (source.number, source.summary))
            .collect();
        Some(Job::Remove { number, voided })
    }

    /// Whether `entry` is a copy whose original is still on the disk. If the copy were removed, a
    /// restart would take the original back into the log.
    pub(super) fn has_original_on_disk(&self, entry: &SliceEntry) -> bool {
        let originals = &entry.summary.replaces;
        originals
            .iter()
            .any(|number| self.upkeep.awaits_disposal(*number))
    }

    /// Records that a slice has left the folder, which may allow retention to remove others.
    pub(super) fn note_disposed(&mut self, number: u64) {
        self.upkeep.gone.retain(|gone| gone.number != number);
        self.upkeep.stale = true;
    }
}

/// Removes a slice from the catalogue. The result lists the older slices whose entries it
/// overwrote.
pub fn take_out(catalog: &mut Catalog, number: u64, quarantine: bool) -> Option<Disposal> {
    let entry = catalog.remove(number)?;
    let is_voided = |older: &&SliceEntry| {
        older.sealed()
            && older.summary.first_sequence < entry.summary.first_sequence
            && entry.summary.voids_from <= older.summary.last_index
    };
    let voided = catalog.slices().filter(is_voided);
    let voids = voided.map(|older| older.number).collect();
    Some(Disposal {
        voids,
        ..Disposal::new(number, quarantine)
    })
}
