//! Copies of a data folder that run beside their original.

use std::fs;
use std::process::Command;

use test_support::gateway::Gateway;
use test_support::gateways::{
    AGREED, Network, all_may_fail, both_vote, has, invite, join, publish, raises, site_status,
};
use test_support::{proved, wait_until};

/// Copies the data folder of one gateway to the place of another, as it is at one moment. Every
/// commit changes `identity`, and a copy across one would look like a disk that has lost it.
fn copy(network: &Network, from: u8, to: u8) {
    let folders = [network.data(from), network.data(to)];
    let identity = || fs::read(folders[0].join("identity")).unwrap();
    wait_until("a copy between two commits", AGREED, || {
        let _ = fs::remove_dir_all(&folders[1]);
        let before = identity();
        let copied = Command::new("cp").arg("-a").args(&folders).status();
        copied.unwrap().success() && identity() == before
    });
}

fn links_made(gateway: &Gateway) -> usize {
    let said = gateway.said();
    said.iter().filter(|one| one.contains("linked to")).count()
}

#[test]
fn a_copy_of_a_member_is_refused_until_it_joins_as_a_gateway_of_its_own() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let (first, second) = network.pair(&settings);
    publish(&first, "shared");
    all_may_fail(&second, 2);
    let (addresses, links) = (site_status(&second)["members"].clone(), links_made(&second));

    copy(&network, 1, 3);
    let third = network.start(3, &settings);
    for gateway in [&third, &second, &first] {
        let alarm = raises(gateway, "site.duplicate");
        assert!(alarm["message"].as_str().unwrap().contains("copy"));
    }
    assert_eq!([&first, &third].map(|it| it.get("/ready").0), [200, 503]);
    publish(&third, "at the copy");
    assert_eq!(links_made(&second), links, "the original lost its link");
    all_may_fail(&second, 2);

    // The copy does not use the gap of a restart, not even if it restarts as well.
    first.stop();
    third.stop();
    let third = network.start(3, &settings);
    raises(&third, "site.duplicate");
    let first = network.start(1, &settings);
    both_vote(&first);
    publish(&first, "at the original");
    has(&second, &["shared", "at the original"]);
    let members = site_status(&second)["members"].clone();
    assert!((0..2).all(|at| members[at]["addresses"] == addresses[at]["addresses"]));

    join(&third, &invite(&second, "gw2"), "gw3", &[]);
    all_may_fail(&first, 3);
    has(&first, &["shared", "at the original", "at the copy"]);
    proved!("a copy of a member's data folder is refused, and the original keeps its link");
}

/// Without a referee the copy of the leader goes on alone, and stores messages in its own log.
#[test]
fn a_copy_of_the_leader_replaces_the_other_gateway_and_brings_only_its_own_messages() {
    let network = Network::new();
    let (first, second) = network.pair("");
    publish(&first, "shared");
    second.kill9();
    raises(&first, "site.single_copy");
    copy(&network, 1, 3);
    let third = network.start(3, "");
    publish(&first, "at the original");
    publish(&third, "at the copy");
    has(&third, &["shared", "at the copy"]);
    join(
        &third,
        &invite(&first, "gw1"),
        "gw2",
        &["--replaces", "gw2"],
    );
    both_vote(&first);
    has(&first, &["shared", "at the original", "at the copy"]);
}

#[test]
fn images_of_the_first_gateway_bring_only_their_own_messages() {
    let network = Network::new();
    let [first] = network.singles("");
    publish(&first, "1");
    publish(&first, "2");
    first.stop();
    copy(&network, 1, 2);
    // The later image has the key and the site of the first gateway, too.
    let first = network.start(1, "");
    invite(&first, "gw1");
    first.stop();
    copy(&network, 1, 3);
    let all = [1, 2, 3].map(|number| network.start(number, ""));
    for (gateway, payload) in all.iter().zip(["gw1", "gw2", "gw3"]) {
        publish(gateway, payload);
    }
    join(&all[1], &invite(&all[0], "gw1"), "gw2", &[]);
    has(&all[0], &["1", "2", "gw1", "gw2"]);
    join(&all[2], &invite(&all[1], "gw2"), "gw3", &[]);
    has(&all[0], &["1", "2", "gw1", "gw2", "gw3"]);
    all_may_fail(&all[0], 3);
}
