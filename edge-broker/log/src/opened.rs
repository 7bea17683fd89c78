//! Read access to a slice. A slice that is still being written is read through its engine (sled).
//! Any other is read directly, at the file locations of its values.
//!
//! ```text
//! newest slice, and an abandoned one until copied ──── Written ── engine ──┐
//! every other one ──────────────────────────────────── Closed ─ location ──┴──> value, checked
//!                                                               │
//!                                       from the index, or else by scanning the slice
//! ```
//! Every value is verified before it is returned. `shared` manages which slices are open.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use crate::journal::Entries;
use crate::pack::PackCache;
use crate::secret::Secret;
use crate::slice_index::SliceIndex;
use crate::value::{self, PACK, Payloads, VALUE_HEAD_BYTES, Value, Values};
use crate::written::Written;
use crate::{ClosedSlice, Disk, DiskError, Seen, Unreadable, VALUE_BYTES_MAX};

/// A slice to read from.
pub enum Opened<D: Disk> {
    /// A slice that is read through its engine.
    Written(Arc<Written<D::Slice>>),
    /// A slice that is read directly, at the locations of its values.
    Closed(Arc<Closed<D>>),
}

impl<D: Disk> Values for Opened<D> {
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Value>, DiskError> {
        match self {
            Opened::Written(slice) => slice.get(sequence, part),
            Opened::Closed(closed) => closed.get(sequence, part),
        }
    }

    fn get_together(&self, sequence: u64, parts: Range<u32>) -> Option<Payloads> {
        match self {
            Opened::Written(_) => None,
            Opened::Closed(closed) => closed.get_together(sequence, parts),
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Opened::Written(slice) => slice.bytes(),
            Opened::Closed(closed) => closed.bytes(),
        }
    }
}

/// A slice that nobody writes any more.
pub struct Closed<D: Disk> {
    number: u64,
    slice: D::Closed,
    secret: Secret,
    /// The index with the locations of the values, if the slice is sealed.
    index: Option<Arc<SliceIndex>>,
    /// The actual locations of the values, once the slice has been scanned.
    found: Mutex<Option<Arc<Found>>>,
    /// The entries of the slice's journal. Empty for a sealed slice, which does not need them.
    journal: Entries,
    cache: PackCache,
}

impl<D: Disk> Closed<D> {
    /// Opens the slice. Only its journal is read now.
    pub fn open(
        disk: &D,
        number: u64,
        secret: Secret,
        index: Option<Arc<SliceIndex>>,
    ) -> Result<Closed<D>, DiskError> {
        Ok(Closed {
            number,
            slice: disk.read_slice(number)?,
            secret,
            journal: match index {
                Some(_) => Entries::default(),
                None => Entries::load(disk, secret, number)?,
            },
            cache: PackCache::default(),
            index,
            found: Mutex::default(),
        })
    }

    /// Scans the slice for the locations of all values, and caches the result. Only one thread
    /// scans, while the others wait for it.
    fn scan_once(&self) -> Result<Arc<Found>, DiskError> {
        let mut cached = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = &*cached {
            return Ok(Arc::clone(found));
        }
        if self.index.is_some() {
            let number = self.number;
            log::warn!(
                "the index in slices/{number} does not fit the data there, so the gateway searches \
                 the whole file; nothing to do"
            );
        }
        let found = Arc::new(Found::find(&self.slice, self.secret)?);
        *cached = Some(Arc::clone(&found));
        Ok(found)
    }

    /// Finds a value that the index could not locate. If part of the slice was unreadable, a
    /// missing value may still exist, so this returns an error and the next call scans again.
    fn search(&self, sequence: u64, part: u32) -> Result<Option<(u64, usize)>, DiskError> {
        let found = self.scan_once()?;
        let location = found.location(sequence, part);
        if location.is_none() && [found.seen, self.journal.seen].contains(&Seen::Part) {
            let mut cached = self.found.lock().unwrap_or_else(PoisonError::into_inner);
            cached.take_if(|cached| Arc::ptr_eq(cached, &found));
            return Err(DiskError::Io(format!(
                "some of slice {} cannot be read, perhaps write {sequence}",
                self.number
            )));
        }
        Ok(location)
    }
}

impl<D: Disk> Values for Closed<D> {
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Value>, DiskError> {
        let journaled = self.journal.values.get(&(sequence, part)).cloned();
        if let Some(value) = journaled.or_else(|| self.cache.get(sequence, part)) {
            return Ok(Some(value));
        }
        let read = |(at, len)| {
            let read_at = |len| self.slice.read_at(Unreadable::IsError, at, len);
            let mut read = read_at(len)?;
            // The index knows the length of a frame, but not that of its pack.
            if let Some(head) = value::check_head(self.secret, &read)
                && head.value_bytes() > len
            {
                read = read_at(head.value_bytes())?;
            }
            self.cache.check(self.secret, read, sequence, part)
        };
        let index = self.index.as_ref();
        match index
            .and_then(|index| index.location(sequence, part))
            .map(read)
        {
            Some(Ok(value)) => return Ok(Some(value)),
            Some(Err(DiskError::Damaged(_))) | None => {}
            Some(Err(error)) => return Err(error),
        }
        self.search(sequence, part)?.map(read).transpose()
    }

    fn get_together(&self, sequence: u64, parts: Range<u32>) -> Option<Payloads> {
        // A single value may be in a pack.
        let index = self.index.as_ref().filter(|_| parts.len() > 1)?;
        let (start, _) = index.location(sequence, parts.start)?;
        let (last, last_bytes) = index.location(sequence, parts.end - 1)?;
        // sled's own entries lie between the values, and a new segment may be anywhere in the file.
        let is_near = |distance: &u64| *distance <= (parts.len() * VALUE_BYTES_MAX) as u64;
        let bytes = last.checked_sub(start).filter(is_near)? as usize + last_bytes;
        let read = self.slice.read_at(Unreadable::IsError, start, bytes).ok()?;
        let payload = |part| {
            let at = index.location(sequence, part)?.0.checked_sub(start)? as usize;
            let head = value::check_prefix(self.secret, read.get(at..)?)?;
            let is_wanted = head.sequence == sequence && head.part == part;
            is_wanted.then(|| at + VALUE_HEAD_BYTES..at + head.value_bytes())
        };
        let locations = parts.map(payload).collect::<Option<_>>()?;
        Some((read, locations))
    }

    fn bytes(&self) -> u64 {
        self.slice.bytes()
    }
}

/// The location of each intact value in a slice, sorted by write sequence and part.
#[derive(Debug, Default)]
struct Found {
    locations: Vec<ValueLocation>,
    seen: Seen,
}

#[derive(Clone, Copy, Debug)]
struct ValueLocation {
    sequence: u64,
    at: u64,
    part: u32,
    len: u16,
}

impl ValueLocation {
    fn key(&self) -> (u64, u32) {
        (self.sequence, if self.part < PACK { self.part } else { 0 })
    }
}

impl Found {
    /// Scans the readable parts of a slice.
    fn find(slice: &impl ClosedSlice, secret: Secret) -> Result<Found, DiskError> {
        let mut locations = Vec::new();
        let seen = slice.find_values(&mut |at, bytes| {
            let Some(head) = value::check_prefix(secret, bytes) else {
                return 0;
            };
            locations.push(ValueLocation {
                sequence: head.sequence,
                at,
                part: head.part,
                len: head.value_bytes() as u16,
            });
            head.value_bytes()
        })?;
        locations.sort_unstable_by_key(ValueLocation::key);
        // sled writes some values more than once, and one location is enough.
        locations.dedup_by_key(|location| location.key());
        locations.shrink_to_fit();
        Ok(Found { locations, seen })
    }

    /// The location of a value or of its pack, and the length.
    fn location(&self, sequence: u64, part: u32) -> Option<(u64, usize)> {
        let after = self
            .locations
            .partition_point(|it| it.key() <= (sequence, part));
        let location = &self.locations[after.checked_sub(1)?];
        let last = location.sequence + u64::from(location.part.saturating_sub(PACK));
        (sequence <= last && location.key().1 == part)
            .then_some((location.at, usize::from(location.len)))
    }
}
