//! Clients without a login on the gateway's own machine, where a proxy's clients seem to be, too.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::topics::metadata_of;
use test_support::raw_kafka::{self, frame_of};
use test_support::{assert_contains, scratch, secret_file};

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
