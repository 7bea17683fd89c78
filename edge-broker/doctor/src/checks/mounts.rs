//! Checks the type of the data folder's filesystem, because some types lose data even after a sync.

use std::path::Path;

use host::machine::Mounts;

use crate::line::Line;

const CHECK: &str = "filesystem";
const MOVE_FIX: &str = "set storage.dir to a folder on a local disk with ext4, xfs or btrfs";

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

/// Checks the filesystem of a folder, given by its canonical path. `volume` is the container
/// image's warning about the folder, with the remedy after a semicolon.
pub fn check(folder: &Path, volume: Option<&str>, allows_volatile: bool) -> Line {
    if let Some((detail, fix)) = volume.and_then(|warning| warning.rsplit_once("; ")) {
        return Line::warn(CHECK, detail, fix);
    }
    judge(&Mounts::read(), folder, allows_volatile)
}

fn judge(mounts: &Mounts, folder: &Path, allows_volatile: bool) -> Line {
    let Some(mount) = mounts.of(folder) else {
        return Line::skipped(CHECK, "the kernel does not tell");
    };
    if let Some(why) = mounts.why_volatile(folder) {
        let what = format!("the data folder is {why}");
        return match allows_volatile {
            true => Line::ok(CHECK, format!("{what}, as storage.allow_volatile allows")),
            false => Line::fail(CHECK, what + ": a power cut loses every message", MOVE_FIX),
        };
    }
    let kind = mount.kind;
    let on = |what: &str| format!("the data folder is on {kind}, {what}");
    match kind {
        _ if mount.is_overlay() => Line::warn(
            CHECK,
            on("so its messages go when the container or the overlay does"),
            format!("mount a volume at {}", folder.display()),
        ),
        _ if REMOTE.contains(&kind) => Line::warn(
            CHECK,
            on("a network filesystem: nothing is stored while its server is away"),
            MOVE_FIX,
        ),
        "vfat" | "exfat" => Line::warn(CHECK, on("which a power cut can damage"), MOVE_FIX),
        _ => Line::ok(CHECK, kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, NotChecked, Ok, Warn};

    fn judge(table: &str, folder: &Path) -> Line {
        super::judge(&Mounts(table.to_owned()), folder, false)
    }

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
