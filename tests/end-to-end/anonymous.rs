//! Clients without a login on the gateway's own machine, where a proxy's clients seem to be, too.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup, on_terminal};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::topics::metadata_of;
use test_support::raw_kafka::{self, frame_of};
use test_support::{assert_contains, assert_contains_all, eventually, scratch, secret_file};

const NOT_AUTHORIZED: u8 = 5;
const LISTENERS: &str = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n\
                         [[mqtt.listener]]\naddress = '127.0.0.1:0'\nhttp = true\n";

fn is_answered(client: &mut raw_kafka::Client) -> bool {
    client.send_bytes(&frame_of(12, &metadata_of("mqtt")), SOON) && client.frame(SOON).is_ok()
}

fn is_posted(gateway: &Gateway) -> bool {
    let mut socket = TcpStream::connect(gateway.listener("http", 0)).unwrap();
    let request = "POST /publish/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1";
    socket.write_all(request.as_bytes()).unwrap();
    let status = BufReader::new(socket).lines().next().unwrap().unwrap();
    !status.contains(" 401 ")
}

/// Whether a client without a login gets in by MQTT, by HTTP and by Kafka.
fn admitted(gateway: &Gateway) -> [bool; 3] {
    [
        Client::connack_code(gateway.mqtt(), &Hello::v3("local")) != NOT_AUTHORIZED,
        is_posted(gateway),
        is_answered(&mut gateway.kafka()),
    ]
}

#[test]
fn the_first_user_closes_every_listener_also_to_those_who_are_connected() {
    let setup = Setup::fresh().listeners(LISTENERS);
    let gateway = setup.start();
    assert_eq!(admitted(&gateway), [true; 3]);
    let mut listener = gateway.subscriber(&Hello::v3("listener"), "#", 0);
    let mut consumer = gateway.kafka();
    assert!(is_answered(&mut consumer));

    let added = gateway.command("user add anna");
    assert_contains(&added, "allow_anonymous = \"loopback\"");
    gateway.command("publish home/door open");
    let last = listener.until_closed(SOON).unwrap();
    assert!(!last.iter().any(|it| it.is_publish()), "{last:?}");
    assert!(!is_answered(&mut consumer));
    assert_eq!(admitted(&gateway), [false; 3]);
    for words in [
        "set allow_anonymous = \"loopback\"",
        "HOST (mqtt.listener.allow_anonymous)",
        "kafka.listener.allow_anonymous = \"loopback\"",
    ] {
        gateway.wait_for_line(words, SOON);
    }

    // A removal lets nobody in, and neither does a restart.
    gateway.command("user remove anna");
    gateway.stop();
    let gateway = setup.start();
    assert_eq!(admitted(&gateway), [false; 3]);
    gateway.wait_for_line("every client must log in", SOON);
}

#[test]
fn a_user_with_only_a_certificate_lets_no_made_up_name_in() {
    let gateway = Gateway::fresh();
    let added = gateway.command("user add press --no-password");
    assert_contains(&added, "allow_anonymous");
    let hello = Hello::v3("tasmota").login("DVES_USER", "DVES_PASS");
    assert_eq!(Client::connack_code(gateway.mqtt(), &hello), NOT_AUTHORIZED);
}

#[test]
fn a_password_file_at_any_listener_closes_all_of_them() {
    let folder = scratch();
    let file = secret_file(&folder.path().join("passwd"), "");
    let line = format!("password_file = {file:?}\n");
    for config in [
        format!("[mqtt]\n{line}{LISTENERS}"),
        format!("{LISTENERS}{line}"),
    ] {
        let gateway = Setup::fresh().listeners(&config).start();
        assert_eq!(admitted(&gateway), [false; 3], "{config}");
    }
}

#[test]
fn rights_for_the_group_anonymous_let_its_clients_in_and_a_quota_or_denial_does_not() {
    let gateway = Setup::fresh().listeners(LISTENERS).start();
    gateway.add_user("anna", "");
    gateway.command("group set anonymous --connections 9");
    gateway.command("group set anonymous --deny secret/#");
    assert_eq!(admitted(&gateway), [false; 3]);
    gateway.command("group set anonymous --subscribe #");
    assert_eq!(admitted(&gateway), [true; 3]);
    gateway.command("group remove anonymous");
    assert_eq!(admitted(&gateway), [false; 3]);
}

#[test]
fn connected_clients_follow_the_key_through_reloads() {
    let folder = scratch();
    let file = folder.path().join("gateway.toml");
    let write = |line: &str| {
        let listener = format!("listener]]\naddress = '127.0.0.1:0'\n{line}\n");
        let text = format!("[admin]\nhttp = ''\n[[mqtt.{listener}[[kafka.{listener}");
        fs::write(&file, text).unwrap();
    };
    write("");
    let gateway = Setup::fresh().file(&file).start();
    let (mut device, mut consumer) = (gateway.connect(&Hello::v3("zigbee")), gateway.kafka());
    assert!(is_answered(&mut consumer));

    write("allow_anonymous = 'loopback'");
    gateway.command("reload");
    gateway.add_user("anna", "");
    device.publish_acked("home/temp", b"21");
    assert!(is_answered(&mut consumer));

    write("");
    gateway.command("reload");
    device.until_closed(SOON).unwrap();
    assert!(!is_answered(&mut consumer));
}

#[test]
fn the_first_user_names_whom_it_disconnects_and_asks_at_a_terminal() {
    let dir = scratch();
    let listeners = format!("{LISTENERS}[[mqtt.listener]]\naddress = '127.0.0.1:0'\n");
    let listeners = listeners + "allow_anonymous = 'loopback'\n";
    let gateway = Setup::on(dir.path()).listeners(&listeners).start();
    let mut zigbee = gateway.connect(&Hello::v3("zigbee2mqtt"));
    let mut staying = Client::connect(gateway.listener("mqtt", 1), &Hello::v3("node-red"));
    let mut consumer = gateway.kafka();
    assert!(is_answered(&mut consumer));
    staying.publish_acked("home/flow", b"1");
    zigbee.publish_acked("home/temp", b"20");

    let asked = on_terminal(dir.path(), &["user", "add", "app"], "n");
    let parts = ["\"zigbee2mqtt\" (mqtt)", "(kafka)", "[y/N]", "nothing was"];
    assert_contains_all(&asked, &parts);
    assert!(!asked.contains("node-red"), "{asked}");
    zigbee.publish_acked("home/temp", b"21");

    // A script is only warned.
    let added = gateway.run(&["user", "add", "app"]);
    assert!(added.status.success(), "{added:?}");
    assert_contains(&String::from_utf8_lossy(&added.stderr), "zigbee2mqtt");
    zigbee.until_closed(SOON).unwrap();
    staying.publish_acked("home/flow", b"2");
    let second = on_terminal(dir.path(), &["user", "add", "other"], "n");
    assert!(!second.contains("[y/N]"), "{second}");
}

#[test]
fn a_local_client_that_keeps_being_refused_raises_an_alarm_also_with_a_password_file() {
    let folder = scratch();
    let file = secret_file(&folder.path().join("passwd"), "");
    let config = format!("[mqtt]\npassword_file = {file:?}");
    let gateways = [Gateway::fresh(), Setup::fresh().config(&config).start()];
    gateways[0].add_user("app", "");
    let knock = |gateway: &Gateway| {
        let code = Client::connack_code(gateway.mqtt(), &Hello::v3("zigbee2mqtt"));
        assert_eq!(code, NOT_AUTHORIZED);
        gateway.alarm("accounts.refused")
    };
    assert_eq!(gateways.each_ref().map(knock), [None, None]);
    let alarms = eventually("both raise it", Duration::from_secs(90), || {
        let [first, second] = gateways.each_ref().map(knock);
        Some([first?, second?])
    });
    for (gateway, alarm) in gateways.iter().zip(alarms) {
        let parts = ["zigbee2mqtt", "edge-broker user add", "loopback", "proxy"];
        assert_contains_all(&alarm.to_string(), &parts);
        let public = gateway.get("/status").1;
        assert_contains_all(&public, &["accounts.refused", "degraded"]);
        assert!(!public.contains("zigbee2mqtt"), "{public}");
    }
}
