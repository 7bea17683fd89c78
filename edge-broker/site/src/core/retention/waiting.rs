//! Collects what the search for waiting messages finds, and chooses the sessions that are spared.
//!
//! Each frame is searched once. A run of records is forgotten when the state says that all its
//! readers have passed it, so every gateway of a site comes to its list by itself.
//!
//! | the space is short in | what stays | beyond [`ENTRIES_MAX`], and for a transaction |
//! |---|---|---|
//! | the log | what waits for the smallest sessions, within a budget | the messages are missed |
//! | the filesystem | all that waits | the partition stays whole from there on |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use edge_log::{KeptBatches, TopicPartition};

use crate::model::State;
use crate::model::waiting::{Findings, Holder, RunsByHolders, WaitingRun};

/// The most runs that are listed. Each set of readers counts with its size, too.
const ENTRIES_MAX: usize = 1 << 16;

/// The messages that wait for sessions, shared subscriptions and devices in a part of the log.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Whether other files fill the filesystem, so that no session may lose a message.
    pub is_shortage: bool,
    /// Whether the search has got no further for seconds, and another gateway has no room.
    pub holds_up_peer: bool,
    /// The frames that were searched. Nothing waits in earlier ones.
    pub frames: Range<u64>,
    /// The records that stay, and how far that is known for each partition.
    pub batches: KeptBatches,
    by_holders: RunsByHolders,
    /// The readers that did not fit. They stay out until they have passed `frames`.
    passed_over: BTreeSet<Holder>,
    /// The partitions whose further batches all stay.
    closed: BTreeSet<TopicPartition>,
}

/// The room that some runs take.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Size {
    bytes: u64,
    entries: usize,
}

impl Size {
    fn of(holders: &BTreeSet<Holder>, runs: &[WaitingRun]) -> Size {
        Size {
            bytes: runs.iter().map(|it| u64::from(it.run.bytes)).sum(),
            entries: runs.len() + holders.len(),
        }
    }

    fn sum(sizes: impl Iterator<Item = Size>) -> Size {
        sizes.fold(Size::default(), |sum, size| Size {
            bytes: sum.bytes + size.bytes,
            entries: sum.entries + size.entries,
        })
    }

    fn fits(self, bytes_max: u64) -> bool {
        self.bytes <= bytes_max && self.entries <= ENTRIES_MAX
    }
}

impl Waiting {
    /// Begins a search at this frame.
    pub(crate) fn new(frame: u64, is_shortage: bool) -> Waiting {
        Waiting {
            is_shortage,
            frames: frame..frame,
            ..Waiting::default()
        }
    }

    /// Adds the findings of the frames that follow those that were searched.
    pub(crate) fn handle_findings(&mut self, found: Findings) {
        debug_assert_eq!(found.frames.start, self.frames.end, "no frame is skipped");
        self.frames.end = found.frames.end;
        let was_full = !self.size().fits(u64::MAX);
        for (tp, offsets) in found.offsets {
            if self.closed.contains(&tp) {
                continue;
            }
            // Nobody knows who lacks the batches from before the search.
            let is_new = !self.batches.contains_key(&tp);
            let kept = self.batches.entry(tp).or_default();
            if is_new {
                kept.missed_below = offsets.start;
            }
            kept.below = offsets.end;
            // Sessions get the records of a transaction by their offsets, so not below a start.
            match found.transactions.get(&tp) {
                Some(offsets) if self.is_shortage => self.close(tp, offsets.start),
                Some(offsets) => kept.missed_below = offsets.end,
                None => {}
            }
        }
        for (holders, runs) in found.runs {
            if self.is_shortage && was_full {
                for it in runs {
                    self.close(it.partition, it.run.base_offset);
                }
            } else {
                self.by_holders.entry(holders).or_default().extend(runs);
            }
        }
        self.list_runs();
    }

    fn close(&mut self, tp: TopicPartition, from_offset: i64) {
        self.closed.insert(tp);
        let kept = self.batches.entry(tp).or_default();
        kept.below = kept.below.min(from_offset);
    }

    /// Forgets the runs that the log has dropped, or that their readers have passed.
    pub(crate) fn follow(&mut self, state: &State) {
        let end = self.frames.end;
        let is_behind = |holder: &Holder| holder.first_frame(state).is_some_and(|it| it < end);
        self.passed_over.retain(is_behind);
        let before = self.size();
        for (mut holders, mut runs) in std::mem::take(&mut self.by_holders) {
            // A client without a persistent session is not spared, but has to learn of its loss.
            let count = holders.len();
            holders.retain(|it| !self.passed_over.contains(it) && it.first_frame(state).is_some());
            let has_unspared = holders.len() < count;
            let last = runs.last().map_or(0, |it| it.frame);
            holders.retain(|it| it.first_frame(state) <= Some(last));
            let first = holders.iter().filter_map(|it| it.first_frame(state)).min();
            runs.retain(|it| {
                if has_unspared {
                    self.note_missed(it);
                }
                let is_stored = it.run.next_offset() > state.first_stored(it.partition);
                is_stored && first.is_some_and(|first| it.frame >= first)
            });
            if !runs.is_empty() {
                let group = self.by_holders.entry(holders).or_default();
                group.extend(runs);
                group.sort_by_key(|it| it.frame);
            }
        }
        if self.size() != before {
            self.list_runs();
        }
    }

    fn note_missed(&mut self, it: &WaitingRun) {
        let kept = self.batches.entry(it.partition).or_default();
        kept.missed_below = kept.missed_below.max(it.run.next_offset());
    }

    /// Spares the readers singly, the smallest first, while they fit into these bytes together.
    pub(crate) fn limit_to(&mut self, bytes_max: u64, state: &State) {
        if self.is_shortage || self.size().fits(bytes_max) {
            return;
        }
        let sizes: Vec<Size> = self.sizes().collect();
        let mut is_granted = vec![false; sizes.len()];
        let mut granted = Size::default();
        let mut passed_over = Vec::new();
        for (_, holder, groups) in self.claims() {
            let further = groups.iter().filter(|group| !is_granted[**group]);
            let with = Size::sum(further.map(|group| sizes[*group]).chain([granted]));
            if with.fits(bytes_max) {
                granted = with;
                groups.iter().for_each(|group| is_granted[*group] = true);
            } else {
                passed_over.push(holder.clone());
            }
        }
        self.passed_over.extend(passed_over);
        self.follow(state);
    }

    /// The bytes of all records that stay.
    pub(crate) fn bytes(&self) -> u64 {
        self.size().bytes
    }

    /// The reader for which the most bytes stay, and these bytes.
    pub(crate) fn largest(&self) -> Option<(&Holder, u64)> {
        let (size, holder, _) = self.claims().pop()?;
        Some((holder, size.bytes))
    }

    /// Each reader with the size and the numbers of its groups of runs, the smallest first.
    fn claims(&self) -> Vec<(Size, &Holder, Vec<usize>)> {
        let mut groups_of: BTreeMap<&Holder, Vec<usize>> = BTreeMap::new();
        for (group, holders) in self.by_holders.keys().enumerate() {
            for holder in holders {
                groups_of.entry(holder).or_default().push(group);
            }
        }
        let sizes: Vec<Size> = self.sizes().collect();
        let mut claims = Vec::new();
        for (holder, groups) in groups_of {
            let size = Size::sum(groups.iter().map(|group| sizes[*group]));
            claims.push((size, holder, groups));
        }
        claims.sort_unstable();
        claims
    }

    fn sizes(&self) -> impl Iterator<Item = Size> {
        let groups = self.by_holders.iter();
        groups.map(|(holders, runs)| Size::of(holders, runs))
    }

    fn size(&self) -> Size {
        Size::sum(self.sizes())
    }

    /// Sorts the runs into the lists of their partitions.
    fn list_runs(&mut self) {
        let mut lists: BTreeMap<TopicPartition, Vec<_>> = BTreeMap::new();
        for it in self.by_holders.values().flatten() {
            lists.entry(it.partition).or_default().push(it.run);
        }
        for (tp, kept) in &mut self.batches {
            let mut list = lists.remove(tp).unwrap_or_default();
            list.sort_unstable_by_key(|run| run.base_offset);
            kept.runs = Arc::new(list);
        }
    }
}
