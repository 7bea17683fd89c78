//! Devices with `firmware-client`: each message once and in order, whatever ends in between.

mod central;
mod history;
mod old_copy;
mod serial_ports;
mod sessions;
mod starts;

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use firmware_client::wire::down::{Denial, Refusal};
use firmware_client::{Event, Level};
use kafka_wire::{Compression, Header};

use test_support::commands::command;
use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::SOON;
use test_support::process::Process;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::sensor::{KEY_HEX, Sensor, serial_line};
use test_support::{assert_contains_all, eventually, scratch};

/// A gateway with an open device door, and a device that may connect.
fn start(dir: &std::path::Path) -> (Gateway, SocketAddr) {
    let gateway = Setup::on(dir).args(&["--device", "127.0.0.1:0"]).start();
    let address = gateway.device();
    (gateway, address)
}

fn add(gateway: &Gateway, name: &str) {
    gateway.ask(&["device", "add", name, "--key", KEY_HEX]);
}

/// For devices that do not connect by TCP.
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[test]
fn each_message_of_a_device_is_there_once_and_in_order() {
    const COUNT: usize = 3000;
    let dir = scratch();
    let (mut gateway, mut address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    for number in 0..COUNT {
        sensor.publish(address, topic, &number.to_string());
        if number % 1000 == 500 {
            gateway.kill9();
            (gateway, address) = start(dir.path());
        }
        if number % 300 == 100 {
            sensor.cut();
        }
    }
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    assert_eq!(gateway.values("mqtt"), texts(COUNT));
}

#[test]
fn a_device_may_use_its_own_topics_until_it_is_revoked() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    let foreign = sensor.client.topic("dev/press-8/count").unwrap();
    let own = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(address, foreign, "no");
    sensor.publish(address, own, "yes");
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    let refused = Event::Refused(0, Refusal::NotPermitted);
    assert!(sensor.events.contains(&refused), "{:?}", sensor.events);
    assert_eq!(gateway.values("mqtt"), ["yes"]);

    assert!(gateway.ask(&["device", "list"]).contains("press-7"));
    gateway.ask(&["device", "revoke", "press-7"]);
    sensor.events.clear();
    sensor.drive_until(address, |sensor| {
        let is_denied = |event: &Event| matches!(event, Event::Denied(_));
        sensor.events.iter().any(is_denied)
    });
    // Keys are shown to nobody.
    gateway.refusal(&["tail", "_devices", "--from-beginning", "-e"]);
}

#[test]
fn the_list_shows_who_is_connected_and_when_each_was_last_heard() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let listed = || gateway.json("device list")[0].clone();
    let heard_ms = || listed()["heard_ms"].as_i64();
    assert!(listed()["connected"] == false && heard_ms().is_none());

    let mut sensor = Sensor::new("press-7");
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.drive_until(address, |sensor| sensor.client.is_open());
    let opened_ms = heard_ms().unwrap();
    let list = gateway.ask(&["device", "list"]);
    assert_contains_all(&list, &["CONNECTED", "LAST HEARD", "127.0.0.1:"]);
    std::thread::sleep(Duration::from_millis(300));
    sensor.publish(address, topic, "1");
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    sensor.cut();
    eventually("it has left", SOON, || {
        (listed()["connected"] == false).then_some(())
    });
    assert!(heard_ms().unwrap() > opened_ms + 150);

    gateway.ask(&["device", "revoke", "press-7"]);
    add(&gateway, "press-7");
    assert_eq!(heard_ms(), None);
}

#[test]
fn two_devices_with_one_name_are_named_in_the_log() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut twins = [Sensor::new("press-7"), Sensor::new("press-7")];
    for twin in [0, 1, 0] {
        twins[twin].events.clear();
        twins[twin].drive_until(address, |twin| !twin.events.is_empty());
    }
    gateway.wait_for_line("which ends its session on 127.0.0.1:", SOON);
    gateway.wait_for_line("two devices are called press-7, on 127.0.0.1:", SOON);
}

/// Carries out commands until `count` are done; their texts.
fn obey(sensor: &mut Sensor, address: SocketAddr, count: usize) -> Vec<String> {
    let mut done = Vec::new();
    sensor.drive_until(address, |sensor| {
        if let Some(command) = sensor.client.command() {
            done.push(String::from_utf8(command.payload.to_vec()).unwrap());
            sensor.client.command_done();
        }
        done.len() >= count
    });
    done
}

#[test]
fn commands_wait_for_a_device_that_sleeps() {
    const SET: &str = "dev/press-7/set";
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    sensor.client.subscribe("dev/press-7/#").unwrap();
    let own = sensor.client.topic(SET).unwrap();
    sensor.publish(address, own, "its own");
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    gateway.ask(&["publish", SET, "0"]);
    assert_eq!(obey(&mut sensor, address, 1), ["0"]);
    sensor.cut();
    // More than wait in memory for one device.
    for number in 1..=40 {
        gateway.ask(&["publish", SET, &number.to_string()]);
        gateway.ask(&["publish", "dev/press-8/set", "another's"]);
    }
    gateway.kill9();
    let (gateway, address) = start(dir.path());
    assert_eq!(obey(&mut sensor, address, 40), texts(41)[1..]);
    gateway.ask(&["publish", SET, "41"]);
    assert_eq!(obey(&mut sensor, address, 1), ["41"]);
}

#[test]
fn a_device_gets_no_command_that_has_expired() {
    const SET: &str = "dev/press-7/set";
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    let own = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(address, own, "behind its subscription");
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    sensor.cut();
    gateway.kafka().create("orders", 1, &[]);
    for (text, expiry_s) in [
        ("brief", "1"),
        ("patient", "600"),
        ("brief", "1"),
        ("last", "600"),
    ] {
        let order = command(SET, text, 0, &[("mqtt.expiry_s", expiry_s)]);
        gateway.kafka().produce("orders", &order).unwrap();
    }
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(obey(&mut sensor, address, 2), ["patient", "last"]);
    gateway.expect_counted("expired", 2);
}

#[test]
fn a_record_of_a_kafka_client_is_a_command_for_a_device() {
    const SET: &str = "dev/press-7/set";
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    let own = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(address, own, "behind its subscription");
    sensor.drive_until(address, |sensor| sensor.client.is_empty());
    let mut kafka = gateway.kafka();
    kafka.create("orders", 1, &[]);
    let mut order = |topic: &'static str, text: &'static str| {
        let mut order = record(text);
        let (key, value) = ("mqtt.topic".into(), Some(topic.into()));
        order.headers.push(Header { key, value });
        let batch = batch_of(Compression::Lz4, &[order]);
        kafka.produce("orders", &batch).unwrap();
    };
    order(SET, "at once");
    assert_eq!(obey(&mut sensor, address, 1), ["at once"]);
    sensor.cut();
    order("dev/press-8/set", "another's");
    order(SET, "while it slept");
    gateway.kill9();
    let (_gateway, address) = start(dir.path());
    assert_eq!(obey(&mut sensor, address, 1), ["while it slept"]);
}

#[test]
fn a_device_on_a_serial_line_is_served_and_may_be_plugged_in_again() {
    let dir = scratch();
    let port = dir.path().join("ttyUSB0");
    let plug_in = || {
        let (end, tty) = serial_line();
        // The name comes and goes, as that of an adapter.
        let _ = std::fs::remove_file(&port);
        std::os::unix::fs::symlink(tty, &port).unwrap();
        end
    };
    let mut sensor = Sensor::on("press-7", plug_in());
    let line = format!("[[device.serial]]\npath = {port:?}");
    let gateway = Setup::on(dir.path()).config(&line).start();
    add(&gateway, "press-7");
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    for number in 0..200 {
        if number == 100 {
            sensor.plug(plug_in());
        }
        sensor.publish(NOWHERE, topic, &number.to_string());
    }
    sensor.drive_until(NOWHERE, |sensor| sensor.client.is_empty());
    assert_eq!(gateway.values("mqtt"), texts(200));
}

/// Everybody on the line hears everything, and speaks when it is asked.
#[test]
fn devices_share_a_serial_line() {
    const COUNT: usize = 30;
    const TOPICS: [&str; 3] = ["dev/press-1/n", "dev/press-2/n", "dev/press-3/n"];
    let dir = scratch();
    let (mut line, port) = serial_line();
    let config = format!("[[device.serial]]\npath = {port:?}\naddresses = [1, 2, 3]");
    let gateway = Setup::on(dir.path()).config(&config).start();
    let mut clients = Vec::new();
    for (address, name) in (1..).zip(["press-1", "press-2", "press-3"]) {
        add(&gateway, name);
        let mut client = Sensor::new(name).client;
        client.set_address(address);
        let topic = client.topic(TOPICS[clients.len()]).unwrap();
        for text in texts(COUNT) {
            let queued = client.publish(topic, b"", text.as_bytes(), Level::Disk, 0);
            queued.unwrap();
        }
        clients.push(client);
    }
    let begun = Instant::now();
    while !clients.iter_mut().all(|client| client.is_empty()) {
        assert!(begun.elapsed() < Duration::from_secs(30));
        let now_ms = begun.elapsed().as_millis() as u64;
        let mut heard = [0; 1024];
        let count = line.read(&mut heard).unwrap_or(0);
        for client in &mut clients {
            client.receive(&heard[..count], now_ms);
            let said = client.transmit(now_ms).to_vec();
            line.write_all(&said).unwrap();
            client.sent(said.len());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    for topic in TOPICS {
        let log = gateway.log("mqtt").into_iter();
        let own = log.filter(|stored| stored.key == topic);
        let own: Vec<String> = own.map(|stored| stored.value).collect();
        assert_eq!(own, texts(COUNT), "{topic}");
    }
}

#[test]
fn a_program_on_this_machine_connects_by_a_socket_and_is_watched() {
    let dir = scratch();
    let name = format!("edge-broker-test-{}", std::process::id());
    let config = format!("[device]\nsocket = \"@{name}\"");
    let gateway = Setup::on(dir.path()).config(&config).start();
    add(&gateway, "meter");
    let words = ["device", "watch", "meter", "--data"];
    let mut watch = Process::start(program().args(words).arg(dir.path()));

    let address = std::os::unix::net::SocketAddr::from_abstract_name(name).unwrap();
    // The watcher does not say when it is ready, so the device connects anew until it is seen.
    let mut sensor = eventually("a connection is watched", SOON, || {
        let line = UnixStream::connect_addr(&address).ok()?;
        line.set_nonblocking(true).unwrap();
        let mut sensor = Sensor::on("meter", line);
        sensor.client.connect(0);
        sensor.drive_until(NOWHERE, |sensor| sensor.client.is_open());
        shows(&watch.printed(), &["Challenge"]).then_some(sensor)
    });
    let topic = sensor.client.topic("dev/meter/n").unwrap();
    sensor.publish(NOWHERE, topic, "71.3");
    sensor.drive_until(NOWHERE, |sensor| sensor.client.is_empty());
    assert_eq!(gateway.values("mqtt"), ["71.3"]);
    watch.until("all frames", |lines| {
        shows(lines, &["Challenge", "Proof", "Publish", "Ack"]).then_some(())
    });
}

/// Whether the lines of `device watch` have these frames, in this order.
fn shows(lines: &[String], frames: &[&str]) -> bool {
    let mut lines = lines.iter();
    frames
        .iter()
        .all(|frame| lines.any(|line| line.contains(*frame)))
}

/// A firmware update: the device comes back as another program, which subscribes to more.
#[test]
fn commands_wait_for_a_device_that_gets_new_firmware() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut old = Sensor::new("press-7");
    old.client.subscribe("dev/press-7/set").unwrap();
    old.drive_until(address, |old| old.client.is_open());
    old.cut();
    for text in texts(3) {
        gateway.ask(&["publish", "dev/press-7/set", &text]);
    }
    gateway.kill9();
    let (_gateway, address) = start(dir.path());
    let mut new = Sensor::new("press-7");
    new.client.subscribe("dev/press-7/set").unwrap();
    new.client.subscribe("dev/press-7/mode").unwrap();
    assert_eq!(obey(&mut new, address, 3), texts(3));
}

#[test]
fn what_is_said_over_tcp_is_sealed_unless_the_configuration_says_otherwise() {
    let dir = scratch();
    let answer = |gateway: &Gateway| {
        let mut careful = Sensor::new("press-7");
        careful.client.require_sealed();
        careful.drive_until(gateway.device(), |careful| !careful.events.is_empty());
        careful.events.remove(0)
    };
    let (gateway, _) = start(dir.path());
    add(&gateway, "press-7");
    assert_eq!(answer(&gateway), Event::Opened { refused_filters: 0 });
    gateway.stop();
    let setup = Setup::on(dir.path()).args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.config("[device]\nseal = \"none\"").start();
    assert_eq!(answer(&gateway), Event::Denied(Denial::NotSealed));
}

/// Commits for senders that pause are 5 ms apart. Without sharing, most messages get their own.
#[test]
fn devices_that_send_now_and_then_share_their_commits() {
    let dir = test_support::scratch_in_memory();
    let (gateway, address) = start(dir.path());
    let connect = |number| {
        let name = format!("press-{number}").leak();
        add(&gateway, name);
        let line = std::net::TcpStream::connect(address).unwrap();
        line.set_nonblocking(true).unwrap();
        let mut sensor = Sensor::on(name, line);
        let topic = sensor.client.topic(format!("dev/{name}/n").leak()).unwrap();
        sensor.publish(address, topic, "first");
        sensor.drive_until(address, |sensor| sensor.client.is_empty());
        (sensor, topic)
    };
    let mut sensors: Vec<_> = (0..20).map(connect).collect();
    let commits = || gateway.status()["log"]["commits"].as_u64().unwrap();
    let (before, mut allowed) = (commits(), 5);
    for _ in 0..20 {
        std::thread::sleep(Duration::from_millis(25));
        let begun = Instant::now();
        for (sensor, topic) in &mut sensors {
            sensor.publish(address, *topic, "next");
            sensor.drive(address);
        }
        for (sensor, _) in &mut sensors {
            sensor.drive_until(address, |sensor| sensor.client.is_empty());
        }
        allowed += 1 + begun.elapsed().as_millis() as u64 / 4;
    }
    let made = commits() - before;
    assert!(made <= allowed, "{made} commits, at most {allowed}");
}
