//! The commands and settings that the program suggests, followed at a gateway that is in use.

use std::fs;

use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, ask_on, certificate_lines, make_certificates};
use test_support::mqtt::{Hello, SOON};
use test_support::page::Tab;
use test_support::{assert_contains, assert_contains_all, scratch};

/// Runs the command that a hint ends with.
fn follow(gateway: &Gateway, hint: &str) -> String {
    gateway.command(hint.rsplit_once("edge-broker ").expect(hint).1)
}

#[test]
fn the_advice_of_the_dashboard_only_adds_a_right() {
    let gateway = Gateway::fresh();
    for (user, rights) in [("esp", ""), ("pico", "--publish home/# --subscribe set/#")] {
        let password = gateway.add_user(user, rights);
        let login = json!({ "user": user, "password": password });
        let (_, refusal) = Tab::at(gateway.http()).ask("login", &login);
        let said = follow(&gateway, refusal["fix"][0].as_str().unwrap());
        assert!(!said.contains("replaced"), "{said}");
        Tab::at(gateway.http())
            .log_in(&login)
            .ok("view/users", &json!({}));
        let mut sensor = gateway.connect(&Hello::v3(user).login(user, &password));
        sensor.publish_acked("home/temp", b"21");
        assert_eq!(sensor.subscribe(&[("set/#", 1)]), [1]);
    }
}

#[test]
fn a_change_of_rights_says_what_it_takes_away() {
    let gateway = Gateway::fresh();
    let password = gateway.add_user("esp", "");
    let said = gateway.command("user set esp --subscribe $admin/view");
    assert_contains(&said, "which were: every topic");
    follow(&gateway, &said);
    let mut sensor = gateway.connect(&Hello::v3("esp").login("esp", &password));
    sensor.publish_acked("home/temp", b"21");
    assert_contains(
        &gateway.command("group set default --publish a"),
        "which were: every topic",
    );
    assert_contains(
        &gateway.command("group set default --publish b"),
        "which were: publish a",
    );
}

#[test]
fn the_first_user_is_told_that_everybody_still_gets_in() {
    let gateway = Setup::fresh().args(&["--allow-anonymous"]).start();
    assert_contains_all(
        &gateway.command("user add esp"),
        &["anywhere", "--allow-anonymous"],
    );
}

/// The MQTT listeners of a configuration, each as its address and one more value.
fn listeners(text: &str, key: &str) -> Value {
    let folder = scratch();
    let file = folder.path().join("plant.toml");
    fs::write(&file, text).unwrap();
    let check = [
        "check-config",
        file.to_str().unwrap(),
        "--effective",
        "--json",
    ];
    let all: Value = serde_json::from_str(&ask_on(folder.path(), &check)).unwrap();
    let list = all["mqtt"]["listener"].as_array().unwrap().iter();
    list.map(|it| json!([it["address"], it[key]])).collect()
}

#[test]
fn the_lines_of_certificate_keep_the_listener_that_is_open() {
    let file = "[[mqtt.listener]]\naddress = ':0'\nallow_anonymous = 'yes'\n";
    let by_flags = Setup::fresh()
        .listeners("")
        .args(&["--mqtt", ":0", "--allow-anonymous"]);
    for (setup, file) in [(Setup::fresh().listeners(file), file), (by_flags, "")] {
        let gateway = setup.start();
        let text = file.to_owned() + &gateway.command("certificate");
        assert_eq!(
            listeners(&text, "allow_anonymous"),
            json!([[":0", "yes"], [":8883", "auto"]])
        );
        assert_eq!(text.contains("without --mqtt"), file.is_empty());
        let text = text + &gateway.command("certificate client esp");
        assert_eq!(listeners(&text, "client_certificate")[1][1], "optional");
    }
}

#[test]
fn a_flag_that_turns_off_a_listener_says_so() {
    let folder = scratch();
    make_certificates(folder.path(), &[]);
    let file = "[[mqtt.listener]]\n[[mqtt.listener]]\naddress = ':8883'\n".to_owned();
    let file = file + &certificate_lines(folder.path());
    let gateway = Setup::on(folder.path()).config(&file).start();
    let warning = "--mqtt turns off the TLS listener :8883";
    gateway.wait_for_line(warning, SOON);
    assert_contains(&gateway.command("reload"), warning);
}

#[test]
fn the_port_that_is_suggested_for_a_busy_one_is_open_to_the_same_machines() {
    let taken = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let setup = Setup::fresh().listeners(&format!("[[mqtt.listener]]\naddress = ':{port}'"));
    let said = setup.try_start().err().unwrap().said.concat();
    assert_contains(&said, &format!("--mqtt :{}", port + 1));
}

#[test]
fn a_refused_start_names_the_flag_that_goes_back() {
    let folder = scratch();
    fs::write(folder.path().join("last-good.toml"), "site.name = 'good'").unwrap();
    let setup = Setup::on(folder.path()).config("site.nmae = 'bad'");
    assert_contains(
        &setup.try_start().err().unwrap().said.concat(),
        "--last-good",
    );
    assert_eq!(
        setup.args(&["--last-good"]).start().status()["site"],
        "good"
    );
}
