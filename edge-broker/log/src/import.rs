//! Takes in the log of another store: of each frame what is alive, in slices of their own.
//!
//! ```text
//! here, before     … 41 42 │ 43 44 45            committed up to 42; the others went on without us
//! import                   │ 43 ─────────── 900  behind all that was written, so it voids 43 to 45
//! checkpoint                                900  from here on raft goes on
//! ```
//! Until the checkpoint is saved and the store is opened again, the slices belong to nobody. So the
//! store is in use as before while they are written, and a process that ends midway has lost at
//! most the slice that was not closed. Entries that are appended here meanwhile end the import.
//! Reading the other log is the caller's affair.
//!
//! The store's size limit holds for the imported records that are alive, not for them and the old
//! log together: the end of the old log can only go after the import, so a full log would never
//! fit. The store is above its limit by that much until retention has run after the next start.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::Imported;
use crate::copy::{self, Plan, Writing};
use crate::scan::Found;
use crate::shared::Shared;
use crate::value::{Envelope, FLAG_REDUCED};
use crate::{Checkpoint, Disk, DiskError, Entry, PersistError, Store, StoreConfig};
use crate::{PartitionSpan, TopicPartition, slice_index};

/// Numbers that one import has for its writes.
const WRITES: u64 = 1 << 32;

/// Slices' worth of space that an import leaves on the filesystem for the store itself.
const SPARE_SLICES: u64 = 2;

/// An import without space begins anew if this share of it is dead, in percent. The other log has
/// had to take as much meanwhile, so a disk that is too small is not written over and over.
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
    /// The write before the next one.
    previous: u64,
    /// The last write that was durable when the import began.
    durable: u64,
    /// With the number of its slice.
    writing: Option<(u64, Writing<D>)>,
    /// The size of the closed slices, and of their part that the other log has dropped since.
    file_bytes: u64,
    dead_bytes: u64,
}

impl<D: Disk> Store<D> {
    /// Begins to take in another log, behind what is committed here. If an earlier import was not
    /// finished, it goes on after that.
    pub fn import(&mut self, committed_index: u64) -> Import<D> {
        self.trust_earlier_import();
        // Slices are in write order, so the newest one ends here.
        if self.active.as_ref().is_some_and(|active| active.begun) {
            self.end_slice();
        }
        let next_sequence = self.next_sequence;
        self.next_sequence += WRITES;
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

    /// Gives an empty store the id of the store whose log it is about to import, and the raft term
    /// that it goes on from. The next start knows them.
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

    /// Counts the starts on from this number, as the store whose log it has imported would.
    #[doc(hidden)]
    pub fn assume_boot_count(&mut self, boot_count: u64) -> Result<(), DiskError> {
        let mut identity = self.identity.current();
        identity.boot_count = identity.boot_count.max(boot_count);
        self.identity.write(&self.shared.disk, identity);
        self.sync_identity()
    }

    /// Names that an earlier process gave last may only be in the cache. A slice whose index went
    /// with the power would count as never finished, so they are synced before the import goes on.
    fn trust_earlier_import(&mut self) {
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

    /// Ends an import: everything up to the checkpoint was taken in. The next start goes on from
    /// there.
    ///
    /// # Panics
    /// If something was appended since the import began.
    pub fn end_import(&mut self, checkpoint: &Checkpoint) -> Result<(), PersistError> {
        let stood_still = self.shared.catalog().imported.by != 0;
        assert!(stood_still, "nothing is appended during an import");
        self.save_checkpoint(checkpoint)?;
        self.replaced = true;
        Ok(())
    }
}

impl<D: Disk> Import<D> {
    /// The first index that is not here yet.
    pub fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Packs the small frames of the slices to come, as after [`Store::enable_journal`].
    #[doc(hidden)]
    pub fn enable_packs(&mut self) -> Result<(), DiskError> {
        self.shared.disk.write_barrier()
    }

    /// The start of every partition in the other log: imported records below it are dead.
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

    /// Takes entries in, in their order. They are surely there once their slice is closed.
    ///
    /// Adds entries. After an error this import is over; the next one goes on after the last closed
    /// slice.
    pub fn add(&mut self, entries: Vec<Entry>) -> Result<(), DiskError> {
        for entry in entries {
            assert!(entry.index >= self.next_index, "entries come in order");
            let frame = self.frame(entry);
            let (number, mut writing) = match self.writing.take() {
                Some(writing) => writing,
                None => self.begin_slice()?,
            };
            let added = writing.add(self.shared.secret, &frame);
            self.unless_failed(number, added)?;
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
            self.unless_failed(number, finished)?;
            let mut catalog = self.shared.catalog_mut();
            if catalog.imported.by != self.id {
                drop(catalog);
                let over = DiskError::Io("the log went on while a copy was made".into());
                return self.unless_failed(number, Err(over));
            }
            catalog.imported.add(number, self.next_index - 1);
            drop(catalog);
            self.file_bytes += self.shared.disk.slice_bytes(number);
        }
        Ok(())
    }

    /// A slice that cannot be finished is of no use. What cannot be removed now the next start
    /// removes.
    fn unless_failed<T>(&self, number: u64, done: Result<T, DiskError>) -> Result<T, DiskError> {
        done.inspect_err(|_| drop(self.shared.disk.remove_slice(number)))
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
        Ok((number, self.unless_failed(number, begun)?))
    }
}
