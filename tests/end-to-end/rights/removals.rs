//! Taking something away never gives more, and counts when the command ends.

use std::path::Path;

use super::*;
use test_support::gateway::{Setup, ask_on, certificate_lines, command_on, make_certificates};
use test_support::scratch;
use test_support::tunnel::Way;

/// A gateway whose second listener takes the certificate of `press-7`, and a tunnel with it.
fn with_certificates(dir: &Path) -> (Gateway, std::net::SocketAddr) {
    let tls = dir.join("tls");
    if !tls.exists() {
        make_certificates(dir, &["press-7"]);
        assert!(
            command_on(dir, &["certificate", "client", "press-7"])
                .status
                .success()
        );
    }
    let listener = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let files = certificate_lines(dir) + &format!("client_ca_file = {:?}", tls.join("ca.crt"));
    let gateway = Setup::on(dir)
        .listeners(&[listener, listener, &files].concat())
        .start();
    let way = Way::to(gateway.listener("mqtts", 0));
    (gateway, way.tls(&tls, Some("press-7")).open())
}

#[test]
fn a_removed_user_with_a_certificate_is_sent_away_and_stays_out() {
    let dir = scratch();
    let (gateway, tunnel) = with_certificates(dir.path());
    let add = "user add press-7 --no-password --publish dev/%u/#";
    gateway.command(add);
    let mut client = Client::connect(tunnel, &Hello::v5("c"));
    assert!(!publishes(&mut client, "valve/7/set"));
    gateway.command("user remove press-7");
    assert!(!publishes(&mut client, "dev/press-7/a"));
    client.until_closed(SOON).unwrap();
    gateway.kill9();

    let (gateway, tunnel) = with_certificates(dir.path());
    let code = Client::connack_code(tunnel, &Hello::v5("c"));
    assert_eq!(code, 0x86);
    assert!(gateway.command("user list").starts_with("no users yet"));
    gateway.refusal(&["user", "set", "press-7", "--unlock"]);
}

#[test]
fn the_certificates_of_a_removed_user_stay_dead_when_a_successor_gets_the_name() {
    let dir = scratch();
    let tls = dir.path().join("tls");
    let (mut gateway, _) = with_certificates(dir.path());
    let (add, certify) = (
        "user add press-7 --no-password",
        "certificate client press-7",
    );
    gateway.command(add);
    let mut stolen = Vec::new();
    for is_stopped in [false, true] {
        let device = scratch();
        for file in ["ca.crt", "press-7.crt", "press-7.key"] {
            std::fs::copy(tls.join(file), device.path().join(file)).unwrap();
        }
        stolen.push(device);
        gateway.command("user remove press-7");
        if is_stopped {
            gateway.stop();
            ask_on(dir.path(), &Vec::from_iter(certify.split(' ')));
            gateway = with_certificates(dir.path()).0;
            gateway.command(add);
        } else {
            gateway.command(add);
            gateway.command(certify);
        }
        let code = |folder: &Path| {
            let way = Way::to(gateway.listener("mqtts", 0));
            Client::connack_code(way.tls(folder, Some("press-7")).open(), &Hello::v5("c"))
        };
        let key = |folder: &Path| std::fs::read(folder.join("press-7.key")).unwrap();
        for device in &stolen {
            assert_eq!(code(device.path()), 0x86);
            assert_ne!(key(device.path()), key(&tls));
        }
        gateway.wait_for_line("made before a user of this name was removed", SOON);
        assert_eq!(code(&tls), 0);

        // A renewal is no removal.
        let before = key(&tls);
        gateway.command(certify);
        assert_eq!((code(&tls), key(&tls)), (0, before));
    }
}

/// Without any user, a client may give a name and count as one without.
#[test]
fn the_last_user_does_not_come_back_as_a_client_without_a_name() {
    let gateway = Gateway::fresh();
    let anna = User::add(&gateway, "anna", "--subscribe public/#");
    gateway.command("user remove anna");
    assert_eq!(Client::connack_code(gateway.mqtt(), &anna.hello("c")), 0x86);
}

#[test]
fn a_removed_user_does_not_uncover_its_namesake_in_the_password_file() {
    let dir = scratch();
    let file = dir.path().join("passwords");
    let stored = door::passwords::Stored::drawn("older", [1; 16]).unwrap();
    std::fs::write(
        &file,
        format!("anna:{}\n", serde_json::json!(stored).as_str().unwrap()),
    )
    .unwrap();
    let config = format!("[mqtt]\npassword_file = {file:?}");
    let gateway = Setup::on(dir.path()).config(&config).start();
    let older = Hello::v5("c").login("anna", "older");
    assert_eq!(Client::connack_code(gateway.mqtt(), &older), 0);
    User::add(&gateway, "anna", "--subscribe public/#");
    gateway.command("user remove anna");
    assert_eq!(Client::connack_code(gateway.mqtt(), &older), 0x86);
}

#[test]
fn the_clients_of_a_removed_group_do_not_fall_back_on_wider_rights() {
    for group in ["default", "anonymous"] {
        let gateway = Gateway::fresh();
        gateway.command(&format!("group set {group} --publish public/#"));
        let said = gateway.command(&format!("group remove {group}"));
        let mut client = gateway.connect(&Hello::v5("c"));
        assert!(!publishes(&mut client, "valve/7/set") && !publishes(&mut client, "public/a"));
        gateway.command(said.split_once("edge-broker ").unwrap().1);
        assert!(publishes(&mut client, "valve/7/set"), "{said}");
    }
}

#[test]
fn the_denials_of_a_removed_group_stay_until_they_are_lifted() {
    let gateway = Gateway::fresh();
    gateway.command("group set guests --publish lobby/# --deny plant/+/recipe");
    let anna = User::add(&gateway, "anna", "--group guests --publish plant/#");
    let said = gateway.command("group remove guests");
    let mut client = anna.mqtt(&gateway, "c");
    assert!(!publishes(&mut client, "plant/1/recipe") && !publishes(&mut client, "lobby/a"));
    for command in said.split("edge-broker ").skip(1) {
        gateway.command(&command.replace("&&", ""));
    }
    assert!(publishes(&mut client, "plant/1/recipe"));
    assert!(gateway.command("group list").starts_with("no groups yet"));
}

#[test]
fn a_user_that_is_narrowed_keeps_the_denials_of_the_default_group() {
    let gateway = Gateway::fresh();
    gateway.command("group set default --publish # --deny plant/+/recipe");
    let anna = User::add(&gateway, "anna", "");
    gateway.command("user set anna --publish plant/#");
    let mut client = anna.mqtt(&gateway, "c");
    assert!(publishes(&mut client, "plant/1/temp") && !publishes(&mut client, "plant/1/recipe"));
}

#[test]
fn a_change_counts_for_the_very_next_message() {
    let gateway = Setup::fresh().local_anonymous().start();
    let anna = User::add(&gateway, "anna", "--publish # --subscribe #");
    let mut client = anna.mqtt(&gateway, "c");
    client.subscribe(&[("in/#", 1)]);
    let mut sender = gateway.connect(&Hello::v5("sender"));
    for denied in ["a", "b", "c"] {
        gateway.command(&format!("user set anna --deny +/{denied}"));
        assert!(!publishes(&mut client, &format!("out/{denied}")));
        sender.publish_acked(&format!("in/{denied}"), b"x");
        sender.publish_acked("in/other", b"x");
        assert_eq!(client.receive().0, "in/other");
    }
}
