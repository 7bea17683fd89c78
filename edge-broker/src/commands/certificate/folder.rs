//! The folder that holds the certificates. Keys are readable only by the owner of the data folder,
//! because the gateway runs as that user, although root often runs the command.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};

use host::failure::{Exit, Failure};
use rustls_pki_types::CertificateDer;

use crate::cli::Common;

/// The folder, and the owner that its files are to have.
pub(super) struct Folder {
    path: PathBuf,
    /// The user and group ids to give new files, if they differ from this process's.
    owner: Option<(u32, u32)>,
}

const KEY_MODE: u32 = 0o600;
const CERTIFICATE_MODE: u32 = 0o644;

impl Folder {
    /// Opens the folder `--out`, or else `tls` in the data folder, creating it if necessary.
    pub fn open(common: &Common, out: Option<&Path>) -> Result<Folder, Failure> {
        let data = common.data_folder()?;
        let owner = fs::metadata(&data)
            .map(|found| (found.uid(), found.gid()))
            .ok();
        let is_root = rustix::process::geteuid().is_root();
        let folder = Folder {
            path: out.map_or_else(|| data.join("tls"), Path::to_owned),
            owner: owner.filter(|(user, _)| is_root && *user != 0),
        };
        folder
            .make()
            .map_err(|error| folder.failure(&folder.path, &error))?;
        Ok(folder)
    }

    fn make(&self) -> io::Result<()> {
        if self.path.is_dir() {
            return Ok(());
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)?;
        self.owner.map_or(Ok(()), |(user, group)| {
            chown(&self.path, Some(user), Some(group))
        })
    }

    /// The absolute path of a file in the folder.
    pub fn path(&self, file: &str) -> PathBuf {
        let path = self.path.join(file);
        // The path goes into the configuration, where it must work from any working directory.
        std::path::absolute(&path).unwrap_or(path)
    }

    /// The text of a file, or `None` if it does not exist.
    pub fn read(&self, file: &str) -> Result<Option<String>, Failure> {
        match fs::read(self.path(file)) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failure(&self.path(file), &error)),
        }
    }

    /// The first certificate in a file, or `None` if the file does not exist.
    pub fn certificate(&self, file: &str) -> Result<Option<CertificateDer<'static>>, Failure> {
        if self.read(file)?.is_none() {
            return Ok(None);
        }
        let all = base::certificates(&self.path(file).to_string_lossy(), file);
        Ok(all.map_err(Failure::io)?.into_iter().next())
    }

    /// Writes a key, which nobody else may read.
    pub fn write_key(&self, file: &str, pem: &str) -> Result<(), Failure> {
        self.write(file, pem, KEY_MODE)
    }

    /// Writes a certificate, which everybody may read.
    pub fn write_certificate(&self, file: &str, pem: &str) -> Result<(), Failure> {
        self.write(file, pem, CERTIFICATE_MODE)
    }

    /// Replaces a file atomically, so that a power cut leaves the old or the new file, and a
    /// running gateway never reads a partial one.
    fn write(&self, file: &str, text: &str, mode: u32) -> Result<(), Failure> {
        let path = self.path(file);
        let written = durable::replace(&path, text.as_bytes(), |new| {
            new.set_permissions(fs::Permissions::from_mode(mode))?;
            self.owner
                .map_or(Ok(()), |(user, group)| fchown(new, Some(user), Some(group)))
        });
        written.map_err(|error| self.failure(&path, &error))
    }

    fn failure(&self, path: &Path, error: &io::Error) -> Failure {
        let text = format!("cannot use {}: {error}", path.display());
        Failure::new(Exit::IO, text).fix("use another folder: --out DIR, or call it with sudo")
    }
}
