//! Small files that a door reads or writes: certificates, keys, passwords.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// The certificates of a PEM file, at least one; `key` is the setting that names it.
pub fn certificates(path: &str, key: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = fs::read(path).map_err(|error| format!("{key} {path}: {error}"))?;
    let list: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let list = list.map_err(|error| format!("{key} {path}: {error}"))?;
    if list.is_empty() {
        return Err(format!("{key} holds no PEM certificate: {path}"));
    }
    Ok(list)
}

/// The private key of a PEM file that only its owner may read.
pub fn private_key(path: &str, key: &str) -> Result<PrivateKeyDer<'static>, String> {
    let pem = read_secret(path)?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| format!("{key} {path}: {error}"))
}

/// Place, size and times of a file: different once it was written, replaced or given another mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp([i64; 6]);

impl Stamp {
    /// None = the file cannot be found.
    pub fn of(path: &str) -> Option<Stamp> {
        let found = fs::metadata(path).ok()?;
        let (place, size) = (found.ino().cast_signed(), found.len().cast_signed());
        let (written_s, written_ns) = (found.mtime(), found.mtime_nsec());
        let (changed_s, changed_ns) = (found.ctime(), found.ctime_nsec());
        let all = [place, size, written_s, written_ns, changed_s, changed_ns];
        Some(Stamp(all))
    }
}

/// Reads a file that only its owner may read.
pub fn read_secret(path: &str) -> Result<String, String> {
    let found = fs::metadata(path).map_err(|error| format!("{path}: {error}"))?;
    let mode = found.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(format!(
            "others may read it (mode {mode:o}), chmod 600 it: {path}"
        ));
    }
    fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

/// Writes `PATH.new` for its owner alone and renames it, so that no reader sees half a file.
///
/// `finish` runs before the rename. To survive a power cut, sync the file there and its folder
/// afterwards.
pub fn replace_file(
    path: &Path,
    bytes: &[u8],
    finish: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let new = path.with_added_extension("new");
    // A file or a link that is already there may belong to somebody else.
    let _ = fs::remove_file(&new);
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    file.write_all(bytes)?;
    finish(&file)?;
    fs::rename(&new, path)
}
