//! A Mosquitto is replaced, and its clients notice nothing: they come back once to it and once to a
//! gateway that took over its configuration and its database, and have to see the same.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use test_support::gateway::{Setup, command_on, program};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, End, Hello, Packet};
use test_support::{proved, scratch, tools};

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

/// Connects; says whether there was a session.
fn connect(address: SocketAddr, user: &str) -> (Client, bool) {
    match Client::try_connect(address, &hello(user)) {
        (
            client,
            Ok(Packet::Connack {
                session_present,
                code: 0,
                ..
            }),
        ) => (client, session_present),
        (_, other) => panic!("{user}: {other:?}"),
    }
}

/// So many messages, acknowledged; no more may come.
fn receive(client: &mut Client, count: usize) -> Vec<Got> {
    let is_publish = |packet: &Packet| matches!(packet, Packet::Publish { .. });
    let mut all = Vec::new();
    for _ in 0..count {
        let packet = client.wait(is_publish);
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
    let more = client.try_wait(Duration::from_millis(500), is_publish);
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
        let (mut client, was_there) = connect(address, user);
        assert!(!was_there);
        assert_eq!(client.subscribe(&[(filter, options)]).len(), 1);
        client.disconnect();
    }
    let (mut hmi, _) = connect(address, "hmi");
    let (mut wall, _) = connect(address, "wall");
    let port = address.port().to_string();
    let publish = |args: &[&str]| {
        let who = [
            "-h",
            "127.0.0.1",
            "-p",
            &port,
            "-V",
            "5",
            "-i",
            "press",
            "-u",
            "press",
        ];
        let password = ["-P", "secret of press"];
        tools::output_of("mosquitto_pub", &[&who[..], &password, args].concat());
    };
    let lamp = ["-t", "house/hall/lamp", "-q"];
    // The first one is on its way to `hmi` when that goes.
    publish(&[&lamp[..], &["1", "-m", "under way"]].concat());
    hmi.wait(|packet| matches!(packet, Packet::Publish { .. }));
    drop(hmi);
    publish(&[&lamp[..], &["2", "-m", "on", "-r"]].concat());
    publish(&[
        "-t",
        "house/temp",
        "-q",
        "1",
        "-m",
        "21",
        "-r",
        "-D",
        "publish",
        "content-type",
        "text/plain",
    ]);
    publish(&[
        "-t",
        "house/temp",
        "-q",
        "1",
        "-m",
        "22",
        "-r",
        "-D",
        "publish",
        "user-property",
        "unit",
        "C",
    ]);
    publish(&["-t", "plant/x", "-q", "0", "-m", "0", "-r"]);
    publish(&[&lamp[..], &["1", "-m", "off"]].concat());
    // This one has seen everything, and must not see it again.
    assert_eq!(receive(&mut wall, 5).len(), 5);
    wall.disconnect();
}

/// Everything that clients see when they come back: what waited, and what comes live.
fn come_back(address: SocketAddr) -> Vec<Vec<Got>> {
    let mut seen = Vec::new();
    let mut clients = Vec::new();
    for (user, waiting) in [("hmi", 5), ("panel", 3), ("wall", 0)] {
        let (mut client, was_there) = connect(address, user);
        assert!(was_there, "{user} has no session");
        seen.push(receive(&mut client, waiting));
        clients.push(client);
    }
    let mut press = Client::connect(address, &Hello::v3("p").login("press", "secret of press"));
    press.publish_acked("house/hall/lamp", b"live");
    press.publish_acked("plant/hidden", b"not for them");
    seen.extend(clients.iter_mut().map(|client| receive(client, 1)));
    let port = address.port().to_string();
    let format = "%t %p %q %r %C %P";
    let who = [
        "-h",
        "127.0.0.1",
        "-p",
        &port,
        "-V",
        "5",
        "-u",
        "press",
        "-P",
        "secret of press",
    ];
    let what = [
        "-t", "house/#", "-t", "plant/#", "-C", "3", "-F", format, "-q", "2",
    ];
    let retained = tools::output_of("mosquitto_sub", &[&who[..], &what].concat());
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
    let out = command_on(data, &["import", "mosquitto-db", file, "--json"]);
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    serde_json::from_slice(&out.stdout).unwrap()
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

    let made = program()
        .args(["import", "mosquitto"])
        .arg(config)
        .output()
        .unwrap();
    let made = String::from_utf8(made.stdout).unwrap();
    let named = format!("edge-broker import mosquitto-db {}", stored.display());
    assert!(made.contains(&named), "{made}");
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
    proved(
        "peers",
        "a gateway for a Mosquitto: 3 clients find sessions, 8 waiting and 3 retained messages",
    );
}
