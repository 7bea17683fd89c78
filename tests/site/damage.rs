//! Old records that the disk of a gateway loses come back from the others.

use std::fs;

use test_support::gateway::Gateway;
use test_support::gateways::{
    AGREED, Network, PICTURES, SMALL, both_vote, count, has_all_pictures, sees_lead,
};
use test_support::{eventually, proved, wait_until};

/// Records in the ledger; none while the gateway starts again.
fn lost(gateway: &Gateway) -> Option<usize> {
    let status = gateway.run(&["status", "--json"]).stdout;
    let status: serde_json::Value = serde_json::from_slice(&status).ok()?;
    status["ledger"]["lost"].as_u64().map(|lost| lost as usize)
}

/// Only a gateway without others looked for holes: this one said OK, and its readers missed them.
#[test]
fn records_that_one_disk_lost_come_back_whoever_leads() {
    let network = Network::new();
    let [first, second] = network.filled(SMALL);
    second.stop();
    network.lose_slices(2, 2..5);
    let second = network.start(2, SMALL);
    has_all_pictures(&second);
    both_vote(&second);
    sees_lead(&second, "gw1");
    first.stop();
    network.lose_slices(1, 2..5);
    let first = network.start(1, SMALL);
    sees_lead(&second, "gw2");
    has_all_pictures(&first);
    assert_eq!(lost(&second), Some(0));
    proved!("records that a disk lost come back from the other gateway");
}

#[test]
fn a_leader_that_finds_damage_while_it_runs_copies_the_log() {
    let network = Network::new();
    let [first, second] = network.filled(SMALL);
    // Only the file: a folder that is gone looks like a disk that is not mounted.
    fs::remove_file(network.slices(1)[2].join("db")).unwrap();
    wait_until("a reader meets it", AGREED, || count(&first) < PICTURES);
    sees_lead(&second, "gw2");
    has_all_pictures(&first);
    assert_eq!(lost(&second), Some(0));
}

/// One of them took the other's log with its hole, and threw its own away.
#[test]
fn two_disks_that_lost_different_records_repair_each_other() {
    let network = Network::new();
    for gateway in network.filled::<2>(SMALL) {
        gateway.stop();
    }
    network.lose_slices(1, 1..2);
    network.lose_slices(2, 4..5);
    let both = [1, 2].map(|number| network.start(number, SMALL));
    both.iter().for_each(has_all_pictures);
    assert_eq!(both.each_ref().map(lost), [Some(0); 2]);
    proved!("two damaged disks repair each other: lost 0");
}

/// Two of them left at once to copy, and the third could take nobody in.
#[test]
fn three_damaged_gateways_copy_in_turn() {
    let network = Network::new();
    for gateway in network.filled::<3>(SMALL) {
        gateway.stop();
    }
    network.lose_slices(1, 1..2);
    network.lose_slices(2, 3..4);
    network.lose_slices(3, 5..6);
    let all = [1, 2, 3].map(|number| network.start(number, SMALL));
    all.iter().for_each(has_all_pictures);
    assert_eq!(all.each_ref().map(lost), [Some(0); 3]);
}

/// Slices of the copy are larger here: a hole within one of them was not seen.
#[test]
fn records_that_both_disks_lost_are_counted() {
    let network = Network::new();
    for (number, gateway) in (1..).zip(network.filled::<2>(SMALL)) {
        gateway.stop();
        network.lose_slices(number, 2..5);
    }
    for gateway in &[1, 2].map(|number| network.start(number, "")) {
        eventually("the ledger has just those", AGREED, || {
            let lost = lost(gateway).filter(|lost| *lost > 0)?;
            (lost + count(gateway) == PICTURES).then_some(())
        });
    }
}
