//! Kills and flipped bits at a single gateway cost no more than what they hit.

use std::fs;
use std::path::Path;

use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::process::TIMEOUT;
use test_support::{assert_contains, journal, scratch, wait_until};

#[test]
fn journals_do_not_pile_up_in_a_run_of_short_lives() {
    let folder = scratch();
    let (data, mut sent) = (folder.path(), Vec::new());
    let setup = Setup::on(data).config("[storage]\nbytes_max = '64MiB'");
    for _ in 0..6 {
        let gateway = setup.start();
        sent.extend(journal::fill(&gateway, data, "a"));
        gateway.kill9();
        // A reader can delay the removal of one slice.
        assert!(journal::files(data).len() <= 2);
    }
    assert_eq!(setup.start().values("mqtt"), sent);
}

#[test]
fn a_journal_that_a_kill_left_unfinished_is_removed() {
    let folder = scratch();
    let gateway = Gateway::start(folder.path());
    let mut camera = gateway.connect(&Hello::v3("camera"));
    // The next start does not go on in a slice of this size.
    let picture = Vec::from_iter((0..600_000).map(|_| fastrand::u8(..)));
    (0..2).for_each(|_| drop(camera.publish_acked("a", &picture)));
    gateway.stop();
    let unfinished = folder.path().join("slices/1/journal.tmp");
    fs::write(&unfinished, [0; 4096]).unwrap();
    Gateway::start(folder.path()).stop();
    assert!(!unfinished.exists());
}

/// Flips a bit in the first commit of the journal that has this text.
fn flip(data: &Path, text: &str) {
    let (file, at) = journal::find(data, text).unwrap();
    flip_at(&file, at);
}

fn flip_at(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_topic_outlives_the_entry_that_created_it() {
    let folder = scratch();
    let gateway = Gateway::start(folder.path());
    journal::fill(&gateway, folder.path(), "a");
    gateway.command("topic create orders");
    wait_until("a checkpoint has the topic", TIMEOUT, || {
        let files = fs::read_dir(folder.path().join("checkpoint")).unwrap();
        let whole = files
            .flatten()
            .map(|it| it.path())
            .filter(|it| it.extension().is_none());
        whole
            .flat_map(fs::read)
            .any(|bytes| String::from_utf8_lossy(&bytes).contains("orders"))
    });
    gateway.command("publish orders 1");
    gateway.command("publish orders 2");
    gateway.kill9();
    flip(folder.path(), "orders");
    assert_eq!(Gateway::start(folder.path()).values("orders"), ["1", "2"]);
}

#[test]
fn a_standing_alarm_says_to_check_the_users_after_a_removal_is_lost() {
    let folder = scratch();
    let gateway = Gateway::start(folder.path());
    gateway.add_user("dismissed", "");
    gateway.stop();
    let gateway = Setup::on(folder.path()).local_anonymous().start();
    journal::fill(&gateway, folder.path(), "a");
    gateway.command("user remove dismissed");
    journal::fill(&gateway, folder.path(), "a");
    gateway.kill9();
    flip(folder.path(), "dismissed");
    for _ in 0..2 {
        let gateway = Gateway::start(folder.path());
        wait_until("the slice is in quarantine", TIMEOUT, || {
            folder.path().join("quarantine/1").exists()
        });
        let alarm = raises(&gateway, "storage.quarantined").to_string();
        assert_contains(&alarm, "check users, devices and rights");
        gateway.stop();
    }
}

#[test]
fn a_site_without_a_name_is_not_renamed_by_a_loss() {
    let folder = scratch();
    let data = folder.path().join("data");
    let mut gateway = Gateway::start(&data);
    let first = gateway.status();
    for _ in 0..2 {
        let lost = journal::fill(&gateway, &data, "a").pop().unwrap();
        journal::fill(&gateway, &data, "a");
        gateway.kill9();
        flip(&data, &lost);
        gateway = Gateway::start(&data);
        assert_ne!(gateway.status()["node"], first["node"]);
        assert_eq!(gateway.status()["site"], first["site"]);
    }
    journal::fill(&gateway, &data, "a");
    let backup = folder.path().join("a.ebk").display().to_string();
    gateway.ask(&["backup", &backup, "--state"]);
    let restored = |name: &str, args: &[&str]| {
        ask_on(&folder.path().join(name), args);
        Gateway::start(&folder.path().join(name)).status()
    };
    assert_eq!(
        restored("same", &["restore", &backup])["site"],
        first["site"]
    );
    let new = restored("new", &["restore", &backup, "--as-new"]);
    assert_eq!(new["site"], new["node"]);
}

#[test]
fn a_damaged_header_of_the_journal_is_no_loss() {
    let folder = scratch();
    let gateway = Gateway::start(folder.path());
    let sent = journal::fill(&gateway, folder.path(), "a");
    let node = gateway.status()["node"].clone();
    gateway.kill9();
    (0..40).for_each(|at| flip_at(&journal::files(folder.path())[0], at));
    let gateway = Gateway::start(folder.path());
    assert_eq!(gateway.values("mqtt"), sent);
    assert_eq!(gateway.alarm("storage.quarantined"), None);
    assert_eq!(gateway.status()["node"], node);
}
