//! Installs a restored data folder atomically, so that it has either all of the backup or none of
//! it.
//!
//! ```text
//! DIR is missing   DIR.restore.partial ─ rename ─▶ DIR
//! DIR is there     DIR/restore.partial ─ rename ─▶ DIR/restore.whole ─ name by name ─▶ DIR
//! ```
//! An existing folder may be a mount point with a read-only parent, so the restore is staged inside
//! it. The first rename is the commit point. If power fails after it, the next start moves the
//! remaining entries.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use durable::sync;
use host::failure::{Exit, Failure};

use crate::files::{COMMITTED, LAST_GOOD, PARTIAL, RUNTIME_NAMES, entries, error_text};
use crate::last;

/// The file whose presence marks a complete log. The old one is removed first, and the new one is
/// moved in last.
const IDENTITY: &str = "identity";
const LOCK: &str = "lock";
/// The entries that a gateway's first start creates, in addition to `RUNTIME_NAMES`.
const FIRST_START: [&str; 9] = [
    IDENTITY,
    "checkpoint",
    "slices",
    "compacted",
    "wear",
    "ballast",
    "shortage",
    LAST_GOOD,
    last::FILE,
];

/// A data folder that is being restored. Dropping it before [`Target::commit`] undoes all changes.
pub struct Target {
    folder: PathBuf,
    partial: PathBuf,
    /// The paths that the restore created: missing parent folders, or the `lock` file.
    created: Vec<PathBuf>,
    /// The user and group that will own the files if the restore runs as root.
    owner: Option<(u32, u32)>,
    /// Prevents a gateway or another restore from using the folder.
    lock: Option<File>,
}

impl Target {
    /// Prepares a folder that is missing or empty. An existing log is accepted if `is_unused`
    /// returns true.
    pub fn prepare(
        folder: &Path,
        is_unused: impl FnOnce() -> Result<bool, Failure>,
    ) -> Result<Target, Failure> {
        let folder = resolve(folder).map_err(|error| unusable(folder, &error))?;
        let failure = |error| unusable(&folder, &error);
        let exists = folder.try_exists().map_err(failure)?;
        if exists {
            finish_restore(&folder).map_err(failure)?;
            check_empty(&folder, is_unused)?;
        }
        let mut target = Target {
            partial: PathBuf::new(),
            folder: folder.clone(),
            created: Vec::new(),
            owner: None,
            lock: None,
        };
        match exists {
            true => target.begin_inside().map_err(failure)?,
            false => target.begin_beside().map_err(failure)?,
        }
        Ok(target)
    }

    fn begin_inside(&mut self) -> io::Result<()> {
        let (found, path) = (fs::metadata(&self.folder)?, self.folder.join(LOCK));
        self.owner = Some((found.uid(), found.gid()));
        let existed = path.exists();
        self.lock = Some(lock(&self.folder)?);
        self.created.extend((!existed).then(|| path.clone()));
        // The gateway must be able to open the lock file, even if a power cut interrupts the
        // restore.
        self.set_owner(&path)?;
        self.make_partial(self.folder.join(PARTIAL))
    }

    fn begin_beside(&mut self) -> io::Result<()> {
        let above = self.folder.ancestors().skip(1);
        let missing: Vec<_> = above.take_while(|it| !it.exists()).collect();
        let nearest = self.folder.ancestors().nth(missing.len() + 1);
        let nearest = fs::metadata(nearest.ok_or(ErrorKind::NotFound)?)?;
        self.owner = (nearest.uid() != 0).then(|| (nearest.uid(), nearest.gid()));
        self.created = missing.into_iter().map(Path::to_owned).collect();
        let partial = self.folder.with_added_extension(PARTIAL);
        if let Ok(earlier) = File::open(&partial) {
            lock_file(earlier)?;
        }
        self.make_partial(partial)?;
        self.lock = Some(lock_file(File::open(&self.partial)?)?);
        Ok(())
    }

    fn make_partial(&mut self, path: PathBuf) -> io::Result<()> {
        remove(&path)?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)?;
        self.partial = path;
        Ok(())
    }

    /// The absolute path of the data folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The staging folder, which is written until the commit.
    pub fn partial(&self) -> &Path {
        &self.partial
    }

    /// Uses the owner recorded in the backup, unless one was already taken from the existing folder
    /// or its parent. Returns the user who will own the files.
    pub(crate) fn choose_owner(&mut self, backup_owner: (u32, u32)) -> u32 {
        let (user, _) = *self.owner.get_or_insert(backup_owner);
        let euid = rustix::process::geteuid();
        if euid.is_root() { user } else { euid.as_raw() }
    }

    /// Syncs all files, sets their owner, and moves them into the data folder.
    pub fn commit(mut self) -> Result<(), Failure> {
        self.install()
            .map_err(|error| unusable(&self.folder, &error))
    }

    fn install(&mut self) -> io::Result<()> {
        let mut pending = vec![self.partial.clone()];
        while let Some(path) = pending.pop() {
            if fs::symlink_metadata(&path)?.is_dir() {
                pending.extend(entries(&path)?);
            }
            self.set_owner(&path)?;
            sync(&path)?;
        }
        if self.partial.starts_with(&self.folder) {
            sync(&self.folder)?;
            durable::rename(&self.partial, &self.folder.join(COMMITTED))?;
            self.created.clear();
            return move_committed(&self.folder);
        }
        self.created.iter().try_for_each(|it| self.set_owner(it))?;
        durable::rename(&self.partial, &self.folder)?;
        let created = std::mem::take(&mut self.created).len();
        self.folder
            .ancestors()
            .skip(1)
            .take(created + 1)
            .try_for_each(sync)
    }

    /// Changes the owner of `path` if running as root.
    fn set_owner(&self, path: &Path) -> io::Result<()> {
        let Some((user, group)) = self.owner.filter(|_| rustix::process::geteuid().is_root())
        else {
            return Ok(());
        };
        match lchown(path, Some(user), Some(group)) {
            // In a user namespace, the owner's id may not be mapped.
            Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
            done => done,
        }
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        // The next restore removes what cannot be removed now.
        let _ = remove(&self.partial);
        for path in &self.created {
            let _ = fs::remove_dir(path).or_else(|_| fs::remove_file(path));
        }
    }
}

/// Completes a restore that was interrupted after its commit, or cleans up one that was interrupted
/// before it. Returns whether the folder's log was replaced. Call this before opening the log.
pub fn finish_restore(data: &Path) -> io::Result<bool> {
    let (partial, is_committed) = (data.join(PARTIAL), data.join(COMMITTED).exists());
    if !is_committed && !partial.exists() {
        return Ok(false);
    }
    let _lock = match lock(data) {
        // Another process is using the folder. The caller will notice when it takes the lock
        // itself.
        Err(error) if error.kind() == ErrorKind::ResourceBusy || !is_committed => return Ok(false),
        locked => locked?,
    };
    if let Err(error) = remove(&partial) {
        let (partial, why) = (partial.display(), error_text(&error));
        log::warn!("an interrupted restore has left {partial}, {why}; delete that folder");
    }
    if is_committed {
        move_committed(data)?;
    }
    Ok(is_committed)
}

/// Moves the restored entries into the data folder. It is safe to repeat after an interruption at
/// any point.
fn move_committed(data: &Path) -> io::Result<()> {
    let staged = data.join(COMMITTED);
    sync(data)?;
    if staged.join(IDENTITY).exists() {
        let paths = entries(&staged)?;
        let names = paths.iter().filter_map(|path| path.file_name());
        let mut others: Vec<_> = names.filter(|it| *it != IDENTITY && *it != LOCK).collect();
        others.sort_unstable();
        remove(&data.join(IDENTITY))?;
        sync(data)?;
        others.iter().try_for_each(|it| remove(&data.join(it)))?;
        for names in [&others[..], &[IDENTITY.as_ref()]] {
            sync(data).and_then(|()| sync(&staged))?;
            for name in names {
                durable::rename(&staged.join(name), &data.join(name))?;
            }
        }
    }
    sync(data).and_then(|()| sync(&staged))?;
    remove(&staged)?;
    sync(data)
}

/// Fails if the folder contains anything other than the files of an unused gateway.
fn check_empty(
    folder: &Path,
    is_unused: impl FnOnce() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let paths = entries(folder).map_err(|error| unusable(folder, &error))?;
    let has_log = match folder.join(IDENTITY).exists() {
        true => !is_unused()?,
        false => entries(&folder.join("slices")).is_ok_and(|slices| !slices.is_empty()),
    };
    let is_known = |name: &str| {
        let name = name.trim_end_matches(".tmp").trim_end_matches(".new");
        FIRST_START.contains(&name) || RUNTIME_NAMES.contains(&name) || name == PARTIAL
    };
    let mut names = paths.iter().filter_map(|path| path.file_name());
    let what = match names.find(|name| !name.to_str().is_some_and(is_known)) {
        _ if has_log => "the log of a gateway".into(),
        Some(name) => name.to_string_lossy(),
        None => return Ok(()),
    };
    let folder = folder.display();
    let text = format!("the data folder is not empty, it has {what}: {folder}");
    Err(Failure::refused(text)
        .fix("name an empty or a new folder: --data DIR")
        .fix(format!(
            "or delete all that is in it, for good: find {folder}/ -mindepth 1 -delete"
        )))
}

/// The absolute path of `folder`. A dangling symbolic link is resolved to its target.
fn resolve(folder: &Path) -> io::Result<PathBuf> {
    let absolute: PathBuf = std::path::absolute(folder)?.components().collect();
    match (fs::read_link(&absolute), absolute.parent()) {
        (Ok(target), Some(parent)) if !absolute.try_exists()? => Ok(parent.join(target)),
        _ => Ok(absolute),
    }
}

/// Takes the lock that a gateway holds while it runs.
fn lock(data: &Path) -> io::Result<File> {
    let mut options = File::options();
    let options = options.create(true).truncate(false).write(true);
    lock_file(options.open(data.join(LOCK))?)
}

fn lock_file(file: File) -> io::Result<File> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(ErrorKind::ResourceBusy.into()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes a file or a folder, if there is one.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

fn unusable(folder: &Path, error: &io::Error) -> Failure {
    let folder = folder.display();
    if error.kind() == ErrorKind::ResourceBusy {
        let text = format!("a gateway or another restore is running in {folder}");
        return Failure::new(Exit::LOCKED, text).fix("stop it, and run this again");
    }
    let why = error_text(error);
    Failure::io(format!(
        "the data folder cannot be written, {why}: {folder}"
    ))
    .fix("run this as the gateway's user or as root, or name another folder: --data DIR")
}
