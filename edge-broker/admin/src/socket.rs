//! Creates, finds and removes the admin socket, a Unix socket with mode 0600.
//!
//! The protocol on the socket is implemented in `http`.

use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::{fs, io};

use host::failure::{Exit, Failure};
use host::runtime_file::RuntimeFile;
use rustix::fs::Mode;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use smol::Async;

const BACKLOG: i32 = 64;

/// The admin socket while the gateway runs.
#[derive(Debug)]
pub struct Socket {
    path: PathBuf,
    /// The socket file's device and inode, so that `remove` does not delete a file that has
    /// replaced it.
    file: Option<(u64, u64)>,
    listening: OwnedFd,
    names: PathFiles,
}

impl Socket {
    /// Binds the socket for the gateway in `data`, and removes what an earlier gateway left there.
    /// Returns `None` if no folder can hold a socket. That is not an error, because the gateway can
    /// run without one.
    pub fn bind(data: &Path, setting: &str) -> Result<Option<Socket>, Failure> {
        let Some((path, listening)) = create_socket(data, setting)? else {
            return Ok(None);
        };
        let path_files = PathFiles::of(data, rustix::process::geteuid().as_raw());
        path_files.remove();
        if path != inside(data) {
            path_files.write(&path);
        }
        Ok(Some(Socket {
            file: file_id(&path),
            path,
            listening,
            names: path_files,
        }))
    }

    /// Returns the socket's path, also when it is outside of the data folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the listener for the task that accepts connections.
    pub fn listener(&self) -> Result<Async<UnixListener>, Failure> {
        let listener = self.listening.try_clone().map(UnixListener::from);
        let listener = listener.and_then(Async::new);
        listener.map_err(|error| Failure::io(format!("admin socket: {error}")))
    }

    /// Removes the socket file at shutdown, and the files that point to it.
    pub fn remove(&self) {
        if self.file.is_some() && file_id(&self.path) == self.file {
            // The file may already be gone.
            let _ = fs::remove_file(&self.path);
        }
        self.names.remove();
    }
}

/// The default socket path, which commands try first.
fn inside(data: &Path) -> PathBuf {
    data.join("admin.sock")
}

/// The files that record the socket's path when it is not the default one. The file `outside` the
/// data folder is used if the one `inside` cannot be written.
#[derive(Debug)]
struct PathFiles {
    inside: PathBuf,
    outside: RuntimeFile,
}

impl PathFiles {
    fn of(data: &Path, owner: u32) -> PathFiles {
        PathFiles {
            inside: data.join("admin.path"),
            outside: RuntimeFile::of(data, "path", owner),
        }
    }

    fn write(&self, socket: &Path) {
        let text = socket.to_string_lossy();
        let written = fs::write(&self.inside, text.as_bytes());
        if let Err(error) = written.or_else(|_| self.outside.write(&text)) {
            log::warn!(
                "commands will not find the gateway, because it cannot write a file to any folder: \
                 {error}"
            );
        }
    }

    /// Reads the recorded socket paths. One of them may be stale, from an earlier start.
    fn read(&self) -> impl Iterator<Item = PathBuf> {
        let inside = fs::read_to_string(&self.inside).ok();
        let texts = inside.into_iter().chain(self.outside.read());
        texts.map(|text| PathBuf::from(text.trim()))
    }

    fn remove(&self) {
        // On a read-only filesystem the file remains, and points to a dead socket.
        let _ = fs::remove_file(&self.inside);
        self.outside.remove();
    }
}

/// Creates the socket at the configured path, or in a runtime folder if that folder cannot hold it.
fn create_socket(data: &Path, setting: &str) -> Result<Option<(PathBuf, OwnedFd)>, Failure> {
    let path = match setting {
        "auto" => inside(data),
        path => PathBuf::from(path),
    };
    remove_stale_socket(&path, setting)?;
    let error = match listen(&path) {
        Ok(listening) => return Ok(Some((path, listening))),
        Err(error) => error,
    };
    if setting != "auto" && !is_unwritable(&error) {
        let text = format!("admin socket cannot be made: {}: {error}", path.display());
        return Err(Failure::io(text)
            .fix("name a path of at most 107 bytes in a folder of yours: admin.socket"));
    }
    let outside = RuntimeFile::own(data, "sock");
    let made = outside.paths().iter().find_map(|path| {
        remove_stale_socket(path, setting).ok()?;
        Some((path.clone(), listen(path).ok()?))
    });
    if made.is_none() {
        log::warn!(
            "the socket for commands cannot be created in any folder, so `edge-broker status` will \
             not find the gateway: {}: {error}",
            path.display()
        );
    }
    Ok(made)
}

/// Removes a stale socket left by an earlier gateway, and nothing else. A typo in `admin.socket`
/// must not delete a file or another program's socket.
fn remove_stale_socket(path: &Path, setting: &str) -> Result<(), Failure> {
    let problem = match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => "exists and is not a socket",
        Ok(_) if UnixStream::connect(path).is_ok() => "is the socket of a running program",
        // Any other problem with the path is reported when the socket is bound.
        _ => {
            let _ = fs::remove_file(path);
            return Ok(());
        }
    };
    let text = format!(
        "admin socket cannot be made, this {problem}: {}",
        path.display()
    );
    Err(match setting {
        "auto" => Failure::io(text).fix(format!("move it away: {}", path.display())),
        _ => Failure::new(Exit::CONFIG, text)
            .fix("name a path that is free: admin.socket, or \"auto\" for one in the data folder"),
    })
}

/// The device and inode of the file at `path`.
fn file_id(path: &Path) -> Option<(u64, u64)> {
    let found = fs::symlink_metadata(path).ok()?;
    Some((found.dev(), found.ino()))
}

/// Binds and listens. The mode is set to 0600 before binding, so the socket is never accessible to
/// other users.
fn listen(path: &Path) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::fs::fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    rustix::fs::chmod(path, Mode::RUSR | Mode::WUSR)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Whether `error` means that the folder is full or read-only. `AddrInUse` occurs when an old
/// socket could not be removed from a read-only folder.
fn is_unwritable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::StorageFull | io::ErrorKind::AddrInUse
    )
}

/// Connects to the gateway that holds `data`.
pub async fn connect(data: &Path) -> io::Result<Async<UnixStream>> {
    let mut outcome = Async::<UnixStream>::connect(inside(data)).await;
    // A path file outside the folder is trusted only if it belongs to the folder's owner or to
    // root.
    let Ok(owner) = fs::metadata(data).map(|folder| folder.uid()) else {
        return outcome;
    };
    for path in PathFiles::of(data, owner).read() {
        if outcome.is_ok() {
            break;
        }
        outcome = Async::<UnixStream>::connect(path).await;
    }
    outcome
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn bind(data: &Path) -> Socket {
        Socket::bind(data, "auto").unwrap().unwrap()
    }

    #[test]
    fn the_socket_is_for_its_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let socket = bind(folder.path());
        let mode = fs::metadata(socket.path()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(socket.path(), folder.path().join("admin.sock"));
        socket.remove();
        assert!(!folder.path().join("admin.sock").exists());
    }

    #[test]
    fn a_stale_socket_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let first = bind(folder.path());
        drop(first);
        bind(folder.path());
    }

    #[test]
    fn other_files_and_live_sockets_are_not_removed() {
        let folder = tempfile::tempdir().unwrap();
        let precious = folder.path().join("precious");
        fs::write(&precious, "years of work").unwrap();
        let failure = Socket::bind(folder.path(), precious.to_str().unwrap()).unwrap_err();
        assert_eq!(failure.code, Exit::CONFIG, "{failure}");
        assert_eq!(fs::read_to_string(&precious).unwrap(), "years of work");
        // A socket that answers is another program's.
        let other = folder.path().join("other.sock");
        let _listening = UnixListener::bind(&other).unwrap();
        let failure = Socket::bind(folder.path(), other.to_str().unwrap()).unwrap_err();
        assert_eq!(failure.code, Exit::CONFIG, "{failure}");
        UnixStream::connect(&other).unwrap();
    }

    #[test]
    fn shutdown_keeps_a_file_that_replaced_the_socket() {
        let folder = tempfile::tempdir().unwrap();
        let socket = bind(folder.path());
        // The file keeps its inode while it has another name.
        fs::rename(socket.path(), folder.path().join("aside")).unwrap();
        fs::write(socket.path(), "of somebody else").unwrap();
        socket.remove();
        assert!(socket.path().exists());
    }

    #[test]
    fn the_socket_of_a_long_data_path_is_found_by_a_path_file() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("x".repeat(120));
        fs::create_dir(&data).unwrap();
        let socket = bind(&data);
        assert!(data.join("admin.path").exists());
        smol::block_on(connect(&data)).unwrap();
        socket.remove();
        assert!(!data.join("admin.path").exists());
    }

    /// Commands must find a socket at a custom path even if the data folder is read-only.
    #[test]
    fn the_path_file_of_an_unwritable_folder_is_stored_outside() {
        let folder = tempfile::tempdir().unwrap();
        // A folder stands where the file would be: it cannot be written, not even by root.
        fs::create_dir(folder.path().join("admin.path")).unwrap();
        let path = folder.path().join("other.sock");
        let socket = Socket::bind(folder.path(), path.to_str().unwrap());
        let socket = socket.unwrap().unwrap();
        smol::block_on(connect(folder.path())).unwrap();
        socket.remove();
        smol::block_on(connect(folder.path())).unwrap_err();
    }
}
