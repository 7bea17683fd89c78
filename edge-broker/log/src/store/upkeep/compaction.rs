//! Decides when compaction is due, and chooses its next job.
//!
//! A run consists of rounds (see `pass`), one for each share of the keys. At its end it records how
//! far it has scanned. These decisions are made on the storage thread, while reading and rewriting
//! are background jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::neighbours::{find_merge_group, is_small};
use super::sources;
use crate::catalog::{Catalog, SliceEntry};
use crate::compaction::CompactTo;
use crate::compaction::ages::{AgedFrames, Ages};
use crate::compaction::filter::Filter;
use crate::compaction::pass::{Pass, Phase};
use crate::jobs::{Job, Kind};
use crate::{Disk, Store, TopicId, TopicPartition};

/// A run begins when this percentage of the data that it would read has never been scanned, like
/// Kafka's `min.cleanable.dirty.ratio`. A slice is rewritten if that frees this percentage of its
/// batches.
const DIRTY_PERCENT: u64 = 50;

/// The dirty ratio, in percent, that applies once the store is half full. A run over a large log
/// takes minutes, so it has to begin long before records are deleted for lack of space. A slice of
/// retained messages is just less than half dead, because it also has each in its own topic.
const DIRTY_PERCENT_HALF_FULL: u64 = 25;

/// The dirty ratio, in percent, that applies when the store is nearly full.
const DIRTY_PERCENT_LOW_SPACE: u64 = 10;

/// The store is nearly full when it has space for fewer than this many slices, or for less than a
/// quarter of its limit if that is smaller. At half of that, the site starts to free space by other
/// means.
const LOW_SPACE_SLICES: u64 = 4;

/// One rewriting reads no more slices than this, so that sealing need not wait for long.
const GROUP_SLICES_MAX: usize = 4;

/// The minimum interval between checks of whether a run is due.
const POLL_MS: u64 = 200;

/// The file that records how far each partition has been scanned, followed by a checksum.
const FILE: &str = "compacted";

/// The partitions that are compacted, and the run in progress.
#[derive(Default)]
pub struct Compacting {
    to: Arc<BTreeMap<TopicPartition, CompactTo>>,
    /// The age limits that the site has reported, by topic.
    pub(super) aged: BTreeMap<TopicId, AgedFrames>,
    /// The offset up to which each partition has been scanned. `None` until `FILE` is read.
    scanned_to: Option<BTreeMap<TopicPartition, i64>>,
    run: Option<Run>,
    checked_at_ms: u64,
    /// A sweep has asked for a run.
    is_sweep_due: bool,
    /// The bytes that the runs of sweeps may still copy.
    sweep_bytes_left: i64,
}

/// A compaction run in progress.
struct Run {
    /// The round in progress, while no job has it.
    pass: Option<Box<Pass>>,
    /// The offset up to which all rounds of the run scan each partition.
    reached: BTreeMap<TopicPartition, i64>,
    /// Whether other upkeep has copied or removed slices, so that this round may miss records.
    disturbed: bool,
    /// Whether a sweep requested the run. A slice is then rewritten even for a single dead record.
    is_sweep: bool,
}

impl Compacting {
    /// Requests a run that frees all it can, until it has copied about `bytes`.
    pub fn sweep(&mut self, bytes: u64) {
        self.is_sweep_due = true;
        self.sweep_bytes_left = self.sweep_bytes_left.min(0).saturating_add_unsigned(bytes);
    }

    /// Whether a run is in progress, or a sweep waits for one.
    pub fn is_at_work(&self) -> bool {
        self.run.is_some() || self.is_sweep_due
    }

    fn frees_all(&self) -> bool {
        self.sweep_bytes_left > 0 && self.run.as_ref().is_some_and(|run| run.is_sweep)
    }

    /// Notes that slices were copied outside of compaction, so that the current round may miss
    /// records.
    pub fn disturb(&mut self) {
        if let Some(run) = self.run.as_mut() {
            run.disturbed = true;
        }
    }

    /// Abandons the compaction after a failure. It starts over later.
    pub fn give_up(&mut self) {
        self.run = None;
    }

    /// Takes a round back from its finished job. It is dropped if the run was abandoned in the
    /// meantime.
    pub fn take_back(&mut self, pass: Box<Pass>) {
        if let Some(run) = self.run.as_mut() {
            run.pass = Some(pass);
        }
    }
}

/// The slices that a run would read, and how much of them is new.
struct Extent {
    /// The slice numbers, in write order.
    slices: Vec<u64>,
    all_bytes: u64,
    dirty_bytes: u64,
    reached: BTreeMap<TopicPartition, i64>,
}

impl<D: Disk> Store<D> {
    pub(crate) fn take_compaction(&mut self, to: &BTreeMap<TopicPartition, CompactTo>) {
        let compacting = &mut self.upkeep.compacting;
        if compacting
            .to
            .keys()
            .any(|partition| !to.contains_key(partition))
        {
            // Compaction was turned off for a topic. That must take effect now, not after this run.
            compacting.give_up();
            let before: BTreeSet<TopicId> = compacting.to.keys().map(|it| it.topic).collect();
            let now: BTreeSet<TopicId> = to.keys().map(|it| it.topic).collect();
            for topic in before.difference(&now) {
                compacting.aged.remove(topic);
            }
        }
        if *compacting.to != *to {
            compacting.to = Arc::new(to.clone());
        }
        if compacting.scanned_to.is_none() && !to.is_empty() {
            compacting.scanned_to = Some(load(&self.shared.disk).unwrap_or_default());
        }
    }

    /// Whether compaction may still free space by itself.
    pub(crate) fn is_compacting(&self) -> bool {
        self.upkeep.compacting.run.is_some() || self.due_extent().is_some()
    }

    /// The offset up to which each partition has been scanned.
    pub(crate) fn compacted(&self) -> BTreeMap<TopicPartition, i64> {
        self.upkeep
            .compacting
            .scanned_to
            .clone()
            .unwrap_or_default()
    }

    /// The next piece of compaction, if there is any.
    pub(crate) fn next_compaction(&mut self, now_ms: u64) -> Option<Job> {
        self.upkeep.may(Kind::Compact, now_ms).then_some(())?;
        if self.upkeep.compacting.run.is_none() {
            self.begin_run(now_ms)?;
        }
        loop {
            // A slice that is not yet deleted could come back after a restart, with records that
            // tombstones hide.
            let all_gone = self.upkeep.all_gone();
            let run = self.upkeep.compacting.run.as_mut()?;
            run.disturbed |= !all_gone;
            let Some(mut pass) = run.pass.take() else {
                let (to, salt) = (self.upkeep.compacting.to.clone(), self.shared.disk.random());
                self.begin_pass(Filter::new(to, self.config.compaction_keys_max, salt));
                continue;
            };
            if run.disturbed && !pass.filter.tombstones_stay {
                Arc::make_mut(&mut pass.filter).tombstones_stay = true;
            }
            if pass.phase != Phase::Rewrite {
                return Some(Job::Compact(pass));
            }
            if let Some(job) = self.next_group(&mut pass) {
                self.upkeep.compacting.take_back(pass);
                return Some(job);
            }
            let to = Arc::clone(&self.upkeep.compacting.to);
            match Arc::unwrap_or_clone(pass.filter).next_round(to) {
                Some(filter) => self.begin_pass(filter),
                None => return self.end_run(),
            }
        }
    }

    fn begin_run(&mut self, now_ms: u64) -> Option<()> {
        let compacting = &mut self.upkeep.compacting;
        if now_ms < compacting.checked_at_ms + POLL_MS {
            return None;
        }
        compacting.checked_at_ms = now_ms;
        let is_sweep = std::mem::take(&mut compacting.is_sweep_due);
        let extent = match is_sweep && compacting.sweep_bytes_left > 0 {
            true => self.extent().filter(|extent| extent.all_bytes > 0)?,
            false => self.due_extent()?,
        };
        self.upkeep.compacting.run = Some(Run {
            pass: None,
            reached: extent.reached,
            disturbed: false,
            is_sweep,
        });
        Some(())
    }

    fn end_run(&mut self) -> Option<Job> {
        let compacting = &mut self.upkeep.compacting;
        let run = compacting.run.take()?;
        let scanned_to = compacting.scanned_to.get_or_insert_default();
        let before = scanned_to.clone();
        scanned_to.retain(|partition, _| compacting.to.contains_key(partition));
        scanned_to.extend(run.reached);
        (*scanned_to != before).then(|| Job::SaveFile {
            name: FILE,
            bytes: encode(scanned_to),
        })
    }

    /// The slices to compact, if they are worth a run.
    fn due_extent(&self) -> Option<Extent> {
        if self.upkeep.compacting.to.is_empty() {
            return None;
        }
        let extent = self.extent()?;
        let worth = extent.dirty_bytes * 100 >= extent.all_bytes * self.dirty_percent();
        (extent.dirty_bytes > 0 && worth).then_some(extent)
    }

    fn dirty_percent(&self) -> u64 {
        let slices = LOW_SPACE_SLICES * self.config.slice_bytes;
        // An appended byte counts as two on disk, so this is half of the store.
        let half_bytes = self.smallest_config().bytes_max / 4;
        match self.site_bytes_left() {
            left if left >= half_bytes => DIRTY_PERCENT,
            left if left >= slices => DIRTY_PERCENT_HALF_FULL,
            _ => DIRTY_PERCENT_LOW_SPACE,
        }
    }

    fn extent(&self) -> Option<Extent> {
        let starts = self.starts.as_ref()?;
        let compacting = &self.upkeep.compacting;
        let catalog = self.shared.catalog();
        let settled = self.settled_numbers(&catalog);
        let settled_set: BTreeSet<u64> = settled.iter().copied().collect();
        let mut with_records = BTreeSet::new();
        let mut extent = Extent {
            slices: settled,
            all_bytes: 0,
            dirty_bytes: 0,
            reached: BTreeMap::new(),
        };
        for (partition, to) in compacting.to.iter() {
            let Some(start) = starts.get(partition).copied() else {
                continue;
            };
            let scanned_to = compacting
                .scanned_to
                .as_ref()
                .and_then(|l| l.get(partition));
            let scanned_to = scanned_to.map_or(start, |scanned_to| *scanned_to.max(&start));
            for (number, part) in catalog.parts_in(*partition, &settled_set) {
                let bytes = part.bytes_between(start, to.below);
                if bytes > 0 {
                    with_records.insert(number);
                    extent.all_bytes += bytes;
                    extent.dirty_bytes += part.bytes_between(scanned_to, to.below);
                    let reached = part.next_offset().min(to.below);
                    extent.reached.insert(*partition, reached);
                }
            }
        }
        extent.slices.retain(|number| with_records.contains(number));
        Some(extent)
    }

    /// The slices that compaction may read, oldest first. The list ends before the first slice that
    /// Raft, a checkpoint or salvage still needs. Its only gaps are slices that a snapshot holds.
    fn settled_numbers(&self, catalog: &Catalog) -> Vec<u64> {
        let free = self.unneeded_numbers(catalog);
        let settled = catalog
            .slices()
            .take_while(|entry| free.contains(&entry.number) && entry.trusted())
            .filter(|entry| !self.upkeep.held.has(entry));
        settled.map(|entry| entry.number).collect()
    }

    fn begin_pass(&mut self, mut filter: Filter) {
        let Some((extent, starts)) = self.extent().zip(self.starts.clone()) else {
            return self.upkeep.compacting.give_up();
        };
        // The round does not read held slices, which may have what a tombstone hides.
        filter.tombstones_stay |= !self.upkeep.held.is_empty();
        filter.ages = Ages::new(self.upkeep.compacting.aged.clone());
        let pass = Pass::new(filter, starts, extent.slices);
        if let Some(run) = self.upkeep.compacting.run.as_mut() {
            run.pass = Some(Box::new(pass));
            run.disturbed = false;
        }
    }

    /// Returns the next job that rewrites adjacent slices into one. Each of them frees enough
    /// space, or is small.
    fn next_group(&mut self, pass: &mut Pass) -> Option<Job> {
        pass.filter.is_rewriting_due().then_some(())?;
        let percent = ((self.dirty_percent() as f64 * pass.filter.known_fraction()) as u64).max(1);
        let (bytes_max, frees_all) = (self.config.slice_bytes, self.upkeep.compacting.frees_all());
        let catalog = self.shared.catalog();
        let settled = self.settled_numbers(&catalog);
        let dead = |entry: &SliceEntry| pass.dead_bytes.get(&entry.number).copied().unwrap_or(0);
        let kept_bytes = |entry: &SliceEntry| entry.bytes.live.saturating_sub(dead(entry));
        let frees_enough = |entry: &SliceEntry| {
            let freed = entry.bytes.all - kept_bytes(entry);
            dead(entry) > 0 && (frees_all || freed * 100 >= entry.bytes.all * percent)
        };
        let merge_size = |entry: &SliceEntry| {
            let is_small = is_small(kept_bytes(entry), bytes_max);
            let number = &entry.number;
            let is_next = pass.slices.contains(number) && !pass.done.contains(number);
            let joins = is_next && settled.contains(number) && (frees_enough(entry) || is_small);
            joins.then(|| kept_bytes(entry))
        };
        let is_worth_it = |group: &[&SliceEntry]| group.iter().any(|entry| frees_enough(entry));
        let group = find_merge_group(
            &catalog,
            bytes_max,
            GROUP_SLICES_MAX,
            merge_size,
            is_worth_it,
        );
        if frees_all {
            let bytes: u64 = group.iter().map(|entry| kept_bytes(entry)).sum();
            self.upkeep.compacting.sweep_bytes_left -= bytes.cast_signed();
        }
        let sources = sources(&catalog, &group);
        drop(catalog);
        pass.done.extend(sources.iter().map(|source| source.number));
        self.rewrite_job(sources, Some(Arc::clone(&pass.filter)))
    }
}

fn encode(scanned_to: &BTreeMap<TopicPartition, i64>) -> Vec<u8> {
    // A map of numbers always encodes.
    let mut bytes = postcard::to_vec(scanned_to).unwrap_or_default();
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn load<D: Disk>(disk: &D) -> Option<BTreeMap<TopicPartition, i64>> {
    let bytes = disk.read_file(FILE, usize::MAX).ok()??;
    let (payload, crc) = bytes.split_last_chunk::<4>()?;
    (crc32c::crc32c(payload) == u32::from_le_bytes(*crc)).then_some(())?;
    postcard::from_bytes(payload).ok()
}
