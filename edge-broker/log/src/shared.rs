//! The state that the writer shares with its readers: the catalogue and the open slices.
//!
//! ```text
//! newest slice ── held ──┐                      ┌── catalog (lock held for microseconds)
//!                        ├──> Opened <── slice ─┤
//! others ──────── pool ──┘                      └── disk
//! ```
//! Only a few slices have their engine open: the newest, the next one (which is created in
//! advance), and an abandoned one until it is copied. All others are opened for reading on demand,
//! and the least recently used are closed. No lock is held while a slice is opened or read, so one
//! reader never blocks the writer or the readers of other slices.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use crate::catalog::{Catalog, SliceEntry};
use crate::hold::{Holds, lock};
use crate::opened::{Closed, Opened};
use crate::pool::Pool;
use crate::scan;
use crate::secret::Secret;
use crate::slice_index::{self, Locations, SliceIndex};
use crate::written::Written;
use crate::{Disk, DiskError, Entry, Seen};

/// After this many failed attempts to copy it, which take about ten minutes, unreadable data is
/// treated as lost.
const FAILED_COPIES_MAX: u32 = 15;

/// A slice that is open with its engine.
pub type Held<D> = Arc<Written<<D as Disk>::Slice>>;

/// Shared by the store and its readers.
pub struct Shared<D: Disk> {
    pub disk: D,
    /// Distinguishes the store's values from bytes that clients sent.
    pub secret: Secret,
    /// The frames that snapshots have yet to read.
    pub holds: Holds,
    catalog: RwLock<Catalog>,
    /// The slices whose engine is open. Only the store closes them.
    held: Mutex<Vec<(u64, Held<D>)>>,
    closed: Pool<Closed<D>>,
    indexes: Pool<SliceIndex>,
    /// The number of the next slice to be created.
    next_number: AtomicU64,
    /// The end of the log, if recovery has not yet been able to write it again. Nearly always
    /// empty.
    tail: Mutex<Vec<Entry>>,
}

/// How long `close` waits for readers before it gives up for now.
const CLOSE_WAIT_MS_MAX: usize = 2000;

impl<D: Disk> Shared<D> {
    /// Creates the shared state, with no slice open yet.
    pub fn new(
        disk: D,
        secret: Secret,
        catalog: Catalog,
        (slices_open_max, next_number): (usize, u64),
    ) -> Shared<D> {
        Shared {
            disk,
            secret,
            holds: Holds::default(),
            catalog: RwLock::new(catalog),
            held: Mutex::default(),
            closed: Pool::new(slices_open_max),
            indexes: Pool::new(slices_open_max),
            next_number: AtomicU64::new(next_number),
            tail: Mutex::new(Vec::new()),
        }
    }

    /// Allocates an unused slice number.
    pub fn take_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Locks the catalog for reading.
    pub fn catalog(&self) -> RwLockReadGuard<'_, Catalog> {
        self.catalog.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the catalogue for writing.
    pub fn catalog_mut(&self) -> RwLockWriteGuard<'_, Catalog> {
        self.catalog.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the in-memory tail of the log from entries in write order. An entry replaces all
    /// earlier ones with the same or a higher index.
    pub fn set_tail(&self, written: impl Iterator<Item = Entry>) {
        let mut tail: Vec<Entry> = Vec::new();
        for entry in written {
            tail.truncate(tail.partition_point(|before| before.index < entry.index));
            tail.push(entry);
        }
        *lock(&self.tail) = tail;
    }

    /// Returns the entries of the in-memory tail from `index` on.
    pub fn tail_from(&self, index: u64) -> Vec<Entry> {
        let tail = lock(&self.tail);
        tail[tail.partition_point(|entry| entry.index < index)..].to_vec()
    }

    /// The last raft index.
    pub fn last_index(&self) -> u64 {
        let tail = lock(&self.tail).last().map(|entry| entry.index);
        tail.unwrap_or_else(|| self.catalog().last_index)
    }

    /// Keeps a slice open until [`close`](Shared::close) or [`let_go`](Shared::let_go).
    pub fn hold(&self, number: u64, slice: Held<D>) {
        lock(&self.held).push((number, slice));
    }

    /// Closes the engine of a slice that is no longer written. From then on, the slice is read
    /// directly.
    pub fn let_go(&self, number: u64) {
        let Some(slice) = self.take_held(number) else {
            return;
        };
        if !self.disk.background() {
            return;
        }
        // Close on another thread, because closing syncs and appends must not wait for that.
        // Delaying it until the slice is sealed would keep the whole slice in memory.
        let close = std::thread::Builder::new().name("slice-close".into());
        if let Err(error) = close.spawn(move || drop(slice)) {
            log::warn!(
                "no thread can be started to close slices/{number}, so new messages wait a moment; \
                 free memory, or raise the limits of this service: {error}"
            );
        }
    }

    fn take_held(&self, number: u64) -> Option<Held<D>> {
        let mut held = lock(&self.held);
        let at = held.iter().position(|(held, _)| *held == number)?;
        Some(held.swap_remove(at).1)
    }

    /// Closes a slice that has left the catalogue and is about to be removed. Returns `false` if a
    /// reader did not release its engine in time. Readers that access the file directly may
    /// continue.
    pub fn close(&self, number: u64) -> bool {
        self.closed.remove(number);
        self.indexes.remove(number);
        let Some(slice) = self.take_held(number) else {
            return true;
        };
        for _ in 0..CLOSE_WAIT_MS_MAX {
            // No new reader can get the slice, because it is no longer in `held`.
            if Arc::strong_count(&slice) == 1 {
                return true;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        self.hold(number, slice);
        false
    }

    /// Creates a slice, with a copy of the store's secret in its folder.
    pub fn create_slice(&self, number: u64) -> Result<Held<D>, DiskError> {
        let engine = self
            .disk
            .create_slice(number, &self.secret.file_content())?;
        Ok(Arc::new(Written::new(engine, self.secret, Vec::new())))
    }

    /// A slice, opened if need be.
    pub fn slice(&self, number: u64) -> Result<Opened<D>, DiskError> {
        let held = lock(&self.held);
        if let Some((_, slice)) = held.iter().find(|(held, _)| *held == number) {
            return Ok(Opened::Written(Arc::clone(slice)));
        }
        drop(held);
        let mut just_opened = false;
        let slice = self.closed.get(number, || {
            just_opened = true;
            Closed::open(&self.disk, number, self.secret, self.sealed_index(number))
        })?;
        if just_opened && self.catalog().get(number).is_none() {
            // The slice was removed in the meantime, and nothing else would close its file.
            self.closed.remove(number);
        }
        Ok(Opened::Closed(slice))
    }

    /// Returns the index of a slice if it is sealed. Before that, the locations of its values are
    /// not recorded.
    fn sealed_index(&self, number: u64) -> Option<Arc<SliceIndex>> {
        let is_sealed = self.catalog().get(number).is_some_and(SliceEntry::sealed);
        is_sealed.then(|| self.index(number).ok()).flatten()
    }

    /// The index of a sealed slice: from memory, from its file, or by scanning it.
    pub fn index(&self, number: u64) -> Result<Arc<SliceIndex>, DiskError> {
        self.indexes
            .get(number, || match slice_index::load(&self.disk, number)? {
                Some(index) => Ok(index),
                None => self.rebuild_index(number),
            })
    }

    fn rebuild_index(&self, number: u64) -> Result<SliceIndex, DiskError> {
        log::warn!(
            "the index in slices/{number} is missing or damaged, so the gateway makes a new one \
             from the data; nothing to do"
        );
        let scanned = scan::scan(&self.disk, number, self.secret)?;
        if scanned.seen == Seen::Part {
            // With a partial index, readers would silently skip the unreadable frames.
            return Err(DiskError::Io(format!(
                "some of slice {number} cannot be read"
            )));
        }
        let last = self
            .catalog()
            .get(number)
            .map_or(0, |entry| entry.summary.last_sequence);
        let mut index = SliceIndex::default();
        for frame in scanned.accepted_up_to(last) {
            let found = scanned.read(&self.disk, number, frame.sequence)?;
            index.push(
                found.location(),
                found.envelope.kind,
                &found.data,
                |_, _| {},
            );
        }
        index.locations = Locations::of(&index.frames, |sequence, part| {
            scanned.location(sequence, part)
        });
        Ok(index)
    }

    /// Records a failed read of a slice. Upkeep then rescues the slice if it is damaged, or if
    /// reads fail repeatedly.
    pub fn note_failed_read(&self, number: u64, error: &DiskError) {
        if matches!(error, DiskError::Io(_)) {
            // Force a reopen, because the journal is read only on opening and may be readable next
            // time.
            self.closed.remove(number);
        }
        if let Some(entry) = self.catalog_mut().get_mut(number) {
            match error {
                DiskError::Damaged(_) => entry.damaged = true,
                DiskError::Io(_) => entry.failed_reads = entry.failed_reads.saturating_add(1),
                DiskError::Full | DiskError::Locked(_) => {}
                DiskError::ReadOnly | DiskError::Denied { .. } => {}
            }
        }
    }

    /// Counts a failed read during a copy. Returns whether to give up on the unreadable data and
    /// continue without it.
    pub fn gives_up_reading(&self, number: u64) -> bool {
        let mut catalog = self.catalog_mut();
        let entry = catalog.get_mut(number);
        entry.is_none_or(|entry| {
            entry.failed_copies = entry.failed_copies.saturating_add(1);
            entry.failed_copies > FAILED_COPIES_MAX
        })
    }

    /// Resets the count of failed copies after nothing at all could be read. Failures count only
    /// while the disk as a whole works.
    pub fn reset_failed_copies(&self, number: u64) {
        if let Some(entry) = self.catalog_mut().get_mut(number) {
            entry.failed_copies = 0;
        }
    }
}
