//! The newest slice: how it begins, when it is full, what happens when a write to it fails.
//!
//! `append` writes to the slice, and `upkeep` seals it. This module is used by the append path, and
//! by recovery when it reopens a slice for writing.

use std::sync::Arc;

use super::Store;
use crate::journal::{self, Journal};
use crate::shared::Held;
use crate::{Disk, DiskError};

/// The slice that is currently being written.
pub(crate) struct Active<D: Disk> {
    pub number: u64,
    pub slice: Held<D>,
    pub journal: Option<Journal>,
    /// The bytes of the frames that only the journal has.
    pub journaled_bytes: u64,
    /// The size of all frames before packing. Limiting it bounds the size of the index and the
    /// start-up time.
    pub stored_bytes: u64,
    /// Whether the slice's header has been written, though perhaps not synced.
    pub begun: bool,
    /// Whether the slice is in the catalogue, which it enters with its first durable frames.
    pub listed: bool,
    /// The write that precedes the slice's first.
    pub continues: u64,
}

impl<D: Disk> Store<D> {
    pub(super) fn roll_if_full(&mut self) {
        let limit = self.space.slice_bytes();
        if self
            .active
            .as_ref()
            .is_some_and(|it| it.stored_bytes >= limit)
        {
            self.end_slice();
        }
    }

    /// Ends the newest slice, so that it can be sealed.
    pub(crate) fn end_slice(&mut self) {
        self.drain_journal();
        self.commits_until_journal = self.journal_threshold();
        if let Some(active) = self.active.take() {
            // Close the engine now. An open slice keeps all its data in memory, and under full load
            // several slices may be waiting to be sealed.
            self.shared.let_go(active.number);
        }
    }

    /// How many small commits justify a journal. Without one, this many commits wear the device
    /// about half as much as creating the journal does.
    pub(super) fn journal_threshold(&self) -> usize {
        journal::blocks(&self.shared.disk, &self.config) / 8
    }

    /// Hands the journal's frames to the engine. If that fails, the slice is given up.
    fn drain_journal(&mut self) {
        if self.journaled_bytes() > 0
            && let Err(error) = self.write_to_engine(&[])
        {
            self.give_up_active(&error);
            self.free_ballast_if_full(&error);
        }
    }

    /// Saves the frames of a journal that somebody has deleted. Upkeep then creates a new one.
    pub(super) fn check_journal(&mut self) {
        let disk = &self.shared.disk;
        if let Some(active) = &mut self.active
            && active.journal.take_if(|it| !it.exists(disk)).is_some()
        {
            log::warn!(
                "slices/{}/journal is gone, and is made anew; do not delete it",
                active.number
            );
            self.drain_journal();
        }
    }

    /// The bytes of the frames that the engine has yet to take.
    pub(super) fn journaled_bytes(&self) -> u64 {
        self.active.as_ref().map_or(0, |it| it.journaled_bytes)
    }

    /// Empties the journal at an orderly stop, so that the next start need not copy this slice.
    pub(super) fn erase_journal(&mut self) {
        self.drain_journal();
        let journal = self.active.as_mut().and_then(|it| it.journal.take());
        if let Some(Err(error)) = journal.map(|journal| journal.erase(&self.shared.disk)) {
            log::warn!("the journal is not emptied, so the next start copies its slice: {error}");
        }
    }

    /// Takes the slice created ahead, or creates one.
    pub(super) fn begin_slice(&mut self) -> Result<(), DiskError> {
        let (number, slice) = match self.take_prepared() {
            Some(prepared) => prepared,
            None => {
                let number = self.take_number();
                (number, self.shared.create_slice(number)?)
            }
        };
        self.shared.hold(number, Arc::clone(&slice));
        self.active = Some(Active {
            number,
            slice,
            journal: None,
            journaled_bytes: 0,
            stored_bytes: 0,
            begun: false,
            listed: false,
            continues: self.durable.sequence,
        });
        Ok(())
    }

    /// Abandons the newest slice after a failed write or sync. The slice and its journal are never
    /// written again. Their durable frames stay readable, and upkeep copies them to a new slice.
    pub(super) fn give_up_active(&mut self, error: &DiskError) {
        let Some(active) = self.active.take() else {
            return;
        };
        if *error != DiskError::Full {
            self.stats.poisoned_slices += 1;
        }
        log::error!(
            "a write to the log failed, so nothing more is written to slices/{}; messages stored \
             there are kept: {error}",
            active.number
        );
        // Record how far the slice is valid. If the process restarts without a reboot, the page
        // cache still shows data that never reached the disk.
        let mark = self.durable.sequence.to_le_bytes();
        let _ = self
            .shared
            .disk
            .replace_file(&poison_file(active.number), &mark);
        match self.shared.catalog_mut().get_mut(active.number) {
            Some(entry) => entry.poisoned = true,
            None => self.upkeep.remove_later(active.number),
        }
    }
}

/// The name of the file that marks a slice as poisoned, and holds its last valid write sequence.
pub(crate) fn poison_file(number: u64) -> String {
    format!("slices/{number}/poisoned")
}
