//! Data folders that are only in memory: on tmpfs, and under the overlay of a read-only root.

use std::fs;
use std::path::Path;

use test_support::gateway::{Gateway, Setup};
use test_support::{assert_contains, assert_contains_all, scratch};

const ALARM: &str = "storage.volatile";
const OVERLAY: &str = "mkdir -p rw/upper rw/work && \
    mount -t overlay overlay -o lowerdir=ro,upperdir=$PWD/rw/upper,workdir=$PWD/rw/work data";

/// A gateway on the folder `data`, which sees the mounts that a script makes beside it.
fn after(script: &str, top: &Path) -> Setup {
    for name in ["ro", "rw", "data"] {
        fs::create_dir(top.join(name)).unwrap();
    }
    let script = format!("cd {} && {script} && exec \"$@\"", top.display());
    Setup::on(&top.join("data")).under(&["unshare", "--mount", "sh", "-c", &script, "sh"])
}

fn status(gateway: &Gateway) -> String {
    gateway.get("/status").1
}

#[test]
fn a_folder_in_memory_is_an_alarm() {
    let on_tmpfs = format!("mount -t tmpfs tmpfs rw && {OVERLAY}");
    for (script, words) in [
        ("mount -t tmpfs tmpfs data", "only in memory (tmpfs)"),
        (&on_tmpfs, "on an overlay whose changes are only in memory"),
        // An initramfs leaves its mounts behind, and a container never sees those of its host.
        (&format!("{on_tmpfs} && umount -l rw"), "on an overlay"),
    ] {
        let top = scratch();
        let gateway = after(script, top.path()).start();
        let expected = [ALARM, words, "degraded", "storage.allow_volatile"];
        assert_contains_all(&status(&gateway), &expected);
        let metric = format!("edge_alarm{{code=\"{ALARM}\"}} 1");
        assert_contains(&gateway.get("/metrics").1, &metric);
    }
}

#[test]
fn the_key_accepts_it() {
    let top = scratch();
    let setup = after("mount -t tmpfs tmpfs data", top.path());
    let gateway = setup.config("[storage]\nallow_volatile = true").start();
    assert!(!status(&gateway).contains(ALARM));
}

#[test]
fn an_overlay_whose_changes_go_to_a_disk_is_none() {
    let (disk, top) = (test_support::small_disk::SmallDisk::mount(64), scratch());
    let is_disk = test_support::tools::output_of("stat", &["-fc%T", disk.at.to_str().unwrap()]);
    let script = format!("mount --bind {} rw && {OVERLAY}", disk.at.display());
    let gateway = after(&script, top.path()).start();
    assert_eq!(status(&gateway).contains(ALARM), is_disk.contains("tmpfs"));
}
