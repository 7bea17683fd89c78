//! The files that are written in place: the identity, and the journal of the newest slice.
//!
//! Their handles stay open, because a failed write is reliably reported only to the handle that
//! made it. A sync of one file never blocks a write to the other.

use std::fs::{File, OpenOptions};
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::denied::{disk_error, io_error};
use crate::DiskError;
use crate::hold::lock;

/// The open files, by their names in the data folder.
#[derive(Default)]
pub struct InPlace(Mutex<Vec<(String, Arc<File>)>>);

impl InPlace {
    /// Closes a file, or those in a folder, because it is replaced or removed.
    pub fn forget(&self, name: &str) {
        lock(&self.0).retain(|(path, _)| !Path::new(path).starts_with(name));
    }

    /// Writes or syncs a file.
    pub fn with(
        &self,
        dir: &Path,
        name: &str,
        act: impl FnOnce(&File) -> std::io::Result<()>,
    ) -> Result<(), DiskError> {
        let file = self.open(dir, name)?;
        act(&file).map_err(|error| disk_error("write", &dir.join(name), &error))
    }

    fn open(&self, dir: &Path, name: &str) -> Result<Arc<File>, DiskError> {
        let mut open = lock(&self.0);
        if let Some((_, file)) = open.iter().find(|(open_name, _)| open_name == name) {
            return Ok(Arc::clone(file));
        }
        let path = dir.join(name);
        let file = OpenOptions::new().write(true).open(&path);
        let file = Arc::new(file.map_err(io_error("open", &path))?);
        open.push((name.to_owned(), Arc::clone(&file)));
        Ok(file)
    }
}
