//! An updated gateway keeps the format of its folder for an hour, unless the new one is needed.

use std::fs;
use std::path::Path;

use edge_site::Level;
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{has, publish, raises};
use test_support::{journal, needs_uptime, reserved_address, scratch};

/// Serves one message at the level of version 0.3.
fn run_older(setup: Setup, payload: &str) {
    let gateway = setup.at_level(Level::NINTH).start();
    publish(&gateway, payload);
    gateway.stop();
}

/// The barrier is written with the first commit at the new level.
fn has_new_format(gateway: &Gateway, data: &Path) -> bool {
    publish(gateway, "new");
    data.join(journal::BARRIER).exists()
}

#[test]
fn an_update_can_be_rolled_back_for_an_hour() {
    needs_uptime!();
    let folder = scratch();
    let data = folder.path().join("data");
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = || Setup::on(&data).clock(&clocks);
    run_older(setup(), "old");
    let gateway = setup().start();
    assert!(!has_new_format(&gateway, &data));
    clocks.pass(HOUR * 9 / 10);
    gateway.command("reload");
    assert!(!has_new_format(&gateway, &data));
    gateway.stop();
    run_older(setup(), "back");
    let gateway = setup().start();
    journal::await_new_format(&gateway, &clocks, &data);
    assert_eq!(gateway.values("mqtt"), ["old", "new", "new", "back"]);
}

#[test]
fn an_archive_gets_the_new_format_at_once() {
    let (data, stick) = (scratch(), scratch());
    run_older(Setup::on(data.path()), "old");
    let archive = format!("[[uplink]]\nname = 'usb'\nfolder = {:?}", stick.path());
    let gateway = Setup::on(data.path()).config(&archive).start();
    assert!(has_new_format(&gateway, data.path()));
}

#[test]
fn a_resend_gets_the_new_format_at_once() {
    let (data, central) = (scratch(), Gateway::fresh());
    let setup = || Setup::on(data.path()).central(&central.kafka_address().to_string());
    run_older(setup(), "old");
    let gateway = setup().start();
    assert!(!has_new_format(&gateway, data.path()));
    has(&central, &["old", "new"]);
    gateway.command("uplink resend central --since 1h");
    assert!(has_new_format(&gateway, data.path()));
}

#[test]
fn a_reload_in_the_first_hour_notices_what_it_abandons() {
    let (folder, central) = (scratch(), reserved_address());
    let [data, file] = ["data", "gateway.toml"].map(|it| folder.path().join(it));
    let write = |topics: &str| {
        let uplink = format!("[[uplink]]\nname = 'lake'\nkafka = '{central}'\ntopics = {topics}");
        fs::write(&file, uplink).unwrap();
    };
    let ports = ["--mqtt", "127.0.0.1:0", "--kafka", "", "--admin", ""];
    let setup = || Setup::on(&data).file(&file).args(&ports);
    write("['mqtt']");
    run_older(setup(), "old");
    let gateway = setup().start();
    assert!(!has_new_format(&gateway, &data));
    write("['other']");
    gateway.command("reload");
    raises(&gateway, "uplink.abandoned");
}
