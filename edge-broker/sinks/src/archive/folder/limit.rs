//! Enforces `folder_bytes_max` by deleting this site's oldest objects. Other files are never
//! deleted.
//!
//! The folder is measured at the first write, and again whenever the writes since then would exceed
//! the limit. A tenth of the limit is then freed, so that directory walks stay rare.
//!
//! Days are deleted in date order. The dates come from a clock that may have been slow, so an
//! object is deleted only after all objects with lower offsets in its partition.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base::percent_encode;

use super::{if_found, list};
use crate::archive::name::{Day, FileName};
use crate::sort::sort;

const FREED_DIVISOR: u64 = 10;

pub(super) struct Limit {
    /// The limit, or 0 for no limit.
    bytes_max: u64,
    /// The size measured by the last directory walk, plus the bytes written since.
    bytes: Option<u64>,
}

impl Limit {
    pub fn new(bytes_max: u64) -> Limit {
        let bytes = None;
        Limit { bytes_max, bytes }
    }

    /// Frees space, if necessary, for an object of `wanted` bytes.
    pub fn ensure_space(&mut self, root: &Path, site: &str, wanted: u64) -> io::Result<()> {
        if self.bytes_max == 0 {
            return Ok(());
        }
        let cached = self.bytes.take().filter(|it| it + wanted <= self.bytes_max);
        let bytes = cached.map_or_else(|| self.measure_and_free(root, site, wanted), Ok)?;
        self.bytes = Some(bytes);
        Ok(())
    }

    /// Counts an object or a folder that has been written.
    pub fn add(&mut self, path: &Path) {
        self.bytes = self.bytes.map(|bytes| bytes + disk_usage(path));
    }

    fn measure_and_free(&self, root: &Path, site: &str, wanted: u64) -> io::Result<u64> {
        let days = folders_by_day(root, site)?;
        let mut bytes = 0;
        // For each partition, the lowest offset of each day. Both days and offsets are ascending.
        let mut firsts = HashMap::<_, Vec<(Day, i64)>>::new();
        for (day, folder) in &days {
            bytes += disk_usage(folder);
            for (file, _) in list(folder, "")?.files {
                bytes += disk_usage(&folder.join(file.text()));
                let day_starts = firsts.entry(file.tp).or_default();
                day_starts.truncate(day_starts.partition_point(|it| it.1 < file.from));
                if day_starts.last().is_none_or(|it| it.0 < *day) {
                    day_starts.push((*day, file.from));
                }
            }
        }
        if bytes + wanted <= self.bytes_max {
            return Ok(bytes);
        }
        let goal = (self.bytes_max - self.bytes_max / FREED_DIVISOR).saturating_sub(wanted);
        let (before, mut waiting) = (bytes, Vec::new());
        for folders in days.chunk_by(|one, other| one.0 == other.0) {
            if bytes <= goal {
                break;
            }
            for (_, folder) in folders {
                waiting.extend(list(folder, "")?.files.iter().map(|it| (it.0, &**folder)));
            }
            let is_due = |(file, _): &mut (FileName, &Path)| {
                let mut day_starts = firsts.get(&file.tp).into_iter().flatten();
                day_starts
                    .find(|it| it.0 > folders[0].0)
                    .is_none_or(|later| file.from < later.1)
            };
            let due = waiting.extract_if(.., is_due).collect();
            bytes = bytes.saturating_sub(delete_oldest(due, bytes - goal)?);
        }
        let freed = host::units::show_bytes(before - bytes);
        log::info!("deleted the oldest {freed} in {}", root.display());
        Ok(bytes)
    }
}

/// Returns a site's day folders across all topics, oldest first.
fn folders_by_day(root: &Path, site: &str) -> io::Result<Vec<(Day, PathBuf)>> {
    let site = format!("site={}", percent_encode(site.as_bytes()));
    let mut days = Vec::new();
    for topic in list(root, "")?.folders {
        let folder = root.join(topic).join(&site);
        let names = match list(&folder, "") {
            // Skip unreadable folders such as `lost+found`.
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

/// The bytes that a file or a folder takes on the disk. On exFAT that can be 128 KiB for one line.
fn disk_usage(path: &Path) -> u64 {
    path.metadata()
        .map_or(0, |it| it.len().max(it.blocks() * 512))
}

/// Deletes about `wanted` bytes of one day's objects, and returns the number of bytes freed.
fn delete_oldest(mut objects: Vec<(FileName, &Path)>, wanted: u64) -> io::Result<u64> {
    sort(&mut objects);
    // Each partition loses the same fraction of its objects.
    let mut ranked = Vec::new();
    for partition in objects.chunk_by(|one, other| one.0.tp == other.0.tp) {
        ranked.extend(
            (1..)
                .map(|rank| rank * 1000 / partition.len())
                .zip(partition),
        );
    }
    sort(&mut ranked);
    let mut freed = 0;
    for (_, (file, folder)) in ranked {
        if freed < wanted {
            let (path, folder_bytes) = (folder.join(file.text()), disk_usage(folder));
            freed += disk_usage(&path);
            if_found(fs::remove_file(path))?;
            // Removing the folder succeeds only if it is now empty.
            freed += fs::remove_dir(folder).map_or(0, |()| folder_bytes);
        }
    }
    Ok(freed)
}
