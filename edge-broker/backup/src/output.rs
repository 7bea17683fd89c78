//! Writes a backup to a file, pipe or device, with an optional rate limit.
//!
//! A file is written as `FILE.partial` and renamed at the end, so that a failed backup never
//! replaces a good one. A pipe or a device is written directly.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use host::failure::Failure;

use crate::files::error_text;
use crate::format::SIGNATURE;

const MODE: u32 = 0o600;
/// The number of bytes between syncs. One long sync at the end would delay the gateway's own syncs.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;
/// The largest write at a limited rate.
const PACED_BYTES_MAX: usize = 16 << 10;
/// The maximum credit that the rate limiter accumulates during a pause.
const BURST: Duration = Duration::from_millis(50);

/// A backup that is being written. Dropping it before [`Output::finish`] removes the partial file.
pub struct Output {
    file: File,
    /// None for standard output.
    path: Option<PathBuf>,
    partial: Option<PathBuf>,
    /// None for a pipe or a device, which is not synced.
    unsynced_bytes: Option<usize>,
    /// The rate in megabits a second, and the time at which the next byte is due.
    pace: Option<(f64, Instant)>,
}

impl Output {
    /// Writes to standard output. If that is a regular file, its mode is set to 0600.
    pub fn standard() -> Result<Output, Failure> {
        let file = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        let file = file.map_err(|error| Output::failure("standard output", &error))?;
        let output = Output::of(file, None, None);
        if output.unsynced_bytes.is_some() {
            // The file may be another user's, or on a filesystem without permissions.
            let _ = output.file.set_permissions(Permissions::from_mode(MODE));
        }
        Ok(output)
    }

    /// Writes to a file that only this user may read. An existing file is replaced only if it is an
    /// earlier backup or empty.
    pub fn file(path: &Path) -> Result<Output, Failure> {
        let failure = |error| Output::failure(&path.to_string_lossy(), &error);
        if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
            let file = File::options().write(true).open(path).map_err(failure)?;
            return Ok(Output::of(file, Some(path.to_owned()), None));
        }
        let real = path.canonicalize().or_else(|_| std::path::absolute(path));
        let real = real.map_err(failure)?;
        check_replaceable(&real).map_err(failure)?;
        let partial = real.with_added_extension("partial");
        let file = create_anew(&partial).map_err(failure)?;
        Ok(Output::of(file, Some(real), Some(partial)))
    }

    fn of(file: File, path: Option<PathBuf>, partial: Option<PathBuf>) -> Output {
        let is_file = file.metadata().is_ok_and(|found| found.is_file());
        Output {
            file,
            path,
            partial,
            unsynced_bytes: is_file.then_some(0),
            pace: None,
        }
    }

    /// Limits the write rate to `mbit` megabits per second.
    pub fn limit(&mut self, mbit: f64) {
        self.pace = Some((mbit, Instant::now()));
    }

    /// The file that an interrupted backup has to remove.
    pub fn partial(&self) -> Option<&Path> {
        self.partial.as_deref()
    }

    /// Syncs the backup, and renames it to its final name.
    pub fn finish(mut self) -> Result<(), Failure> {
        let name = self.name();
        self.install()
            .map_err(|error| Output::failure(&name, &error))
    }

    fn install(&mut self) -> io::Result<()> {
        if self.unsynced_bytes.is_some() {
            self.file.sync_all()?;
        }
        if let (Some(partial), Some(path)) = (&self.partial, &self.path) {
            durable::rename(partial, path)?;
            self.partial = None;
        }
        Ok(())
    }

    pub(crate) fn name(&self) -> String {
        let path = self.path.as_ref();
        path.map_or("standard output".to_owned(), |it| it.display().to_string())
    }

    pub(crate) fn failure(name: &str, error: &io::Error) -> Failure {
        let fix = match error.kind() {
            ErrorKind::BrokenPipe => "check the program that reads the backup, and the link to it",
            ErrorKind::IsADirectory => "name a file in that folder",
            ErrorKind::AlreadyExists => "name a new file; a configuration goes behind --config",
            ErrorKind::ResourceBusy => "wait until it ends, or name another file",
            _ => "name a file on a disk that has space and that you may write, or - for a pipe",
        };
        let why = error_text(error);
        Failure::io(format!("the backup cannot be written, {why}: {name}")).fix(fix)
    }
}

fn check_replaceable(path: &Path) -> io::Result<()> {
    let mut start = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?.take(SIGNATURE.len() as u64).read_to_end(&mut start)?,
    };
    if SIGNATURE.starts_with(&start) {
        return Ok(());
    }
    let text = "the file exists and is not a backup";
    Err(io::Error::new(ErrorKind::AlreadyExists, text))
}

/// Creates and locks the partial file, after removing any that an interrupted backup has left.
fn create_anew(path: &Path) -> io::Result<File> {
    let is_file = fs::symlink_metadata(path).is_ok_and(|found| found.is_file());
    let is_locked = |file: File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    if is_file && File::open(path).is_ok_and(is_locked) {
        let text = "another backup is writing it";
        return Err(io::Error::new(ErrorKind::ResourceBusy, text));
    }
    let _ = fs::remove_file(path);
    let mut options = File::options();
    let file = options.write(true).create_new(true).mode(MODE).open(path)?;
    // Not every filesystem has locks.
    let _ = file.try_lock();
    Ok(file)
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes_max = self.pace.map_or(usize::MAX, |_| PACED_BYTES_MAX);
        let count = self.file.write(&bytes[..bytes.len().min(bytes_max)])?;
        if let Some((mbit, due)) = &mut self.pace {
            let now = Instant::now();
            let took = Duration::from_secs_f64(count as f64 * 8e-6 / *mbit);
            *due = now.checked_sub(BURST).map_or(*due, |it| it.max(*due)) + took;
            std::thread::sleep(due.saturating_duration_since(now));
        }
        if let Some(unsynced) = &mut self.unsynced_bytes {
            *unsynced += count;
            if *unsynced >= UNSYNCED_BYTES_MAX {
                *unsynced = 0;
                self.file.sync_data()?;
            }
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some(partial) = &self.partial {
            // The next backup removes what cannot be removed now.
            let _ = fs::remove_file(partial);
        }
    }
}
