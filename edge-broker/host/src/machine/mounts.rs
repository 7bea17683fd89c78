//! The mounts that this process sees, and whether a folder keeps its files through a power cut.

use std::path::{Path, PathBuf};

/// Filesystems that have no disk.
const IN_MEMORY: [&str; 4] = ["tmpfs", "ramfs", "rootfs", "devtmpfs"];
/// The names of RAM-backed block devices, without their numbers.
const RAM_DISKS: [&str; 2] = ["/dev/zram", "/dev/ram"];

/// The text of `/proc/self/mountinfo`.
pub struct Mounts(pub String);

/// One line of `/proc/self/mountinfo`.
pub struct Mount<'t> {
    /// The folder or file of the filesystem that is mounted.
    pub source: &'t str,
    /// The mount point, as this process sees it.
    pub mount_point: PathBuf,
    /// The kind of the filesystem, such as `ext4`.
    pub kind: &'t str,
    device: &'t str,
    options: &'t str,
}

impl<'t> Mount<'t> {
    fn parse(line: &'t str) -> Option<Mount<'t>> {
        let (head, tail) = line.split_once(" - ")?;
        let (mut head, mut tail) = (head.split(' ').skip(3), tail.split(' '));
        Some(Mount {
            source: head.next()?,
            mount_point: unescaped(head.next()?),
            kind: tail.next()?,
            device: tail.next().unwrap_or_default(),
            options: tail.next().unwrap_or_default(),
        })
    }

    /// If the mount is backed by memory, returns the name of its device or filesystem type.
    fn memory(&self) -> Option<&'t str> {
        let disk = self.device.trim_end_matches(|c: char| c.is_ascii_digit());
        let ram_disk = RAM_DISKS.contains(&disk).then_some(self.device);
        ram_disk.or(IN_MEMORY.contains(&self.kind).then_some(self.kind))
    }

    /// Whether the mount is a layer over another filesystem.
    pub fn is_overlay(&self) -> bool {
        matches!(self.kind, "overlay" | "fuse.fuse-overlayfs")
    }
}

fn unescaped(path: &str) -> PathBuf {
    path.replace(r"\040", " ").into()
}

impl Mounts {
    /// Reads the current mounts. The result is empty if /proc does not list them.
    pub fn read() -> Mounts {
        let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
        Mounts(String::from_utf8_lossy(&table).into_owned())
    }

    /// Returns all mounts, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = Mount<'_>> {
        self.0.lines().filter_map(Mount::parse)
    }

    /// The mount that holds a canonical path. This is the deepest mount point above it, and the
    /// newest if several are equal.
    pub fn of(&self, path: &Path) -> Option<Mount<'_>> {
        let above = self
            .iter()
            .filter(|mount| path.starts_with(&mount.mount_point));
        above.max_by_key(|mount| mount.mount_point.as_os_str().len())
    }

    /// If a power cut would lose data synced to this folder, returns the reason as a phrase to
    /// follow "the folder is".
    pub fn why_volatile(&self, folder: &Path) -> Option<String> {
        self.why_volatile_by(folder, || has_size_of_tmpfs(folder))
    }

    fn why_volatile_by(&self, folder: &Path, is_like_tmpfs: impl Fn() -> bool) -> Option<String> {
        let mount = self.of(folder)?;
        if !mount.is_overlay() {
            return Some(format!("only in memory ({})", mount.memory()?));
        }
        let options = || mount.options.split(',');
        if options().any(|option| matches!(option, "volatile" | "fsync=volatile")) {
            return Some("on an overlay that ignores syncs (volatile)".to_owned());
        }
        let upper = options().find_map(|option| option.strip_prefix("upperdir="))?;
        let upper = unescaped(upper);
        // An upper directory in an initramfs or on a container's host is not among this process's
        // mounts.
        let is_in_memory = match self.of(&upper).filter(|it| !it.is_overlay()) {
            Some(below) if below.memory().is_some() => true,
            Some(_) if upper.exists() => false,
            _ => is_like_tmpfs(),
        };
        is_in_memory.then(|| "on an overlay whose changes are only in memory".to_owned())
    }
}

/// Guesses whether an overlay's upper layer is a tmpfs, from the sizes that the overlay reports for
/// it. By default a tmpfs has one block and one inode for every two pages of RAM, whereas a disk
/// has several blocks per inode.
fn has_size_of_tmpfs(folder: &Path) -> bool {
    let memory_bytes = super::bytes_in(Path::new("/proc/meminfo"), "MemTotal:").unwrap_or(0);
    let is_half = |bytes: u64| bytes.abs_diff(memory_bytes / 2) < memory_bytes / 20;
    rustix::fs::statvfs(folder)
        .is_ok_and(|it| it.f_blocks == it.f_files && is_half(it.f_blocks * it.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_found_behind_a_block_device_and_behind_an_overlay() {
        let is_volatile = |root: &str, is_like_tmpfs| {
            let table = format!("20 1 0:20 / / rw - {root}\n21 20 0:21 / /rw rw - tmpfs rw rw\n");
            let why = Mounts(table).why_volatile_by(Path::new("/data"), || is_like_tmpfs);
            why.is_some()
        };
        assert!(is_volatile("rootfs rootfs rw", false));
        assert!(is_volatile("ext4 /dev/zram1 rw", false));
        assert!(!is_volatile("ext4 /dev/mmcblk0p2 rw", true));
        assert!(is_volatile("overlay o rw,upperdir=/rw/upper", false));
        assert!(is_volatile("overlay o rw,upperdir=/hidden", true));
        assert!(!is_volatile("overlay o rw,upperdir=/hidden", false));
        assert!(is_volatile("overlay o upperdir=/a,fsync=volatile", false));
    }
}
