//! Sweeps: retention and compaction for a log that grows too slowly to need space.
//!
//! By itself the store closes a slice only when it is full, and rewrites one only when that frees a
//! lot. A quiet log would keep dead records for years that way. So the site requests a sweep now
//! and then:
//!
//! ```text
//! CloseSlice ─▶ a frame, a checkpoint ─▶ Run: compaction ─▶ dead records ─▶ small slices
//! ```
//! A sweep copies no more than its byte budget allows, and writes nothing if nothing can be
//! removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::neighbours::{find_merge_group, is_small};
use super::sources;
use crate::catalog::{Catalog, SliceEntry};
use crate::compaction::ages::AgedFrames;
use crate::jobs::Job;
use crate::space::FILE_BYTES_PER_BYTE;
use crate::{Disk, Store, TopicId, TopicPartition};

/// This many small adjacent slices are merged, even if nothing in them is dead.
const GROUP_SLICES: usize = 8;

/// A step of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    /// The next entry begins a new slice.
    CloseSlice,
    /// Frees all dead records, however few, in the closed slices that a checkpoint covers.
    Run {
        /// Raft needs no frame before this one, even within its window.
        index: u64,
        /// About how much compaction may copy. An excess is taken off the next sweep's amount.
        compaction_bytes: u64,
        /// About how much may be copied to remove the records below the starts.
        retention_bytes: u64,
    },
    /// Reports the ages of a compacted topic's records, which are then used instead of their
    /// timestamps.
    Aged {
        /// The topic.
        topic: TopicId,
        /// The newest frame that is older than its `min.compaction.lag.ms`.
        record_index: u64,
        /// The newest frame that is older than its `delete.retention.ms`.
        tombstone_index: u64,
    },
    /// Shortens Raft's window, so that compaction reaches newer slices. Unlike `Run`, it has a
    /// slice rewritten only if that frees the usual share.
    Release {
        /// Raft needs no frame before this one.
        index: u64,
    },
}

type Starts = Arc<BTreeMap<TopicPartition, i64>>;

/// The sweep in progress, and what earlier ones left.
#[derive(Default)]
pub struct Sweeping {
    /// Raft's window keeps no slice that ends before this frame.
    pub index: u64,
    run: Option<Run>,
    /// All records below these starts are gone, except in batches that also have live ones.
    swept: Starts,
}

struct Run {
    starts: Starts,
    /// The slices that had records below these starts.
    due: BTreeSet<u64>,
    bytes_left: u64,
}

impl<D: Disk> Store<D> {
    /// Takes a step of a sweep. [`maintain`](Store::maintain) does the work.
    pub fn sweep(&mut self, step: Sweep) {
        match step {
            Sweep::CloseSlice => {
                if let Some(active) = &mut self.active {
                    active.stored_bytes = active.stored_bytes.max(self.config.slice_bytes);
                }
            }
            Sweep::Run {
                index,
                compaction_bytes,
                retention_bytes,
            } => {
                self.upkeep.sweeping.index = index.max(self.upkeep.sweeping.index);
                self.upkeep.sweeping.run = self.starts.clone().map(|starts| Run {
                    starts,
                    due: self.shared.catalog().with_dead_records(),
                    bytes_left: retention_bytes,
                });
                self.upkeep.compacting.sweep(compaction_bytes);
                self.upkeep.check_again();
            }
            Sweep::Release { index } => {
                self.upkeep.sweeping.index = index.max(self.upkeep.sweeping.index);
                self.upkeep.check_again();
            }
            Sweep::Aged {
                topic,
                record_index,
                tombstone_index,
            } => {
                let frames = AgedFrames {
                    record_index,
                    tombstone_index,
                };
                self.upkeep.compacting.aged.insert(topic, frames);
            }
        }
    }

    /// Returns the sweep's next rewrite job. The sweep waits while compaction runs, so as not to
    /// disturb it.
    pub(super) fn next_sweep_job(&mut self) -> Option<Job> {
        if self.upkeep.compacting.is_at_work() {
            return None;
        }
        let mut run = self.upkeep.sweeping.run.take()?;
        let catalog = self.shared.catalog();
        let group = self.group_to_sweep(&catalog, &run);
        if group.is_empty() {
            if run.due.iter().all(|number| catalog.get(*number).is_none()) {
                self.upkeep.sweeping.swept = run.starts;
            }
            return None;
        }
        let bytes = group.iter().map(|entry| entry.bytes.live).sum();
        run.bytes_left = run.bytes_left.saturating_sub(bytes);
        let sources = sources(&catalog, &group);
        drop(catalog);
        self.upkeep.sweeping.run = Some(run);
        self.rewrite_job(sources, None)
    }

    /// Returns the first group of adjacent slices that has dead records, or that consists of many
    /// small slices.
    fn group_to_sweep<'a>(&self, catalog: &'a Catalog, run: &Run) -> Vec<&'a SliceEntry> {
        let slice_bytes = self.config.slice_bytes;
        let refusal = self.space.refuses(FILE_BYTES_PER_BYTE * slice_bytes);
        if refusal.is_some() || self.space.is_filesystem_short() {
            return Vec::new();
        }
        let free = self.removable_numbers(catalog);
        let may_remove = run.bytes_left > 0 && run.starts != self.upkeep.sweeping.swept;
        let is_due = |entry: &SliceEntry| may_remove && run.due.contains(&entry.number);
        let kept_bytes = |entry: &SliceEntry| {
            let live = entry.bytes.live.min(slice_bytes);
            let joins = is_due(entry) || is_small(live, slice_bytes);
            (joins && free.contains(&entry.number) && entry.trusted()).then_some(live)
        };
        let is_worth_it = |group: &[&SliceEntry]| {
            group.len() == GROUP_SLICES || group.iter().any(|entry| is_due(entry))
        };
        find_merge_group(catalog, slice_bytes, GROUP_SLICES, kept_bytes, is_worth_it)
    }
}
