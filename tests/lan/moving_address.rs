//! Clients that know one address only, which moves from a dead gateway to the other.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::plant::Plant;
use test_support::gateways::AGREED;
use test_support::lan::CLIENTS;
use test_support::mqtt::{Client, Hello};
use test_support::{eventually, proved, tools, wait_until};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 50);

/// Messages of paho before the address moves, and after.
const EACH: u32 = 300;

/// A script publishes one message after the other with mosquitto_pub, each until it is taken.
fn publish_by_mosquitto(plant: &Plant, number: u32) {
    wait_until("mosquitto_pub ends well", AGREED, || {
        let payload = format!("mosquitto {number}");
        let mut command = plant.lan.command(CLIENTS, "timeout");
        command.args(["5", "mosquitto_pub", "-q", "1", "-t", "plant/press1"]);
        command.args(["-h", &ADDRESS.to_string(), "-m", &payload]);
        command.stderr(Stdio::null()).status().unwrap().success()
    });
}

#[test]
fn clients_that_know_one_address_go_on_when_it_moves() {
    let mut plant = Plant::new(2, "");
    let leader = plant.leader();
    let other = 3 - leader;
    plant.lan.take_address(leader, ADDRESS);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/lan/one_address.py");
    let mut paho = plant
        .lan
        .command(CLIENTS, tools::python().to_str().unwrap());
    paho.arg(script).arg(ADDRESS.to_string());
    let mut paho = paho
        .arg((2 * EACH).to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let acked = AtomicU32::new(0);
    let said = BufReader::new(paho.stdout.take().unwrap()).lines();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            said.for_each(|_| {
                acked.fetch_add(1, Ordering::SeqCst);
            })
        });
        let wait_for = |count| {
            let is_there = || (acked.load(Ordering::SeqCst) >= count).then_some(());
            eventually("acknowledgements of paho", 2 * AGREED, is_there);
        };
        (0..5).for_each(|number| publish_by_mosquitto(&plant, number));
        wait_for(EACH);
        plant.cut_power(leader);
        plant.lan.drop_address(leader, ADDRESS);
        plant.lan.take_address(other, ADDRESS);
        (5..10).for_each(|number| publish_by_mosquitto(&plant, number));
        wait_for(2 * EACH);
    });
    assert!(paho.wait().unwrap().success(), "paho-mqtt");
    plant.start(leader);
    plant.wait_until_whole();
    let paho = (0..2 * EACH).map(|number| format!("paho {number}"));
    let all: BTreeSet<String> = paho
        .chain((0..10).map(|n| format!("mosquitto {n}")))
        .collect();
    for (_, gateway) in plant.running() {
        wait_until("all messages everywhere", AGREED, || {
            BTreeSet::from_iter(gateway.values("mqtt")) == all
        });
    }
    proved!("mosquitto_pub and paho-mqtt know one address, which moves: they go on, lost 0");
}

fn connect(plant: &Plant, hello: &Hello) -> Client {
    let connect = || Client::connect((ADDRESS, 1883).into(), hello);
    plant.lan.run_at(CLIENTS, connect)
}

/// A plug connects as Tasmota does: with a will, without a session, all at QoS 0.
fn plug(plant: &Plant, name: &str) -> Client {
    let state = format!("tele/{name}/LWT");
    let mut plug = connect(plant, &Hello::v3(name).will(&state, "Offline", 1, true));
    plug.publish(&state, b"Online", 0, true);
    plug.subscribe(&[(&format!("cmnd/{name}/#"), 0)]);
    plug
}

#[test]
fn a_plug_that_follows_the_address_is_online_and_one_that_does_not_is_offline() {
    let mut plant = Plant::new(2, "[mqtt]\nwill_after_s = 6\n");
    let leader = plant.leader();
    test_support::gateways::all_may_fail(plant.gateway(3 - leader), 2);
    plant.lan.take_address(leader, ADDRESS);
    let _before = ["lamp", "pump"].map(|name| plug(&plant, name));
    connect(&plant, &Hello::v3("sensor")).publish_acked("temp", b"both are in the log");
    plant.cut_power(leader);
    plant.lan.drop_address(leader, ADDRESS);
    plant.lan.take_address(3 - leader, ADDRESS);
    let mut lamp = plug(&plant, "lamp");
    let mut home = connect(&plant, &Hello::v3("home"));
    home.publish("cmnd/lamp/POWER", b"ON", 0, false);
    assert_eq!(lamp.receive().1, b"ON");
    let is = |name: &str, state: &str| {
        let filter = format!("tele/{name}/LWT");
        let mut reader = connect(&plant, &Hello::v3("reader"));
        reader.subscribe(&[(&filter, 0)]);
        reader.receive().1 == state.as_bytes()
    };
    wait_until("the will", AGREED, || is("pump", "Offline"));
    // A wrong will of the lamp would come with that of the pump.
    std::thread::sleep(Duration::from_millis(500));
    assert!(is("lamp", "Online"));
    proved!("plugs like Tasmota follow the address; one that stays away leaves its will");
}
