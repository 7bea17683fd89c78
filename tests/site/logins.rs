//! A join leaves the site's users as they are, and first names the logins that it changes.

use door::accounts::Removal;
use test_support::gateway::{Gateway, on_terminal};
use test_support::gateways::{AGREED, Network, invite, members};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::{assert_contains, assert_contains_all, scratch, secret_file, wait_until};

/// The line that `mosquitto_passwd` writes for the password `sesame`, without the name.
const SESAME: &str = "$7$101$qsJeNW/V+IgsGWF5$1/ed2k8Cy6/TYcpjziD2JEzJQbdh5ECl7aqpD5w1N7HU73\
                      x1jtTp4IKj5bDa1gl8wHr9rONuR1Q9KEwUhUTKdA==";

/// Joins as a script does, and returns the warnings and steps.
fn join(second: &Gateway, first: &Gateway, flags: &[&str]) -> String {
    let out = second.run(&[&["site", "join", &invite(first, "gw1")], flags].concat());
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stderr).unwrap()
}

fn login(user: &str, password: &str) -> Hello {
    Hello::v5("press-1").login(user, password)
}

fn may_connect(gateway: &Gateway, hello: &Hello) -> bool {
    Client::connack_code(gateway.mqtt(), hello) == 0
}

fn may_publish(gateway: &Gateway, hello: &Hello, topic: &str) -> bool {
    let mut client = gateway.connect(hello);
    let id = client.publish(topic, b"1", 1, false);
    client.reason_of(id, SOON).unwrap() < 0x80
}

#[test]
fn the_users_of_the_site_keep_their_rights_and_quotas() {
    let network = Network::new();
    let [first, second] = network.singles("");
    let sensor = login("sensor", &first.add_user("sensor", ""));
    first.command("group set gone --publish gone/#");
    let anna = login(
        "anna",
        &first.add_user("anna", "--group gone --publish anna/#"),
    );
    first.command("group remove gone");
    first.command("device add valve");
    let users = first.json("user list");

    let replaced = login("sensor", &second.add_user("sensor", "--connections 1"));
    for command in [
        "group set default --publish hall/# --messages-per-s 1",
        "group set anonymous --subscribe public/#",
        "group set presses --client-id press-* --deny plant/#",
        "group set gone --publish #",
        "group set lab --publish lab/#",
        "device add valve",
        "user add meter",
    ] {
        second.command(command);
    }
    let scale = login("scale", &second.add_user("scale", "--group lab"));
    let said = join(&second, &first, &[]);

    for gateway in [&first, &second] {
        wait_until("the new user", AGREED, || may_connect(gateway, &scale));
        assert!(may_publish(gateway, &sensor, "plant/temp"));
        // The rights that the joining gateway gave to `anonymous` do not open the site.
        assert!(!may_connect(gateway, &Hello::v5("script")));
        assert!(!may_publish(gateway, &anna, "hall/temp"));
        assert!(may_publish(gateway, &scale, "lab/weight"));
        assert!(!may_publish(gateway, &scale, "hall/temp"));
        assert!(!may_connect(gateway, &replaced));
    }
    let mut now = first.json("user list");
    let is_old = |user: &serde_json::Value| user["name"] == "anna" || user["name"] == "sensor";
    now.as_array_mut().unwrap().retain(is_old);
    assert_eq!(now, users);
    let warnings = [
        "will stop working: user sensor, device valve\n",
        "other rights: user meter, clients without a user name, the client ids of group presses\n",
    ];
    assert_contains_all(
        said.split_once("takes this gateway in").unwrap().0,
        &warnings,
    );
}

#[test]
fn no_user_in_a_large_password_file_of_the_site_is_hidden() {
    let (network, folder) = (Network::new(), scratch());
    // The list of these users takes several messages, and `sensor` is in the last one.
    let names = (0..4000)
        .map(|it| format!("press-{it}"))
        .chain(["sensor".into()]);
    let lines = String::from_iter(names.map(|name| format!("{name}:{SESAME}\n")));
    let file = secret_file(&folder.path().join("passwords"), &lines);
    let first = network.start(1, &format!("[mqtt]\npassword_file = {file:?}"));
    let second = network.start(2, "");
    second.add_user("sensor", "");
    let scale = login("scale", &second.add_user("scale", ""));
    let said = join(&second, &first, &[]);
    wait_until("the new user", AGREED, || may_connect(&first, &scale));
    assert!(may_connect(&first, &login("sensor", "sesame")));
    assert_contains(&said, "will stop working: user sensor\n");
}

#[test]
fn a_terminal_is_asked_before_anything_changes() {
    let network = Network::new();
    let [first, second] = network.singles("");
    first.add_user("sensor", "");
    let sensor = login("sensor", &second.add_user("sensor", ""));
    second.add_user("scale", "");
    let token = invite(&first, "gw1");
    let ask = |flags: &[&str], typed| {
        let args = [&["site", "join", &token], flags].concat();
        on_terminal(&network.data(2), &args, typed)
    };
    let declined = [
        "working: user scale, user sensor\n",
        "[y/N] nothing was done",
    ];
    assert_contains_all(&ask(&["--forget"], ""), &declined);
    assert_eq!(members(&first).len(), 1);
    assert!(may_connect(&second, &sensor));
    assert_contains_all(&ask(&[], "y"), &["working: user sensor\n", "2 of 2"]);
}

#[test]
fn the_first_users_of_a_site_come_with_a_warning_and_yes_skips_the_question() {
    let network = Network::new();
    let [first, second] = network.singles("");
    let sensor = login("sensor", &second.add_user("sensor", ""));
    let args = ["site", "join", &invite(&first, "gw1"), "--yes"];
    let said = on_terminal(&network.data(2), &args, "n");
    assert_contains_all(&said, &["sends an unknown user name", "2 of 2"]);
    assert!(
        !said.contains("stop working") && !said.contains("TLS"),
        "{said}"
    );
    wait_until("the new user", AGREED, || may_connect(&first, &sensor));
}

/// The mark of a certificate that the gateway makes now. Only those with this mark can log in.
fn present_mark(gateway: &Gateway, name: &str) -> Option<Removal> {
    let made = gateway.json(&format!("certificate client {name}"));
    let file = made["cert_file"].as_str().unwrap();
    Removal::before(&base::certificates(file, "").unwrap()[0])
}

#[test]
fn a_removal_at_either_side_of_a_join_stays_final() {
    for flags in [&[][..], &["--forget"]] {
        let network = Network::new();
        let [first, second] = network.singles("");
        for (gateway, name) in [(&first, "there"), (&second, "here")] {
            gateway.command("user add both --no-password");
            gateway.command("user remove both");
            gateway.command("user add here --no-password");
            gateway.command("user add there --no-password");
            gateway.command(&format!("user remove {name}"));
        }
        let before = |name| [&first, &second].map(|it| present_mark(it, name));
        let (both, here, there) = (before("both"), before("here"), before("there"));
        let said = join(&second, &first, flags);
        // The names are stored in their order.
        wait_until("the site has the removals", AGREED, || {
            present_mark(&first, "here").is_some()
        });
        assert_eq!(present_mark(&first, "here"), here[1]);
        assert_eq!(present_mark(&first, "there"), there[0]);
        assert!(!both.contains(&present_mark(&first, "both")));
        assert_contains(&said, "ends their certificates in the site, too: here");
    }
}
