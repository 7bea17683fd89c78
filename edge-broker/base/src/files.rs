//! Small files that a door reads or writes: certificates, keys, passwords.

use std::env;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::process::{getegid, getgroups};

use crate::text_reader;

/// The largest file that is read. This is twenty times the size of a bundle of all public CAs.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The folder in which Docker and Podman mount a container's secrets.
const SECRETS_FOLDER: &str = "/run/secrets";

/// A file's inode, size and timestamps. The stamp changes when the file is written or replaced, or
/// its mode changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp([i64; 6]);

impl Stamp {
    /// Returns the file's stamp, or `None` if the file cannot be found.
    pub fn of(path: &str) -> Option<Stamp> {
        let metadata = fs::metadata(path).ok()?;
        let (inode, size) = (metadata.ino().cast_signed(), metadata.len().cast_signed());
        let (written_s, written_ns) = (metadata.mtime(), metadata.mtime_nsec());
        let (changed_s, changed_ns) = (metadata.ctime(), metadata.ctime_nsec());
        let all = [inode, size, written_s, written_ns, changed_s, changed_ns];
        Some(Stamp(all))
    }
}

/// Reads a whole file through [`text_reader`].
pub fn read_text(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    text_reader(File::open(path)?)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a text file that only its owner may read.
pub fn read_secret(path: &str) -> Result<String, String> {
    String::from_utf8(read_private(path)?)
        .map_err(|_| format!("it is no text in UTF-8, so save it as that: {path}"))
}

/// Reads a file that only its owner may read.
pub(crate) fn read_private(path: &str) -> Result<Vec<u8>, String> {
    let metadata = fs::metadata(path).map_err(|error| cannot_read(path, &error))?;
    let mode = metadata.mode() & 0o777;
    if is_private(path, &metadata) {
        return read_small(path);
    }
    let remedy = match is_mounted_read_only(path) {
        // After a chmod on the host, the container's user could no longer read the file.
        _ if is_image() => {
            "so mount it read-only below /run/secrets, or make it private to the container's user"
        }
        true => {
            "and it is mounted read-only; chmod 600 it at its source, or in Kubernetes set \
                 defaultMode: 0440 and an fsGroup"
        }
        false => "chmod 600 it",
    };
    Err(format!(
        "others may read it (mode {mode:o}), {remedy}: {path}"
    ))
}

/// Whether a file with a secret would be refused because others may read it.
pub fn is_exposed(path: &str) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !is_private(path, &metadata))
}

fn is_private(path: &str, metadata: &Metadata) -> bool {
    let is_shared = metadata.mode() & 0o077 != 0 && !metadata.is_dir();
    !is_shared
        || is_credential(path, metadata)
        || is_for_our_group(path, metadata)
        || is_container_secret(path)
}

/// Whether this process runs in the container image, which sets `EDGE_BROKER_IMAGE`.
pub fn is_image() -> bool {
    env::var_os("EDGE_BROKER_IMAGE").is_some_and(|value| value == "1")
}

/// Whether a container engine has mounted the file as a secret. Its mode says nothing then, because
/// it belongs to a user of the host, and the container has no other user who could read it.
fn is_container_secret(path: &str) -> bool {
    is_image()
        && fs::canonicalize(path).is_ok_and(|real| real.starts_with(SECRETS_FOLDER))
        && is_mounted_read_only(path)
}

/// Whether a file was handed to this process through one of its groups, which may only read it.
///
/// Kubernetes does so with `fsGroup`. A secret then belongs to root, and the token of a service
/// account belongs to the pod's user, on a read-only mount.
fn is_for_our_group(path: &str, metadata: &Metadata) -> bool {
    let mut groups = getgroups().unwrap_or_default();
    groups.push(getegid());
    let is_ours = groups.iter().any(|group| group.as_raw() == metadata.gid());
    // The group root does not count, because root's files have it by default.
    let is_from_root = metadata.uid() == 0 && metadata.gid() != 0;
    metadata.mode() & 0o037 == 0 && is_ours && (is_from_root || is_mounted_read_only(path))
}

fn is_mounted_read_only(path: &str) -> bool {
    statvfs(path).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Whether a file looks like one provided by `LoadCredential=`. From version 254 on, systemd leaves
/// root as the owner and grants the service access by an ACL, whose mask appears as group read
/// permission.
fn is_credential(path: &str, metadata: &Metadata) -> bool {
    let folder = env::var_os("CREDENTIALS_DIRECTORY").filter(|folder| !folder.is_empty());
    let is_in_folder = folder.is_some_and(|it| Path::new(path).parent() == Some(Path::new(&it)));
    metadata.mode() & 0o777 == 0o440 && (is_in_folder || (metadata.uid(), metadata.gid()) == (0, 0))
}

/// Reads a file with certificates, a key or a password.
pub(crate) fn read_small(path: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let file = File::open(path).and_then(text_reader);
    match file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 > FILE_BYTES_MAX => Err(format!(
            "it has more than {} MiB: {path}",
            FILE_BYTES_MAX >> 20
        )),
        Ok(_) => Ok(bytes),
        Err(error) => Err(cannot_read(path, &error)),
    }
}

/// The reason why a file cannot be read, and its path.
pub(crate) fn cannot_read(path: &str, error: &io::Error) -> String {
    format!("{}: {path}", why_unreadable(error))
}

/// Explains in plain language why a file cannot be read.
pub fn why_unreadable(error: &io::Error) -> String {
    let user = rustix::process::geteuid().as_raw();
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => "there is no such file".into(),
        ErrorKind::IsADirectory => "it is a folder".into(),
        ErrorKind::PermissionDenied => {
            format!("user {user} may not read it, or may not enter its folder")
        }
        _ => {
            let why = error.to_string();
            let why = why.split(" (os error").next().unwrap_or_default();
            format!("it cannot be read ({why})")
        }
    }
}

/// Writes `PATH.new` with owner-only permissions and renames it, so that no reader sees half a
/// file.
///
/// `finish` runs before the rename. Nothing is synced, so the file may not survive a power cut.
pub fn replace_file(
    path: &Path,
    bytes: &[u8],
    finish: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let (file, new) = durable::write_temporary(path, bytes)?;
    finish(&file)?;
    fs::rename(&new, path)
}
