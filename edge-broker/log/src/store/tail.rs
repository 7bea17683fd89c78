//! The tail: what recovery found after the durable mark, until it is copied to a new slice.
//!
//! A readable tail is not necessarily durable: after a failed sync and a process exit, the page
//! cache still shows what the disk never got, and a new fsync finds nothing to do. So until the
//! tail is copied, it is served from memory and nothing is appended after it. This code runs when a
//! store is opened, before an append, and from `upkeep`.

use super::Store;
use crate::copy::{self, Plan};
use crate::scan::Found;
use crate::{Disk, DiskError};

/// A slice that holds no valid frames, except perhaps the tail.
pub(crate) struct Leftover {
    pub number: u64,
    /// Whether the slice is damaged, and must be quarantined instead of removed.
    pub quarantine: bool,
}

/// How many times startup tries to copy the tail before leaving it to upkeep.
const TAIL_ATTEMPTS: usize = 3;

impl<D: Disk> Store<D> {
    /// Takes what recovery found after the durable mark. While it cannot be copied, it is served
    /// from memory.
    pub(crate) fn adopt_tail(&mut self, tail: Vec<Found>, leftovers: Vec<Leftover>) {
        self.shared.set_tail(tail.iter().cloned().map(Found::entry));
        self.tail = tail;
        self.leftovers = leftovers;
        for _ in 0..TAIL_ATTEMPTS {
            match self.save_tail() {
                Ok(()) => return self.remove_leftovers(),
                Err(DiskError::ReadOnly) => return,
                Err(error) => log::error!("the end of the log is not copied yet: {error}"),
            }
        }
    }

    /// The last index known to be durable. Entries that the tail overwrites are excluded: they are
    /// on disk, but readers get the tail's version.
    pub(crate) fn proven_index(&self) -> u64 {
        let overwritten_from = self.tail.iter().map(|frame| frame.envelope.index).min();
        let last_index = self.shared.catalog().last_index;
        overwritten_from.map_or(last_index, |first| last_index.min(first - 1))
    }

    /// Queues obsolete slices that could not be removed or quarantined yet.
    pub(crate) fn dispose_later(&mut self, to_remove: &[u64], to_quarantine: &[u64]) {
        for number in to_remove {
            self.upkeep.remove_later(*number);
        }
        for number in to_quarantine {
            self.upkeep.quarantine_later(*number);
        }
    }

    fn remove_leftovers(&mut self) {
        for leftover in std::mem::take(&mut self.leftovers) {
            match leftover.quarantine {
                true => self.upkeep.quarantine_later(leftover.number),
                false => self.upkeep.remove_later(leftover.number),
            }
        }
    }

    /// Copies the tail to a new slice. The original stays valid until the copy is complete.
    pub(crate) fn save_tail(&mut self) -> Result<(), DiskError> {
        let Some(last) = self.tail.last() else {
            return Ok(());
        };
        let mark = last.mark();
        let plan = Plan {
            number: self.take_number(),
            store_id: self.identity.current().store_id,
            continues: self.durable.sequence,
            covers: mark.sequence,
            replaces: Vec::new(),
            reduced: false,
            voids_from: u64::MAX,
            void_from: u64::MAX,
        };
        let mut tail = self.tail.iter().cloned().map(Ok);
        let (disk, secret) = (&self.shared.disk, self.shared.secret);
        let copied = copy::write(disk, secret, &plan, &mut tail);
        if copied.is_err() {
            // `copy::write` has tried to remove the unfinished copy, but that may have failed too.
            self.upkeep.remove_later(plan.number);
        }
        let Some((summary, _)) = copied? else {
            return Ok(());
        };
        // Measure before locking the catalogue, because this walks a folder.
        let file_bytes = self.shared.disk.slice_bytes(plan.number);
        let mut catalog = self.shared.catalog_mut();
        catalog.void_before(plan.number, summary.voids_from);
        catalog.last_index = mark.index;
        catalog.add(plan.number, summary, None, file_bytes);
        drop(catalog);
        self.space.grow(file_bytes);
        self.durable = mark;
        self.tail = Vec::new();
        self.shared.set_tail(std::iter::empty());
        self.remove_leftovers();
        Ok(())
    }
}
