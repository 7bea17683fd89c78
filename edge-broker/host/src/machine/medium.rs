//! Detects the kind of disk that holds a folder. SD cards and eMMC wear out, so they get a write
//! budget.
//!
//! ```text
//! folder ─▶ 253:0 ─▶ /sys/dev/block/253:0 = dm-0 ─▶ slaves/mmcblk0p2 ─▶ mmcblk0: a card
//! ```
//! This is used when the write budget is set to "auto". The path of /sys is a parameter.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// The most layers of device mapper and RAID that are followed.
const LAYERS_MAX: usize = 8;

/// The kind of disk that holds a folder, with the kernel's name for the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Medium {
    /// An SD card or eMMC, such as `mmcblk0`.
    Card(String),
    /// Any other disk, such as `nvme0n1`.
    Other(String),
    /// The kernel does not reveal the disk, as with btrfs, overlay, tmpfs and network filesystems.
    Unknown,
}

impl fmt::Display for Medium {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Medium::Card(name) => write!(out, "{name} is an SD card or eMMC"),
            Medium::Other(name) => write!(out, "{name} is not an SD card or eMMC"),
            Medium::Unknown => out.write_str("the kernel does not tell which disk this is"),
        }
    }
}

/// The kind of disk that holds `folder`.
pub fn medium(folder: &Path) -> Medium {
    fs::metadata(folder).map_or(Medium::Unknown, |metadata| {
        let device = metadata.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        of_device(Path::new("/sys"), major, minor)
    })
}

/// Like `medium`, but for a device number, looked up under `sys`. A device that spans several disks
/// counts as a card if any of them is one.
fn of_device(sys: &Path, major: u32, minor: u32) -> Medium {
    let link = sys.join(format!("dev/block/{major}:{minor}"));
    let disks = link.canonicalize().map(|found| disks(&found, LAYERS_MAX));
    let disks = disks.unwrap_or_default();
    let is_card = |name: &&String| name.starts_with("mmcblk");
    match (disks.iter().find(is_card), disks.first()) {
        (Some(card), _) => Medium::Card(card.clone()),
        // A loop device is backed by a file, whose disk is unknown here.
        (None, Some(other)) if !other.starts_with("loop") => Medium::Other(other.clone()),
        _ => Medium::Unknown,
    }
}

/// Names of the whole disks below a block device.
fn disks(device: &Path, layers: usize) -> Vec<String> {
    let disk = match device.join("partition").exists() {
        true => device.parent().unwrap_or(device),
        false => device,
    };
    let below = fs::read_dir(disk.join("slaves")).into_iter().flatten();
    let below: Vec<PathBuf> = below
        .flatten()
        .filter_map(|slave| slave.path().canonicalize().ok())
        .collect();
    if below.is_empty() || layers == 0 {
        let name = disk.file_name().unwrap_or_default();
        return vec![name.to_string_lossy().into_owned()];
    }
    let below = below.iter();
    below.flat_map(|slave| disks(slave, layers - 1)).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Builds a tree like /sys, with each device's path, number and underlying devices.
    fn sys(devices: &[(&str, &str, &[&str])]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let numbers = root.path().join("dev/block");
        fs::create_dir_all(&numbers).unwrap();
        for (path, number, slaves) in devices {
            let device = root.path().join("devices").join(path);
            fs::create_dir_all(device.join("slaves")).unwrap();
            symlink(&device, numbers.join(number)).unwrap();
            // A partition lies in its disk's folder.
            if path.rsplit('/').nth(1) != Some("block") {
                fs::write(device.join("partition"), "2\n").unwrap();
            }
            for slave in *slaves {
                let name = slave.rsplit('/').next().unwrap();
                let target = root.path().join("devices").join(slave);
                symlink(target, device.join("slaves").join(name)).unwrap();
            }
        }
        root
    }

    const CARD: &str = "platform/mmc0/block/mmcblk0/mmcblk0p2";
    const SSD: &str = "pci/ata1/block/sda/sda2";

    #[test]
    fn a_card_is_found_through_partitions_lvm_and_encryption() {
        let root = sys(&[
            (CARD, "179:2", &[]),
            ("virtual/block/dm-0", "253:0", &[CARD]),
            ("virtual/block/dm-1", "253:1", &["virtual/block/dm-0"]),
        ]);
        let card = Medium::Card("mmcblk0".into());
        for minor in [0, 1] {
            assert_eq!(of_device(root.path(), 253, minor), card);
        }
        assert_eq!(of_device(root.path(), 179, 2), card);
    }

    #[test]
    fn other_disks_have_no_budget_unless_a_card_is_among_them() {
        let root = sys(&[
            (CARD, "179:2", &[]),
            (SSD, "8:2", &[]),
            ("virtual/block/dm-0", "253:0", &[SSD]),
            ("virtual/block/md0", "9:0", &[SSD, CARD]),
        ]);
        let ssd = Medium::Other("sda".into());
        assert_eq!(of_device(root.path(), 8, 2), ssd);
        assert_eq!(of_device(root.path(), 253, 0), ssd);
        let card = Medium::Card("mmcblk0".into());
        assert_eq!(of_device(root.path(), 9, 0), card);
    }

    /// btrfs, overlay and tmpfs have numbers that no block device has.
    #[test]
    fn what_the_kernel_does_not_tell_is_unknown() {
        let root = sys(&[("virtual/block/loop0", "7:0", &[])]);
        assert_eq!(of_device(root.path(), 0, 38), Medium::Unknown);
        assert_eq!(of_device(root.path(), 7, 0), Medium::Unknown);
        assert_eq!(medium(Path::new("/proc")), Medium::Unknown);
    }
}
