//! The spool on disk: a second store in the folder `spool`, which only holds proposals.
//!
//! ```text
//! checkpoint   the log has proposals up to here    slices before it go
//! entries      one proposal each, in order         read again when somebody leads
//! ```
//! By reusing the store, the spool survives power cuts, trims itself and recovers from damage
//! without code of its own. `core` decides what is spooled, and the storage thread calls this
//! module.

use bytes::Bytes;
use edge_log::{
    Checkpoint, Disk, Entry, EntryKind, FrameHeader, LostRange, OpenError, PersistError, ReadError,
    Store, StoreConfig, Sweep,
};

/// Proposals are read in pieces of about this size.
const READ_BYTES: usize = 1 << 20;

/// The Raft term of every entry. It is constant, because the spool is not replicated.
const TERM: u64 = 1;

/// The last slice is deleted once the spool has been empty for this long. The delay lets a flapping
/// link reuse it.
const EMPTY_MS_MAX: u64 = 3_600_000;

/// Proposals that wait for the log.
pub struct Spool<D: Disk> {
    store: Store<D>,
    /// The index of the first entry that the site's log does not have yet.
    first: u64,
    /// The index of the next entry to be written.
    next: u64,
    /// The number of proposals that the disk lost and that have not been reported yet.
    lost: u64,
    /// The last proposal that `read_sequential` returned, and the index after it.
    read_to: Option<(u64, u64)>,
    /// When the spool became empty, if its newest slice still holds old proposals.
    empty_since_ms: Option<u64>,
}

impl<D: Disk> Spool<D> {
    /// Derives the settings of the spool's store from those of the log.
    pub fn config(log: &StoreConfig) -> StoreConfig {
        StoreConfig {
            slice_bytes: log.slice_bytes.min(4 << 20),
            slices_open_max: 2,
            cache_bytes: 1 << 20,
            raft_window_bytes: 0,
            bytes_max: log.bytes_max / 4,
            ballast_bytes: 0,
            ..log.clone()
        }
    }

    /// Opens the spool, or begins an empty one.
    pub fn open(disk: D, config: StoreConfig) -> Result<Spool<D>, OpenError> {
        let (mut store, recovery) = Store::open(disk, config)?;
        let checkpoint = recovery.checkpoint.map_or(0, |checkpoint| checkpoint.index);
        // No topic is known here, so nothing in a slice outlives its entries.
        store.set_starts(&Default::default());
        let mut spool = Spool {
            lost: count_lost(&store, checkpoint + 1, &recovery.lost),
            store,
            read_to: None,
            empty_since_ms: None,
            first: (checkpoint + 1).max(recovery.first_index),
            next: recovery.last_index.max(checkpoint) + 1,
        };
        if spool.number_from(spool.first) == Ok(None) {
            spool.first = spool.next;
        }
        let has_bytes = spool.number_from(spool.next - 1) != Ok(None);
        if spool.first == spool.next && has_bytes {
            spool.empty_since_ms = Some(spool.store.disk().now_ms());
        }
        Ok(spool)
    }

    /// The numbers of the first and last proposal that the log may lack. If either cannot
    /// be read, it is given as 0 or `u64::MAX` respectively.
    pub fn proposal_range(&self) -> Option<(u64, u64)> {
        let number = |index| self.number_from(index).ok().flatten();
        (self.first < self.next).then(|| {
            let (first, last) = (number(self.first), number(self.next - 1));
            (first.unwrap_or(0), last.unwrap_or(u64::MAX))
        })
    }

    /// Enables the journal and packs for the spool once the main log uses them.
    pub fn follow_format(&mut self, log: &D) {
        if log.has_barrier() {
            self.store.enable_journal();
        }
    }

    /// Adds proposals with a single sync, and returns the number of the last one. After an error,
    /// none of them counts as added.
    pub fn add(&mut self, proposals: Vec<Bytes>) -> Result<u64, PersistError> {
        let last = proposals.last().and_then(number_of);
        let entries = (self.next..).zip(proposals).map(|(index, data)| Entry {
            index,
            term: TERM,
            kind: EntryKind::Normal,
            data,
        });
        let entries: Vec<Entry> = entries.collect();
        self.store.persist(&entries, None, false)?;
        self.next += entries.len() as u64;
        self.empty_since_ms = None;
        Ok(last.unwrap_or(0))
    }

    /// Reads the next proposals that follow the number `after`, in order. A failed read may succeed
    /// later, once maintenance has salvaged the damaged part.
    pub fn read(&self, after: u64) -> Result<Vec<Bytes>, ReadError> {
        Ok(self.read_from(self.index_after(after)?, READ_BYTES)?.0)
    }

    /// Reads roughly the given number of bytes of proposals. Continuing where the last call ended
    /// needs no search.
    pub(crate) fn read_sequential(
        &mut self,
        after: u64,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let index = match self.read_to {
            Some((number, index)) if number == after => index.max(self.first),
            _ => self.index_after(after)?,
        };
        let (proposals, index) = self.read_from(index, bytes_max)?;
        self.read_to = proposals
            .last()
            .and_then(number_of)
            .map(|last| (last, index));
        Ok(proposals)
    }

    /// Removes the proposals up to `number`, which the log now has.
    pub fn forget(&mut self, number: u64) {
        // If the read fails, a later call removes these proposals.
        let first = self.index_after(number).unwrap_or(self.first);
        if first > self.first {
            self.forget_before(first);
            self.empty_since_ms = (first == self.next).then(|| self.store.disk().now_ms());
        }
    }

    fn forget_before(&mut self, index: u64) {
        self.first = index;
        self.store.save_checkpoint_later(Checkpoint {
            index: index - 1,
            term: TERM,
            data: Bytes::from_static(b"spool"),
        });
    }

    /// Deletes the last slice of an empty spool, so that no copies remain of messages that the log
    /// may have to delete. A store always keeps its newest slice, so an empty entry is written to
    /// start a new one. Versions before 0.4 do not expect such an entry, so this requires the
    /// *barrier*, a marker that stops them from opening the folder.
    fn remove_last_slice_if_due(&mut self) {
        let disk = self.store.disk();
        let now_ms = disk.now_ms();
        let is_due = |since_ms| now_ms >= since_ms + EMPTY_MS_MAX;
        if !self.empty_since_ms.is_some_and(is_due) || !disk.has_barrier() {
            return;
        }
        self.store.sweep(Sweep::CloseSlice);
        match self.add(vec![Bytes::new()]) {
            Ok(_) => self.forget_before(self.next),
            Err(_) => self.empty_since_ms = Some(now_ms),
        }
    }

    /// Does one step of maintenance, and returns whether there is more to do.
    pub fn maintain(&mut self) -> bool {
        self.remove_last_slice_if_due();
        let maintained = self.store.maintain();
        self.lost += count_lost(&self.store, self.first, &maintained.lost);
        maintained.more
    }

    /// Whether a maintenance job is in progress.
    pub(crate) fn is_at_work(&self) -> bool {
        self.store.is_at_work()
    }

    /// The number of proposals that the disk has lost since the last call.
    pub fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.lost)
    }

    /// Closes the spool cleanly.
    pub fn close(self) {
        self.store.close();
    }

    /// Finds the index of the first proposal after `number`. A binary search works because the
    /// numbers rise with the index.
    fn index_after(&self, number: u64) -> Result<u64, ReadError> {
        let (mut low, mut high) = (self.first, self.next);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.number_from(middle)? {
                Some(found) if found <= number => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// The number of the first proposal from an index on.
    fn number_from(&self, index: u64) -> Result<Option<u64>, ReadError> {
        Ok(self.read_from(index, 1)?.0.first().and_then(number_of))
    }

    /// Proposals from an index on, at least one if there is one, and the index after them. Entries
    /// without data, such as lost ones, are passed over.
    fn read_from(&self, mut index: u64, bytes_max: usize) -> Result<(Vec<Bytes>, u64), ReadError> {
        let reader = self.store.reader();
        let mut proposals = Vec::new();
        while proposals.is_empty() && index < self.next {
            let entries = reader.entries(index.max(reader.first_index()), self.next, bytes_max)?;
            index = entries.last().map_or(self.next, |last| last.index + 1);
            let data = entries.into_iter().map(|entry| entry.data);
            proposals.extend(data.filter(|data| !data.is_empty()));
        }
        Ok((proposals, index))
    }
}

/// The number of an encoded proposal, which its header stores as `first_intake`.
fn number_of(proposal: &Bytes) -> Option<u64> {
    Some(FrameHeader::decode(proposal).ok()?.first_intake)
}

/// Counts the lost entries from the index `from` on. Each is checked, because some within the
/// ranges may have been salvaged.
fn count_lost<D: Disk>(store: &Store<D>, from: u64, ranges: &[LostRange]) -> u64 {
    let is_lost = |index: &u64| {
        let entries = store
            .reader()
            .entries(*index, index + 1, 1)
            .unwrap_or_default();
        entries.iter().all(|entry| entry.data.is_empty())
    };
    let indexes = |range: &LostRange| range.first_index.max(from)..=range.last_index;
    let identified = ranges.iter().flat_map(indexes).filter(is_lost).count() as u64;
    // The store cannot identify entries that were lost after its durable mark, as when a journal is
    // missing. Count at least one.
    let has_unidentified = ranges.iter().any(|range| range.last_index == 0);
    identified.max(u64::from(has_unidentified))
}

#[cfg(test)]
mod tests;
