//! The write-ahead journal of a slice: a file in which a small commit costs one block and one sync.
//!
//! ```text
//! slices/<n>/journal     header │ commit │ commit ···· │ commit │ a commit of the last lap │ …
//! commit                 the values of its frames, as a slice has them │ Raft's commit index
//! slices/<n>/journaled   is empty, and says that the journal must be there
//! ```
//! The file is written in full before it is used and never changes its size, so the filesystem has
//! nothing of its own to sync. Each commit begins a block, so a torn one damages no other.
//!
//! The journal is a part of its slice, and is reused as a ring, in laps. Its values carry the
//! store's tag and their write sequence, so recovery treats them like the slice's other values.
//! Values from an earlier lap are merely duplicates. Only the process that created a journal writes
//! to it, and only until the first error.
//!
//! A journal has at most 2 MiB. When it is full or a larger commit comes, sled takes all waiting
//! frames, and a block is used again only after sled has synced them. A new slice gets its journal
//! once small commits outnumber large ones by 64, or fewer if the journal is smaller.
//!
//! A clean stop hands the frames to sled and zeroes the journal. Closing the slice deletes the
//! journal. After a crash or a failed write, the slice and its journal are read as they are, and
//! copied to a new slice. On btrfs and f2fs even overwriting needs free space, and a lack of it is
//! treated as a full disk.

use std::collections::BTreeMap;

use bytes::Buf;

use crate::secret::Secret;
use crate::value::{self, VALUE_HEAD_BYTES, Value};
use crate::{Disk, DiskError, Seen, StoreConfig};

/// The largest commit that goes to the journal. A larger one wears the device less if it is written
/// only once, to the slice.
pub const COMMIT_BYTES_MAX: usize = 16 << 10;

/// Every size of a block is a multiple of this.
const BLOCK_BYTES_MIN: usize = 4096;

const BLOCKS_MIN: usize = 8;
const FILE_BYTES_MAX: u64 = 2 << 20;

/// The part of write sequence 0 that holds the size of the file.
const HEADER_PART: u32 = 1;
/// The part of write sequence 0 that holds the store id and the commit index.
const COMMIT_PART: u32 = 2;
const COMMIT_VALUE_BYTES: usize = VALUE_HEAD_BYTES + 16;

fn file(number: u64) -> String {
    format!("slices/{number}/journal")
}

fn marker_file(number: u64) -> String {
    format!("slices/{number}/journaled")
}

fn header(secret: Secret, file_bytes: usize) -> Vec<u8> {
    value::encode_single(secret, 0, HEADER_PART, &(file_bytes as u64).to_le_bytes())
}

/// Whether a journal is usable even if its header is damaged. This is assumed if the first commit
/// is valid, or if the header has at most one wrong byte.
fn is_usable_without_header(secret: Secret, bytes: &[u8], block_bytes: usize) -> bool {
    let pairs = header(secret, bytes.len()).into_iter().zip(bytes);
    let wrong_bytes = pairs.filter(|(expected, found)| expected != *found).count();
    let commits = bytes.get(block_bytes..);
    commits.is_some_and(|it| wrong_bytes <= 1 || value::check_prefix(secret, it).is_some())
}

/// The number of blocks in each journal of a store.
pub fn blocks(disk: &impl Disk, config: &StoreConfig) -> usize {
    let bytes = (config.slice_bytes / 8).min(config.bytes_max / 32);
    (bytes.min(FILE_BYTES_MAX) as usize / disk.block_bytes()).max(BLOCKS_MIN)
}

/// Removes the journal of a sealed slice. If that fails, the journal is later removed with its
/// slice.
pub fn remove(disk: &impl Disk, number: u64) {
    for name in [marker_file(number), file(number)] {
        if let Err(error) = disk.remove_file(&name) {
            return log::warn!("{name} is not needed any more and cannot be removed: {error}");
        }
    }
}

/// The commit index of Raft, which holds only for one incarnation of the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Committed {
    pub store_id: u64,
    pub index: u64,
}

/// A journal that is open for writing.
pub struct Journal {
    name: String,
    secret: Secret,
    block_bytes: usize,
    pub file_bytes: usize,
    /// The location of the next commit.
    position: usize,
    /// The furthest position that any lap has reached.
    used_bytes: usize,
    /// The blocks of the next commit. Between commits they hold only zeros.
    buffer: Vec<u8>,
}

impl Journal {
    /// Creates an empty journal for a slice. If the slice already has a journal, it must have no
    /// entries.
    pub fn create(
        disk: &impl Disk,
        secret: Secret,
        number: u64,
        blocks: usize,
    ) -> Result<Journal, DiskError> {
        let block_bytes = disk.block_bytes();
        let file_bytes = blocks * block_bytes;
        let mut header = header(secret, file_bytes);
        header.resize(block_bytes, 0);
        // Write block by block. After one large write, the kernel may cache the file in units that
        // are larger than pages.
        let empty = vec![0; block_bytes];
        let mut parts = vec![&empty[..]; blocks];
        parts[0] = &header;
        let name = file(number);
        disk.replace_file_with(&name, &parts)?;
        disk.replace_file(&marker_file(number), &[])?;
        Ok(Journal {
            name,
            secret,
            block_bytes,
            file_bytes,
            position: block_bytes,
            used_bytes: block_bytes,
            buffer: empty,
        })
    }

    /// Whether the journal's file still exists. This needs checking, because writes to a deleted
    /// file succeed.
    pub fn exists(&self, disk: &impl Disk) -> bool {
        disk.file_bytes(&self.name) == self.file_bytes as u64
    }

    /// Whether this lap has space for a commit whose values take `bytes`.
    pub fn has_space(&self, bytes: usize) -> bool {
        self.position + bytes + COMMIT_VALUE_BYTES <= self.file_bytes
    }

    /// Writes the values of one commit, and syncs them.
    pub fn append(
        &mut self,
        disk: &impl Disk,
        values: &[u8],
        committed: Committed,
    ) -> Result<(), DiskError> {
        assert!(self.has_space(values.len()), "a journal never grows");
        let numbers = [committed.store_id, committed.index].map(u64::to_le_bytes);
        let trailer = value::encode_single(self.secret, 0, COMMIT_PART, numbers.as_flattened());
        let end = values.len() + trailer.len();
        self.buffer
            .resize(end.next_multiple_of(self.block_bytes), 0);
        self.buffer[..values.len()].copy_from_slice(values);
        self.buffer[values.len()..end].copy_from_slice(&trailer);
        let written = disk.write_at(&self.name, self.position as u64, &self.buffer);
        self.buffer[..end].fill(0);
        written?;
        self.position += self.buffer.len();
        self.used_bytes = self.used_bytes.max(self.position);
        disk.sync_file(&self.name)
    }

    /// Allows blocks to be reused, once the slice has synced all entries. The current lap continues
    /// as long as it has space, which spreads the wear.
    pub fn release(&mut self) {
        if !self.has_space(COMMIT_BYTES_MAX) {
            self.position = self.block_bytes;
        }
    }

    /// Overwrites all entries, which the slice must have synced.
    pub fn erase(self, disk: &impl Disk) -> Result<(), DiskError> {
        let zeros = vec![0; self.used_bytes - self.block_bytes];
        disk.write_at(&self.name, self.block_bytes as u64, &zeros)?;
        disk.sync_file(&self.name)
    }
}

/// The contents of a journal that nobody writes any more.
#[derive(Debug, Default)]
pub struct Entries {
    /// The intact values, by write sequence and part.
    pub values: BTreeMap<(u64, u32), Value>,
    /// The highest write sequence found, even in a damaged value.
    pub last_sequence: u64,
    pub committed: Committed,
    /// Whether the whole file could be read.
    pub seen: Seen,
    /// The journal is gone, cut short or overwritten.
    pub is_missing: bool,
}

impl Entries {
    /// Reads as much as possible of a slice's journal. The only error returned is
    /// `DiskError::Denied`.
    pub fn load(disk: &impl Disk, secret: Secret, number: u64) -> Result<Entries, DiskError> {
        let read = || {
            Ok(match disk.salvage_file(&file(number))? {
                Some((bytes, seen)) => Entries::parse(secret, &bytes, seen, disk.block_bytes()),
                None => Entries {
                    is_missing: disk.read_file(&marker_file(number), 0)?.is_some(),
                    ..Entries::default()
                },
            })
        };
        let unreadable = |_| Entries {
            seen: Seen::Part,
            ..Entries::default()
        };
        Ok(DiskError::unless_denied(read())?.unwrap_or_else(unreadable))
    }

    fn parse(secret: Secret, bytes: &[u8], seen: Seen, block_bytes: usize) -> Entries {
        let mut entries = Entries {
            seen,
            is_missing: !is_usable_without_header(secret, bytes, block_bytes),
            ..Entries::default()
        };
        for start in (0..bytes.len()).step_by(BLOCK_BYTES_MIN) {
            let mut rest = &bytes[start..];
            while let Some(head) = value::check_head(secret, rest) {
                entries.last_sequence = entries.last_sequence.max(head.sequence);
                if value::check_prefix(secret, rest).is_some() {
                    let payload = &rest[VALUE_HEAD_BYTES..head.value_bytes()];
                    entries.note((head.sequence, head.part), payload, bytes.len());
                }
                rest = rest.get(head.value_bytes()..).unwrap_or_default();
            }
        }
        entries
    }

    fn note(&mut self, key: (u64, u32), mut payload: &[u8], file_bytes: usize) {
        match key {
            (0, HEADER_PART) => self.is_missing = payload != (file_bytes as u64).to_le_bytes(),
            (0, COMMIT_PART) => {
                let mut number = || payload.try_get_u64_le().unwrap_or(0);
                self.committed.store_id = number();
                self.committed.index = number().max(self.committed.index);
            }
            _ => drop(self.values.insert(key, Value::of(payload))),
        }
    }

    /// Whether the journal is known to have no entries, so that the slice is complete without it.
    pub fn is_empty(&self) -> bool {
        self.last_sequence == 0 && self.seen == Seen::All && !self.is_missing
    }
}
