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
    let folders = Folders::new();
    let gateway = folders.start_old(identity);
    let mut device = gateway.connect(&Hello::v5("device"));
    for number in 0..20 {
        device.publish_acked("a", number.to_string().as_bytes());
    }
    gateway.kill9();
    let wrapper = with_mounts(READ_ONLY, &folders.old);
    let back_up = || {
        let mut backup = program_under(&wrapper);
        backup.args(["backup", &folders.file, "--json", "--data"]);
        let out = backup.arg(&folders.old).output().unwrap();
        assert_contains(&ended(&out, 0), "its time cannot be saved");
        serde_json::from_slice::<Value>(&out.stdout).unwrap()["messages"].clone()
    };
    assert_eq!(back_up(), 20, "stopped");
    let gateway = Setup::on(&folders.old).under(&wrapper).start();
    assert_eq!(back_up(), 20, "running");
    gateway.stop();
    folders.restore();
    assert_eq!(folders.on_new_card().start().values("mqtt").len(), 20);
}

#[test]
fn a_volume_below_a_read_only_root_is_filled() {
    let folders = Folders::with_small_backup();
    fs::create_dir_all(folders.new.join("lost+found")).unwrap();
    let root = "mount --bind $0/new $0/new && mount --rbind $0 $0 && mount -o remount,bind,ro $0";
    let mut restore = program_under(&with_mounts(root, folders.top.path()));
    restore
        .args(["restore", &folders.file, "--data"])
        .arg(&folders.new);
    ended(&restore.output().unwrap(), 0);
    assert_eq!(folders.on_new_card().start().values("mqtt"), ["one", "two"]);
}

#[test]
fn the_folder_of_a_first_start_is_replaced_and_keeps_its_link_and_owner() {
    let folders = Folders::with_small_backup();
    let private = folders.top.path().join("private");
    let gateway = Gateway::start(&private);
    symlink("private", &folders.new).unwrap();
    let out = command_on(&folders.new, &["restore", &folders.file]);
    assert_contains(&ended(&out, 75), "a gateway is running");
    gateway.stop();
    // A user namespace has no other user.
    let user = chown(&private, Some(61234), Some(61234)).map_or(0, |()| 61234);
    assert_contains(&folders.restore(), &format!("for user {user}"));
    assert!(folders.new.is_symlink());
    for name in ["identity", "slices", "last-backup.json", "lock"] {
        assert_eq!(
            fs::metadata(private.join(name)).unwrap().uid(),
            user,
            "{name}"
        );
    }
    assert_eq!(folders.on_new_card().start().values("mqtt"), ["one", "two"]);
}

#[test]
fn a_folder_with_anything_else_in_it_is_left_alone() {
    let folders = Folders::with_small_backup();
    let refusal = |dir| ended(&command_on(dir, &["restore", &folders.file]), 1);
    let before = names(&folders.old);
    assert_contains(
        &refusal(&folders.old),
        "not empty, it has the log of a gateway",
    );
    assert_eq!(names(&folders.old), before);
    fs::remove_file(folders.old.join("identity")).unwrap();
    assert_contains(&refusal(&folders.old), "the log of a gateway");
    fs::create_dir(&folders.new).unwrap();
    fs::write(folders.new.join("notes.txt"), "mine").unwrap();
    assert_contains(&refusal(&folders.new), "not empty, it has notes.txt");
    assert_eq!(names(&folders.new), ["notes.txt"]);
}
