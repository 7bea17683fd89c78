//! Old records that the disk of one gateway loses come back from the other one.

use std::fs;
use std::path::PathBuf;

use crate::gateways::{AGREED, Network, both_vote, invite, join, sees_lead};
use crate::support::gateway::Gateway;
use crate::support::load::value;
use crate::support::mqtt::{Client, Hello};
use crate::support::{eventually, proved};

const SMALL: &str = "[storage]\nslice_bytes = \"1MiB\"\nraft_window_bytes = \"16MiB\"\n";
const MESSAGES: usize = 48;

/// A pair with more than raft keeps.
fn filled(network: &Network) -> [Gateway; 2] {
    let (first, second) = (network.start(1, SMALL), network.start(2, SMALL));
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    let mut camera = Client::connect(first.mqtt(), &Hello::v3("camera"));
    let picture = value(0, 0, 500_000);
    for _ in 0..MESSAGES {
        camera.publish_acked("pictures", picture.as_bytes());
    }
    [first, second]
}

fn old_slices(network: &Network, number: u8) -> Vec<PathBuf> {
    let folder = network.data(number).join("slices");
    let slices = fs::read_dir(folder)
        .unwrap()
        .map(|slice| slice.unwrap().path());
    let mut slices: Vec<_> = slices.collect();
    slices.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    slices[2..5].to_vec()
}

/// Removes old slices, as a check of the filesystem may.
fn lose_slices(network: &Network, number: u8) {
    for slice in old_slices(network, number) {
        fs::remove_dir_all(slice).unwrap();
    }
}

/// Records that can be read; none while the gateway starts again.
fn count(gateway: &Gateway) -> usize {
    let out = gateway.run(&["tail", "mqtt", "--from-beginning", "-e", "--format", "x"]);
    out.stdout.iter().filter(|byte| **byte == b'x').count()
}

/// Only a gateway without others looked for holes: this one said OK, and its readers missed them.
#[test]
fn records_that_one_disk_lost_come_back_whoever_leads() {
    let network = Network::new();
    let [first, second] = filled(&network);
    second.stop();
    lose_slices(&network, 2);
    let second = network.start(2, SMALL);
    eventually("all at the follower", AGREED, || {
        (count(&second) == MESSAGES).then_some(())
    });
    both_vote(&second);
    sees_lead(&second, "gw1");
    first.stop();
    lose_slices(&network, 1);
    let first = network.start(1, SMALL);
    sees_lead(&second, "gw2");
    eventually("all at the leader", AGREED, || {
        (count(&first) == MESSAGES).then_some(())
    });
    assert_eq!(second.status()["ledger"]["lost"], 0);
    proved(
        "site",
        "records that a disk lost come back from the other gateway",
    );
}

#[test]
fn a_leader_that_finds_damage_while_it_runs_copies_the_log() {
    let network = Network::new();
    let [first, second] = filled(&network);
    // Only the file: a folder that is gone looks like a disk that is not mounted.
    fs::remove_file(old_slices(&network, 1)[0].join("db")).unwrap();
    eventually("a reader meets it", AGREED, || {
        (count(&first) < MESSAGES).then_some(())
    });
    sees_lead(&second, "gw2");
    eventually("all is back", AGREED, || {
        (count(&first) == MESSAGES).then_some(())
    });
    assert_eq!(second.status()["ledger"]["lost"], 0);
}

#[test]
fn records_that_both_disks_lost_are_counted() {
    let network = Network::new();
    for (number, gateway) in (1..).zip(filled(&network)) {
        gateway.stop();
        lose_slices(&network, number);
    }
    let both = [1, 2].map(|number| network.start(number, SMALL));
    eventually("the ledger has them", 2 * AGREED, || {
        let status = both[0].run(&["status", "--json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).ok()?;
        (status["ledger"]["lost"].as_u64()? > 0).then_some(())
    });
}
