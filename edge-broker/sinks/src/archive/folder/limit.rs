//! `folder_bytes_max`: deletes the oldest objects of this site, and nothing else.
//!
//! The folder is measured at the first write, and again whenever the writes since then would reach
//! the limit. Then a tenth is freed, so that the walks stay rare.

use std::path::{Path, PathBuf};
use std::{fs, io};

use uplink::url::percent_encode;

use super::{if_there, list};
use crate::archive::name::Day;
use crate::sort::sort;

const FREED_PART: u64 = 10;

pub(super) struct Limit {
    /// 0 = none.
    bytes_max: u64,
    /// The bytes at the last walk, and all that were written since.
    bytes: Option<u64>,
}

impl Limit {
    pub fn new(bytes_max: u64) -> Limit {
        let bytes = None;
        Limit { bytes_max, bytes }
    }

    /// Makes room for an object of this size.
    pub fn make_room(&mut self, root: &Path, site: &str, wanted: u64) -> io::Result<()> {
        if self.bytes_max == 0 {
            return Ok(());
        }
        let known = self.bytes.take().filter(|it| it + wanted <= self.bytes_max);
        let bytes = known.map_or_else(|| self.measure_and_free(root, site, wanted), Ok)?;
        self.bytes = Some(bytes + wanted);
        Ok(())
    }

    fn measure_and_free(&self, root: &Path, site: &str, wanted: u64) -> io::Result<u64> {
        let days = folders_by_day(root, site)?;
        let mut bytes = 0;
        for (_, folder) in &days {
            bytes += list(folder, "")?.files.iter().map(|it| it.1).sum::<u64>();
        }
        if bytes + wanted <= self.bytes_max {
            return Ok(bytes);
        }
        let goal = (self.bytes_max - self.bytes_max / FREED_PART).saturating_sub(wanted);
        let before = bytes;
        for folders in days.chunk_by(|one, other| one.0 == other.0) {
            if bytes > goal {
                bytes = bytes.saturating_sub(delete_oldest(folders, bytes - goal)?);
            }
        }
        let freed = host::units::show_bytes(before - bytes);
        log::info!("deleted the oldest {freed} in {}", root.display());
        Ok(bytes)
    }
}

/// The folders of a site in all topics, the oldest first.
fn folders_by_day(root: &Path, site: &str) -> io::Result<Vec<(Day, PathBuf)>> {
    let site = format!("site={}", percent_encode(site.as_bytes()));
    let mut days = Vec::new();
    for topic in list(root, "")?.folders {
        let folder = root.join(topic).join(&site);
        let names = match list(&folder, "") {
            // Such as `lost+found`.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
            listing => listing?.folders,
        };
        for name in names {
            if let Some(day) = Day::of_folder(&name) {
                days.push((day, folder.join(name)));
            }
        }
    }
    sort(&mut days);
    Ok(days)
}

/// Deletes about so many bytes in the folders of one day, and returns the bytes that it freed.
fn delete_oldest(folders: &[(Day, PathBuf)], wanted: u64) -> io::Result<u64> {
    let mut objects = Vec::new();
    for (at, (_, folder)) in folders.iter().enumerate() {
        let mut files = list(folder, "")?.files;
        sort(&mut files);
        // File times are of a clock that may have been wrong, so each partition gives up the same
        // share of its day.
        for partition in files.chunk_by(|one, other| one.0.tp == other.0.tp) {
            let ranked = partition.iter().enumerate();
            objects.extend(ranked.map(|(rank, it)| ((rank + 1) * 1000 / partition.len(), *it, at)));
        }
    }
    sort(&mut objects);
    let mut freed = 0;
    for (_, (file, bytes), at) in objects {
        if freed < wanted {
            if_there(fs::remove_file(folders[at].1.join(file.text())))?;
            freed += bytes;
        }
    }
    for (_, folder) in folders {
        // That fails unless it is empty.
        let _ = fs::remove_dir(folder);
    }
    Ok(freed)
}
