//! MQTT subscribers, devices and the MQTT bridge get the records of a Kafka transaction when it
//! commits, and never if it aborts. No other record waits for it.

use test_support::bridged::{Bridged, OUT, Subscriber, Upstream, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello};
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::transaction::Job;

const SET: &str = "dev/press-7/set";

fn kept(id: &str) -> Hello {
    Hello::v3(id).persistent()
}

fn publish(gateway: &Gateway, payload: &str) {
    publisher(gateway.mqtt()).publish_acked(SET, payload.as_bytes());
}

/// The payloads up to and with this one, without the dots that pad them.
fn payloads_to(client: &mut Client, last: &str) -> Vec<String> {
    let mut all = Vec::new();
    while all.last().is_none_or(|one| one != last) {
        let payload = String::from_utf8(client.receive().1).unwrap();
        all.push(payload.trim_end_matches('.').to_owned());
    }
    all
}

/// The commands that a device carries out, up to and with this one.
fn commands_to(sensor: &mut Sensor, gateway: &Gateway, last: &str) -> Vec<String> {
    let mut done = Vec::new();
    sensor.drive_until(gateway.device(), |sensor| {
        if let Some(command) = sensor.client.command() {
            done.push(String::from_utf8(command.payload.to_vec()).unwrap());
            sensor.client.command_done();
        }
        done.last().is_some_and(|one| one == last)
    });
    done
}

#[test]
fn subscribers_get_a_transaction_at_its_commit_and_nothing_waits_for_it() {
    let gateway = Gateway::fresh();
    let filters = [("live", SET), ("member", "$share/g/dev/#"), ("back", SET)];
    let mut clients = filters.map(|(id, filter)| gateway.subscriber(&kept(id), filter, 1));
    gateway.subscriber(&kept("away"), SET, 1).disconnect();
    let [mut slow, mut quick, mut failing] = ["a", "b", "c"].map(|id| Job::new(&gateway, id));
    slow.send(SET, &["slow 1"]);
    failing.send(SET, &["aborted"]);
    quick.send(SET, &["quick"]);
    publish(&gateway, "plain");
    quick.end(true);
    for client in &mut clients {
        assert_eq!(payloads_to(client, "quick"), ["plain", "quick"]);
    }
    let [live, member, back] = clients;
    back.leave();
    slow.send(SET, &["slow 2"]);
    let (back, late) = (
        gateway.connect(&kept("back")),
        gateway.subscriber(&kept("late"), SET, 1),
    );
    failing.end(false);
    slow.end(true);
    failing.send(SET, &["second try"]);
    failing.end(true);
    let rest = ["slow 1", "slow 2", "second try"];
    for mut client in [live, member, back, late] {
        assert_eq!(payloads_to(&mut client, "second try"), rest);
    }
    let all = payloads_to(&mut gateway.connect(&kept("away")), "second try");
    assert_eq!(all, [&["plain", "quick"][..], &rest].concat());
    // Nothing of it was retained.
    let mut new = gateway.subscriber(&Hello::v3("new"), SET, 1);
    publish(&gateway, "end");
    assert_eq!(payloads_to(&mut new, "end"), ["end"]);
}

#[test]
fn a_large_transaction_that_is_open_over_a_kill_reaches_sessions_whole_and_is_counted() {
    let setup = Setup::fresh();
    let gateway = setup.start();
    let filters = [
        ("away", SET),
        ("member", "$share/g/dev/#"),
        ("given up", SET),
    ];
    for (id, filter) in filters {
        gateway.subscriber(&kept(id), filter, 1).disconnect();
    }
    let (mut job, mut failing) = (Job::new(&gateway, "job"), Job::new(&gateway, "failing"));
    let numbers: Vec<_> = (0..600).map(|number| number.to_string()).collect();
    for some in numbers.chunks(20) {
        job.send(
            SET,
            &Vec::from_iter(some.iter().map(|it| format!("{it:.<5000}"))),
        );
        failing.send(SET, &["aborted"]);
    }
    gateway.kill9();
    let gateway = setup.start();
    let mut live = gateway.subscriber(&Hello::v3("live"), SET, 1);
    for (job, commits) in [(&mut failing, false), (&mut job, true)] {
        job.move_to(&gateway);
        job.end(commits);
    }
    assert_eq!(payloads_to(&mut live, "599"), numbers);
    gateway.kill9();
    let gateway = setup.start();
    for id in ["away", "member"] {
        assert_eq!(
            payloads_to(&mut gateway.connect(&kept(id)), "599"),
            numbers,
            "{id}"
        );
    }
    gateway.ask(&["kick", "given up", "--forget"]);
    gateway.expect_counted("session_deleted", 600);
}

#[test]
fn a_device_carries_out_the_commands_of_a_transaction_once_and_only_if_it_commits() {
    let setup = Setup::fresh().args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.start();
    gateway.ask(&["device", "add", "press-7", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
    let (mut job, mut failing) = (Job::new(&gateway, "job"), Job::new(&gateway, "failing"));
    // These are more than wait in memory for one device.
    let numbers: Vec<_> = (0..40).map(|number| number.to_string()).collect();
    for some in numbers.chunks(10) {
        job.send(SET, some);
        failing.send("dev/other", &[".".repeat(70_000)]);
        failing.send(SET, &["aborted"]);
    }
    publish(&gateway, "plain");
    assert_eq!(commands_to(&mut sensor, &gateway, "plain"), ["plain"]);
    failing.end(false);
    job.end(true);
    assert_eq!(commands_to(&mut sensor, &gateway, "4"), numbers[..5]);
    sensor.cut();
    gateway.kill9();
    let gateway = setup.start();
    assert_eq!(commands_to(&mut sensor, &gateway, "39"), numbers[5..]);
}

#[test]
fn the_bridge_sends_past_an_open_transaction_and_keeps_it_over_a_kill() {
    let upstream = Gateway::fresh();
    let mut bridged = Bridged::start(Upstream::at(upstream.mqtt(), "5"), OUT);
    let [mut slow, mut quick, mut failing] =
        ["a", "b", "c"].map(|id| Job::new(&bridged.gateway, id));
    slow.send("plant/slow", &[1]);
    failing.send("plant/aborted", &[1]);
    quick.send("plant/quick", &[1]);
    quick.end(true);
    assert_eq!(bridged.settle().there, ["north/plant/quick 1"]);
    let mut there = Subscriber::new(
        upstream.mqtt(),
        &["north/plant/slow", "north/plant/aborted"],
    );
    let bridged = bridged.kill_and_restart();
    failing.move_to(&bridged.gateway);
    failing.end(false);
    slow.move_to(&bridged.gateway);
    slow.send("plant/slow", &[2]);
    slow.end(true);
    assert_eq!(there.take(2), ["north/plant/slow 1", "north/plant/slow 2"]);
}
