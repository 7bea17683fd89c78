//! Reads a slice frame by frame, without its index: after a crash, and to salvage it.
//!
//! ```text
//! bytes ──> values that name and check themselves ──> frames that are whole
//! ```
//! `recovery::chain` decides which of the frames belong to the log. For that purpose, every frame
//! names the write accepted before it, and the last write that was durable when it was written.
//! Scanning is used by recovery, by rescue, and to rebuild an index.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::identity::Mark;
use crate::journal::Entries;
use crate::pack::{Pack, PackCache, Writes};
use crate::secret::Secret;
use crate::slice_index::FrameLocation;
pub use crate::value::Found;
use crate::value::{self, Envelope, FLAG_REDUCED, NUMBER_MAX, Value, Values};
use crate::{ClosedSlice, Disk, DiskError, Entry, Seen, Unreadable, VALUE_BYTES_MAX, retry};

/// The first value of every slice, under write sequence 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SliceHeader {
    pub level: u8,
    pub store_id: u64,
    /// The write that this slice continues from. Earlier slices are valid up to that write. `index`
    /// and `term` are those of its Raft entry.
    pub continues: u64,
    pub index: u64,
    pub term: u64,
    /// The slices whose frames were copied here.
    pub replaces: Vec<u64>,
    /// Whether dead batches were left out of the slice.
    pub reduced: bool,
}

impl SliceHeader {
    /// The value to store.
    pub fn encode(&self, secret: Secret) -> Vec<u8> {
        // A struct of numbers always encodes.
        let payload = postcard::to_vec(self).unwrap_or_default();
        value::encode_single(secret, 0, 0, &payload)
    }

    /// Decodes a slice header from a stored value.
    pub fn decode(secret: Secret, value: Vec<u8>) -> Option<SliceHeader> {
        SliceHeader::of(&value::check(secret, value, 0, 0).ok()?)
    }

    fn of(value: &Value) -> Option<SliceHeader> {
        let header: SliceHeader = postcard::from_bytes(value.payload()).ok()?;
        (header.continues <= NUMBER_MAX).then_some(header)
    }
}

impl Found {
    /// Converts the frame to its Raft entry.
    pub fn entry(self) -> Entry {
        Entry {
            index: self.envelope.index,
            term: self.envelope.term,
            kind: self.envelope.kind,
            data: Bytes::from(self.data),
        }
    }

    /// Returns the durable mark after this frame.
    pub fn mark(&self) -> Mark {
        Mark {
            sequence: self.sequence,
            crc: self.crc,
            index: self.envelope.index,
            term: self.envelope.term,
        }
    }

    /// Returns the frame's metadata.
    fn meta(&self) -> Meta {
        Meta {
            sequence: self.sequence,
            envelope: self.envelope,
            crc: self.crc,
        }
    }

    /// The frame's location.
    pub fn location(&self) -> FrameLocation {
        FrameLocation {
            sequence: self.sequence,
            index: self.envelope.index,
            term: self.envelope.term,
            data_bytes: self.envelope.data_bytes,
        }
    }
}

/// The metadata of an intact frame that a scan found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    pub sequence: u64,
    pub envelope: Envelope,
    pub crc: u32,
}

impl Meta {
    /// A frame whose data cannot be read.
    pub fn without_data(&self) -> Found {
        Found {
            sequence: self.sequence,
            envelope: self.envelope,
            crc: self.crc,
            data: Vec::new(),
        }
    }
}

/// The result of scanning a slice's files without opening its engine.
#[derive(Debug, Default)]
pub struct Scanned {
    /// The slice's header. `None` if it is damaged, or if the slice was created in advance and
    /// never used. A copy also has its header in a separate file, which takes precedence.
    pub header: Option<SliceHeader>,
    /// The intact frames, in write order.
    pub frames: Vec<Meta>,
    /// The highest write sequence of which any trace was found.
    pub last_sequence: u64,
    /// Whether the scan saw something that looks like a value, but does not belong to this store.
    pub foreign: bool,
    /// Whether the whole slice could be read.
    pub seen: Seen,
    /// Whether the slice has the separate header file that marks a copy.
    is_copy: bool,
    secret: Secret,
    /// The location of each whole value, or of its pack.
    locations: BTreeMap<(u64, u32), u64>,
    /// The first and the last write of each pack.
    packs: BTreeMap<u64, u64>,
    cache: PackCache,
    /// The slice's journal. Its frames are included in those above.
    pub journal: Entries,
}

impl Scanned {
    /// A slice of which nothing can be read.
    pub fn unreadable() -> Scanned {
        Scanned {
            seen: Seen::Part,
            ..Scanned::default()
        }
    }

    /// Whether the slice holds nothing that can be valid.
    pub fn is_empty(&self) -> bool {
        self.header.is_none() && self.frames.is_empty() && self.last_sequence == 0
    }

    /// The slices that this one is a copy of. The list is empty for a copy of the log's tail or an
    /// import, and `None` if the slice is not a copy.
    pub fn copy_of(&self) -> Option<&[u64]> {
        let header = self.header.as_ref().filter(|_| self.is_copy);
        header.map(|header| &header.replaces[..])
    }

    /// Whether dead batches were left out of the slice, so that it no longer holds Raft entries.
    pub fn is_reduced(&self) -> bool {
        let by_header = self.header.as_ref().is_some_and(|header| header.reduced);
        let is_reduced = |frame: &Meta| frame.envelope.flags & FLAG_REDUCED != 0;
        by_header || self.frames.iter().any(is_reduced)
    }

    /// Whether any of the slice could be read.
    pub fn has_values(&self) -> bool {
        !self.locations.is_empty()
    }

    /// Records the value at `location`. Returns its length, or 0 if there is no intact value.
    fn find(&mut self, secret: Secret, location: u64, bytes: &[u8]) -> usize {
        let Some(head) = value::check_head(secret, bytes) else {
            self.foreign |= bytes.starts_with(&value::MAGIC);
            return 0;
        };
        // A torn value still shows that its write was begun.
        self.last_sequence = self.last_sequence.max(head.last_sequence());
        if value::check_prefix(secret, bytes).is_none() {
            return 0;
        }
        if !head.is_pack() {
            self.locations.insert((head.sequence, head.part), location);
        } else if let Some(pack) = Pack::decode(&head, bytes) {
            self.packs.insert(head.sequence, head.last_sequence());
            for sequence in pack.sequences() {
                self.locations.insert((sequence, 0), location);
            }
        }
        head.value_bytes()
    }

    /// The slice's packs, in write order.
    pub fn packs(&self) -> Vec<Writes> {
        self.packs
            .iter()
            .map(|(first, last)| *first..=*last)
            .collect()
    }

    /// Assembles the values into frames, leaving out those of any store other than `writer`.
    fn find_frames<C: ClosedSlice>(
        &mut self,
        slice: &C,
        number: u64,
        writer: Option<u64>,
    ) -> Result<(), DiskError> {
        let firsts = self.locations.keys().chain(self.journal.values.keys());
        let firsts = firsts.filter(|(sequence, part)| *sequence > 0 && *part == 0);
        let mut sequences: Vec<u64> = firsts.map(|(sequence, _)| *sequence).collect();
        sequences.sort_unstable();
        sequences.dedup();
        for sequence in sequences {
            match DiskError::unless_denied(self.read_from(slice, sequence))? {
                Ok(found) if writer.is_some_and(|id| id != found.envelope.store_id) => {
                    log::warn!(
                        "slices/{number} holds data of another copy of this data folder, which \
                         are left out; do not mix the files of two copies: write {sequence}"
                    );
                }
                Ok(found) => self.frames.push(found.meta()),
                // The frame is torn, or was abandoned before it was complete.
                Err(DiskError::Damaged(_)) => {}
                Err(_) => self.seen = Seen::Part,
            }
        }
        Ok(())
    }

    /// Reads a frame again.
    pub fn read<D: Disk>(&self, disk: &D, number: u64, sequence: u64) -> Result<Found, DiskError> {
        value::read_frame(self, sequence)
            .or_else(|_| self.read_from(&disk.read_slice(number)?, sequence))
    }

    fn read_from<C: ClosedSlice>(&self, slice: &C, sequence: u64) -> Result<Found, DiskError> {
        value::read_frame(&self.salvage(slice), sequence)
    }

    /// Like `read`, but retries, for critical frames: a read that fails now may succeed later.
    pub fn read_with_retries<D: Disk>(
        &self,
        disk: &D,
        number: u64,
        sequence: u64,
    ) -> Result<Found, DiskError> {
        retry::attempt_io(disk, || self.read(disk, number, sequence))
    }

    /// Returns the frames with the given write sequences, which must be sorted.
    pub fn among<'a>(&'a self, sequences: &'a [u64]) -> impl Iterator<Item = &'a Meta> {
        let frames = self.frames.iter();
        frames.filter(|frame| sequences.binary_search(&frame.sequence).is_ok())
    }

    /// The location of a value.
    pub fn location(&self, sequence: u64, part: u32) -> Option<u64> {
        self.locations.get(&(sequence, part)).copied()
    }

    fn salvage<'a, C>(&'a self, slice: &'a C) -> Salvage<'a, C> {
        Salvage {
            slice,
            scanned: self,
        }
    }

    /// Returns the frames up to `last_sequence`, except those that a later writer abandoned.
    pub fn accepted_up_to(&self, last_sequence: u64) -> Vec<Meta> {
        let mut kept: Vec<Meta> = Vec::new();
        for frame in self
            .frames
            .iter()
            .filter(|frame| frame.sequence <= last_sequence)
        {
            let valid_count = kept.partition_point(|k| k.sequence <= frame.envelope.previous);
            kept.truncate(valid_count);
            kept.push(*frame);
        }
        kept
    }
}

/// The values that are in memory: those of the journal, and of the packs that were read last.
impl Values for Scanned {
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Value>, DiskError> {
        let journaled = self.journal.values.get(&(sequence, part)).cloned();
        Ok(journaled.or_else(|| self.cache.get(sequence, part)))
    }

    fn bytes(&self) -> u64 {
        0
    }
}

/// The values of a slice that may be damaged.
struct Salvage<'a, C> {
    slice: &'a C,
    scanned: &'a Scanned,
}

impl<C: ClosedSlice> Values for Salvage<'_, C> {
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Value>, DiskError> {
        let scanned = self.scanned;
        if let Some(value) = scanned.get(sequence, part)? {
            return Ok(Some(value));
        }
        let Some(location) = scanned.locations.get(&(sequence, part)) else {
            return Ok(None);
        };
        let read = self
            .slice
            .read_at(Unreadable::IsZero, *location, VALUE_BYTES_MAX)?;
        let value = scanned.cache.check(scanned.secret, read, sequence, part);
        // The scan found this value intact, so a failure now is an I/O error rather than damage.
        let unreadable = |_| {
            DiskError::Io(format!(
                "write {sequence} part {part} can no longer be read"
            ))
        };
        value.map(Some).map_err(unreadable)
    }

    fn bytes(&self) -> u64 {
        self.slice.bytes()
    }
}

/// Scans a slice during recovery. Unreadable parts are retried, and then treated as lost. The only
/// error returned is `DiskError::Denied`.
pub fn scan_at_start<D: Disk>(disk: &D, number: u64, secret: Secret) -> Result<Scanned, DiskError> {
    let attempt = || scan(disk, number, secret);
    let is_good = |result: &Result<Scanned, DiskError>| {
        let result = result.as_ref();
        result.is_ok_and(|scanned| scanned.seen == Seen::All)
    };
    let scanned = retry::attempt_until(disk, attempt, is_good);
    Ok(DiskError::unless_denied(scanned)?.unwrap_or_else(|error| {
        log::error!(
            "slices/{number} cannot be read, so its messages may be lost; check the disk, and see \
             edge-broker status: {error}"
        );
        Scanned::unreadable()
    }))
}

/// Scans the readable parts of a slice and its journal.
pub fn scan<D: Disk>(disk: &D, number: u64, secret: Secret) -> Result<Scanned, DiskError> {
    let slice = disk.read_slice(number)?;
    let mut scanned = Scanned {
        secret,
        ..Scanned::default()
    };
    scanned.seen =
        slice.find_values(&mut |location, bytes| scanned.find(secret, location, bytes))?;
    scanned.journal = Entries::load(disk, secret, number)?;
    scanned.last_sequence = scanned.last_sequence.max(scanned.journal.last_sequence);
    if scanned.journal.seen == Seen::Part {
        scanned.seen = Seen::Part;
    }
    let inner_header = match DiskError::unless_denied(scanned.salvage(&slice).get(0, 0))? {
        Ok(value) => value.as_ref().and_then(SliceHeader::of),
        Err(_) => {
            scanned.seen = Seen::Part;
            None
        }
    };
    let copy_header = load_copy_header(disk, secret, number)?;
    // A copy may hold what several incarnations of the store wrote.
    let writer = match &copy_header {
        Some(_) => None,
        None => inner_header.as_ref().map(|header| header.store_id),
    };
    scanned.is_copy = copy_header.is_some();
    scanned.header = copy_header.or(inner_header);
    scanned.find_frames(&slice, number, writer)?;
    Ok(scanned)
}

/// The name of the file that marks a slice as a copy. It holds the header, which lists the
/// originals.
pub fn copy_file(number: u64) -> String {
    format!("slices/{number}/copy")
}

/// The header of a copy, which names its originals; `None` if the slice is no copy.
fn load_copy_header<D: Disk>(
    disk: &D,
    secret: Secret,
    number: u64,
) -> Result<Option<SliceHeader>, DiskError> {
    let read = retry::attempt_io(disk, || disk.read_file(&copy_file(number), usize::MAX));
    let bytes = DiskError::unless_denied(read)?.ok().flatten();
    Ok(bytes.and_then(|bytes| SliceHeader::decode(secret, bytes)))
}
