//! An updated gateway keeps the format of its folder for an hour, so that it can go back.

use std::time::Duration;

use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{publish, raises};
use test_support::{assert_contains, needs_uptime, scratch};

use crate::old_data::archive::unpack;

/// The gateway raises the level within this time after it is due.
const RAISED: Duration = Duration::from_secs(3);

fn store_and_stop(gateway: Gateway, payload: &str) {
    publish(&gateway, payload);
    gateway.stop();
}

/// The last release can store messages until this version has run for an hour.
fn has_a_way_back_for_an_hour(setup: &Setup, clocks: &Clocks) {
    let gateway = setup.start();
    publish(&gateway, "new");
    clocks.pass(HOUR * 9 / 10);
    gateway.command("reload");
    store_and_stop(gateway, "still");
    store_and_stop(setup.clone().one_level_less().start(), "back");

    let gateway = setup.start();
    publish(&gateway, "again");
    clocks.pass(HOUR);
    std::thread::sleep(RAISED);
    let values = gateway.values("mqtt");
    assert_eq!(
        values[values.len() - 4..],
        ["new", "still", "back", "again"]
    );
    store_and_stop(gateway, "later");
    let older = setup.clone().one_level_less().start();
    let alarm = raises(&older, "storage.readonly").to_string();
    assert_contains(&alarm, "run the newer program again");
}

#[test]
fn an_update_can_be_rolled_back_for_an_hour() {
    needs_uptime!();
    let folder = scratch();
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = Setup::on(&folder.path().join("data")).clock(&clocks);
    store_and_stop(setup.clone().one_level_less().start(), "old");
    has_a_way_back_for_an_hour(&setup, &clocks);
}

#[test]
fn a_folder_of_version_0_1_gets_level_10_at_once_and_the_newest_after_an_hour() {
    needs_uptime!();
    let (folder, machine) = (unpack("data-0.1"), scratch());
    let clocks = Clocks::up_for(&machine.path().join("clocks"), DAY);
    has_a_way_back_for_an_hour(&Setup::on(&folder.path().join("d")).clock(&clocks), &clocks);
}
