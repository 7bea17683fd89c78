//! Retention: removes slices all of whose records are dead, and rewrites others without their dead
//! ones.
//!
//! The site decides which records are dead, by setting the start offset of each partition. A slice
//! stays if Raft still needs it, or if recovery would report it missing. This code runs when upkeep
//! chooses a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::gone::take_out;
use super::held::partitions_in;
use super::neighbours::find_merge_group;
use super::sources;
use crate::catalog::{Catalog, SliceEntry};
use crate::compaction::filter::Filter;
use crate::jobs::{Job, Source};
use crate::report::is_worth_rewriting;
use crate::space::FILE_BYTES_PER_BYTE;
use crate::{Disk, Store};

/// Mostly dead slices are rewritten once the store uses this percentage of its limit.
const REWRITE_AT_PERCENT: u64 = 60;

/// A slice is mostly dead when less than this share of it lives, in percent.
const MOSTLY_DEAD_PERCENT: u64 = 25;

impl<D: Disk> Store<D> {
    /// Removes the slices that have only dead records from the catalogue.
    pub(super) fn drop_dead(&mut self) {
        if self.starts.is_none() {
            return;
        }
        let mut catalog = self.shared.catalog_mut();
        let free = self.removable_numbers(&catalog);
        let is_dead = |entry: &&SliceEntry| free.contains(&entry.number) && entry.bytes.live == 0;
        let dead: Vec<u64> = catalog
            .slices()
            .filter(is_dead)
            .map(|entry| entry.number)
            .collect();
        // Drop the newest first, so that each slice knows what it voided in earlier slices.
        let mut gone = Vec::with_capacity(dead.len());
        for number in dead.into_iter().rev() {
            self.note_held_removal(&catalog, number, || partitions_in(&catalog, number));
            raise_first_index(&mut catalog, number);
            catalog.note_dropped(number);
            gone.extend(take_out(&mut catalog, number, false));
            self.upkeep.report.dropped += 1;
        }
        self.upkeep.gone.extend(gone.into_iter().rev());
    }

    /// Slices that may be removed or rewritten.
    pub(crate) fn removable_numbers(&self, catalog: &Catalog) -> BTreeSet<u64> {
        let mut free = self.unneeded_numbers(catalog);
        for entry in catalog.slices().filter(|it| self.upkeep.held.has(it)) {
            free.remove(&entry.number);
        }
        free
    }

    /// Slices that may be removed or rewritten, plus those that only a snapshot holds.
    pub(super) fn unneeded_numbers(&self, catalog: &Catalog) -> BTreeSet<u64> {
        let protected = self.protected_numbers(catalog);
        let mut free = self.spare_numbers(catalog);
        free.retain(|number| !protected.contains(number));
        free
    }

    /// The slices that can be removed without recovery reporting a loss. Recovery attributes a gap
    /// in the writes to retention only if the slice before it is sealed. A slice that overwrote
    /// frames of an unsealed one must stay, because nothing else records that overwrite.
    fn spare_numbers(&self, catalog: &Catalog) -> BTreeSet<u64> {
        let mut spare = BTreeSet::new();
        let mut after_sealed = true;
        let mut unsealed_to = 0;
        for entry in catalog.slices() {
            let voids_only_sealed = entry.summary.voids_from > unsealed_to;
            if after_sealed && voids_only_sealed && !self.has_original_on_disk(entry) {
                spare.insert(entry.number);
            }
            after_sealed = entry.sealed();
            if !after_sealed {
                unsealed_to = unsealed_to.max(entry.summary.last_index);
            }
        }
        spare
    }

    /// Rewrites slices that are mostly dead, once the store is full enough for that, and less dead
    /// ones when space runs short.
    pub(super) fn rewrite_mostly_dead(&mut self) -> Option<Job> {
        let used_percent = self.space.bytes_used() * 100 / self.smallest_config().bytes_max.max(1);
        if used_percent < REWRITE_AT_PERCENT && !self.space.is_filesystem_short() {
            return None;
        }
        let catalog = self.shared.catalog();
        let free = self.removable_numbers(&catalog);
        let mut group = self.dead_neighbours(&catalog, &free);
        if group.is_empty() {
            group.extend(self.worth_rewriting(&catalog, &free));
        }
        let sources = sources(&catalog, &group);
        drop(catalog);
        self.rewrite_job(sources, None)
    }

    /// The job that rewrites neighbours into one slice.
    pub(crate) fn rewrite_job(
        &mut self,
        sources: Vec<Source>,
        filter: Option<Arc<Filter>>,
    ) -> Option<Job> {
        let starts = self.starts.clone().filter(|_| !sources.is_empty())?;
        Some(Job::Rewrite {
            sources,
            number: self.take_number(),
            starts,
            kept: Arc::clone(&self.shared.catalog().kept),
            filter,
        })
    }

    /// Returns the first run of adjacent, mostly dead slices. A single slice that was already
    /// rewritten is skipped, because rewriting it alone gains nothing.
    fn dead_neighbours<'a>(
        &self,
        catalog: &'a Catalog,
        free: &BTreeSet<u64>,
    ) -> Vec<&'a SliceEntry> {
        let live_bytes = |entry: &SliceEntry| {
            let live = entry.bytes.live;
            // Compare file sizes, because a rewrite also drops control entries and voided frames.
            let is_mostly_dead =
                entry.live_file_bytes() * 100 < entry.file_bytes * MOSTLY_DEAD_PERCENT;
            (is_mostly_dead && free.contains(&entry.number) && entry.trusted()).then_some(live)
        };
        let is_worth_it = |group: &[&SliceEntry]| group.len() > 1 || !group[0].summary.reduced;
        let slice_bytes = self.config.slice_bytes;
        find_merge_group(catalog, slice_bytes, usize::MAX, live_bytes, is_worth_it)
    }

    /// When space is short, returns the first slice that has enough dead data to be worth rewriting
    /// and whose copy fits. The slice need not be mostly dead.
    fn worth_rewriting<'a>(
        &self,
        catalog: &'a Catalog,
        free: &BTreeSet<u64>,
    ) -> Option<&'a SliceEntry> {
        if self.site_bytes_left() >= self.smallest_config().wanted_bytes() {
            return None;
        }
        let is_candidate = |entry: &&SliceEntry| {
            let (live, all) = (entry.bytes.live, entry.bytes.all);
            let fits = self.space.refuses(FILE_BYTES_PER_BYTE * live).is_none();
            let is_free = free.contains(&entry.number) && entry.trusted();
            is_free && fits && all > 0 && is_worth_rewriting(live, all)
        };
        catalog.slices().find(is_candidate)
    }

    /// The slices that retention may not touch:
    ///
    /// - the newest ones that fit into Raft's window, unless a sweep has released them,
    /// - those that a restart would need if the newest checkpoint file were lost,
    /// - unsealed slices, and the very newest one.
    pub(crate) fn protected_numbers(&self, catalog: &Catalog) -> BTreeSet<u64> {
        // A log that an import is about to replace feeds no follower, and its space is needed.
        let window = match catalog.imported.by {
            0 => self.window_bytes(),
            _ => 0,
        };
        // While a peer copies the log, the window also keeps frames that all current members have,
        // because that peer continues from them.
        let needed_from = match self.keep_bytes {
            0 => self.upkeep.sweeping.index,
            _ => 0,
        };
        let mut bytes = 0;
        let mut protected = BTreeSet::new();
        for entry in catalog.slices().rev() {
            if bytes + entry.file_bytes <= window && entry.last_index() >= needed_from
                || entry.last_index() > self.covered_index
                || !entry.sealed()
                || protected.is_empty()
            {
                protected.insert(entry.number);
            }
            bytes += entry.file_bytes;
        }
        protected
    }
}

/// Advances the first index of the Raft log past the entries of this slice.
pub fn raise_first_index(catalog: &mut Catalog, number: u64) {
    let entry = catalog.get(number).filter(|entry| !entry.summary.reduced);
    let next = entry.map_or(0, |entry| entry.last_index() + 1);
    catalog.first_index = catalog.first_index.max(next);
}
