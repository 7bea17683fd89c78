//! The folders that a backup reads and a restore fills: volumes, links, owners, read-only cards.

use std::os::unix::fs::{MetadataExt, chown, symlink};

use test_support::gateway::program_under;

use super::*;

/// The words that run a program in mounts of its own, after a script that has the folder as `$0`.
fn with_mounts(script: &str, folder: &Path) -> Vec<String> {
    let script = format!("{script} && exec \"$@\"");
    let words = [
        "unshare",
        "-m",
        "sh",
        "-c",
        &script,
        folder.to_str().unwrap(),
    ];
    words.map(str::to_owned).into()
}

const READ_ONLY: &str = "mount --bind $0 $0 && mount -o remount,bind,ro $0";

#[test]
fn a_read_only_card_is_backed_up_with_its_last_message() {
    let places = Places::new();
    let gateway = places.start_old(identity);
    let mut device = gateway.connect(&Hello::v5("device"));
    for number in 0..20 {
        device.publish_acked("a", number.to_string().as_bytes());
    }
    gateway.kill9();
    let wrapper = with_mounts(READ_ONLY, &places.old);
    let back_up = || {
        let mut backup = program_under(&wrapper);
        backup.args(["backup", &places.file, "--json", "--data"]);
        let out = backup.arg(&places.old).output().unwrap();
        assert_contains(&ended(&out, 0), "its time cannot be saved");
        serde_json::from_slice::<Value>(&out.stdout).unwrap()["messages"].clone()
    };
    assert_eq!(back_up(), 20, "stopped");
    let gateway = Setup::on(&places.old).under(&wrapper).start();
    assert_eq!(back_up(), 20, "running");
    gateway.stop();
    places.restore();
    assert_eq!(places.on_new_card().start().values("mqtt").len(), 20);
}

#[test]
fn a_volume_below_a_read_only_root_is_filled() {
    let places = Places::with_small_backup();
    fs::create_dir_all(places.new.join("lost+found")).unwrap();
    let root = "mount --bind $0/new $0/new && mount --rbind $0 $0 && mount -o remount,bind,ro $0";
    let mut restore = program_under(&with_mounts(root, places.top.path()));
    restore
        .args(["restore", &places.file, "--data"])
        .arg(&places.new);
    ended(&restore.output().unwrap(), 0);
    assert_eq!(places.on_new_card().start().values("mqtt"), ["one", "two"]);
}

#[test]
fn the_folder_of_a_first_start_is_replaced_and_keeps_its_link_and_owner() {
    let places = Places::with_small_backup();
    let private = places.top.path().join("private");
    let gateway = Gateway::start(&private);
    symlink("private", &places.new).unwrap();
    let out = command_on(&places.new, &["restore", &places.file]);
    assert_contains(&ended(&out, 75), "a gateway is running");
    gateway.stop();
    // A user namespace has no other user.
    let user = chown(&private, Some(61234), Some(61234)).map_or(0, |()| 61234);
    assert_contains(&places.restore(), &format!("for user {user}"));
    assert!(places.new.is_symlink());
    for name in ["identity", "slices", "last-backup.json", "lock"] {
        assert_eq!(
            fs::metadata(private.join(name)).unwrap().uid(),
            user,
            "{name}"
        );
    }
    assert_eq!(places.on_new_card().start().values("mqtt"), ["one", "two"]);
}

#[test]
fn a_folder_with_anything_else_in_it_is_left_alone() {
    let places = Places::with_small_backup();
    let refusal = |dir| ended(&command_on(dir, &["restore", &places.file]), 1);
    let before = names(&places.old);
    assert_contains(
        &refusal(&places.old),
        "not empty, it has the log of a gateway",
    );
    assert_eq!(names(&places.old), before);
    fs::remove_file(places.old.join("identity")).unwrap();
    assert_contains(&refusal(&places.old), "the log of a gateway");
    fs::create_dir(&places.new).unwrap();
    fs::write(places.new.join("notes.txt"), "mine").unwrap();
    assert_contains(&refusal(&places.new), "not empty, it has notes.txt");
    assert_eq!(names(&places.new), ["notes.txt"]);
}
