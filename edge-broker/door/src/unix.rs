//! Listens on a Unix socket, which local programs can use if they may write to its file.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use smol::Async;

/// Listens at `path` and sets the file's mode. A stale socket at that path is removed first, but no
/// other kind of file is.
pub fn bind_unix(path: &Path, mode: u32) -> io::Result<Async<UnixListener>> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err() {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    Async::new(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stale_socket_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mqtt.sock");
        let first = bind_unix(&path, 0o660).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o660
        );
        let taken = bind_unix(&path, 0o660).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        drop(first);
        bind_unix(&path, 0o660).unwrap();
        let file = folder.path().join("notes.txt");
        fs::write(&file, "kept").unwrap();
        bind_unix(&file, 0o660).unwrap_err();
        assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
    }
}
