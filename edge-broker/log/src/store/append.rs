//! The append path: entries become frames in the newest slice, and one sync makes them durable.
//!
//! ```text
//!                        ┌─ small, and the lap has space ─> journal ────────┐
//! entries ──> runs that ─┤                                                  ├─> sync ──> catalog
//!             fit a slice└─ else ─> the journal's frames and these ─> engine┘     │ fails
//!                                         proven new slice, once <── slice abandoned
//! ```
//! The module `newest` chooses the slice to write. The site's storage thread calls this path once
//! for each group of entries.

use std::sync::Arc;

use super::Store;
use crate::identity::{Identity, Mark};
use crate::journal::{COMMIT_BYTES_MAX, Committed};
use crate::pack::Packer;
use crate::scan::SliceHeader;
use crate::slice_index::{self, FrameLocation, SliceIndex, Summary};
use crate::value::{self, Envelope};
use crate::{Disk, DiskError, Durable, Entry, HardState, PersistError, Slice};

type Put<'a> = dyn FnMut(u64, &[u8]) -> Result<(), DiskError> + 'a;

fn no_slice() -> DiskError {
    DiskError::Io("no slice is open for writing".into())
}

/// A frame that is written and not yet known to be durable.
struct Staged {
    location: FrameLocation,
    crc: u32,
}

impl Staged {
    /// The durable mark that applies once this frame is synced.
    fn mark(&self) -> Mark {
        Mark {
            sequence: self.location.sequence,
            crc: self.crc,
            index: self.location.index,
            term: self.location.term,
        }
    }
}

impl<D: Disk> Store<D> {
    /// Writes entries and syncs once; nothing is durable unless this returns `Ok`.
    ///
    /// The first entry's index may lie before the end of the log, and then replaces all entries
    /// from that index on. After an error the caller repeats the call with the same entries.
    ///
    /// If `must_sync_hard_state` is set, `hard_state` is synced before this returns. Otherwise
    /// [`maintain`](Store::maintain) syncs it within a second, or within 30 s while commits go to a
    /// journal.
    ///
    /// # Panics
    /// If the entries are not consecutive or leave a gap after the end of the log that no
    /// checkpoint covers, and after [`end_import`](Store::end_import).
    pub fn persist(
        &mut self,
        entries: &[Entry],
        hard_state: Option<HardState>,
        must_sync_hard_state: bool,
    ) -> Result<Durable, PersistError> {
        let before_us = self.stats.sync_us;
        self.check_order(entries);
        if self.identity.is_failed() {
            self.sync_identity().map_err(|error| self.refused(&error))?;
            self.read_only = false;
        }
        self.save_tail().map_err(|error| self.refused(&error))?;
        self.persist_entries(entries)?;
        let identity = Identity {
            hard_state: hard_state.unwrap_or(self.identity.current().hard_state),
            mark: self.durable,
            clean: false,
            ..self.identity.current()
        };
        if identity != self.identity.current() {
            self.identity.write(&self.shared.disk, identity);
        }
        if must_sync_hard_state {
            self.sync_identity().map_err(|error| self.refused(&error))?;
        }
        self.retry.worked();
        Ok(Durable {
            sequence: self.durable.sequence,
            last_index: self.shared.catalog().last_index,
            device_bytes: self.shared.disk.device_bytes(),
            sync_us: self.stats.sync_us - before_us,
            append_bytes_left: self.append_bytes_left(),
        })
    }

    fn persist_entries(&mut self, entries: &[Entry]) -> Result<(), PersistError> {
        let mut rest = entries;
        while !rest.is_empty() {
            let (run, later) = rest.split_at(self.run_len(rest));
            self.persist_run(run)?;
            rest = later;
        }
        Ok(())
    }

    /// Asserts that the entries are consecutive and continue the log, as the caller must ensure.
    fn check_order(&self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(!self.replaced, "another log takes the place of this one");
        let follows = |pair: &[Entry]| pair[1].index == pair[0].index + 1;
        assert!(
            entries.windows(2).all(follows),
            "entries are not consecutive"
        );
        let last_index = self.shared.catalog().last_index.max(self.checkpoint_index);
        let last_index = self
            .tail
            .last()
            .map_or(last_index, |frame| frame.envelope.index);
        assert!(
            (1..=last_index + 1).contains(&first.index),
            "entry leaves a gap, log ends at {last_index}, entry: {}",
            first.index
        );
    }

    /// How many entries go into the slice in one go: as many as fit one slice, at least one.
    fn run_len(&self, entries: &[Entry]) -> usize {
        let mut bytes = 0;
        let fits = entries.iter().take_while(|entry| {
            bytes += entry.data.len() as u64;
            bytes <= self.config.slice_bytes
        });
        fits.count().max(1)
    }

    /// Writes a run of entries. If that fails, it retries once in a new slice.
    fn persist_run(&mut self, run: &[Entry]) -> Result<(), PersistError> {
        let bytes: u64 = run.iter().map(|entry| entry.data.len() as u64).sum();
        let refusal = self.space.refuses(bytes + self.journaled_bytes());
        if self.is_limit_enforced
            && let Some(cause) = refusal
        {
            return Err(PersistError::Full { cause });
        }
        let first_error = match self.write_run(run, false) {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        self.give_up_active(&first_error);
        self.free_ballast_if_full(&first_error);
        if first_error == DiskError::ReadOnly {
            return Err(self.refused(&first_error));
        }
        log::error!(
            "a write to the log failed and is tried again in a new file; if this repeats, check \
             the disk: {first_error}"
        );
        match self.write_run(run, true) {
            Ok(()) => Ok(()),
            Err(second_error) => {
                self.give_up_active(&second_error);
                Err(self.refused(&second_error))
            }
        }
    }

    /// Builds the error for a refused append, which tells the caller when to retry.
    fn refused(&mut self, error: &DiskError) -> PersistError {
        let wait_ms = match error {
            DiskError::Full | DiskError::ReadOnly => 0,
            _ => self.retry.failed(self.shared.disk.now_ms()),
        };
        self.persist_error(error, wait_ms)
    }

    /// Converts a disk error into the error for the caller.
    pub(super) fn persist_error(&mut self, error: &DiskError, retry_after_ms: u64) -> PersistError {
        let cause = error.to_string();
        let remedy = match error {
            DiskError::Denied { remedy, .. } => Some(remedy.clone()),
            _ => None,
        };
        self.free_ballast_if_full(error);
        // Any other error means that the filesystem is no longer read-only.
        self.read_only = *error == DiskError::ReadOnly;
        match error {
            DiskError::Full => PersistError::Full { cause },
            DiskError::ReadOnly => {
                // Make the next `persist` rewrite this small file first, to test whether writes
                // work again.
                self.identity.renew();
                PersistError::ReadOnly
            }
            _ => PersistError::Poisoned {
                retry_after_ms,
                cause,
                remedy,
            },
        }
    }

    /// Deletes the ballast if the filesystem is full, so that the retry has free space.
    pub(crate) fn free_ballast_if_full(&mut self, error: &DiskError) {
        if *error == DiskError::Full {
            self.space.give_up_ballast(&self.shared.disk);
        }
    }

    /// Writes and syncs a run of entries. With `prove`, the new slice is first verified by reading
    /// it back past all caches.
    fn write_run(&mut self, run: &[Entry], prove: bool) -> Result<(), DiskError> {
        self.roll_if_full();
        if self.active.is_none() {
            self.begin_slice()?;
        }
        let active = self.active.as_mut().ok_or_else(no_slice)?;
        if !active.begun {
            let header = SliceHeader {
                level: 1,
                store_id: self.identity.current().store_id,
                continues: self.durable.sequence,
                index: self.durable.index,
                term: self.durable.term,
                ..SliceHeader::default()
            };
            active
                .slice
                .engine
                .put(0, &header.encode(self.shared.secret))?;
            active.begun = true;
            active.continues = self.durable.sequence;
        }
        if prove {
            active.slice.engine.sync()?;
            active.slice.engine.prove()?;
        }
        let bytes: usize = run
            .iter()
            .map(|it| value::stored_bytes(it.data.len()))
            .sum();
        let is_small = bytes <= COMMIT_BYTES_MAX;
        let is_journaled = is_small
            && active
                .journal
                .as_ref()
                .is_some_and(|it| it.has_space(bytes));
        active.stored_bytes += bytes as u64;
        self.identity.is_journaled = is_journaled;
        self.commits_until_journal = match is_small {
            true => self.commits_until_journal.saturating_sub(1),
            false => self.journal_threshold().min(self.commits_until_journal + 1),
        };
        match is_journaled {
            true => self.write_to_journal(run, bytes),
            false => self.write_to_engine(run),
        }
    }

    /// Makes a run durable in the journal. `bytes` is its encoded size.
    fn write_to_journal(&mut self, run: &[Entry], bytes: usize) -> Result<(), DiskError> {
        let slice = Arc::clone(&self.active.as_ref().ok_or_else(no_slice)?.slice);
        let mut commit = Vec::with_capacity(bytes);
        let staged = self.encode_run(run, &mut |sequence, values| {
            slice.add_journaled(sequence, values);
            commit.extend_from_slice(values);
            Ok(())
        })?;
        // The previous call's index is used: the new one may need entries that a power cut tears.
        let identity = self.identity.current();
        let committed = Committed {
            store_id: identity.store_id,
            index: identity.hard_state.commit,
        };
        let active = self.active.as_mut().ok_or_else(no_slice)?;
        let journal = active.journal.as_mut().ok_or_else(no_slice)?;
        let disk = &self.shared.disk;
        self.stats
            .time_sync(disk, || journal.append(disk, &commit, committed))?;
        active.journaled_bytes += bytes as u64;
        self.commit_run(run, &staged);
        Ok(())
    }

    /// Makes the journal's frames durable in the engine, followed by `run`.
    pub(super) fn write_to_engine(&mut self, run: &[Entry]) -> Result<(), DiskError> {
        let slice = Arc::clone(&self.active.as_ref().ok_or_else(no_slice)?.slice);
        let engine = &slice.engine;
        // Packing is enabled only if the version barrier keeps older programs out of the folder.
        let mut packer = Packer::new(self.shared.secret, self.shared.disk.has_barrier());
        slice.put_journaled(&mut packer)?;
        let staged = self.encode_run(run, &mut |sequence, values| {
            packer.add(engine, sequence, values)
        })?;
        let packs = packer.finish(engine)?;
        self.stats.time_sync(&self.shared.disk, || engine.sync())?;
        slice.note_synced(packs);
        self.commit_run(run, &staged);
        let active = self.active.as_mut().ok_or_else(no_slice)?;
        active.journaled_bytes = 0;
        if let Some(journal) = &mut active.journal {
            journal.release();
        }
        let file_bytes = engine.bytes();
        if let Some(entry) = self.shared.catalog_mut().get_mut(active.number) {
            self.space.grow(file_bytes.saturating_sub(entry.file_bytes));
            entry.file_bytes = file_bytes;
        }
        Ok(())
    }

    /// Gives each entry its write sequence, and hands that to `put` with the values.
    fn encode_run(&mut self, run: &[Entry], put: &mut Put<'_>) -> Result<Vec<Staged>, DiskError> {
        let store_id = self.identity.current().store_id;
        let secret = self.shared.secret;
        let mut staged = Vec::with_capacity(run.len());
        let mut previous = self.durable.sequence;
        for entry in run {
            let sequence = self.next_sequence;
            self.next_sequence += 1;
            let envelope = Envelope {
                kind: entry.kind,
                flags: 0,
                data_bytes: entry.data.len() as u32,
                index: entry.index,
                term: entry.term,
                previous,
                durable: self.durable.sequence,
                store_id,
            };
            let crc = value::encode(&mut self.scratch, secret, sequence, &envelope, &entry.data);
            put(sequence, &self.scratch)?;
            staged.push(Staged {
                location: FrameLocation {
                    sequence,
                    index: entry.index,
                    term: entry.term,
                    data_bytes: entry.data.len() as u32,
                },
                crc,
            });
            previous = sequence;
        }
        Ok(staged)
    }

    /// Adds a synced run to the catalog, and advances the durable mark past it.
    fn commit_run(&mut self, run: &[Entry], staged: &[Staged]) {
        if run.is_empty() {
            return;
        }
        let Some(active) = self.active.as_mut() else {
            return;
        };
        let mut catalog = self.shared.catalog_mut();
        if !active.listed
            && let Some(first) = staged.first()
        {
            let store_id = self.identity.current().store_id;
            let summary = Summary {
                first_sequence: first.location.sequence,
                ..slice_index::empty_summary(store_id, active.continues)
            };
            catalog.add(active.number, summary, Some(SliceIndex::default()), 0);
            active.listed = true;
        }
        for (entry, frame) in run.iter().zip(staged) {
            catalog.push(active.number, frame.location, entry.kind, &entry.data);
            self.stats.entry_bytes_written += entry.data.len() as u64;
        }
        let abandoned = std::mem::take(&mut catalog.imported);
        drop(catalog);
        // Raft is now replicating the entries that the import was meant to supply.
        let abandoned = abandoned.slices.into_iter();
        abandoned.for_each(|number| self.upkeep.remove_later(number));
        self.durable = staged.last().map_or(self.durable, Staged::mark);
    }
}
