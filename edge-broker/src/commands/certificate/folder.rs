//! The folder of the certificates. Keys are for the owner of the data folder only: the gateway runs
//! as that user, while the command is often called by root.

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
    /// User and group, if they are others than ours.
    owner: Option<(u32, u32)>,
}

const KEY_MODE: u32 = 0o600;
const CERTIFICATE_MODE: u32 = 0o644;

impl Folder {
    /// `--out`, else `tls` in the data folder; made if it is not there.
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

    /// The path of a file in it.
    pub fn path(&self, file: &str) -> PathBuf {
        let path = self.path.join(file);
        // The configuration needs it from any folder.
        std::path::absolute(&path).unwrap_or(path)
    }

    /// The text of a file; none if it is not there.
    pub fn read(&self, file: &str) -> Result<Option<String>, Failure> {
        match fs::read(self.path(file)) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failure(&self.path(file), &error)),
        }
    }

    /// The first certificate in a file; none if the file is not there.
    pub fn certificate(&self, file: &str) -> Result<Option<CertificateDer<'static>>, Failure> {
        if self.read(file)?.is_none() {
            return Ok(None);
        }
        let all = door::certificates(&self.path(file).to_string_lossy(), file);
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

    /// A power cut leaves the old file or the new one, and a running gateway reads no half of it.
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
