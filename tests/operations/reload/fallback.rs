//! The ways back: from a trial, and to the last good configuration.

use test_support::gateway::{certificate_lines, make_certificates, program};
use test_support::process::Process;
use test_support::wait_until;

use super::*;

/// A configuration is the last good one as soon as it runs.
const AT_ONCE: (&str, &str) = ("EDGE_BROKER_GOOD_AFTER_MS", "0");

impl Plant {
    fn start_or_fall_back(&self) -> Gateway {
        let setup = self.setup().args(&["--last-good"]);
        setup.env(AT_ONCE.0, AT_ONCE.1).start()
    }

    fn last_good(&self) -> String {
        fs::read_to_string(self.path("data/last-good.toml")).unwrap_or_default()
    }

    fn await_last_good(&self) {
        let text = fs::read_to_string(self.file()).unwrap();
        wait_until("last-good.toml", SOON, || self.last_good() == text);
    }
}

fn rejection(gateway: &Gateway) -> String {
    let alarm = gateway.alarm("config.rejected").expect("the alarm");
    alarm["message"].as_str().unwrap().to_owned()
}

/// A trial that leaves traces in the log: a setting of a topic, and the cursor of an uplink.
fn risky() -> String {
    let uplink = format!(
        "[[uplink]]\nname = 'new'\nmqtt = 'mqtt://{}'\n",
        reserved_address()
    );
    route("a/#", "tried") + &route("#", "mqtt") + "forward = false\n" + &uplink
}

#[track_caller]
fn assert_went_back(gateway: &Gateway) {
    assert_contains(&rejection(gateway), "was on trial, and was not kept");
    assert_eq!(topic_of(gateway, "a/1"), "mqtt");
    wait_until("the end of its traces", SOON, || {
        let is_forwarded =
            gateway.json("topic describe mqtt")["settings"]["edge.forward"] == "true";
        is_forwarded && gateway.status()["uplinks"].is_null()
    });
    // Neither logrotate nor a late --keep applies the file.
    assert_eq!(
        [reload(gateway, &[]).0, reload(gateway, &["--keep"]).0],
        [78, 78]
    );
    assert_eq!(topic_of(gateway, "a/1"), "mqtt");
}

#[test]
fn a_trial_goes_back_unless_it_is_kept() {
    let plant = Plant::new();
    plant.write("");
    let gateway = plant.start_or_fall_back();
    plant.await_last_good();
    let (good, mut client) = (plant.last_good(), gateway.connect(&Hello::v3("c")));
    plant.write("[storage]\ncache_bytes = '8MiB'");
    assert_contains(
        &gateway.refusal(&["reload", "--try", "5m"]),
        "a restart ends a trial",
    );

    plant.write(&risky());
    assert_contains(&gateway.command("reload --try 5m"), "reload --keep");
    assert_eq!(topic_of(&gateway, "a/1"), "tried");
    assert_contains(&gateway.command("reload"), "on trial");
    gateway.command("reload --try 1s");
    let outcome = || config_of(&gateway)["last_reload"]["outcome"].clone();
    wait_until("the way back", SOON, || outcome() == "reverted");
    assert_went_back(&gateway);
    assert!(client.is_alive() && plant.last_good() == good);

    gateway.command("reload --try 5m");
    gateway.command("reload --keep");
    plant.await_last_good();
    gateway.kill9();
    let gateway = plant.start_or_fall_back();
    assert_eq!(topic_of(&gateway, "a/1"), "tried");
    assert_eq!(gateway.alarm("config.rejected"), None);
}

#[test]
fn a_trial_goes_back_when_the_gateway_dies_during_it() {
    let plant = Plant::new();
    let gateway = plant.start("");
    plant.write(&risky());
    gateway.command("reload --try 1h");
    plant.write(&(risky() + "# The operator was still at it."));
    gateway.kill9();
    for _ in 0..2 {
        assert_went_back(&plant.setup().start());
    }
    assert_eq!(
        topic_of(&plant.start(&route("a/#", "repaired")), "a/1"),
        "repaired"
    );
}

#[test]
fn the_last_good_file_runs_in_the_place_of_one_that_cannot() {
    let plant = Plant::new();
    let good = route("a/#", "good");
    plant.write(&good);
    let gateway = plant.start_or_fall_back();
    plant.await_last_good();
    make_certificates(&plant.path("data"), &[]);
    gateway.kill9();
    let (copy, (_taken, taken)) = (plant.last_good(), taken_port());
    let tls = certificate_lines(&plant.path("data")).replace("server.crt", "missing.crt");
    let wrong = [
        (
            format!("{DOORS}[[route]\n"),
            "gateway.toml:7: not valid TOML",
        ),
        (
            format!("{DOORS}[log]\nlevle = 1"),
            "gateway.toml:8: unknown key",
        ),
        (
            DOORS.to_owned() + &listener(taken),
            "gateway.toml:8: 127.0.0.1:",
        ),
        (DOORS.to_owned() + &tls, "missing.crt"),
        (String::new(), "gateway.toml is empty"),
    ];
    for (text, words) in wrong {
        fs::write(plant.file(), text).unwrap();
        let gateway = plant.start_or_fall_back();
        assert_contains_all(&rejection(&gateway), &["last-good.toml", words]);
        assert_eq!(topic_of(&gateway, "a/1"), "good");
        assert_eq!(config_of(&gateway)["is_current"], false);
        assert_eq!(plant.last_good(), copy);
    }
    plant.write("mistake");
    assert_eq!(
        plant.setup().try_start().err().unwrap().status.code(),
        Some(78)
    );
    let gateway = plant.start_or_fall_back();
    plant.reload(&gateway, &route("a/#", "repaired"));
    assert_eq!(gateway.alarm("config.rejected"), None);
    plant.await_last_good();
}

#[test]
fn a_mistake_gives_back_no_right_that_the_file_takes_away() {
    let plant = Plant::new();
    plant.write("");
    let gateway = plant.start_or_fall_back();
    plant.await_last_good();
    gateway.kill9();
    let acl = plant.path("acl");
    fs::write(&acl, "topic readwrite open\n").unwrap();
    plant.write(&format!("[log\n[mqtt]\nacl_file = {acl:?}"));
    let gateway = plant.start_or_fall_back();
    let mut client = gateway.connect(&Hello::v5("c"));
    let id = client.publish("secret", b"x", 1, false);
    assert_eq!(client.reason_of(id, SOON), Ok(0x87));
    client.publish_acked("open", b"x");
    gateway.kill9();
    plant.write("allow_anonymous = 'no'\n[log");
    let gateway = plant.start_or_fall_back();
    assert_eq!(Client::connack_code(gateway.mqtt(), &Hello::v5("c")), 0x87);
}

#[test]
fn the_data_folder_is_found_although_its_own_line_is_wrong() {
    let plant = Plant::new();
    fs::create_dir(plant.path("usual")).unwrap();
    let command = |words: &[&str]| {
        let mut command = program();
        command.args(words).env("EDGE_BROKER_CONFIG", plant.file());
        command
            .env("STATE_DIRECTORY", plant.path("usual"))
            .env(AT_ONCE.0, AT_ONCE.1);
        command
    };
    let start = || {
        let mut gateway = Process::merged(&mut command(&["serve", "--last-good"]));
        gateway.until("ready", |said| {
            said.iter().any(|it| it.contains("ready in")).then_some(())
        });
        gateway
    };
    let line = format!("[storage]\ndir = {:?}", plant.path("data"));
    plant.write(&line);
    let gateway = start();
    plant.await_last_good();
    drop(gateway);
    plant.write(&line.replace("dir =", "dri ="));
    let _gateway = start();
    let status = String::from_utf8(command(&["status"]).output().unwrap().stdout).unwrap();
    assert_contains_all(&status, &["config.rejected", "storage.dri"]);
    assert!(!plant.path("usual/identity").exists());
}
