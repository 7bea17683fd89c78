//! The fixture of a killed gateway with presence, quotas, and an archive with its objects.
//!
//! Each kind of state is there twice: in a checkpoint, and in the log behind it.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Client, Hello};
use test_support::{presence, tools};

use super::archive::{notes, save_notes};

const ROUNDS: [&str; 2] = ["checkpoint", "log"];

/// The archive's path leads through the working folder, so the fixture can be unpacked anywhere.
const CONFIG: &str = "[site]\nname = 'north'\n[topics]\n'retention.ms' = -1\n\
    [mqtt]\npresence_topic = 'presence/{client}'\npresence_delay_s = 0\n\
    [[route]]\nfilter = 'reading'\ntopic = 'readings'\n\
    [[uplink]]\nname = 'usb'\nfolder = '/proc/self/cwd/usb'\ntopics = ['readings']\n";

fn start(folder: &Path) -> Gateway {
    let setup = Setup::on(&folder.join("data"))
        .local_anonymous()
        .config(CONFIG);
    setup
        .under(&["env", "-C", folder.to_str().unwrap()])
        .start()
}

/// Runs a command that needs the configuration and no gateway.
fn run(folder: &Path, line: &str) -> String {
    let line = format!("{line} --config edge-broker.toml --data data");
    tools::stdout_of(program().args(line.split(' ')).current_dir(folder))
}

fn archived(folder: &Path) -> Vec<Value> {
    let lines = run(folder, "export readings --archive usb");
    let value = |line| serde_json::from_str::<Value>(line).unwrap()["value"].take();
    lines.lines().map(value).collect()
}

pub fn write(folder: &Path) {
    fs::write(folder.join("edge-broker.toml"), CONFIG).unwrap();
    run(folder, "uplink init usb");
    let mut passwords = json!({});
    let mut live = |round: &str| {
        let gateway = start(folder);
        passwords[round] = gateway.add_user(round, "--publish #").into();
        gateway.command(&format!(
            "user set {round} --connections 1 --messages-per-s 50"
        ));
        let mut device = gateway.connect(&Hello::v3(round));
        device.publish_acked("reading", round.as_bytes());
        device.leave();
        presence::await_state(&gateway, round, "disconnect");
        gateway.command("uplink flush usb");
        gateway
    };
    live(ROUNDS[0]).stop();
    let gateway = live(ROUNDS[1]);
    let mut online = gateway.connect(&Hello::v3("online"));
    presence::await_state(&gateway, "online", "online");
    online.publish_acked("reading", b"waiting");
    let presence = presence::retained(&gateway);
    gateway.kill9();
    save_notes(
        folder,
        &json!({ "passwords": passwords, "presence": presence }),
    );
}

pub fn check(folder: &Path) {
    let notes = notes(folder);
    assert_eq!(archived(folder), ROUNDS);
    let gateway = start(folder);
    assert_eq!(json!(presence::retained(&gateway)), notes["presence"]);
    for round in ROUNDS {
        let password = notes["passwords"][round].as_str().unwrap();
        let _first = gateway.connect(&Hello::v5(round).login(round, password));
        presence::await_state(&gateway, round, "online");
        let second = Hello::v5("second").login(round, password);
        assert_eq!(Client::connack_code(gateway.mqtt(), &second), 0x97);
    }
    gateway.command("uplink flush usb");
    assert_eq!(archived(folder), ["checkpoint", "log", "waiting"]);
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
}
