//! Checkpoint files: the newest that is whole counts.
//!
//! Each is written twice, and one before it is kept. Until the second is on the disk a start could
//! need the frames from the one before it on, should the first turn out to be damaged: retention
//! follows [`Loaded::covered_index`]. The checkpoint before cannot serve as the second copy: the
//! next one may need appends, and a full store refuses them until retention has made room. The data
//! is the site's; here it gets an index, a term and a checksum. `upkeep` has the copies made.

use bytes::{Buf, BufMut, Bytes};

use crate::value::NUMBER_MAX;
use crate::{Checkpoint, Disk, DiskError, retry};

const FOLDER: &str = "checkpoint";
const MAGIC: [u8; 8] = *b"edgeckp1";
const HEAD_BYTES: usize = 8 + 8 + 8 + 8;
const KEPT: usize = 3;

fn name(index: u64) -> String {
    format!("{FOLDER}/{index:020}")
}

/// A name without what tells a copy.
fn index_of(name: &str) -> &str {
    name.trim_end_matches('b')
}

fn copy_name(index: u64) -> String {
    format!("{}b", name(index))
}

/// The data is written from where it is: with many sessions it has tens of megabytes.
fn write<D: Disk>(disk: &D, name: &str, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.put_slice(&MAGIC);
    head.put_u64_le(checkpoint.index);
    head.put_u64_le(checkpoint.term);
    head.put_u64_le(checkpoint.data.len() as u64);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&head), &checkpoint.data);
    disk.replace_file_with(name, &[&head, &checkpoint.data, &crc.to_le_bytes()])
}

/// The data stays where it was read.
fn decode(bytes: &Bytes) -> Option<Checkpoint> {
    let (body, mut crc) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
    if crc.get_u32_le() != crc32c::crc32c(body) {
        return None;
    }
    let mut head = body.get(..HEAD_BYTES)?.strip_prefix(&MAGIC)?;
    let (index, term, len) = (head.get_u64_le(), head.get_u64_le(), head.get_u64_le());
    let data = &body[HEAD_BYTES..];
    let possible = index <= NUMBER_MAX && term <= NUMBER_MAX && data.len() as u64 == len;
    possible.then(|| Checkpoint {
        index,
        term,
        data: bytes.slice_ref(data),
    })
}

/// The contents of the folder.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The newest that is whole.
    pub newest: Option<Checkpoint>,
    /// The index from which a start would continue without the newest checkpoint file.
    pub covered_index: u64,
    /// How many files are not whole.
    pub damaged: usize,
}

/// Looks at every file. Damaged ones go when another counts: by their names they would be kept
/// before it.
pub fn load<D: Disk>(disk: &D) -> Result<Loaded, DiskError> {
    let mut loaded = Loaded::default();
    let mut useless = Vec::new();
    for name in names(disk)? {
        match DiskError::unless_denied(read(disk, &name))? {
            Ok(bytes) => match bytes.and_then(|bytes| decode(&bytes.into())) {
                Some(whole) => loaded.take(whole),
                None => {
                    log::error!("{name} is damaged and does not count");
                    useless.push(name);
                    loaded.damaged += 1;
                }
            },
            Err(error) => {
                log::error!("{name} does not count: {error}");
                loaded.damaged += 1;
            }
        }
    }
    if loaded.newest.is_some() {
        for name in useless {
            if let Err(error) = disk.remove_file(&name) {
                log::warn!("{name} cannot be removed yet: {error}");
            }
        }
    }
    Ok(loaded)
}

/// Reads a file with retries: it may be readable a moment later, and much depends on it.
fn read<D: Disk>(disk: &D, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
    retry::ask(disk, || disk.read_file(name, usize::MAX))
}

impl Loaded {
    /// Takes an intact checkpoint into account. Checkpoints must be passed newest first.
    fn take(&mut self, whole: Checkpoint) {
        match self.newest {
            None => self.newest = Some(whole),
            Some(_) => self.covered_index = self.covered_index.max(whole.index),
        }
    }
}

/// The files, the newest first, and of two of one index the first that was written.
fn names<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let mut names = disk.list_files(FOLDER)?;
    names.sort_unstable();
    names.sort_by(|a, b| index_of(b).cmp(index_of(a)));
    Ok(names)
}

/// Writes a checkpoint and lets old ones go.
pub fn save<D: Disk>(disk: &D, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    write(disk, &name(checkpoint.index), checkpoint)?;
    remove_old(disk)
}

/// Writes a checkpoint that is there a second time, and the first one anew if that went bad. A
/// second one that is there already may never have been synced.
pub fn copy<D: Disk>(disk: &D, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    let first = name(checkpoint.index);
    let found = disk.read_file(&first, usize::MAX).ok().flatten();
    let is_whole = found.and_then(|bytes| decode(&bytes.into())).as_ref() == Some(checkpoint);
    if !is_whole {
        write(disk, &first, checkpoint)?;
    }
    write(disk, &copy_name(checkpoint.index), checkpoint)?;
    remove_old(disk)
}

fn remove_old<D: Disk>(disk: &D) -> Result<(), DiskError> {
    let names = names(disk)?;
    let mut old = names.iter().skip(KEPT);
    old.try_for_each(|name| disk.remove_file(name))
}

/// Moves all of them aside, when none can be read: perhaps somebody else can, and nothing else
/// names the topics. Returns where to.
pub fn quarantine_all<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let names = names(disk)?;
    names
        .iter()
        .map(|name| disk.quarantine_file(name))
        .collect()
}
