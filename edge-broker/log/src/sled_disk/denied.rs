//! Classifies operating system errors as a failing disk, a full disk, a read-only filesystem or a
//! denied operation.
//!
//! ```text
//! open identity: EIO    ─▶ Io       what the file held may be gone
//! open identity: EACCES ─▶ Denied   it is there, and belongs to another user
//! ```
//! A store that mistook a denial for an I/O error would give up intact data. It therefore refuses
//! to start if the system denies a read, because of another user's file, too many open files or
//! lack of memory. All of `sled_disk` converts its errors to [`DiskError`] here.

use std::fs;
use std::io::{Error, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;

use crate::DiskError;

/// Returns a closure for `map_err` that converts an error from the operation `what` on `path`.
pub fn io_error(what: &'static str, path: &Path) -> impl FnOnce(Error) -> DiskError {
    move |error| disk_error(what, path, &error)
}

/// Converts an operating system error to a `DiskError`.
pub fn disk_error(what: &str, path: &Path, error: &Error) -> DiskError {
    let text = format!("{what} {}: {error}", path.display());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskError::Full,
        ErrorKind::ReadOnlyFilesystem => DiskError::ReadOnly,
        ErrorKind::PermissionDenied => permission_error(&text, path),
        _ => match remedy(error) {
            Some(remedy) => DiskError::Denied {
                what: text,
                remedy: remedy.into(),
            },
            None => DiskError::Io(text),
        },
    }
}

/// Whether the system refused the operation, which implies nothing about the stored data.
pub fn is_denial(error: &Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied || remedy(error).is_some()
}

/// Returns the remedy for an error caused by a resource limit or by the wrong type of file, rather
/// than by the disk or permissions.
fn remedy(error: &Error) -> Option<&'static str> {
    match Errno::from_io_error(error)? {
        Errno::MFILE => Some("raise the limit of open files: LimitNOFILE in the unit, ulimit -n"),
        Errno::NFILE => Some("raise the machine's limit of open files: sysctl fs.file-max"),
        Errno::NOMEM | Errno::AGAIN => Some("free memory, or raise the limits of this service"),
        Errno::ISDIR | Errno::NOTDIR | Errno::LOOP | Errno::NXIO => {
            Some("something else stands where the store has a file: move it away")
        }
        _ => None,
    }
}

/// Builds the error for a permission failure, with the file's owner and a command that helps.
fn permission_error(text: &str, path: &Path) -> DiskError {
    let our_uid = rustix::process::geteuid().as_raw();
    // The owner of a file in an inaccessible folder cannot be read, so fall back to the folder's
    // owner.
    let owner = |path: &Path| Some(fs::symlink_metadata(path).ok()?.uid());
    let owner = path.ancestors().find_map(owner).unwrap_or(our_uid);
    let is_data_folder = |folder: &&Path| folder.join("slices").exists();
    // An inaccessible data folder cannot be recognised by its contents, so fall back to the nearest
    // visible ancestor.
    let is_visible = |path: &&Path| fs::symlink_metadata(path).is_ok();
    let folder = path.ancestors().find(is_data_folder);
    let folder = folder.or_else(|| path.ancestors().find(is_visible));
    let folder = folder.unwrap_or(path);
    let folder = settings::shell_word(folder.display());
    let (owner_name, own_name) = (user_name(owner), user_name(our_uid));
    let remedy = match owner == our_uid {
        true => format!("look at its mode and attributes: ls -l, lsattr {folder}"),
        false => format!("give the folder back: sudo chown -R {own_name} {folder}"),
    };
    DiskError::Denied {
        what: format!("{text}; it belongs to {owner_name}, this gateway runs as {own_name}"),
        remedy,
    }
}

/// The name of a user, or the number where no name is known.
fn user_name(uid: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    });
    name.unwrap_or_else(|| uid.to_string())
}
