//! Reads and writes checkpoint files. The newest intact checkpoint is the one that is used.
//!
//! The site supplies the data, and this module adds an index, a term and a checksum. Each
//! checkpoint is written twice, and one file of an earlier checkpoint is also kept. `upkeep`
//! schedules the second copy.
//!
//! Until that copy is on disk, a restart that finds the first copy damaged needs all frames since
//! the previous checkpoint. Retention therefore follows [`Loaded::covered_index`]. The previous
//! checkpoint cannot serve as the second copy, because the next checkpoint may need appends, which
//! a full store refuses until retention has freed space.

use bytes::{Buf, BufMut, Bytes};

use crate::value::NUMBER_MAX;
use crate::{Checkpoint, Disk, DiskError, retry};

const FOLDER: &str = "checkpoint";
const MAGIC: [u8; 8] = *b"edgeckp1";
const HEAD_BYTES: usize = 8 + 8 + 8 + 8;
/// How many files are retained: both copies of the newest checkpoint, and one older file.
const FILES_MAX: usize = 3;

fn name(index: u64) -> String {
    format!("{FOLDER}/{index:020}")
}

/// Returns a file name without the suffix that marks the second copy.
fn index_of(name: &str) -> &str {
    name.trim_end_matches('b')
}

fn copy_name(index: u64) -> String {
    format!("{}b", name(index))
}

/// Writes a checkpoint file without copying the data, which takes tens of megabytes if there are
/// many sessions.
fn write<D: Disk>(disk: &D, name: &str, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.put_slice(&MAGIC);
    head.put_u64_le(checkpoint.index);
    head.put_u64_le(checkpoint.term);
    head.put_u64_le(checkpoint.data.len() as u64);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&head), &checkpoint.data);
    disk.replace_file_with(name, &[&head, &checkpoint.data, &crc.to_le_bytes()])
}

/// Decodes a checkpoint file without copying the data. Returns `None` if the file is damaged.
fn decode(bytes: &Bytes) -> Option<Checkpoint> {
    let (body, mut crc) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
    if crc.get_u32_le() != crc32c::crc32c(body) {
        return None;
    }
    let mut head = body.get(..HEAD_BYTES)?.strip_prefix(&MAGIC)?;
    let (index, term, len) = (head.get_u64_le(), head.get_u64_le(), head.get_u64_le());
    let data = &body[HEAD_BYTES..];
    let is_valid = index <= NUMBER_MAX && term <= NUMBER_MAX && data.len() as u64 == len;
    is_valid.then(|| Checkpoint {
        index,
        term,
        data: bytes.slice_ref(data),
    })
}

/// The contents of the folder.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The newest intact checkpoint.
    pub newest: Option<Checkpoint>,
    /// The index from which a restart would continue if the newest checkpoint file were lost.
    pub covered_index: u64,
    /// How many files are damaged or unreadable.
    pub damaged: usize,
}

/// Reads every checkpoint file. If one is intact, the damaged ones are removed, because
/// `remove_old` goes by name and might keep them instead of the intact one.
pub fn load<D: Disk>(disk: &D) -> Result<Loaded, DiskError> {
    let mut loaded = Loaded::default();
    let mut damaged_names = Vec::new();
    for name in names(disk)? {
        match DiskError::unless_denied(read(disk, &name))? {
            Ok(bytes) => match bytes.and_then(|bytes| decode(&bytes.into())) {
                Some(intact) => loaded.take(intact),
                None => {
                    log::error!("the checkpoint {name} is damaged, so it is ignored");
                    damaged_names.push(name);
                    loaded.damaged += 1;
                }
            },
            Err(error) => {
                log::error!("the checkpoint {name} is ignored: {error}");
                loaded.damaged += 1;
            }
        }
    }
    if loaded.newest.is_some() {
        for name in damaged_names {
            if let Err(error) = disk.remove_file(&name) {
                log::warn!("{name} cannot be removed yet: {error}");
            }
        }
    }
    Ok(loaded)
}

/// Reads a file with retries: it may be readable a moment later, and much depends on it.
fn read<D: Disk>(disk: &D, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
    retry::attempt_io(disk, || disk.read_file(name, usize::MAX))
}

impl Loaded {
    /// Takes an intact checkpoint into account. Checkpoints must be passed newest first.
    fn take(&mut self, intact: Checkpoint) {
        match self.newest {
            None => self.newest = Some(intact),
            Some(_) => self.covered_index = self.covered_index.max(intact.index),
        }
    }
}

/// Lists the files, newest first. A checkpoint's first file precedes its second copy.
fn names<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let mut names = disk.list_files(FOLDER)?;
    names.sort_unstable();
    names.sort_by(|a, b| index_of(b).cmp(index_of(a)));
    Ok(names)
}

/// Writes a checkpoint and removes old ones.
pub fn save<D: Disk>(disk: &D, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    write(disk, &name(checkpoint.index), checkpoint)?;
    remove_old(disk)
}

/// Writes the second copy of a saved checkpoint, and rewrites the first if it is damaged. An
/// existing second copy is overwritten, because it may never have been synced.
pub fn copy<D: Disk>(disk: &D, checkpoint: &Checkpoint) -> Result<(), DiskError> {
    let first = name(checkpoint.index);
    let found = disk.read_file(&first, usize::MAX).ok().flatten();
    let is_intact = found.and_then(|bytes| decode(&bytes.into())).as_ref() == Some(checkpoint);
    if !is_intact {
        write(disk, &first, checkpoint)?;
    }
    write(disk, &copy_name(checkpoint.index), checkpoint)?;
    remove_old(disk)
}

fn remove_old<D: Disk>(disk: &D) -> Result<(), DiskError> {
    let names = names(disk)?;
    let mut old = names.iter().skip(FILES_MAX);
    old.try_for_each(|name| disk.remove_file(name))
}

/// Quarantines all checkpoint files and returns their new paths. This is for when none can be read:
/// they are the only record of the topics' names, and someone may yet recover them.
pub fn quarantine_all<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let names = names(disk)?;
    names
        .iter()
        .map(|name| disk.quarantine_file(name))
        .collect()
}
