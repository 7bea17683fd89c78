//! Imports the log of another store. The live records of its frames are written to separate slices.
//!
//! ```text
//! here, before     … 41 42 │ 43 44 45            committed up to 42; the others continued
//! import                   │ 43 ─────────── 900  written last, so it supersedes 43 to 45
//! checkpoint                                900  Raft continues from here
//! ```
//! The imported slices do not become part of the log until the checkpoint is saved and the store is
//! reopened. The store therefore stays usable during the import, and a crash loses at most the
//! slice that was not yet closed. Appending an entry to this store aborts the import. The caller is
//! responsible for reading the other log.
//!
//! The store's size limit applies to the live imported records alone, without the old log. The end
//! of the old log can be removed only after the import, so a full log would otherwise never fit.
//! The store may exceed its limit by the size of the old log, until retention has run after the
//! next start.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::Imported;
use crate::copy::{self, Plan, Writing};
use crate::scan::Found;
use crate::shared::Shared;
use crate::value::{Envelope, FLAG_REDUCED};
use crate::{Checkpoint, Disk, DiskError, Entry, PersistError, Store, StoreConfig};
use crate::{PartitionSpan, TopicPartition, slice_index};

/// How many write sequence numbers are reserved for one import.
const RESERVED_SEQUENCES: u64 = 1 << 32;

/// Slices' worth of space that an import leaves on the filesystem for the store itself.
const SPARE_SLICES: u64 = 2;

/// An import that runs out of space starts again if more than this percentage of it is dead. The
/// other log must have advanced by as much in the meantime, so a disk that is simply too small is
/// not rewritten endlessly.
const DEAD_PERCENT_MIN: u64 = 25;

/// An import that is in progress.
pub struct Import<D: Disk> {
    shared: Arc<Shared<D>>,
    config: StoreConfig,
    /// Distinguishes this import from others.
    id: u64,
    store_id: u64,
    next_index: u64,
    next_sequence: u64,
    /// The sequence number of the previous write.
    previous: u64,
    /// The last write that was durable when the import began.
    durable: u64,
    /// The number of the slice being written, and its writer.
    writing: Option<(u64, Writing<D>)>,
    /// The total size of the closed slices.
    file_bytes: u64,
    /// The part of `file_bytes` whose records the other log has dropped since.
    dead_bytes: u64,
}

impl<D: Disk> Store<D> {
    /// Starts to import another log after `committed_index`. If an earlier import was not finished,
    /// this one continues where it stopped.
    pub fn import(&mut self, committed_index: u64) -> Import<D> {
        self.sync_earlier_import();
        // Slices must be in write order, so end the newest one before the import writes.
        if self.active.as_ref().is_some_and(|active| active.begun) {
            self.end_slice();
        }
        let next_sequence = self.next_sequence;
        self.next_sequence += RESERVED_SEQUENCES;
        let mut catalog = self.shared.catalog_mut();
        catalog.imported.by = next_sequence;
        let (copied_index, slices) = (catalog.imported.last_index, catalog.imported.slices.clone());
        drop(catalog);
        self.upkeep.check_again();
        Import {
            id: next_sequence,
            shared: Arc::clone(&self.shared),
            config: self.config.clone(),
            store_id: self.identity.current().store_id,
            next_index: copied_index.max(committed_index) + 1,
            next_sequence,
            previous: self.durable.sequence,
            durable: self.durable.sequence,
            writing: None,
            file_bytes: slices.iter().map(|n| self.disk().slice_bytes(*n)).sum(),
            dead_bytes: 0,
        }
    }

    /// Gives an empty store the id of the store whose log it is about to import, and the Raft term
    /// to continue from. Both are persisted for the next start.
    ///
    /// # Panics
    /// If the store has a log.
    pub fn assume_identity(&mut self, store_id: u64, term: u64) -> Result<(), DiskError> {
        assert_eq!(self.shared.last_index(), 0, "the store is empty");
        let mut identity = self.identity.current();
        (identity.store_id, identity.hard_state.term) = (store_id, term);
        self.identity.write(&self.shared.disk, identity);
        self.sync_identity()
    }

    /// Raises the boot count to at least `boot_count`, to continue that of the store whose log was
    /// imported.
    pub fn assume_boot_count(&mut self, boot_count: u64) -> Result<(), DiskError> {
        let mut identity = self.identity.current();
        identity.boot_count = identity.boot_count.max(boot_count);
        self.identity.write(&self.shared.disk, identity);
        self.sync_identity()
    }

    /// Syncs the directory entries of an earlier process's import, which may be only in the cache.
    /// Otherwise a power cut could lose a slice's index, and the slice would count as unfinished.
    /// If the sync fails, the earlier import is discarded.
    fn sync_earlier_import(&mut self) {
        let slices = self.shared.catalog().imported.slices.clone();
        if slices.is_empty() {
            return;
        }
        let disk = &self.shared.disk;
        let synced = disk.sync_names(&slices).and_then(|()| {
            let mut slices = slices.iter();
            slices.try_for_each(|number| copy::end_import(disk, *number))
        });
        if let Err(error) = synced {
            log::warn!("the copy of the site's log begins anew: {error}");
            self.shared.catalog_mut().imported = Imported::default();
            slices.iter().for_each(|n| self.upkeep.remove_later(*n));
        }
    }

    /// The last index of an import that has no checkpoint yet. 0 means that there is none.
    pub fn copied_index(&self) -> u64 {
        self.shared.catalog().imported.last_index
    }

    /// Completes an import that has received everything up to `checkpoint`. The next start
    /// continues from that checkpoint.
    ///
    /// # Panics
    /// If something was appended since the import began.
    pub fn end_import(&mut self, checkpoint: &Checkpoint) -> Result<(), PersistError> {
        let is_importing = self.shared.catalog().imported.by != 0;
        assert!(is_importing, "nothing is appended during an import");
        self.save_checkpoint(checkpoint)?;
        self.replaced = true;
        Ok(())
    }
}

impl<D: Disk> Import<D> {
    /// The first index that has not been imported yet.
    pub fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Packs the small frames of the slices to come, as after [`Store::enable_journal`].
    pub fn enable_packs(&mut self) -> Result<(), DiskError> {
        self.shared.disk.write_barrier()
    }

    /// Recomputes how much of the import is dead, from the start offsets of the partitions in the
    /// other log.
    pub fn set_starts(&mut self, starts: &BTreeMap<TopicPartition, i64>) {
        let disk = &self.shared.disk;
        let dead_bytes = |number: u64| {
            let spans = slice_index::load_summary(disk, number).ok()??.partitions;
            let is_dead = |span: &&PartitionSpan| {
                let start = starts.get(&span.partition);
                start.is_none_or(|start| span.next_offset <= *start)
            };
            let dead: u64 = spans.iter().filter(is_dead).map(|span| span.bytes).sum();
            let all: u64 = spans.iter().map(|span| span.bytes).sum();
            (disk.slice_bytes(number) * dead).checked_div(all)
        };
        let slices = self.shared.catalog().imported.slices.clone();
        self.dead_bytes = slices.into_iter().filter_map(dead_bytes).sum();
    }

    /// Imports entries, which must be in order. They are durable once their slice is closed.
    ///
    /// An error ends this import. The next import continues after the last closed slice.
    pub fn add(&mut self, entries: Vec<Entry>) -> Result<(), DiskError> {
        for entry in entries {
            assert!(entry.index >= self.next_index, "entries come in order");
            let frame = self.frame(entry);
            let (number, mut writing) = match self.writing.take() {
                Some(writing) => writing,
                None => self.begin_slice()?,
            };
            let added = writing.add(self.shared.secret, &frame);
            self.remove_on_error(number, added)?;
            self.next_index = frame.envelope.index + 1;
            self.previous = frame.sequence;
            self.next_sequence = frame.sequence + 1;
            let is_full = writing.stored_bytes() >= self.config.slice_bytes;
            self.writing = Some((number, writing));
            if is_full {
                self.close()?;
            }
        }
        Ok(())
    }

    /// Closes the slice that is being written, if one is.
    pub fn close(&mut self) -> Result<(), DiskError> {
        if let Some((number, writing)) = self.writing.take() {
            let finished = writing.finish(&self.shared.disk, self.shared.secret);
            self.remove_on_error(number, finished)?;
            let mut catalog = self.shared.catalog_mut();
            if catalog.imported.by != self.id {
                drop(catalog);
                let aborted = DiskError::Io("the log went on while a copy was made".into());
                return self.remove_on_error(number, Err(aborted));
            }
            catalog.imported.add(number, self.next_index - 1);
            drop(catalog);
            self.file_bytes += self.shared.disk.slice_bytes(number);
        }
        Ok(())
    }

    /// Passes `result` through, and removes the unfinished slice if it is an error. If the removal
    /// fails too, the next start removes the slice.
    fn remove_on_error<T>(
        &self,
        number: u64,
        result: Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        result.inspect_err(|_| drop(self.shared.disk.remove_slice(number)))
    }

    fn frame(&self, entry: Entry) -> Found {
        let envelope = Envelope {
            kind: entry.kind,
            flags: FLAG_REDUCED,
            data_bytes: entry.data.len() as u32,
            index: entry.index,
            term: entry.term,
            previous: self.previous,
            durable: self.durable,
            store_id: self.store_id,
        };
        Found {
            sequence: self.next_sequence,
            envelope,
            crc: 0,
            data: entry.data.into(),
        }
    }

    fn has_space(&self) -> bool {
        let config = &self.config;
        let spare_bytes = config.free_bytes_min + SPARE_SLICES * config.slice_bytes;
        let dead_bytes = self.dead_bytes.min(config.bytes_max);
        self.file_bytes + config.slice_bytes <= config.bytes_max + dead_bytes
            && self.shared.disk.free_bytes() >= spare_bytes
    }

    /// Removes the closed slices, so that the next import copies only what is alive. The newest one
    /// goes first: whatever a power cut leaves of them is a shorter import without gaps.
    fn discard(&self) -> Result<(), DiskError> {
        let mut catalog = self.shared.catalog_mut();
        if catalog.imported.by != self.id {
            return Ok(());
        }
        let mut slices = std::mem::take(&mut catalog.imported).slices;
        drop(catalog);
        slices.sort_unstable();
        let mut newest_first = slices.into_iter().rev();
        newest_first.try_for_each(|number| self.shared.disk.remove_slice(number))
    }

    fn begin_slice(&self) -> Result<(u64, Writing<D>), DiskError> {
        let disk = &self.shared.disk;
        if !self.has_space() {
            if self.dead_bytes * 100 > self.file_bytes * DEAD_PERCENT_MIN {
                self.discard()?;
            }
            return Err(DiskError::Full);
        }
        let number = self.shared.take_number();
        let plan = Plan {
            number,
            store_id: self.store_id,
            continues: self.previous,
            covers: 0,
            replaces: Vec::new(),
            reduced: true,
            voids_from: u64::MAX,
            void_from: u64::MAX,
        };
        let begun = Writing::begin(disk, self.shared.secret, plan);
        Ok((number, self.remove_on_error(number, begun)?))
    }
}
