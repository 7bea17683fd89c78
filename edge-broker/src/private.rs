//! The data folder is private: no other user of this machine reads anything of the gateway in it.
//!
//! New files are private by the umask of the process. At each start, whatever an older version, a
//! restored backup or `mkdir` left open is closed. The folder may be one that other programs use
//! too, such as `/data`, so their files and the folder's own mode are left alone then.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use membership::swap::STORE_NAMES;
use rustix::fs::Mode;

use crate::config::Config;

/// The names that a gateway has in its folder, beside those of its store.
const OTHER_NAMES: [&str; 11] = [
    "lock",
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
const PASSING: u32 = 0o011;
const STICKY: u32 = 0o1000;

/// Makes every file and folder that this process creates private to its user.
pub fn set_umask() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Closes the data folder to other users. A failure is logged and does not stop the start: the
/// card may be read-only, or have a file system without permissions.
pub fn close_data_folder(config: &Config) {
    let data = &config.storage.dir;
    let listeners = config.bridge.mqtt.listener.iter();
    let sockets = listeners.map(|listener| &listener.socket);
    let sockets = sockets.chain([&config.device.socket]);
    let mut sockets = sockets.filter(|socket| !socket.starts_with('@'));
    let has_door = sockets.any(|socket| {
        let folder = Path::new(socket).parent().map(|at| Path::new(".").join(at));
        folder.is_some_and(|at| at.canonicalize().is_ok_and(|at| at.starts_with(data)))
    });
    if let Err(error) = close(data, has_door) {
        log::warn!(
            "other users of this machine may be able to read messages and keys in the data \
             folder: {error}; run chmod -R go-rwx {}",
            data.display()
        );
    }
}

/// Closes all that it can, and returns the first failure. `has_door` says that clients of other
/// users have to reach a socket in the folder.
fn close(data: &Path, has_door: bool) -> io::Result<()> {
    let mut outcome = Ok(());
    let mut is_shared = fs::metadata(data)?.permissions().mode() & STICKY != 0;
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let name = name.strip_suffix(".tmp").unwrap_or(&name);
        if STORE_NAMES.contains(&name) || OTHER_NAMES.contains(&name) {
            outcome = outcome.and(close_tree(&entry.path()));
        } else {
            is_shared |= name != "lost+found" && !entry.file_type()?.is_socket();
        }
    }
    match (is_shared, has_door) {
        (true, _) => outcome,
        (false, true) => outcome.and(take_away(data, OTHERS & !PASSING)),
        (false, false) => outcome.and(take_away(data, OTHERS)),
    }
}

/// Closes a file, or a folder with all that is in it. Symbolic links are not followed.
///
/// A folder that is closed already hides what it holds, so an ordinary start reads no folder.
fn close_tree(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.is_symlink() || found.permissions().mode() & OTHERS == 0 {
        return Ok(());
    }
    let mut outcome = Ok(());
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            outcome = outcome.and(entry.and_then(|entry| close_tree(&entry.path())));
        }
    }
    outcome.and(take_away(path, OTHERS))
}

/// Takes permissions away, and checks whether they are gone: FAT may agree and change nothing.
fn take_away(path: &Path, bits: u32) -> io::Result<()> {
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
