//! A Mosquitto is replaced, and its clients notice nothing: they come back once to it and once to a
//! gateway that took over its configuration and its database, and have to see the same.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::mqtt_clients::mosquitto;
use test_support::gateway::{Setup, ask_on, command_on, import_mosquitto};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, End, Hello, Packet};
use test_support::{assert_contains, proved, scratch, tools};

const ACCESS: &str = "\
user press
topic readwrite #

user hmi
topic read house/#

user panel
topic read house/#

user wall
topic read house/#
";

/// A message as a client gets it: topic, payload, QoS, retain flag.
type Got = (String, String, u8, bool);

/// A client that wants its session. `panel` speaks MQTT 5.
fn hello(user: &str) -> Hello {
    let mut hello = match user {
        "panel" => Hello::v5(user),
        _ => Hello::v3(user),
    };
    if hello.version == 5 {
        hello.properties.extend([0x11, 0, 0, 14, 16]);
    }
    hello.persistent().login(user, &format!("secret of {user}"))
}

/// Runs a client of Mosquitto as the user `press`; `last` is an argument that may have spaces.
fn run_as_press(program: &str, address: SocketAddr, args: &str, last: &str) -> String {
    let mut client = mosquitto(program, address, "5", "-u press -P");
    client.arg("secret of press").args(args.split(' '));
    tools::stdout_of(client.arg(last))
}

/// So many messages, acknowledged; no more may come.
fn receive(client: &mut Client, count: usize) -> Vec<Got> {
    let mut all = Vec::new();
    for _ in 0..count {
        let packet = client.wait(Packet::is_publish);
        let Packet::Publish {
            topic,
            payload,
            qos,
            retain,
            id,
            ..
        } = packet
        else {
            unreachable!("it was waited for");
        };
        match qos {
            1 => client.ack(0x40, id),
            2 => {
                client.ack(0x50, id);
                client.wait(|packet| *packet == Packet::Pubrel { id });
                client.ack(0x70, id);
            }
            _ => {}
        }
        all.push((topic, String::from_utf8(payload).unwrap(), qos, retain));
    }
    let more = client.try_wait(Duration::from_millis(500), Packet::is_publish);
    assert_eq!(more, Err(End::Silent), "after {all:?}");
    all
}

/// Sessions, messages that wait for some of them, and retained messages.
fn live_a_little(address: SocketAddr) {
    let subscriptions = [
        ("hmi", "house/#", 1),
        ("panel", "house/+/lamp", 2 | 8),
        ("wall", "#", 1),
    ];
    for (user, filter, options) in subscriptions {
        let (mut client, was_there) = Client::resume(address, &hello(user));
        assert!(!was_there);
        assert_eq!(client.subscribe(&[(filter, options)]).len(), 1);
        client.disconnect();
    }
    let (mut hmi, _) = Client::resume(address, &hello("hmi"));
    let (mut wall, _) = Client::resume(address, &hello("wall"));
    let publish = |args: &str, payload: &str| {
        let args = format!("-i press -t {args} -m");
        run_as_press("mosquitto_pub", address, &args, payload);
    };
    // The first one is on its way to `hmi` when that goes.
    publish("house/hall/lamp -q 1", "in flight");
    hmi.wait(Packet::is_publish);
    drop(hmi);
    publish("house/hall/lamp -q 2 -r", "on");
    let temperature = "house/temp -q 1 -r -D publish";
    publish(&format!("{temperature} content-type text/plain"), "21");
    publish(&format!("{temperature} user-property unit C"), "22");
    publish("plant/x -q 0 -r", "0");
    publish("house/hall/lamp -q 1", "off");
    // This one has seen everything, and must not see it again.
    assert_eq!(receive(&mut wall, 5).len(), 5);
    wall.disconnect();
}

/// Everything that clients see when they come back: what waited, and what comes live.
fn come_back(address: SocketAddr) -> Vec<Vec<Got>> {
    let mut seen = Vec::new();
    let mut clients = Vec::new();
    for (user, waiting) in [("hmi", 5), ("panel", 3), ("wall", 0)] {
        let (mut client, was_there) = Client::resume(address, &hello(user));
        assert!(was_there, "{user} has no session");
        seen.push(receive(&mut client, waiting));
        clients.push(client);
    }
    let mut press = Client::connect(address, &Hello::v3("p").login("press", "secret of press"));
    press.publish_acked("house/hall/lamp", b"live");
    press.publish_acked("plant/hidden", b"not for them");
    seen.extend(clients.iter_mut().map(|client| receive(client, 1)));
    let args = "-t house/# -t plant/# -C 3 -q 2 -F";
    let retained = run_as_press("mosquitto_sub", address, args, "%t %p %q %r %C %P");
    let mut retained: Vec<Got> = retained
        .lines()
        .map(|line| (line.to_owned(), String::new(), 0, true))
        .collect();
    retained.sort();
    seen.push(retained);
    seen
}

fn import(data: &Path, database: &Path) -> serde_json::Value {
    let file = database.to_str().unwrap();
    serde_json::from_str(&ask_on(data, &["import", "mosquitto-db", file, "--json"])).unwrap()
}

#[test]
fn clients_of_a_mosquitto_come_to_the_gateway_and_notice_nothing() {
    let (dir, data) = (scratch(), scratch());
    let passwd = dir.path().join("passwd");
    std::fs::write(&passwd, "").unwrap();
    for user in ["press", "hmi", "panel", "wall"] {
        let password = format!("secret of {user}");
        let args = ["-b", passwd.to_str().unwrap(), user, &password];
        tools::output_of("mosquitto_passwd", &args);
    }
    std::fs::write(dir.path().join("acl"), ACCESS).unwrap();
    let persistent = format!(
        "persistence true\npersistence_location {}\n",
        dir.path().display()
    );
    let mosquitto = Mosquitto::start(dir.path(), &persistent);
    live_a_little(mosquitto.address);
    mosquitto.stop();
    let (stored, moved) = (dir.path().join("mosquitto.db"), dir.path().join("moved.db"));
    std::fs::copy(&stored, &moved).unwrap();

    let mosquitto = Mosquitto::start(dir.path(), &persistent);
    let out = command_on(
        data.path(),
        &["import", "mosquitto-db", stored.to_str().unwrap()],
    );
    assert!(
        String::from_utf8_lossy(&out.stderr).contains("mosquitto still runs"),
        "{out:?}"
    );
    let expected = come_back(mosquitto.address);
    let (address, config) = (mosquitto.address, mosquitto.config.clone());
    mosquitto.stop();

    let made = import_mosquitto(&config);
    let named = format!("edge-broker import mosquitto-db {}", stored.display());
    assert_contains(&made, &named);
    // On another port, so that no client comes before its session.
    let gateway = Setup::on(data.path()).config(&made).start();
    let summary = import(data.path(), &moved);
    let counts = |summary: &serde_json::Value| {
        ["retained", "sessions", "waiting"].map(|kind| summary[kind].as_u64().unwrap())
    };
    assert_eq!(counts(&summary), [3, 3, 5], "{summary}");
    let again = import(data.path(), &moved);
    assert_eq!(counts(&again), [0, 0, 0], "{again}");
    gateway.stop();
    let gateway = Setup::on(data.path()).listeners(&made).start();
    assert_eq!(gateway.mqtt(), address);
    assert_eq!(come_back(address), expected);
    proved!(
        "a gateway for a Mosquitto: 3 clients find sessions, 8 waiting and 3 retained messages"
    );
}
