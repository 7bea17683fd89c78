//! The real disk: folders and files, one sled Db per slice. The only place that knows sled.
//!
//! ```text
//! <dir>/lock               held while this process lives
//! <dir>/identity           two slots, written in place
//! <dir>/checkpoint/<index>, <index>b       the same twice;  beside them the barrier
//! <dir>/slices/<n>/        conf, db, blobs/, snap.*   sled's;  secret, index, journal   ours
//! <dir>/slices/<n>.dead    being removed
//! <dir>/quarantine/<n>, checkpoint-<index>
//! ```
//! The rules that make sled 0.34.7 safe are in `slice.rs`, each where it applies.

mod barrier;
mod denied;
mod files;
mod free_space;
mod in_place;
mod leaves;
mod raw;
mod slice;
mod written;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use rustix::fs::FlockOperation;

use crate::{Disk, DiskError, Seen, StoreConfig, retry};
use denied::{disk_error, io_error};
pub use raw::SledFile;
pub use slice::SledSlice;

/// A data folder, locked by this process while it lives.
pub struct SledDisk {
    dir: PathBuf,
    cache_bytes: u64,
    block_bytes: usize,
    started: Instant,
    /// The open lock file. `None` for a view of a copied folder that lacks the file.
    _lock: Option<File>,
    /// Whether this is a read-only view, which refuses every write.
    is_view: bool,
    has_barrier: AtomicBool,
    free_space: free_space::FreeSpace,
    in_place: in_place::InPlace,
    io: written::DeviceCounter,
}

/// The size of sled's cache for a store nested in this one's folder.
const INNER_CACHE_BYTES: u64 = 1 << 20;

impl SledDisk {
    /// Creates the folder if need be and locks it.
    pub fn open(dir: &Path, config: &StoreConfig) -> Result<SledDisk, DiskError> {
        SledDisk::open_with(dir, config.cache_bytes)
    }

    fn open_with(dir: &Path, cache_bytes: u64) -> Result<SledDisk, DiskError> {
        for folder in ["slices", "checkpoint"] {
            let path = dir.join(folder);
            private()
                .recursive(true)
                .create(&path)
                .map_err(io_error("create", &path))?;
        }
        let lock = lock(dir)?;
        files::remove_leftovers(dir);
        if let Some(parent) = dir.canonicalize().ok().as_deref().and_then(Path::parent) {
            // Ignore errors. The parent may belong to another user, who then also created the data
            // folder.
            let _ = files::sync_folder(parent);
        }
        let disk = SledDisk::new(dir, cache_bytes, Some(lock));
        match retry::attempt_io(&disk, || files::sync_folder(dir)) {
            // A read-only store can still serve its slices, and writes nothing that depends on this
            // sync.
            Err(DiskError::ReadOnly) => {}
            synced => synced?,
        }
        Ok(disk)
    }

    /// Opens a folder as if its filesystem were read-only, so that no byte in it changes. Several
    /// views can be open at once, and they keep a writer out.
    pub fn view(dir: &Path) -> Result<SledDisk, DiskError> {
        let path = dir.join("lock");
        let lock = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened.map_err(io_error("open", &path))?),
        };
        if let Some(file) = &lock {
            take_lock(file, &path, FlockOperation::NonBlockingLockShared)?;
        }
        Ok(SledDisk {
            is_view: true,
            ..SledDisk::new(dir, 0, lock)
        })
    }

    fn new(dir: &Path, cache_bytes: u64, lock: Option<File>) -> SledDisk {
        SledDisk {
            dir: dir.to_path_buf(),
            cache_bytes,
            block_bytes: files::block_bytes(dir),
            started: Instant::now(),
            _lock: lock,
            is_view: false,
            has_barrier: AtomicBool::new(barrier::exists(dir)),
            free_space: free_space::FreeSpace::new(),
            in_place: in_place::InPlace::default(),
            io: written::DeviceCounter::new(dir),
        }
    }

    fn check_writable(&self) -> Result<(), DiskError> {
        match self.is_view {
            true => Err(DiskError::ReadOnly),
            false => Ok(()),
        }
    }

    /// The data folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn slice_dir(&self, number: u64) -> PathBuf {
        self.dir.join("slices").join(number.to_string())
    }

    /// Moves a file or folder to quarantine; returns its name there.
    fn move_to_quarantine(&self, from: &Path, what: &str) -> Result<String, DiskError> {
        self.check_writable()?;
        self.make_quarantine()?;
        let mut name = quarantine_name(what, 0);
        let mut last_existing = name.clone();
        for copy in 1.. {
            if !self.dir.join(&name).exists() {
                break;
            }
            last_existing = std::mem::replace(&mut name, quarantine_name(what, copy));
        }
        match fs::rename(from, self.dir.join(&name)) {
            // An earlier attempt has already moved it.
            Err(error) if error.kind() == ErrorKind::NotFound => name = last_existing,
            renamed => renamed.map_err(io_error("quarantine", from))?,
        }
        files::sync_folder(&self.dir.join(QUARANTINE))?;
        from.parent().map_or(Ok(()), files::sync_folder)?;
        Ok(name)
    }

    /// Creates the quarantine folder on demand. Operators delete it after inspecting it, and
    /// creating it at every start could then fail on a full disk.
    fn make_quarantine(&self) -> Result<(), DiskError> {
        let path = self.dir.join(QUARANTINE);
        match private().create(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            made => {
                made.map_err(io_error("create", &path))?;
                files::sync_folder(&self.dir)
            }
        }
    }
}

/// Makes folders that only their owner can enter, whatever the umask or a default ACL would allow.
fn private() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// The folder to which damaged slices and files are moved.
const QUARANTINE: &str = "quarantine";

/// The folders that count against the store's limit, with `slices`. A gateway that joins a site
/// keeps a second store beside them for a while, which has a limit of its own.
const OWN_FOLDERS: [&str; 3] = ["checkpoint", QUARANTINE, "spool"];

/// Renames a folder, replacing any leftover folder with the new name.
fn rename_over(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to).or_else(|error| match error.kind() {
        ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists => {
            fs::remove_dir_all(to).and_then(|()| fs::rename(from, to))
        }
        _ => Err(error),
    })
}

/// Returns a path in quarantine. `copy` keeps it unique, because a restart may reuse the number of
/// a quarantined slice.
fn quarantine_name(what: &str, copy: u32) -> String {
    match copy {
        0 => format!("quarantine/{what}"),
        copy => format!("quarantine/{what}.{copy}"),
    }
}

/// Locks the data folder, so that only one process uses it.
fn lock(dir: &Path) -> Result<File, DiskError> {
    let path = dir.join("lock");
    let mut options = fs::OpenOptions::new();
    let file = options
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path);
    let file = match file.map_err(io_error("open", &path)) {
        // A read-only handle is enough for the lock. If the file is missing, there never was a
        // store here.
        Err(DiskError::ReadOnly) => File::open(&path).map_err(|_| DiskError::ReadOnly)?,
        opened => opened?,
    };
    take_lock(&file, &path, FlockOperation::NonBlockingLockExclusive)?;
    // The pid is only informational. The actual lock is the `flock`.
    let _ = file.set_len(0);
    let _ = std::io::Write::write_all(&mut &file, format!("{}\n", std::process::id()).as_bytes());
    Ok(file)
}

fn take_lock(file: &File, path: &Path, kind: FlockOperation) -> Result<(), DiskError> {
    match rustix::fs::flock(file, kind) {
        Ok(()) => Ok(()),
        // A view does not write its pid. If a shared lock succeeds, the holder must be a view.
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let shared = rustix::fs::flock(file, FlockOperation::NonBlockingLockShared);
            let pid = fs::read_to_string(path).unwrap_or_default();
            Err(DiskError::Locked(match shared {
                Ok(()) => "a command that reads it, such as export".to_owned(),
                Err(_) => format!("pid {}", pid.trim()),
            }))
        }
        Err(error) => Err(disk_error("lock", path, &error.into())),
    }
}

impl Disk for SledDisk {
    type Slice = SledSlice;
    type Closed = SledFile;

    fn slice_numbers(&self) -> Result<Vec<u64>, DiskError> {
        let path = self.dir.join("slices");
        let names = retry::attempt_io(self, || files::names(&path))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn create_slice(&self, number: u64, secret_file: &[u8]) -> Result<SledSlice, DiskError> {
        self.check_writable()?;
        let path = self.slice_dir(number);
        SledSlice::create(&path, self.cache_bytes, secret_file).inspect_err(|_| {
            // Remove the partial slice, or each retry would use up more of a full disk.
            let dead = path.with_extension("dead");
            let _ = rename_over(&path, &dead).and_then(|()| fs::remove_dir_all(&dead));
        })
    }

    fn open_slice(&self, number: u64) -> Result<SledSlice, DiskError> {
        self.check_writable()?;
        SledSlice::open(&self.slice_dir(number), self.cache_bytes)
    }

    fn read_slice(&self, number: u64) -> Result<SledFile, DiskError> {
        SledFile::open(&self.slice_dir(number))
    }

    fn seal_slice(&self, number: u64) -> Result<(), DiskError> {
        self.check_writable()?;
        slice::seal(&self.slice_dir(number))
    }

    fn slice_bytes(&self, number: u64) -> u64 {
        files::folder_bytes(&self.slice_dir(number))
    }

    fn remove_slice(&self, number: u64) -> Result<(), DiskError> {
        self.check_writable()?;
        self.in_place.forget(&format!("slices/{number}"));
        let from = self.slice_dir(number);
        let dead = from.with_extension("dead");
        match rename_over(&from, &dead) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // An earlier attempt has already renamed the slice, and may have removed it too.
                if !dead.exists() {
                    return Ok(());
                }
            }
            renamed => renamed.map_err(io_error("remove", &from))?,
        }
        // The rename must be durable before any contents are deleted, or a power cut could bring
        // back part of the slice.
        files::sync_folder(&self.dir.join("slices"))?;
        fs::remove_dir_all(&dead).map_err(io_error("remove", &dead))
    }

    fn quarantine_slice(&self, number: u64) -> Result<String, DiskError> {
        self.in_place.forget(&format!("slices/{number}"));
        self.move_to_quarantine(&self.slice_dir(number), &number.to_string())
    }

    fn quarantine_file(&self, name: &str) -> Result<String, DiskError> {
        self.move_to_quarantine(&self.dir.join(name), &name.replace('/', "-"))
    }

    fn read_file(&self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, DiskError> {
        files::read(&self.dir.join(name), bytes_max)
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.replace_file_with(name, &[bytes])
    }

    fn replace_file_with(&self, name: &str, parts: &[&[u8]]) -> Result<(), DiskError> {
        self.check_writable()?;
        self.in_place.forget(name);
        files::replace(&self.dir.join(name), parts)
    }

    fn remove_file(&self, name: &str) -> Result<(), DiskError> {
        self.check_writable()?;
        self.in_place.forget(name);
        let path = self.dir.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(disk_error("remove", &path, &error))
            }
            _ => Ok(()),
        }
    }

    fn list_files(&self, folder: &str) -> Result<Vec<String>, DiskError> {
        let path = self.dir.join(folder);
        if folder == QUARANTINE && !path.exists() {
            return Ok(Vec::new());
        }
        let names = retry::attempt_io(self, || files::names(&path))?;
        let names = names.into_iter().filter(|name| name != barrier::NAME);
        let finished = names.filter(|name| !name.ends_with(files::TEMPORARY));
        Ok(finished.map(|name| format!("{folder}/{name}")).collect())
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.check_writable()?;
        let write = |file: &File| file.write_all_at(bytes, offset);
        self.in_place.with(&self.dir, name, write)
    }

    fn sync_file(&self, name: &str) -> Result<(), DiskError> {
        self.check_writable()?;
        self.in_place.with(&self.dir, name, File::sync_data)
    }

    fn allocate_file(&self, name: &str, bytes: u64) -> Result<(), DiskError> {
        self.check_writable()?;
        files::allocate(&self.dir.join(name), bytes)
    }

    fn sync_names(&self, slices: &[u64]) -> Result<(), DiskError> {
        if self.is_view {
            return Ok(());
        }
        for folder in ["checkpoint", "slices", ""] {
            files::sync_folder(&self.dir.join(folder))?;
        }
        let folders = slices.iter().map(|number| self.slice_dir(*number));
        let folders = folders.chain([self.dir.join(QUARANTINE)]);
        // Skip folders that have been removed in the meantime.
        let mut folders = folders.filter(|folder| folder.exists());
        folders.try_for_each(|folder| files::sync_folder(&folder))
    }

    fn file_bytes(&self, name: &str) -> u64 {
        fs::metadata(self.dir.join(name)).map_or(0, |meta| meta.len())
    }

    fn inner(&self, name: &str, create: bool) -> Result<Option<Self>, DiskError> {
        let path = self.dir.join(name);
        if !create && !path.exists() {
            return Ok(None);
        }
        match self.is_view {
            true if create => Err(DiskError::ReadOnly),
            true => SledDisk::view(&path).map(Some),
            false => SledDisk::open_with(&path, INNER_CACHE_BYTES).map(Some),
        }
    }

    fn bytes_used(&self) -> u64 {
        self.bytes_used_knowing(&HashMap::new())
    }

    fn bytes_used_knowing(&self, slice_bytes: &HashMap<u64, u64>) -> u64 {
        let slice_size = |entry: fs::DirEntry| {
            let number = entry.file_name().to_str().and_then(|it| it.parse().ok());
            let known = number.and_then(|number| slice_bytes.get(&number).copied());
            known.unwrap_or_else(|| files::entry_bytes(&entry))
        };
        let slices = fs::read_dir(self.dir.join("slices")).into_iter().flatten();
        let slices = slices.flatten().map(slice_size);
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| entry.metadata().ok().filter(|meta| meta.is_file()));
        let folders = OWN_FOLDERS.map(|name| files::folder_bytes(&self.dir.join(name)));
        files
            .map(|meta| meta.len())
            .chain(folders)
            .chain(slices)
            .sum()
    }

    fn free_bytes(&self) -> u64 {
        self.free_space.measure(&self.dir).0
    }

    fn overdrawn_bytes(&self) -> u64 {
        self.free_space.measure(&self.dir).1
    }

    fn device_bytes(&self) -> u64 {
        self.io.bytes()
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    fn random(&self) -> u64 {
        uuid::Uuid::new_v4().as_u64_pair().0 | 1
    }

    fn background(&self) -> bool {
        true
    }

    fn is_view(&self) -> bool {
        self.is_view
    }

    fn write_barrier(&self) -> Result<(), DiskError> {
        if !self.has_barrier() {
            self.check_writable()?;
            barrier::write(&self.dir)?;
            self.has_barrier.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn has_barrier(&self) -> bool {
        self.has_barrier.load(Ordering::Relaxed)
    }

    fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    fn salvage_file(&self, name: &str) -> Result<Option<(Vec<u8>, Seen)>, DiskError> {
        raw::salvage(&self.dir.join(name))
    }
}

#[cfg(test)]
mod tests;
