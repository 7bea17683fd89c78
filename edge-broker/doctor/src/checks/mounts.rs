//! The kind of filesystem below the data folder: some lose what the gateway has synced.

use std::path::{Path, PathBuf};

use crate::line::Line;

const CHECK: &str = "filesystem";
const MOVE: &str = "set storage.dir to a folder on a local disk with ext4, xfs or btrfs";

const IN_MEMORY: [&str; 2] = ["tmpfs", "ramfs"];
const REMOTE: [&str; 9] = [
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "9p",
    "ceph",
    "fuse.sshfs",
    "fuse.glusterfs",
    "vboxsf",
];

/// Checks the filesystem of a folder, whose path has no links. `volume` is the image's warning
/// about it, which has its remedy behind a semicolon.
pub fn check(folder: &Path, volume: Option<&str>) -> Line {
    if let Some((detail, fix)) = volume.and_then(|warning| warning.rsplit_once("; ")) {
        return Line::warn(CHECK, detail, fix);
    }
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    judge(&String::from_utf8_lossy(&table), folder)
}

/// One line of /proc/self/mountinfo.
struct Mount<'t> {
    point: PathBuf,
    kind: &'t str,
    options: &'t str,
}

/// The mount that holds a path: the deepest one, and of those the newest.
fn mount_of<'t>(table: &'t str, path: &Path) -> Option<Mount<'t>> {
    let mounts = table.lines().filter_map(|line| {
        let (head, tail) = line.split_once(" - ")?;
        let mut tail = tail.split(' ');
        Some(Mount {
            point: head.split(' ').nth(4)?.replace("\\040", " ").into(),
            kind: tail.next()?,
            options: tail.nth(1).unwrap_or_default(),
        })
    });
    let above = mounts.filter(|mount| path.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.as_os_str().len())
}

fn judge(table: &str, folder: &Path) -> Line {
    let Some(Mount { kind, options, .. }) = mount_of(table, folder) else {
        return Line::skipped(CHECK, "the kernel does not tell");
    };
    let mut options = options.split(',');
    let upper = options.find_map(|option| option.strip_prefix("upperdir="));
    let upper = upper.and_then(|upper| mount_of(table, Path::new(upper)));
    let on = |what: &str| format!("the data folder is on {kind}, {what}");
    match kind {
        _ if IN_MEMORY.contains(&upper.map_or(kind, |upper| upper.kind)) => Line::fail(
            CHECK,
            on("in memory: a power cut loses every message"),
            MOVE,
        ),
        "overlay" | "fuse.fuse-overlayfs" => Line::warn(
            CHECK,
            on("so its messages go when the container or the overlay does"),
            format!("mount a volume at {}", folder.display()),
        ),
        _ if REMOTE.contains(&kind) => Line::warn(
            CHECK,
            on("a network filesystem: nothing is stored while its server is away"),
            MOVE,
        ),
        "vfat" | "exfat" => Line::warn(CHECK, on("which a power cut can damage"), MOVE),
        _ => Line::ok(CHECK, kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, NotChecked, Ok, Warn};

    #[test]
    fn the_deepest_and_newest_mount_decides() {
        let table = "22 1 179:2 / / rw,noatime shared:1 - ext4 /dev/root rw\n\
                     30 22 0:27 / /run rw - tmpfs tmpfs rw,size=1024k\n\
                     31 22 0:28 / /mnt/my\\040nas rw shared:7 - nfs4 nas:/a rw,vers=4.2\n\
                     32 22 0:29 / /data rw - tmpfs tmpfs rw\n\
                     33 32 8:1 / /data rw - xfs /dev/sda1 rw\n";
        let outcome = |folder| judge(table, Path::new(folder)).outcome;
        let folders = ["/var/lib/a", "/run/a", "/runs", "/mnt/my nas/a", "/data"];
        assert_eq!(folders.map(outcome), [Ok, Fail, Ok, Warn, Ok]);
        assert_eq!(judge("", Path::new("/")).outcome, NotChecked);
    }

    /// A Raspberry Pi with a read-only card keeps the upper layer in memory.
    #[test]
    fn an_overlay_fails_only_if_its_upper_layer_is_in_memory() {
        let outcome = |upper: &str| {
            let table = format!(
                "20 1 0:20 / / rw - overlay overlay rw,lowerdir=/a,upperdir={upper},workdir=/w\n\
                 21 20 0:21 / /media/root-rw rw - tmpfs tmpfs-root rw\n"
            );
            judge(&table, Path::new("/data")).outcome
        };
        assert_eq!(outcome("/media/root-rw/overlay"), Fail);
        assert_eq!(outcome("/var/lib/docker/overlay2/1f/diff"), Warn);
    }
}
