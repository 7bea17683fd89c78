//! The traits through which the store accesses its storage.
//!
//! There are two implementations. [`SledDisk`](crate::SledDisk) uses real folders, with one sled
//! database per slice. `sim::MemDisk` simulates a disk, and injects faults such as lost and torn
//! writes from a seed. Both treat values as opaque bytes. Readers check that a value is intact and
//! where it belongs.

use std::collections::HashMap;

use crate::DiskError;

/// A folder that holds slices and plain files.
pub trait Disk: Send + Sync + Sized + 'static {
    /// A slice that is open for writing.
    type Slice: Slice;
    /// A slice that nobody writes any more.
    type Closed: ClosedSlice;

    /// Numbers of the slices that exist.
    fn slice_numbers(&self) -> Result<Vec<u64>, DiskError>;
    /// Creates an empty slice, and beside it the plain file `slices/<number>/secret`. On success
    /// both are durable. After an error, neither exists.
    fn create_slice(&self, number: u64, secret_file: &[u8]) -> Result<Self::Slice, DiskError>;
    /// Opens a slice to go on writing it. `Damaged` means that it cannot be opened; what is in it
    /// may still be salvaged.
    fn open_slice(&self, number: u64) -> Result<Self::Slice, DiskError>;
    /// Opens a slice that nobody writes any more, for reading only: it costs no thread, no cache
    /// and no write, and works on a full disk.
    fn read_slice(&self, number: u64) -> Result<Self::Closed, DiskError>;
    /// Makes all of a closed slice durable.
    fn seal_slice(&self, number: u64) -> Result<(), DiskError>;
    /// Size of a slice's files.
    fn slice_bytes(&self, number: u64) -> u64;
    /// Removes a slice, after which its readers may fail. Succeeds if the slice does not exist. If
    /// a removal fails, the next call completes it.
    fn remove_slice(&self, number: u64) -> Result<(), DiskError>;
    /// Like `remove_slice`, but moves the slice to the quarantine folder. Returns its new path.
    fn quarantine_slice(&self, number: u64) -> Result<String, DiskError>;
    /// Like `quarantine_slice`, but for a plain file.
    fn quarantine_file(&self, name: &str) -> Result<String, DiskError>;

    /// Reads a plain file, at most its first `bytes_max` bytes.
    fn read_file(&self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, DiskError>;
    /// Writes a plain file whole: after a crash it has the old content or the new.
    fn replace_file(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError>;
    /// Like `replace_file`, but for content that is in several parts, which need not be copied into
    /// one.
    fn replace_file_with(&self, name: &str, parts: &[&[u8]]) -> Result<(), DiskError> {
        self.replace_file(name, &parts.concat())
    }
    /// Removes a plain file; fine if there is none.
    fn remove_file(&self, name: &str) -> Result<(), DiskError>;
    /// Lists the entries of a folder, each prefixed with the folder's name.
    fn list_files(&self, folder: &str) -> Result<Vec<String>, DiskError>;
    /// Writes into an existing plain file, in place and not synced.
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Makes what [`write_at`](Disk::write_at) wrote durable.
    fn sync_file(&self, name: &str) -> Result<(), DiskError>;
    /// Creates a file that occupies `bytes` on the disk. After an error, the file does not exist.
    fn allocate_file(&self, name: &str, bytes: u64) -> Result<(), DiskError>;

    /// Opens a subfolder as a disk of its own. Returns `None` if it does not exist and `create` is
    /// false.
    fn inner(&self, name: &str, create: bool) -> Result<Option<Self>, DiskError>;

    /// Syncs the directory entries in the folders of these slices, and in all folders that belong
    /// to no slice. An earlier process's last creations, renames and removals may still be only in
    /// the cache.
    fn sync_names(&self, slices: &[u64]) -> Result<(), DiskError>;
    /// Size of a plain file; 0 if there is none.
    fn file_bytes(&self, name: &str) -> u64;
    /// Size of the store's files, quarantine and spool included.
    fn bytes_used(&self) -> u64;
    /// Like `bytes_used`, but does not measure the slices whose sizes are given, keyed by slice
    /// number.
    fn bytes_used_knowing(&self, _slice_bytes: &HashMap<u64, u64>) -> u64 {
        self.bytes_used()
    }
    /// Free bytes of the filesystem.
    fn free_bytes(&self) -> u64;
    /// The bytes that are missing from the filesystem's reserve for root. Space that is freed
    /// refills that first, and does not show in `free_bytes`.
    fn overdrawn_bytes(&self) -> u64 {
        0
    }
    /// Bytes handed to the device so far.
    fn device_bytes(&self) -> u64;
    /// Monotonic milliseconds.
    fn now_ms(&self) -> u64;
    /// Monotonic microseconds, for durations only.
    fn now_us(&self) -> u64;
    /// A random number, for a store id.
    fn random(&self) -> u64;
    /// Whether slow work goes to a thread of its own.
    fn background(&self) -> bool;
    /// Whether the disk was opened only to be read. Nothing is appended to its log then, so the
    /// newest frames are accepted without proof that they are durable.
    fn is_view(&self) -> bool {
        false
    }

    /// Writes the version barrier: a durable marker that stops versions before 0.4 from opening the
    /// folder. It has nothing to do with the ordering of writes.
    ///
    /// Those versions would mistake journals and packs (small frames compressed together) for
    /// damage, so the store writes neither until `has_barrier` is true. The default implementation
    /// does nothing, which leaves both disabled.
    fn write_barrier(&self) -> Result<(), DiskError> {
        Ok(())
    }
    /// Whether the folder has the version barrier (see `write_barrier`).
    fn has_barrier(&self) -> bool {
        false
    }
    /// The unit in which files are written back to the device, a multiple of 4 KiB.
    fn block_bytes(&self) -> usize {
        4096
    }
    /// Reads a plain file, with zeros where the disk cannot read.
    fn salvage_file(&self, name: &str) -> Result<Option<(Vec<u8>, Seen)>, DiskError> {
        let read = self.read_file(name, usize::MAX)?;
        Ok(read.map(|bytes| (bytes, Seen::All)))
    }
}

/// An insert-only map from `(sequence, part)` to a value. `sequence` numbers the frames in write
/// order, and `part` numbers the values into which a frame is split.
pub trait Slice: Send + Sync + 'static {
    /// Stores a frame's values, which are concatenated in `values`. Each is [`VALUE_BYTES_MAX`]
    /// bytes long, except that the last may be shorter.
    fn put(&self, sequence: u64, values: &[u8]) -> Result<(), DiskError>;
    /// Like `put`, but may store two consecutive values in one database entry, which halves the
    /// number of inserts. `get` still returns single values.
    ///
    /// Versions before 0.4 do not know this layout, so call [`Disk::write_barrier`] first.
    fn put_in_pairs(&self, sequence: u64, values: &[u8]) -> Result<(), DiskError> {
        self.put(sequence, values)
    }
    /// Makes everything put so far durable. After an error, anything put since the last successful
    /// sync may be lost, even if a later sync succeeds.
    fn sync(&self) -> Result<(), DiskError>;
    /// Reads one value.
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Vec<u8>>, DiskError>;
    /// Reads the synced data back, bypassing all caches, to verify that it is on the device.
    fn prove(&self) -> Result<(), DiskError>;
    /// Size of the slice's files.
    fn bytes(&self) -> u64;
}

/// Raw read access to a slice that is no longer written. Its values identify themselves, so they
/// can be found by scanning.
pub trait ClosedSlice: Send + Sync + 'static {
    /// Calls `found` with every location at which a value may begin, and with the bytes there. If a
    /// value does begin there, the bytes hold all of it, and perhaps more.
    ///
    /// `found` returns the length of the value, or 0 if there is none. Locations inside a value are
    /// skipped. Values come in any order, and some may come twice. Unreadable regions are skipped,
    /// and make the result `Seen::Part`.
    fn find_values(&self, found: &mut dyn FnMut(u64, &[u8]) -> usize) -> Result<Seen, DiskError>;
    /// Reads the given number of bytes from a location, or fewer at the end.
    fn read_at(
        &self,
        unreadable: Unreadable,
        location: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError>;
    /// Size of the slice's files.
    fn bytes(&self) -> u64;
}

/// How much of a slice could be read during a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Seen {
    /// All of it: a value that was not found is not there.
    #[default]
    All,
    /// Some of it could not be read: what was not found may be there.
    Part,
}

/// How to treat bytes that the disk cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// Return an error, because the bytes may be readable later.
    IsError,
    /// Read them as zeros, so that the data around them can be salvaged.
    IsZero,
}

/// The longest value. With longer ones, sled would move full leaves to unsynced files of its own.
pub const VALUE_BYTES_MAX: usize = 7 * 1024;
