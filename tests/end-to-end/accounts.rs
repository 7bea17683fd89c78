//! Users, groups and rights: the commands, and what they mean for clients.

use std::fs;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Client, Hello, SOON, publish};
use test_support::{assert_contains, assert_contains_all, scratch, secret_file};

/// The password in what `user add` and `user password` print: a line of its own.
fn password(said: &str) -> String {
    let is_password = |line: &&str| line.len() == 26 && !line.contains(' ');
    said.lines().find(is_password).expect(said).to_owned()
}

#[test]
fn users_are_added_listed_changed_and_removed() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let rights = ["--publish", "dev/%u/#", "--subscribe", "dev/%u/set"];
    let said = gateway.ask(&[&["user", "add", "press-7"], &rights[..]].concat());
    let port = gateway.mqtt().port();
    let line = format!(
        "mosquitto_pub -p {port} -u press-7 -P {} -q 1 -t dev/press-7/test -m hello",
        password(&said)
    );
    assert_contains(&said, &line);
    let again = gateway.refusal(&["user", "add", "press-7"]);
    assert_contains(&again, "edge-broker user password press-7");

    let new = gateway.json("user password press-7");
    assert_ne!(new["password"], password(&said));
    gateway.ask(&["user", "set", "press-7", "--publish", "", "--lock"]);
    gateway.stop();

    let gateway = Gateway::start(dir.path());
    let list = gateway.ask(&["user", "list"]);
    assert_contains(&list, "press-7   locked    subscribe dev/%u/set\n");
    let unknown = gateway.refusal(&["user", "remove", "press-8"]);
    assert_contains(&unknown, "did you mean press-7?");
    gateway.ask(&["user", "remove", "press-7"]);
    assert!(gateway.ask(&["user", "list"]).starts_with("no users yet"));
}

#[test]
fn a_chosen_password_comes_from_a_file_that_others_cannot_read() {
    use std::os::unix::fs::PermissionsExt;
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let file = dir.path().join("password");
    fs::write(&file, "correct horse\n").unwrap();
    let file_name = file.to_str().unwrap();
    let add = ["user", "add", "anna", "--password-file", file_name];
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(gateway.refusal(&add).contains("chmod 600"));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let said = gateway.ask(&add);
    assert!(
        !said.contains("horse") && said.contains("-u anna -P PASSWORD"),
        "{said}"
    );
    // Hashes can be tried out, so they are shown to nobody.
    let hidden = gateway.refusal(&["tail", "_users", "-e"]);
    assert_contains(&hidden, "shown to nobody");
}

#[test]
fn groups_have_rules_for_their_users() {
    let gateway = Gateway::fresh();
    let unknown = gateway.refusal(&["user", "add", "anna", "--group", "operators"]);
    assert_contains(&unknown, "edge-broker group set operators");
    gateway.command("group set operators --publish # --subscribe # --deny plant/+/recipe");
    gateway.command("user add anna --group operators --no-password");
    let list = gateway.ask(&["group", "list"]);
    let rights = "publish #; subscribe #; not publish plant/+/recipe; not subscribe plant/+/recipe";
    assert_contains(&list, &format!("operators   anna      {rights}\n"));
    let wrong = gateway.refusal(&["group", "set", "operators", "--publish", "a/#/b"]);
    assert_contains(&wrong, "# must be the whole last level");
    let removed = gateway.ask(&["group", "remove", "operators"]);
    assert_contains(&removed, "without its rights are now anna");
}

#[test]
fn a_file_of_mosquitto_with_a_mistake_is_an_alarm() {
    let dir = scratch();
    let file = dir.path().join("acl");
    fs::write(&file, "topic raed a\n").unwrap();
    let config = format!("[mqtt]\nacl_file = {file:?}");
    let gateway = Setup::on(dir.path()).config(&config).start();
    let alarms = gateway.status()["alarms"].to_string();
    assert_contains_all(&alarms, &["accounts.file", ":1: "]);
}

/// Nobody comes in without a name.
fn closed_to_strangers() -> Gateway {
    let config = "[[mqtt.listener]]\nallow_anonymous = \"no\"";
    Setup::fresh().config(config).start()
}

/// Adds a user and gives back its password.
fn add(gateway: &Gateway, name: &str, rights: &str) -> String {
    password(&gateway.command(&format!("user add {name} {rights}")))
}

#[test]
fn clients_log_in_by_name_and_password() {
    let gateway = closed_to_strangers();
    let password = add(&gateway, "press-7", "");
    let code = |hello: Hello| Client::connack_code(gateway.mqtt(), &hello);
    let both = || [Hello::v3("c"), Hello::v5("c")];
    let codes = |user: &str, password: &str| both().map(|hello| code(hello.login(user, password)));
    assert_eq!(codes("press-7", &password), [0, 0]);
    assert_eq!(codes("press-7", "wrong"), [4, 0x86]);
    assert_eq!(codes("press-8", &password), [4, 0x86]);
    assert_eq!(both().map(code), [5, 0x87]);
    for words in [
        "(user press-8) from",
        "there is no user of this name: see edge-broker user add",
        "the password is wrong: see edge-broker user password",
    ] {
        gateway.wait_for_line(words, SOON);
    }
}

#[test]
fn status_counts_refused_logins_and_says_why() {
    let gateway = Gateway::fresh();
    let password = add(&gateway, "press-7", "--publish a");
    let hello = |user: &str, password: &str| Hello::v5("c").login(user, password);
    Client::connack_code(gateway.mqtt(), &hello("press-7", "wrong"));
    let shown = gateway.command("status");
    let parts = [
        "   1 connection refused",
        "\ndenied    1 × wrong password\n",
    ];
    assert_contains_all(&shown, &parts);

    Client::connack_code(gateway.mqtt(), &hello("press-8", &password));
    let mut client = gateway.connect(&hello("press-7", &password));
    let id = client.publish("b", b"x", 1, false);
    assert_eq!(client.puback(), (id, 0x87));
    let shown = gateway.command("status");
    let parts = [
        "2 connections, 1 message refused",
        "1 × unknown user",
        "1 × not permitted",
    ];
    assert_contains_all(&shown, &parts);
    assert!(!shown.contains("limits"), "{shown}");

    let unknown_version = Hello::in_version(6, "c").packet();
    let mut stranger = Client::raw(gateway.mqtt());
    stranger.send(&unknown_version);
    stranger.until_closed(SOON).unwrap();
    let metric = "edge_mqtt_connections_refused_total 3\n";
    assert_contains(&gateway.get("/metrics").1, metric);
}

#[test]
fn a_client_is_told_what_it_may_not_do() {
    let gateway = closed_to_strangers();
    let rights = "--publish dev/%u/# --subscribe dev/%u/# --deny-subscribe dev/+/x";
    let password = add(&gateway, "press-7", rights);
    let old = || Hello::v3("old").login("press-7", &password);
    let new = |id| Hello::v5(id).login("press-7", &password);

    let mut client = gateway.connect(&new("new"));
    let filters = [
        ("dev/press-7/#", 1),
        ("dev/#", 1),
        ("dev/press-7/x", 1),
        ("#", 0),
    ];
    assert_eq!(client.subscribe(&filters), [1, 0x80, 0x80, 0x80]);
    for (topic, expected) in [
        ("dev/press-7/a", 0),
        ("dev/press-8/a", 0x87),
        ("$SYS/a", 0x87),
    ] {
        let id = client.publish(topic, b"1", 1, false);
        assert_eq!(client.puback(), (id, expected), "{topic}");
    }
    // A wider subscription leaves out the topics that it may not read, also retained messages.
    client.retain_acked("dev/press-7/x", b"1");
    client.retain_acked("dev/press-7/b", b"1");
    assert_eq!(
        [client.receive().0, client.receive().0],
        ["dev/press-7/a", "dev/press-7/b"]
    );
    let mut late = gateway.subscriber(&new("late"), "dev/press-7/#", 1);
    assert_eq!(late.receive().0, "dev/press-7/b");

    let mut client = gateway.connect(&old());
    client.send(&publish(4, "dev/press-8/a", b"1", 0, false, 0));
    client.until_closed(SOON).unwrap();
    for (topic, code) in [("dev/press-8/state", 5), ("dev/press-7/state", 0)] {
        let hello = old().will(topic, "gone", 1, true);
        assert_eq!(Client::connack_code(gateway.mqtt(), &hello), code);
    }
}

#[test]
fn setting_the_same_password_again_disconnects_nobody() {
    let dir = scratch();
    let gateway = closed_to_strangers();
    let file = secret_file(&dir.path().join("password"), "correct horse");
    let from_file = format!("--password-file {}", file.display());
    let connect =
        |user: &str, password: &str| gateway.connect(&Hello::v5(user).login(user, password));
    gateway.command(&format!("user add anna {from_file}"));
    let mut anna = connect("anna", "correct horse");
    gateway.command(&format!("user password anna {from_file}"));

    let generated = add(&gateway, "press-7", "");
    let mut press = connect("press-7", &generated);
    secret_file(&file, &generated);
    gateway.command(&format!("user password press-7 {from_file}"));

    // A real change comes last, so the others are in effect once its client is disconnected.
    let mut bert = connect("bert", &add(&gateway, "bert", ""));
    gateway.command(&format!("user password bert {from_file}"));
    bert.until_closed(SOON).unwrap();
    anna.publish_acked("a", b"1");
    press.publish_acked("a", b"2");
    connect("anna", "correct horse");
    connect("bert", &generated);
}

#[test]
fn a_change_reaches_a_quiet_client_within_five_seconds() {
    let mut waited = Duration::ZERO;
    let mut closed = |mut client: Client| {
        let begun = std::time::Instant::now();
        client.until_closed(SOON).unwrap();
        waited += begun.elapsed();
    };
    let gateway = closed_to_strangers();
    let password = add(&gateway, "press-7", "");
    let watcher_password = add(&gateway, "watcher", "");
    let watcher = Hello::v3("watcher").login("watcher", &watcher_password);
    let mut watcher = gateway.subscriber(&watcher, "state/#", 1);
    let connect = |id: &str, password: &str| {
        let hello = Hello::v3(id).login("press-7", password);
        let hello = hello.will(&format!("state/{id}"), "gone", 1, false);
        gateway.connect(&hello)
    };
    let client = connect("a", &password);
    let again = gateway.ask(&["user", "password", "press-7"]);
    closed(client);
    assert_eq!(watcher.receive().0, "state/a");
    let client = connect("b", &self::password(&again));
    gateway.ask(&["user", "set", "press-7", "--lock"]);
    closed(client);
    gateway.ask(&["user", "set", "press-7", "--unlock"]);
    let client = connect("c", &self::password(&again));
    gateway.ask(&["user", "remove", "press-7"]);
    closed(client);
    assert!(waited.as_secs() < 3 * 5, "three changes took {waited:?}");
    // The will of a user that is locked or gone is worth nothing: this is the next message.
    watcher.publish_acked("state/watcher", b"here");
    assert_eq!(watcher.receive().0, "state/watcher");
}

#[test]
fn line_ends_are_no_part_of_a_password_and_other_invisible_characters_get_a_warning() {
    let dir = scratch();
    let gateway = closed_to_strangers();
    add(&gateway, "anna", "");
    for (text, password, warning) in [
        ("one horse\n\n", "one horse", ""),
        ("two horses\r\n\r\n", "two horses", ""),
        ("red horse \n", "red horse ", "ends with a space"),
        ("old\u{a0}horse", "old\u{a0}horse", "U+00A0"),
        ("anna\nbig horse\n", "anna\nbig horse", "more than one line"),
    ] {
        let file = secret_file(&dir.path().join("password"), text);
        let file = file.to_str().unwrap();
        let changed = gateway.run(&["user", "password", "anna", "--password-file", file]);
        gateway.connect(&Hello::v5("anna").login("anna", password));

        let config = dir.path().join("gateway.toml");
        let uplink = "[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://localhost:1'\nuser = 'anna'";
        fs::write(&config, format!("{uplink}\npassword_file = '{file}'")).unwrap();
        let checked = program().arg("check-config").arg(config).output().unwrap();
        for out in [changed, checked] {
            assert!(out.status.success(), "{out:?}");
            let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
            assert_eq!(
                said.contains("used like that"),
                !warning.is_empty(),
                "{said}"
            );
            assert!(said.contains(warning) && !said.contains("horse"), "{said}");
        }
    }
}
