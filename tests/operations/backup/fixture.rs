//! The backup in `tests/fixtures`, which every later version restores. It is never written again.
//!
//! It is a backup of the folder that version 0.2 has left there, so the same clients check it.
//! A new format records its own with `EDGE_RECORD_FORMAT=2`.

// These modules also write the fixtures, which is not needed here.
#![allow(dead_code)]

#[path = "../../fast/old_data/accounts.rs"]
mod accounts;
#[path = "../../fast/old_data/archive.rs"]
mod archive;
#[path = "../../fast/old_data/devices.rs"]
mod devices;
#[path = "../../fast/old_data/mqtt.rs"]
mod mqtt;

use std::fs;
use std::path::Path;

use test_support::gateway::{ask_on, program};
use test_support::raw_kafka::groups::offsets_of;
use test_support::recording::Folder;
use test_support::tools;

const CONFIG: &str =
    "[site]\nname = \"plant-north\"\n\n[mqtt]\nsession_expiry_s_max = 4294967295\n";

/// Restores a backup of that folder, and uses its state as its clients would.
fn check(folder: &Path, file: &Path) {
    let data = folder.join("restored");
    ask_on(&data, &["restore", file.to_str().unwrap()]);
    assert_eq!(
        fs::read_to_string(data.join("backup.toml")).unwrap(),
        CONFIG
    );
    let setup = archive::after_a_boot(&data).config(CONFIG);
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
fn the_folder_of_an_older_version_is_backed_up_and_stays_as_it_is() {
    let folder = archive::unpack("gateway-0.2");
    let (data, file) = (folder.path().join("data"), folder.path().join("gw7.ebk"));
    fs::write(folder.path().join("edge-broker.toml"), CONFIG).unwrap();
    let before = Folder::read(&data);
    let mut backup = program();
    backup.args([
        "backup",
        "gw7.ebk",
        "--data",
        "data",
        "--config",
        "edge-broker.toml",
    ]);
    tools::stdout_of(backup.current_dir(folder.path()));
    fs::remove_file(data.join("last-backup.json")).unwrap();
    assert!(Folder::read(&data).by_path() == before.by_path());
    check(folder.path(), &file);
    if let Ok(format) = std::env::var("EDGE_RECORD_FORMAT") {
        let fixture = archive::fixture(&format!("backup-{format}.ebk"));
        assert!(!fixture.exists(), "a fixture is never written again");
        fs::copy(file, fixture).unwrap();
    }
}
