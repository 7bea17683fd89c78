//! Holds, which protect the frames that a snapshot has yet to read. Each hold is shared between its
//! snapshot and the store.
//!
//! The snapshot shrinks its hold as it reads, and releases it by dropping it. The store leaves held
//! slices alone while it has space. If it must remove records from them anyway, it notes their
//! partitions in the hold.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::TopicPartition;
use crate::catalog::SliceEntry;

/// Ranges of raft indexes, in ascending order.
pub type Frames = VecDeque<RangeInclusive<u64>>;

/// Whether a slice has any of these frames.
pub fn has_any(slice: &SliceEntry, frames: &Frames) -> bool {
    let next = frames.partition_point(|range| *range.end() < slice.summary.first_index);
    let next = frames.get(next);
    next.is_some_and(|range| *range.start() <= slice.last_index())
}

/// The hold of one snapshot.
pub struct Hold {
    pub frames: Frames,
    /// Whether the store has seen the hold, and has finished any rewrite that it began earlier.
    pub is_in_force: bool,
    /// Partitions that lost records in held slices.
    pub removed: BTreeSet<TopicPartition>,
}

/// The holds of a store.
#[derive(Default)]
pub struct Holds(Mutex<Vec<Weak<Mutex<Hold>>>>);

/// Locks a mutex, ignoring poisoning.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Holds {
    /// Adds a hold on all frames.
    pub fn add(&self) -> Arc<Mutex<Hold>> {
        let hold = Arc::new(Mutex::new(Hold {
            frames: std::iter::once(0..=u64::MAX).collect(),
            is_in_force: false,
            removed: BTreeSet::new(),
        }));
        lock(&self.0).push(Arc::downgrade(&hold));
        hold
    }

    /// Visits each live hold, and forgets those that were dropped.
    fn each(&self, mut visit: impl FnMut(&mut Hold)) {
        let mut all = lock(&self.0);
        all.retain(|hold| hold.upgrade().map(|it| visit(&mut lock(&it))).is_some());
    }

    /// Returns the frames of each hold that is in force. If `admits_new` is set, new holds are put
    /// into force first. No upkeep job may be in progress.
    pub fn enforce(&self, admits_new: bool) -> Vec<Frames> {
        let mut all = Vec::new();
        self.each(|hold| {
            if admits_new && !std::mem::replace(&mut hold.is_in_force, true) {
                hold.removed.clear();
            }
            if hold.is_in_force {
                all.push(hold.frames.clone());
            }
        });
        all
    }

    /// Notes that a slice is about to lose records. `partitions` is called only if the slice is
    /// held.
    pub fn note_removal(&self, slice: &SliceEntry, partitions: impl Fn() -> Vec<TopicPartition>) {
        self.each(|hold| {
            if has_any(slice, &hold.frames) {
                hold.removed.extend(partitions());
            }
        });
    }
}
