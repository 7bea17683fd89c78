//! Backups and restores that are cut, damaged or interrupted leave nothing half done.

use std::os::unix::fs::FileExt;

use rustix::process::Signal;
use test_support::image::{Disk, PAIRS};
use test_support::recording::{Folder, Recording};
use test_support::shim::Shim;

use super::load::fill;
use super::*;

#[test]
fn a_backup_that_is_cut_or_damaged_is_refused_and_leaves_nothing() {
    let folders = Folders::with_small_backup();
    let (whole, empty) = (
        fs::read(&folders.file).unwrap(),
        folders.top.path().join("empty"),
    );
    fs::create_dir(&empty).unwrap();
    for at in [0, 100, whole.len() - 150, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        for (bytes, words) in [(&whole[..at], "cut short"), (&damaged[..], "damaged")] {
            fs::write(&folders.file, bytes).unwrap();
            for dir in [&folders.new, &empty] {
                let out = command_on(dir, &["restore", &folders.file]);
                assert_contains(&ended(&out, 74), words);
            }
            ended(
                &command_on(&empty, &["backup", "--check", &folders.file]),
                74,
            );
            assert_eq!(names(folders.top.path()), ["empty", "gw7.ebk", "old"]);
            assert!(names(&empty).is_empty());
        }
    }
}

#[test]
fn a_backup_that_fails_does_not_replace_a_good_one() {
    let folders = Folders::new();
    let gateway = folders.start_old(identity);
    folders.back_up(&[]);
    let (good, noted) = (
        fs::read(&folders.file).unwrap(),
        gateway.status()["backup"].clone(),
    );
    fill(&gateway, "history", 4);
    let mut first = slow_backup(&folders, "1");
    let out = gateway.run(&["backup", &folders.file]);
    assert_contains(&ended(&out, 74), "another backup is writing it");
    first.stop(Signal::INT);
    assert_eq!(names(folders.top.path()), ["gw7.ebk", "old"]);

    let mut second = slow_backup(&folders, "16");
    assert_eq!(gateway.status()["backup"], noted);
    gateway.kill9();
    assert_contains(&second.all_said(), "the gateway stopped during the backup");
    assert_eq!(names(folders.top.path()), ["gw7.ebk", "old"]);
    assert!(fs::read(&folders.file).unwrap() == good);
}

#[test]
fn a_damaged_card_fails_the_backup_unless_its_damage_is_to_be_skipped() {
    let folders = Folders::new();
    let setup = Setup::on(&folders.old).config("[storage]\nslice_bytes = '1MiB'");
    let gateway = setup.start();
    let written = fill(&gateway, "history", 4);
    gateway.stop();
    let slices = folders.old.join("slices");
    let first = slices.join(&names(&slices)[0]).join("db");
    let file = fs::File::options().write(true).open(first).unwrap();
    file.write_all_at(&[0x55; 64 << 10], 300 << 10).unwrap();

    let out = command_on(&folders.old, &["backup", &folders.file]);
    assert_contains_all(&ended(&out, 74), &["the log is damaged", "--skip-damaged"]);
    let saved = folders.back_up(&["--skip-damaged"]);
    let [kept, lost] = ["messages", "lost_messages"].map(|name| saved[name].as_u64().unwrap());
    assert!(
        lost > 0 && lost < written / 4 && kept + lost == written,
        "{saved}"
    );
    assert!(!folders.old.join("last-backup.json").exists());
    assert_contains(&folders.restore(), "what the disk could not read");
    let gateway = folders.on_new_card().start();
    assert_eq!(gateway.log("history").len() as u64, kept);
    gateway.expect_counted("disk_loss", lost);
}

/// Records a restore into `card/data`, and starts a gateway on what a power cut could leave of it.
fn cut_the_power(folders: &Folders, card: &Path, cuts: usize) {
    let (trace, image) = (
        folders.top.path().join("trace"),
        folders.top.path().join("image"),
    );
    let before = Folder::read(card);
    let mut restore = program();
    restore.envs(Shim::watching(card).recording_to(&trace).environment());
    restore
        .args(["restore", &folders.file, "--data"])
        .arg(card.join("data"));
    ended(&restore.output().unwrap(), 0);
    let recording = Recording::read(before, &trace);
    let (mut disk, end) = (Disk::before(&recording, 1), recording.events.len());
    let late = (0..cuts).rev().map(|step| end - 3 * step);
    let mut outcomes = Vec::new();
    for (number, cut) in [end / 4].into_iter().chain(late).enumerate() {
        disk.advance_to(cut);
        let (data, names_kept) = PAIRS[number * 3 % PAIRS.len()];
        disk.image(data, names_kept).write(&image);
        let gateway = Gateway::start(&image.join("data"));
        healthy_status(&gateway);
        let log = gateway.log_now("mqtt").unwrap_or_default();
        assert!(matches!(log.len(), 0 | 2), "cut {cut} of {end}: {log:?}");
        assert!(
            !names(&image.join("data"))
                .iter()
                .any(|it| it.starts_with("restore"))
        );
        outcomes.push(log.len());
        drop(gateway);
        fs::remove_dir_all(&image).unwrap();
    }
    assert_eq!((outcomes[0], outcomes[cuts]), (0, 2));
}

#[test]
fn a_power_cut_leaves_a_new_folder_whole_or_missing() {
    let folders = Folders::with_small_backup();
    fs::create_dir(&folders.new).unwrap();
    cut_the_power(&folders, &folders.new, 3);
}

#[test]
fn a_power_cut_leaves_a_folder_that_was_there_restored_or_as_it_was() {
    let (folders, data) = (Folders::with_small_backup(), "data");
    Gateway::start(&folders.new.join(data)).stop();
    let _ = fs::remove_file(folders.new.join(data).join("ballast"));
    cut_the_power(&folders, &folders.new, 18);
}
