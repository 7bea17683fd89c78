//! A gateway copies what it has missed. Its clients get nothing of that which is older than their
//! subscriptions, or which they have had at the other gateway, and they get all the rest.

use std::net::SocketAddr;
use std::thread::{scope, sleep, spawn};
use std::time::Duration;

use crate::plant::Plant;
use crate::reader::Reader;
use crate::sessions::site::{flush, wait_until_ready};
use test_support::gateways::{AGREED, leads, members};
use test_support::lan::{CLIENTS, Lan};
use test_support::load::value;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{proved, wait_until};

const SETTINGS: &str = "[device]\nlistener = \":7883\"\n";
const COMMANDS: &str = "cmd/#";

fn old_commands() -> Vec<String> {
    (1..=20).map(|number| format!("old {number}")).collect()
}

fn kept(id: &str) -> Hello {
    Hello::v3(id).persistent()
}

fn device_door(place: u8) -> SocketAddr {
    SocketAddr::from((Lan::address(place), 7883))
}

/// Runs the commands of a device up to the one with this payload, and returns them.
fn obey_until(sensor: &mut Sensor, place: u8, last: &str) -> Vec<String> {
    let mut all = Vec::new();
    while all.last().is_none_or(|one| one != last) {
        sensor.drive_until(device_door(place), |it| it.client.command().is_some());
        let payload = sensor.client.command().unwrap().payload.to_vec();
        sensor.client.command_done();
        all.push(String::from_utf8(payload).unwrap());
    }
    all
}

/// How gw2 is away, and how it returns.
#[derive(Clone, Copy, PartialEq)]
enum Absence {
    /// It is stopped, and copies over a slow link from its start on.
    SlowCopy,
    /// It is stopped, and reaches gw1 only some time after its start.
    LatePort,
    /// It runs, and is cut off.
    Partition,
}

impl Absence {
    fn begin(self, plant: &mut Plant) {
        match self {
            Absence::SlowCopy | Absence::LatePort => plant.stop(2),
            Absence::Partition => {
                plant.cut_off(2);
            }
        }
    }

    /// Makes gw2 take clients, while it lacks what gw1 has.
    fn open_doors(self, plant: &mut Plant) {
        if self != Absence::Partition {
            plant.cut_off(2);
            plant.start(2);
        }
        if self == Absence::SlowCopy {
            plant.lan.throttle(2, Some(3000));
            plant.rejoin(2);
        }
    }

    fn end(self, plant: &Plant) {
        match self {
            Absence::SlowCopy => plant.lan.throttle(2, None),
            Absence::LatePort | Absence::Partition => plant.rejoin(2),
        }
    }
}

fn publish_readings(sender: &mut Client, count: u32, bytes: usize) {
    for number in 0..count {
        sender.publish_acked("readings", value(0, number, bytes).as_bytes());
    }
}

/// Publishes the old commands at gw1, where some sessions and a device carry them out.
fn act_meanwhile(sender: &mut Client, reading_bytes: usize, pump: &mut Sensor) {
    let at_first = |id, filter| Reader::new(Lan::door(1), kept(id), filter);
    let mut readers = [
        at_first("valve", COMMANDS),
        at_first("newer valve", COMMANDS),
        at_first("busy worker", "$share/busy/cmd/#"),
    ];
    at_first("absent worker", "$share/waiting/cmd/#").leave();
    sender.retain_acked("state/changed", b"new");
    sender.retain_acked("state/cleared", b"");
    for command in old_commands() {
        sender.publish_acked("cmd/valve", command.as_bytes());
        readers.iter_mut().for_each(|one| one.gets(&[&command]));
        publish_readings(sender, 4, reading_bytes);
    }
    readers.iter_mut().for_each(Reader::leave);
    assert_eq!(obey_until(pump, 1, "old 20"), old_commands());
    pump.cut();
    // The positions of the sessions reach the log.
    sleep(Duration::from_secs(3));
}

/// Connects all at once, because a gateway that is behind lets each one wait.
fn connect_to_second<const N: usize>(clients: [(Hello, &'static str); N]) -> [Reader; N] {
    scope(|scope| {
        let connect =
            |(hello, filter)| scope.spawn(move || Reader::new(Lan::door(2), hello, filter));
        clients.map(connect).map(|thread| thread.join().unwrap())
    })
}

/// The messages before the one with this payload.
fn until(reader: &mut Reader, last: &str) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        match reader.next(AGREED) {
            Some(payload) if payload == last => return all,
            Some(payload) => all.push(payload),
            None => panic!("{last} did not come after {all:?}"),
        }
    }
}

fn no_old_command(absence: Absence) {
    let mut plant = Plant::new(2, SETTINGS);
    // The threads that this one starts are in the same network.
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    let [mut pump, mut new_pump] = ["pump", "new-pump"].map(|name| {
        (plant.gateway(1)).ask(&["device", "add", name, "--key", KEY_HEX, "--allow", COMMANDS]);
        let mut sensor = Sensor::new(name);
        sensor.client.subscribe(COMMANDS).unwrap();
        sensor
    });
    pump.drive_until(device_door(2), |it| it.client.is_open());
    pump.cut();
    Reader::new(Lan::door(2), kept("valve"), COMMANDS).leave();
    for topic in ["state/changed", "state/cleared", "state/same"] {
        sender.retain_acked(topic, b"before");
    }
    sleep(Duration::from_millis(500));
    absence.begin(&mut plant);
    let reading_bytes = if absence == Absence::SlowCopy {
        500_000
    } else {
        5000
    };
    act_meanwhile(&mut sender, reading_bytes, &mut pump);

    absence.open_doors(&mut plant);
    let [mut panel] = connect_to_second([(Hello::v3(""), "state/#")]);
    let mut own_sender = Client::connect(Lan::door(2), &Hello::v3(""));
    own_sender.publish_acked("cmd/valve", b"too early");
    sleep(Duration::from_millis(100));
    let [mut anonymous] = connect_to_second([(Hello::v3(""), COMMANDS)]);
    let readers = connect_to_second([
        (Hello::v3("clean"), COMMANDS),
        (kept("new session"), COMMANDS),
        (Hello::v3("new worker"), "$share/new/cmd/#"),
        (kept("new kept worker"), "$share/kept/cmd/#"),
        (kept("valve"), COMMANDS),
        (kept("newer valve"), COMMANDS),
        (kept("busy worker"), "$share/busy/cmd/#"),
        (Hello::v3("second worker"), "$share/waiting/cmd/#"),
    ]);
    let reading = readers.map(|mut reader| spawn(move || until(&mut reader, "end")));
    for device in [&mut pump, &mut new_pump] {
        device.drive_until(device_door(2), |it| it.client.is_open());
    }
    own_sender.publish_acked("cmd/valve", b"own");
    let mut of_anonymous = until(&mut anonymous, "own");
    sender.publish_acked("cmd/fan", b"partner");
    // A jump of the leader's date must not make that message look old.
    plant.clock(1).step(3_600_000);
    // The readers acknowledge what they have.
    sleep(Duration::from_secs(1));
    absence.end(&plant);
    plant.wait_until_whole();
    own_sender.publish_acked("cmd/end", b"end");

    of_anonymous.extend(until(&mut anonymous, "end"));
    let mut got = vec![of_anonymous];
    got.extend(reading.map(|thread| thread.join().unwrap()));
    // The log does not tell whether these sessions had the old commands before "own", or after it.
    for of_session in &mut got[5..=6] {
        of_session.sort();
        of_session.dedup_by(|one, other| one == other && one == "own");
    }
    for device in [&mut pump, &mut new_pump] {
        let mut commands = obey_until(device, 2, "end");
        commands.pop();
        got.push(commands);
    }
    // A device has only a position, so it gets what enters the log from a spool after it came.
    got.last_mut().unwrap().retain(|one| one != "too early");
    let states = std::iter::from_fn(|| panel.next(Duration::from_millis(500)));
    got.push(states.collect());
    assert_eq!(differences(got), Vec::<String>::new());
}

/// Compares what each client has got with what it should have, in any order.
fn differences(got: Vec<Vec<String>>) -> Vec<String> {
    let new = "own, partner";
    let of_session = "own, partner, too early";
    let backlog = format!("{}, {of_session}", sorted(old_commands()));
    let states = "retained , retained before, retained before, retained before, retained new";
    let expected = [
        ("an empty id", "partner"),
        ("a clean session", new),
        ("a new session", new),
        ("a new group", new),
        ("a new group of a persistent session", new),
        ("a session that gw2 has had", of_session),
        ("a session that gw2 does not know", of_session),
        ("a group that has done its jobs", of_session),
        ("a group with a backlog", &backlog),
        ("a device that gw2 has had", of_session),
        ("a new device", new),
        ("a subscriber of states", states),
    ];
    let all = expected.into_iter().zip(got.into_iter().map(sorted));
    let wrong = all.filter(|((_, expected), got)| expected != got);
    let describe = |((who, _), got)| format!("{who} got: {got}");
    wrong.map(describe).collect()
}

fn sorted(mut payloads: Vec<String>) -> String {
    payloads.sort();
    payloads.join(", ")
}

#[test]
fn a_gateway_that_copies_slowly_sends_no_old_command() {
    no_old_command(Absence::SlowCopy);
}

#[test]
fn a_gateway_that_reaches_its_partner_late_sends_no_old_command() {
    no_old_command(Absence::LatePort);
    proved!("a gateway that returns sends no old command, and all that is new");
}

#[test]
fn a_gateway_that_was_cut_off_sends_no_old_command() {
    no_old_command(Absence::Partition);
}

/// A heater whose session has "on" waiting in the log of gw2, which is stopped. At gw1 it gets that
/// command and three more, of which "off" is the last.
fn switch_heater_meanwhile(plant: &mut Plant) -> Client {
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    Reader::new(Lan::door(2), kept("heater"), "heat").leave();
    sender.publish_acked("heat", b"on");
    plant.wait_until_whole();
    plant.stop(2);
    let mut heater = Reader::new(Lan::door(1), kept("heater"), "heat");
    for command in ["low", "high", "off"] {
        sender.publish_acked("heat", command.as_bytes());
    }
    heater.gets(&["on", "low", "high", "off"]);
    heater.leave();
    sender
}

#[test]
fn while_a_gateway_copies_its_own_backlog_waits_and_qos_0_keeps_its_place() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = switch_heater_meanwhile(&mut plant);
    publish_readings(&mut sender, 80, 500_000);
    Absence::SlowCopy.open_doors(&mut plant);
    let [mut heater, mut lamp] =
        connect_to_second([(kept("heater"), "heat"), (Hello::v3(""), "lamp")]);
    sender.publish_acked("lamp", b"on");
    sender.publish("lamp", b"off", 0, false);
    sleep(Duration::from_secs(3));
    Absence::SlowCopy.end(&plant);
    plant.wait_until_whole();
    sender.publish_acked("heat", b"end");
    assert_eq!(until(&mut heater, "end"), [""; 0]);
    lamp.gets(&["on", "off"]);
}

#[test]
fn a_session_that_an_island_did_not_know_keeps_its_backlog() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    plant.stop(2);
    Reader::new(Lan::door(1), kept("heater"), "heat").leave();
    publish_readings(&mut sender, 80, 500_000);
    sender.publish_acked("heat", b"waited");
    Absence::LatePort.open_doors(&mut plant);
    let mut own_sender = Client::connect(Lan::door(2), &Hello::v3(""));
    own_sender.publish_acked("heat", b"spooled");
    Reader::new(Lan::door(2), kept("heater"), "heat").leave();

    // The client returns when gw2 has copied its session, but not yet the readings.
    plant.lan.throttle(2, Some(3000));
    plant.rejoin(2);
    sleep(Duration::from_secs(5));
    let mut heater = Reader::new(Lan::door(2), kept("heater"), "heat");
    let reading = spawn(move || until(&mut heater, "end"));
    sleep(Duration::from_secs(1));
    Absence::SlowCopy.end(&plant);
    plant.wait_until_whole();
    sender.publish_acked("heat", b"end");
    let mut got = reading.join().unwrap();
    got.sort();
    got.dedup();
    assert_eq!(got, ["spooled", "waited"]);
}

#[test]
fn a_device_that_wakes_often_at_an_island_gets_all_commands_afterwards() {
    let mut plant = Plant::new(2, SETTINGS);
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    (plant.gateway(1)).ask(&[
        "device", "add", "pump", "--key", KEY_HEX, "--allow", COMMANDS,
    ]);
    let mut pump = Sensor::new("pump");
    pump.client.subscribe(COMMANDS).unwrap();
    pump.drive_until(device_door(1), |it| it.client.is_open());
    // gw2 learns that the session is committed.
    sleep(Duration::from_millis(500));
    plant.stop(2);
    sender.publish_acked("cmd/pump", b"start");
    obey_until(&mut pump, 1, "start");
    pump.cut();
    let commands = ["slow", "fast", "stop"];
    for command in commands {
        sender.publish_acked("cmd/pump", command.as_bytes());
    }
    Absence::LatePort.open_doors(&mut plant);
    for _ in 0..3 {
        // The device counts as connected until it opens its next connection.
        pump.drive(device_door(2));
        pump.drive_until(device_door(2), |it| it.client.is_open());
        pump.cut();
    }
    Absence::LatePort.end(&plant);
    plant.wait_until_whole();
    assert_eq!(obey_until(&mut pump, 2, "stop"), commands);
}

#[test]
fn a_device_that_subscribes_late_at_an_island_gets_the_commands_of_a_session_unknown_there() {
    let mut plant = Plant::new(2, SETTINGS);
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    (plant.gateway(1)).ask(&[
        "device", "add", "pump", "--key", KEY_HEX, "--allow", COMMANDS,
    ]);
    plant.wait_until_whole();
    Sensor::new("pump").drive_until(device_door(2), |it| it.client.is_open());
    plant.stop(2);
    let mut pump = Sensor::new("pump");
    pump.client.subscribe(COMMANDS).unwrap();
    pump.drive_until(device_door(1), |it| it.client.is_open());
    pump.cut();
    sender.publish_acked("cmd/pump", b"start");
    Absence::LatePort.open_doors(&mut plant);
    let mut pump = Sensor::new("pump");
    pump.drive_until(device_door(2), |it| it.client.is_open());
    Absence::LatePort.end(&plant);
    plant.wait_until_whole();
    pump.client.subscribe(COMMANDS).unwrap();
    pump.drive_until(device_door(2), |it| it.client.is_open());
    sender.publish_acked("cmd/pump", b"stop");
    assert_eq!(obey_until(&mut pump, 2, "stop"), ["start", "stop"]);
}

/// A pair with two retained values, a client at gw1, and a device that asks for retained messages.
fn pair_with_setpoints() -> (Plant, Client, Sensor<'static>) {
    let plant = Plant::new(2, SETTINGS);
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    (plant.gateway(1)).ask(&[
        "device", "add", "pump", "--key", KEY_HEX, "--allow", COMMANDS,
    ]);
    sender.retain_acked("cmd/limit", b"80");
    sender.retain_acked("cmd/speed", b"3");
    let mut pump = Sensor::new("pump");
    pump.client.subscribe(COMMANDS).unwrap();
    (plant, sender, pump)
}

#[test]
fn retained_messages_at_an_island_that_restarts_cost_a_device_no_command() {
    let (mut plant, mut sender, mut pump) = pair_with_setpoints();
    pump.drive_until(device_door(1), |it| it.client.is_open());
    pump.cut();
    // gw2 learns that the session is committed.
    sleep(Duration::from_millis(500));
    plant.stop(2);
    let commands = ["slow", "fast", "stop"];
    for command in commands {
        sender.publish_acked("cmd/pump", command.as_bytes());
    }
    Absence::LatePort.open_doors(&mut plant);
    pump.client.request_retained();
    assert_eq!(obey_until(&mut pump, 2, "3"), ["80", "3"]);
    pump.cut();
    plant.stop(2);
    plant.start(2);
    Absence::LatePort.end(&plant);
    plant.wait_until_whole();
    assert_eq!(obey_until(&mut pump, 2, "stop"), commands);
}

#[test]
fn a_device_at_an_island_learns_of_a_retained_message_that_was_cleared_meanwhile() {
    let (mut plant, mut sender, mut pump) = pair_with_setpoints();
    // gw2 learns that the values are committed.
    sleep(Duration::from_millis(500));
    plant.stop(2);
    sender.retain_acked("cmd/limit", b"");
    sender.retain_acked("cmd/speed", b"5");
    sleep(Duration::from_secs(2));
    Absence::LatePort.open_doors(&mut plant);
    pump.client.request_retained();
    assert_eq!(obey_until(&mut pump, 2, "3"), ["80", "3"]);
    Absence::LatePort.end(&plant);
    assert_eq!(obey_until(&mut pump, 2, "5"), ["", "5"]);
}

#[test]
fn a_session_to_which_an_island_repeats_a_command_ends_on_the_newest() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = switch_heater_meanwhile(&mut plant);
    sleep(Duration::from_secs(3));
    Absence::LatePort.open_doors(&mut plant);
    let [mut heater] = connect_to_second([(kept("heater"), "heat")]);
    heater.gets(&["on"]);
    Absence::LatePort.end(&plant);
    assert_eq!(until(&mut heater, "off"), [""; 0]);
    sender.publish_acked("heat", b"end");
    heater.gets(&["end"]);
}

#[test]
fn a_connection_from_before_a_cut_gets_nothing_that_its_session_has_had_elsewhere() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    let mut earlier = Client::connect(Lan::door(2), &kept("valve"));
    earlier.subscribe(&[(COMMANDS, 1)]);
    let mut stayer = Reader::new(Lan::door(2), kept("stayer"), COMMANDS);
    Absence::Partition.begin(&mut plant);
    // The log learns of the move only behind these commands.
    for command in old_commands() {
        sender.publish_acked("cmd/valve", command.as_bytes());
    }
    publish_readings(&mut sender, 10, 500_000);
    let mut later = Reader::new(Lan::door(1), kept("valve"), COMMANDS);
    assert_eq!(until(&mut later, "old 20").len(), 19);
    // A gateway notices only a separation that is longer than a second and a half.
    sleep(Duration::from_secs(2));
    Absence::Partition.end(&plant);
    let packets = earlier.until_closed(AGREED).unwrap();
    assert_eq!(packets.iter().filter(|it| it.is_publish()).count(), 0);
    assert_eq!(until(&mut stayer, "old 20").len(), 19);
}

#[test]
fn a_session_that_subscribes_again_while_its_gateway_is_behind_ends_on_the_retained_value() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    sender.retain_acked("setpoint", b"19");
    let mut screen = Reader::new(Lan::door(1), kept("screen"), "setpoint");
    screen.gets(&["retained 19"]);
    // The position of the session reaches the log.
    sleep(Duration::from_secs(3));
    plant.stop(2);
    sender.retain_acked("setpoint", b"21");
    screen.gets(&["21"]);
    screen.leave();
    sleep(Duration::from_secs(3));
    Absence::LatePort.open_doors(&mut plant);
    let [mut screen] = connect_to_second([(kept("screen"), "setpoint")]);
    screen.client().subscribe(&[("setpoint", 1)]);
    screen.gets(&["retained 19"]);
    Absence::LatePort.end(&plant);
    screen.gets(&["retained 21"]);
}

#[test]
fn a_session_to_which_an_island_repeats_its_retained_messages_ends_on_the_newest() {
    let mut plant = Plant::new(2, "");
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    sender.retain_acked("setpoint", b"19");
    let mut silent = Client::connect(Lan::door(1), &kept("screen"));
    silent.subscribe(&[("setpoint", 1)]);
    silent.wait(Packet::is_publish);
    silent.disconnect();
    // The log of gw2 says that the session lacks its retained messages.
    sleep(Duration::from_secs(3));
    plant.stop(2);
    let mut screen = Reader::new(Lan::door(1), kept("screen"), "setpoint");
    screen.gets(&["retained 19"]);
    sender.retain_acked("setpoint", b"21");
    screen.gets(&["21"]);
    screen.leave();
    sleep(Duration::from_secs(3));
    Absence::LatePort.open_doors(&mut plant);
    let [mut screen] = connect_to_second([(kept("screen"), "setpoint")]);
    screen.gets(&["retained 19"]);
    Absence::LatePort.end(&plant);
    screen.gets(&["retained 21"]);
}

/// A session subscribes at gw2 while that is cut off, and is away when the separation ends.
fn subscribe_at_an_island() -> Plant {
    let mut plant = Plant::new(2, "");
    wait_until_ready(&mut plant);
    plant.lan.entrance(CLIENTS)();
    let mut sender = Client::connect(Lan::door(1), &Hello::v3("sender"));
    plant.cut_off(2);
    wait_until("gw1 goes on alone", AGREED, || {
        let first = plant.gateway(1);
        leads(first) && members(first).iter().any(|it| it["votes"] == false)
    });
    sender.publish_acked("cmd/gate", b"before");
    sleep(Duration::from_secs(2));
    Reader::new(Lan::door(2), kept("gate"), COMMANDS).leave();
    sleep(Duration::from_secs(2));
    sender.publish_acked("cmd/gate", b"during");
    plant.rejoin(2);
    flush(&mut plant);
    sender.publish_acked("cmd/gate", b"after");
    sleep(Duration::from_secs(3));
    plant
}

#[test]
fn a_subscription_from_a_separation_keeps_its_start_over_a_restart() {
    let mut plant = subscribe_at_an_island();
    plant.stop(2);
    plant.start(2);
    Reader::new(Lan::door(2), kept("gate"), COMMANDS).gets(&["during", "after"]);
}

#[test]
fn a_subscription_from_a_separation_keeps_its_start_when_its_client_moves() {
    let _plant = subscribe_at_an_island();
    let mut gate = Reader::new(Lan::door(1), kept("gate"), COMMANDS);
    gate.gets(&["during", "after"]);
    gate.leave();
    let mut gate = Reader::new(Lan::door(2), kept("gate"), COMMANDS);
    assert_eq!(gate.next(Duration::from_secs(2)), None);
}
