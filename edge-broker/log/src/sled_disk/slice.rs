//! A slice stored in a sled database, with the workarounds that sled 0.34.7 needs to be crash-safe.

use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::denied::{disk_error, io_error};
use super::files::{self, folder_bytes, replace, sync_folder};
use super::leaves::{self, Leaves};
use super::raw;
use crate::secret;
use crate::{DiskError, Slice, VALUE_BYTES_MAX};

/// A slice in a sled Db.
pub struct SledSlice {
    /// Taken when the slice is dropped.
    db: Option<sled::Db>,
    /// Our own handle of sled's `db` file, for the sync that sled does not do.
    file: File,
    path: PathBuf,
    leaves: Mutex<Leaves>,
}

fn sled_error(what: &str, path: &Path, error: sled::Error) -> DiskError {
    let text = || format!("{what} {}", path.display());
    match error {
        sled::Error::Io(error) => disk_error(what, path, &error),
        sled::Error::Corruption { .. } => DiskError::Damaged(format!("{}: {error}", text())),
        other => DiskError::Io(format!("{}: {other}", text())),
    }
}

impl SledSlice {
    /// Creates a slice; sled syncs neither its files nor their names, so we do.
    pub fn create(
        path: &Path,
        cache_bytes: u64,
        secret_file: &[u8],
    ) -> Result<SledSlice, DiskError> {
        let slice = SledSlice::open_db(path, cache_bytes)?;
        let conf = path.join("conf");
        File::open(&conf)
            .and_then(|file| file.sync_all())
            .map_err(io_error("sync", &conf))?;
        // Make `db` durable first, because recovery treats a secret without a `db` as data loss.
        sync_folder(path)?;
        files::create(&path.join(secret::FILE), secret_file)?;
        slice.with_engine("flush", |db| db.flush().map(|_| ()))?;
        slice.file.sync_all().map_err(io_error("sync", path))?;
        sync_folder(path)?;
        path.parent().map_or(Ok(()), sync_folder)?;
        release_garbage();
        Ok(slice)
    }

    /// Opens an existing slice.
    pub fn open(path: &Path, cache_bytes: u64) -> Result<SledSlice, DiskError> {
        let db = path.join("db");
        if !db.try_exists().map_err(io_error("open", &db))? {
            return Err(DiskError::Damaged(format!("{} is gone", db.display())));
        }
        repair_conf(path)?;
        remove_half_snapshots(path);
        let slice = SledSlice::open_db(path, cache_bytes)?;
        slice.note_leaves()?;
        Ok(slice)
    }

    /// Rebuilds `leaves` from the keys that an earlier process inserted.
    fn note_leaves(&self) -> Result<(), DiskError> {
        let mut leaves = self.leaves();
        let all_valid = self.with_engine("list", |db| {
            let mut keys = db.iter().keys();
            keys.try_fold(true, |all_valid, key| Ok(all_valid && leaves.note(&key?)))
        })?;
        match all_valid {
            true => Ok(()),
            false => Err(DiskError::Damaged(format!(
                "{} holds a key of another form",
                self.path.display()
            ))),
        }
    }

    fn leaves(&self) -> MutexGuard<'_, Leaves> {
        self.leaves.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open_db(path: &Path, cache_bytes: u64) -> Result<SledSlice, DiskError> {
        let db = open_guarded(path, cache_bytes)?;
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .open(path.join("db"));
        let file = file.map_err(io_error("open", path))?;
        Ok(SledSlice {
            db: Some(db),
            file,
            path: path.to_path_buf(),
            leaves: Mutex::default(),
        })
    }
}

/// sled panics on some damage while it opens, so it opens in a thread of its own. A Db that was
/// just closed may hold its lock a moment longer than its last handle.
pub(super) fn open_guarded(path: &Path, cache_bytes: u64) -> Result<sled::Db, DiskError> {
    let mut waited_ms = 0;
    loop {
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .flush_every_ms(None);
        let thread = std::thread::Builder::new()
            .name("slice-open".into())
            .spawn(move || catch_unwind(AssertUnwindSafe(|| config.open())));
        let thread = thread.map_err(io_error("open", path))?;
        match thread.join() {
            Ok(Ok(Ok(db))) => return Ok(db),
            Ok(Ok(Err(error))) => {
                let locked = error.to_string().contains("could not acquire lock");
                if !locked || waited_ms >= LOCK_WAIT_MS_MAX {
                    return Err(sled_error("open", path, error));
                }
                std::thread::sleep(Duration::from_millis(LOCK_STEP_MS));
                waited_ms += LOCK_STEP_MS;
            }
            Ok(Err(_)) | Err(_) => {
                let text = format!("open {}: sled panicked", path.display());
                return Err(DiskError::Damaged(text));
            }
        }
    }
}

const LOCK_STEP_MS: u64 = 5;
const LOCK_WAIT_MS_MAX: u64 = 2000;

/// Restores sled's `conf` file if it is damaged. sled never syncs it, so a power cut may leave it
/// short, zeroed or half written, and sled would then refuse the slice. It holds only constants, so
/// it is rewritten here, durably. If sled recreated it, the next power cut could damage it again.
fn repair_conf(path: &Path) -> Result<(), DiskError> {
    let conf = path.join("conf");
    let read = DiskError::unless_denied(files::read(&conf, usize::MAX))?;
    match read {
        Ok(Some(bytes)) if bytes == CONF => Ok(()),
        _ => replace(&conf, &[CONF]),
    }
}

/// `conf` as sled 0.34.7 writes it with the settings used here: a text and its CRC-32.
const CONF: &[u8] =
    b"segment_size: 524288\nuse_compression: false\nversion: 0.34\n\x76\x19\x51\xc1";

/// A snapshot that a power cut left half written makes sled refuse the slice.
fn remove_half_snapshots(path: &Path) {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    for entry in entries {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with("generating") {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Syncs a closed slice whole. It is not opened with sled again, so whatever sled would do at its
/// next opening (1.1 to 1.5 MB of writes) is never done.
pub fn seal(path: &Path) -> Result<(), DiskError> {
    let db = path.join("db");
    let synced = File::open(&db).and_then(|file| file.sync_all());
    synced.map_err(io_error("sync", &db))?;
    sync_folder(path)
}

impl SledSlice {
    /// Stores a frame's values, with `per_entry` of them in each sled entry. An entry has the key
    /// of its first value.
    fn insert(&self, sequence: u64, values: &[u8], per_entry: usize) -> Result<(), DiskError> {
        self.with_engine("write", |db| {
            let mut leaves = self.leaves();
            for (at, entry) in values.chunks(per_entry * VALUE_BYTES_MAX).enumerate() {
                let location = leaves.location(sequence, (at * per_entry) as u32);
                for fence in location.to_fence.flat_map(leaves::fence_keys) {
                    db.insert(fence, &[])?;
                }
                db.insert(location.key, entry)?;
            }
            Ok(())
        })
    }

    /// Returns value number `at` of the sled entry that begins with `part`.
    fn value_in(&self, sequence: u64, part: u32, at: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let Some(key) = self.leaves().key(sequence, part) else {
            return Ok(None);
        };
        let entry = self.with_engine("read", |db| db.get(key))?;
        Ok(entry.and_then(|it| it.chunks(VALUE_BYTES_MAX).nth(at).map(<[u8]>::to_vec)))
    }

    /// Runs a sled operation. A panic in sled becomes an error of this slice, and does not take
    /// down the gateway.
    fn with_engine<T>(
        &self,
        what: &str,
        act: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, DiskError> {
        let Some(db) = self.db.as_ref() else {
            return Err(DiskError::Io("slice is closed".into()));
        };
        match catch_unwind(AssertUnwindSafe(|| act(db))) {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(sled_error(what, &self.path, error)),
            Err(_) => Err(DiskError::Damaged(format!("sled panicked: {what}"))),
        }
    }
}

impl Drop for SledSlice {
    fn drop(&mut self) {
        // sled panics if the sync on dropping its last handle fails. That can be ignored, because
        // all acknowledged data is already synced.
        if let Some(db) = self.db.take() {
            let _ = catch_unwind(AssertUnwindSafe(|| drop(db)));
            release_garbage();
        }
    }
}

/// Frees the memory whose release sled has deferred on this thread.
///
/// sled's used buffers, of half a megabyte each, are released only once a thread has deferred 64
/// objects. A thread that only creates or closes slices defers just one each time. Each `flush`
/// advances the epoch by one, and garbage that is two epochs old is freed.
fn release_garbage() {
    for _ in 0..3 {
        crossbeam_epoch::pin().flush();
    }
}

impl Slice for SledSlice {
    fn put(&self, sequence: u64, values: &[u8]) -> Result<(), DiskError> {
        self.insert(sequence, values, 1)
    }

    fn put_in_pairs(&self, sequence: u64, values: &[u8]) -> Result<(), DiskError> {
        self.insert(sequence, values, 2)
    }

    fn sync(&self) -> Result<(), DiskError> {
        // sled's flush writes its buffers out and calls `sync_file_range`, which does not make them
        // durable.
        self.with_engine("flush", |db| db.flush())?;
        // Otherwise up to 64 unused buffers pile up on the writing thread.
        release_garbage();
        super::written::note_metadata_sync();
        self.file.sync_data().map_err(io_error("sync", &self.path))
    }

    fn get(&self, sequence: u64, part: u32) -> Result<Option<Vec<u8>>, DiskError> {
        if part % 2 == 1
            && let Some(second) = self.value_in(sequence, part - 1, 1)?
        {
            return Ok(Some(second));
        }
        self.value_in(sequence, part, 0)
    }

    fn prove(&self) -> Result<(), DiskError> {
        let path = self.path.join("db");
        if raw::is_on_device(&path)? {
            return Ok(());
        }
        Err(DiskError::Io(format!(
            "{} does not read back what was synced",
            path.display()
        )))
    }

    fn bytes(&self) -> u64 {
        self.file
            .metadata()
            .map_or_else(|_| folder_bytes(&self.path), |meta| meta.len())
    }
}
