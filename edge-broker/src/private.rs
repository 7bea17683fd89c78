//! Keeps the gateway's files in the data folder unreadable for other users of this machine.
//!
//! The process's umask makes new files private. Each start also removes the group and world
//! permissions that an older version, a restored backup or `mkdir` has left. If the folder is
//! shared with other programs, as `/data` may be, their files and the folder's own mode are not
//! changed.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use membership::swap::STORE_NAMES;
use rustix::fs::Mode;

use crate::config::Config;

/// The gateway's files and folders in the data folder, in addition to `STORE_NAMES`.
const OTHER_NAMES: [&str; 12] = [
    "lock",
    "shortage",
    "joining",
    "before",
    "site",
    "tls",
    "admin.path",
    "backup.toml",
    "last-backup.json",
    "last-good.toml",
    "trial.json",
    "data-folder.json",
];

/// The permissions of the group and of everybody else.
const OTHERS: u32 = 0o077;
/// The permission bits that let somebody reach a socket in a folder, without listing the folder.
const TRAVERSE: u32 = 0o011;
const STICKY: u32 = 0o1000;

/// Makes every file and folder that this process creates private to its user.
pub fn set_umask() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Makes the data folder private. A failure is logged but does not prevent the start, because the
/// disk may be read-only or have a file system without permissions.
pub fn restrict_data_folder(config: &Config) {
    let data = &config.storage.dir;
    let listeners = config.mqtt.listener.iter();
    let sockets = listeners.map(|listener| &listener.socket);
    let sockets = sockets.chain([&config.device.socket]);
    let mut sockets = sockets.filter(|socket| !socket.starts_with('@'));
    let has_socket = sockets.any(|socket| {
        let folder = Path::new(socket).parent().map(|at| Path::new(".").join(at));
        folder.is_some_and(|at| at.canonicalize().is_ok_and(|at| at.starts_with(data)))
    });
    if let Err(error) = restrict(data, has_socket) {
        log::warn!(
            "other users of this machine may be able to read messages and keys in the data \
             folder: {error}; run chmod -R go-rwx {}",
            settings::shell_word(data.display())
        );
    }
}

/// Makes as much as possible private, and returns the first error. If the folder holds a listener's
/// socket, other users' clients must still be able to reach it.
fn restrict(data: &Path, has_socket: bool) -> io::Result<()> {
    let mut outcome = Ok(());
    let mut is_shared = fs::metadata(data)?.permissions().mode() & STICKY != 0;
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let name = name.strip_suffix(".tmp").unwrap_or(&name);
        if STORE_NAMES.contains(&name) || OTHER_NAMES.contains(&name) {
            outcome = outcome.and(restrict_tree(&entry.path()));
        } else {
            is_shared |= name != "lost+found" && !entry.file_type()?.is_socket();
        }
    }
    match (is_shared, has_socket) {
        (true, _) => outcome,
        (false, true) => outcome.and(clear_mode_bits(data, OTHERS & !TRAVERSE)),
        (false, false) => outcome.and(clear_mode_bits(data, OTHERS)),
    }
}

/// Makes a file or a folder private, recursively. Symbolic links are not followed.
///
/// A folder that is already private protects its contents and is skipped, so a normal start does
/// not walk the tree.
fn restrict_tree(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.is_symlink() || found.permissions().mode() & OTHERS == 0 {
        return Ok(());
    }
    let mut outcome = Ok(());
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            outcome = outcome.and(entry.and_then(|entry| restrict_tree(&entry.path())));
        }
    }
    outcome.and(clear_mode_bits(path, OTHERS))
}

/// Clears permission bits and verifies the result, because FAT may report success without changing
/// anything.
fn clear_mode_bits(path: &Path, bits: u32) -> io::Result<()> {
    let mode = || fs::metadata(path).map(|found| found.permissions().mode());
    let failed = |why: String| io::Error::other(format!("{}: {why}", path.display()));
    let before = mode()?;
    if before & bits == 0 {
        return Ok(());
    }
    let changed = fs::set_permissions(path, Permissions::from_mode(before & !bits));
    changed.map_err(|error| failed(error.to_string()))?;
    match mode()? & bits {
        0 => Ok(()),
        _ => Err(failed("its file system keeps no permissions".to_owned())),
    }
}
