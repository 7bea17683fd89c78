//! Networks that change under a site: new addresses, and a small MTU.

use crate::plant::Plant;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, all_may_fail, invite, join, members};
use test_support::lan::Lan;
use test_support::{assert_contains_all, proved, scratch, wait_until};

#[test]
fn gateways_that_all_get_new_addresses_over_a_power_cut_find_each_other() {
    let mut plant = Plant::new(2, "");
    all_may_fail(plant.gateway(2), 2);
    let leased = |place: u8| Lan::address(place + 50);
    for place in [1, 2] {
        plant.cut_power(place);
    }
    for place in [1, 2] {
        plant.lan.drop_address(place, Lan::address(place));
        plant.lan.take_address(place, leased(place));
        plant.start(place);
    }
    let leases = [1, 2].map(|place| format!("{}:4883", leased(place)));
    for place in [1, 2] {
        wait_until("the site knows the new addresses", AGREED, || {
            let members = members(plant.gateway(place));
            let is_known = |at: &String| members.iter().any(|one| one["addresses"][0] == **at);
            leases.iter().all(is_known)
        });
        all_may_fail(plant.gateway(place), 2);
    }
    proved!("two gateways whose addresses both change over a power cut find each other");
}

#[test]
fn a_virtual_address_is_not_among_those_of_a_member() {
    let lan = Lan::new(2);
    let folder = scratch();
    let [first, second]: [Gateway; 2] = [1, 2].map(|place| {
        lan.take_address(place, Lan::address(place + 50));
        let data = folder.path().join(place.to_string());
        Setup::on(&data).under(&lan.at(place)).start()
    });
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    let members = members(&first);
    assert_eq!(members.len(), 2);
    for member in members {
        let place = if member["name"] == "gw1" { 1 } else { 2 };
        let own = format!("{}:4883", Lan::address(place));
        assert_eq!(member["addresses"], serde_json::json!([own]));
    }
}

/// Runs a command of the system at a place, and says whether it succeeded.
fn succeeds(lan: &Lan, place: u8, command: &str) -> bool {
    let mut run = lan.command(place, "env");
    run.args(command.split(' '));
    run.output().unwrap().status.success()
}

#[test]
fn a_join_over_a_small_mtu_names_the_mtu_and_a_remedy_that_works() {
    const REMEDY: &str = "ip link set eth0 mtu 1280";
    let (lan, folder) = (Lan::new(2), scratch());
    let [first, second]: [Gateway; 2] = [1, 2].map(|place| {
        assert!(succeeds(&lan, place, "ip link set eth0 mtu 1200"));
        let data = folder.path().join(place.to_string());
        Setup::on(&data).under(&lan.at(place)).start()
    });
    let token = invite(&first, "gw1");
    let error = || String::from_utf8(second.run(&["site", "join", &token]).stderr).unwrap();
    let said = error();
    assert_contains_all(&said, &["MTU of 1200", REMEDY]);
    assert!(!said.contains("UDP port"), "{said}");

    // A small MTU at the other end cannot be told from a firewall, so both are named.
    assert!(succeeds(&lan, 2, REMEDY));
    let said = error();
    assert_contains_all(&said, &["UDP port 4883", "MTU"]);
    assert!(succeeds(&lan, 1, REMEDY));
    join(&second, &token, "gw2", &[]);
}
