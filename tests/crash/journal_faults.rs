//! Faults that write-ahead logs are known for, each after a kill that left entries in the journal.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::gateway::{Gateway, ask_on};
use test_support::gateways::{AGREED, Network, all_may_fail, has, raises, sees_lead};
use test_support::recording::Folder;
use test_support::{journal, scratch, wait_until};

/// Publishes messages, of which only the journal has the last twenty.
fn journaled(gateway: &Gateway, store: &Path) -> Vec<String> {
    let mut sent = journal::fill(gateway, store, "a");
    (0..20).for_each(|_| sent.extend(journal::fill(gateway, store, "a")));
    sent
}

/// Leaves a folder whose gateway was killed, and returns its messages.
fn killed(dir: &Path) -> Vec<String> {
    journaled(&Gateway::start(dir), dir)
}

fn damage(store: &Path, message: &str) {
    let (file, at) = journal::find(store, message).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn has_all(gateway: &Gateway, sent: &[String]) {
    has(gateway, &Vec::from_iter(sent.iter().map(String::as_str)));
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
}

#[test]
fn damage_in_the_middle_loses_one_message_and_raises_an_alarm() {
    let folder = scratch();
    let mut sent = killed(folder.path());
    damage(folder.path(), &sent.remove(sent.len() - 10));
    for _ in 0..2 {
        let gateway = Gateway::start(folder.path());
        sent.extend(journaled(&gateway, folder.path()));
        assert_eq!(gateway.values("mqtt"), sent);
        raises(&gateway, "storage.quarantined");
        wait_until("it is counted", AGREED, || {
            gateway.status()["ledger"]["lost"] == 1
        });
    }
}

#[test]
fn a_journal_that_is_gone_empty_or_of_another_gateway_is_in_the_ledger() {
    let other = scratch();
    killed(other.path());
    let foreign = fs::read(&journal::files(other.path())[0]).unwrap();
    for replacement in [None, Some(Vec::new()), Some(foreign)] {
        let folder = scratch();
        let sent = killed(folder.path());
        let file = &journal::files(folder.path())[0];
        match replacement {
            Some(bytes) => fs::write(file, bytes).unwrap(),
            None => fs::remove_file(file).unwrap(),
        }
        let gateway = Gateway::start(folder.path());
        raises(&gateway, "storage.quarantined");
        let later = journaled(&gateway, folder.path());
        let stored = gateway.values("mqtt");
        assert!(sent.starts_with(stored.strip_suffix(&later[..]).unwrap()));
        wait_until("it is counted", AGREED, || {
            gateway.status()["ledger"]["lost"] != 0
        });
        // The ledger knows the number of the messages only as far as a checkpoint has had them.
        gateway.stop();
        let ledger = Gateway::start(folder.path()).status()["ledger"].take();
        let gone = (sent.len() + later.len() - stored.len()) as u64;
        assert!(
            (1..=gone).contains(&ledger["lost"].as_u64().unwrap()),
            "{ledger}"
        );
        assert!(ledger.to_string().contains("disk_loss"), "{ledger}");
    }
}

#[test]
fn repeated_kills_leave_no_pile_of_journals_and_a_stop_empties_the_last() {
    let folder = scratch();
    let mut sent: Vec<String> = (0..5).flat_map(|_| killed(folder.path())).collect();
    let gateway = Gateway::start(folder.path());
    sent.extend(journaled(&gateway, folder.path()));
    wait_until("one journal is left", AGREED, || {
        journal::files(folder.path()).len() == 1
    });
    gateway.stop();
    assert_eq!(journal::find(folder.path(), sent.last().unwrap()), None);
    has_all(&Gateway::start(folder.path()), &sent);
}

#[test]
fn a_backup_has_the_entries_of_the_journal_and_changes_no_slice() {
    let folder = scratch();
    let [old, new, file]: [PathBuf; 3] = ["old", "new", "a.ebk"].map(|it| folder.path().join(it));
    let mut sent = killed(&old);
    let before = Folder::read(&old.join("slices"));
    ask_on(&old, &["backup", file.to_str().unwrap()]);
    assert!(Folder::read(&old.join("slices")).by_path() == before.by_path());
    ask_on(&new, &["restore", file.to_str().unwrap()]);
    sent.extend(killed(&new));
    has_all(&Gateway::start(&new), &sent);
}

#[test]
fn a_follower_of_an_old_site_gets_back_what_its_journal_lost() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"", referee.address);
    let (leader, mut follower) = network.pair(&settings);
    all_may_fail(&leader, 2);
    let store = network.data(2);
    let mut sent = Vec::new();
    for is_gone in [false, true] {
        sent.extend(journaled(&follower, &store));
        follower.kill9();
        let message = &sent[sent.len() - 1];
        match is_gone {
            true => fs::remove_file(journal::find(&store, message).unwrap().0).unwrap(),
            false => damage(&store, message),
        }
        follower = network.start(2, &settings);
        has_all(&follower, &sent);
        all_may_fail(&leader, 2);
        all_may_fail(&follower, 2);
    }
    leader.kill9();
    sees_lead(&follower, "gw2");
    has_all(&follower, &sent);
}

#[test]
fn the_journal_of_the_spool_is_submitted_once_after_two_kills() {
    let network = Network::new();
    let settings = "referee = \"none\"\nspool_after_ms = 200";
    let (leader, follower) = network.pair(settings);
    let mut sent = journaled(&follower, &network.data(2));
    leader.kill9();
    let spool = network.data(2).join("spool");
    sent.extend(journaled(&follower, &spool));
    follower.kill9();
    sent.extend(journaled(&network.start(2, settings), &spool));
    let pair = [1, 2].map(|number| network.start(number, settings));
    pair.iter().for_each(|it| has_all(it, &sent));
}
