//! The backups in `tests/fixtures`, which every later version restores. None is written again.
//!
//! Each is a backup of a gateway's folder there, so the same clients check it. From version 0.3 on,
//! the archive of that folder has its backup, too.

// These modules also write the fixtures, which is not needed here.
#![allow(dead_code)]

#[path = "../../end-to-end/old_data/accounts.rs"]
mod accounts;
#[path = "../../end-to-end/old_data/archive.rs"]
mod archive;
#[path = "../../end-to-end/old_data/devices.rs"]
mod devices;
#[path = "../../end-to-end/old_data/mqtt.rs"]
mod mqtt;

use std::fs;
use std::path::Path;

use archive::{BACKUP, BACKUP_CONFIG};
use test_support::gateway::ask_on;
use test_support::raw_kafka::groups::offsets_of;
use test_support::recording::Folder;

/// Restores a backup of that folder, and uses its state as its clients would.
fn check(folder: &Path, file: &Path) {
    let data = folder.join("restored");
    ask_on(&data, &["restore", file.to_str().unwrap()]);
    assert_eq!(
        fs::read_to_string(data.join("backup.toml")).unwrap(),
        BACKUP_CONFIG
    );
    let setup = archive::after_a_boot(&data).config(BACKUP_CONFIG);
    let gateway = setup.args(&["--device", "127.0.0.1:0"]).start();
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
    for round in ["checkpoint", "log"] {
        assert_eq!(gateway.values(&format!("{round}-backlog")).len(), 100);
        let asked = offsets_of(&format!("{round}-classic"), &format!("{round}-orders"));
        assert_eq!(gateway.kafka().committed(&asked).committed_offset, 3);
        mqtt::check(&gateway, round);
        devices::check(&gateway, round);
        let password = &archive::notes(folder)["passwords"][round];
        accounts::check(&gateway, round, password.as_str().unwrap());
    }
}

#[test]
fn a_backup_of_format_1_is_restored() {
    let folder = archive::unpack("gateway-0.2");
    check(folder.path(), &archive::fixture("backup-1.ebk"));
}

#[test]
fn the_backups_of_versions_0_3_and_0_4_are_restored() {
    for folder in ["gateway-0.3", "gateway-0.4"].map(archive::unpack) {
        check(folder.path(), &folder.path().join(BACKUP));
    }
}

#[test]
fn the_folder_of_an_older_version_is_backed_up_and_stays_as_it_is() {
    for fixture in ["gateway-0.2", "gateway-0.3", "gateway-0.4"] {
        let folder = archive::unpack(fixture);
        let data = folder.path().join("data");
        let note = data.join("last-backup.json");
        let _ = fs::remove_file(&note);
        let before = Folder::read(&data);
        archive::back_up(folder.path(), "data", BACKUP_CONFIG);
        fs::remove_file(note).unwrap();
        assert!(Folder::read(&data).by_path() == before.by_path());
        check(folder.path(), &folder.path().join(BACKUP));
    }
}
