//! JSON fields and metrics of a gateway with uplinks of both kinds, a rule and commands, and the
//! answers of the commands that reload it, compare it with central, and carry its data elsewhere.

use std::fs;
use std::path::Path;

use super::Facts;
use super::answers::{add_json, add_status, ask};
use test_support::commands::command;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::gateways::{AGREED, raises};
use test_support::{scratch, wait_until};

const RULE: &str = "[[rule]]\nname = 'changes'\nfrom = 'mqtt'\nto = 'changes'\n\
                    deadband = { payload.temp = 0.5 }\nwhere = 'hour(timestamp) >= 0'\n";

pub fn observe() -> Facts {
    let (mut facts, folder) = (Facts::new(), scratch());
    let (central, cloud) = (Gateway::fresh(), Gateway::fresh());
    let (data, file) = (folder.path().join("data"), folder.path().join("gw.toml"));
    let lasting = format!(
        "[site]\nname = 'north'\n[central]\nbootstrap = ['{}']\nlinger_ms = 0\n\
         drain_jitter_s = 0\n[central.commands]\nallow = ['dev/+/set']\n",
        central.kafka_address()
    );
    let uplink = format!(
        "[[uplink]]\nname = 'cloud'\nmqtt = 'mqtt://{}'\n",
        cloud.mqtt()
    );
    fs::write(&file, format!("{lasting}{uplink}{RULE}")).unwrap();
    let doors = ["--mqtt", "--kafka", "--admin"].map(|flag| [flag, "127.0.0.1:0"]);
    let gateway = Setup::on(&data).file(&file).args(doors.as_flattened());
    let gateway = gateway.start();

    add_work(&mut facts, &gateway, &central);
    let config = format!("--config {}", file.display());
    for line in ["central check:", "fleet:", "doctor:"] {
        run(&mut facts, &data, &format!("{line} {config}"));
    }
    cloud.kill9();
    gateway.command("publish plant/oven 1");
    raises(&gateway, "central.unreachable");
    add_status(&mut facts, &gateway);
    ask(&mut facts, &gateway, "uplink list:");

    fs::write(&file, &lasting).unwrap();
    for line in [
        "reload: --dry-run",
        "reload: --try 5m",
        "reload: --keep",
        "uplink forget: cloud --yes",
        "rule forget: changes",
    ] {
        ask(&mut facts, &gateway, line);
    }
    gateway.expect_counted("unsubscribed", 2);
    ask(&mut facts, &gateway, "ledger:");
    add_copies(&mut facts, &gateway, folder.path(), &config);
    facts
}

/// Runs a line as [`ask`] does, for a command whose exit code depends on the machine.
fn run(facts: &mut Facts, data: &Path, line: &str) {
    let (name, rest) = line.split_once(':').unwrap();
    let words = name.split(' ').chain(rest.split_whitespace());
    let out = command_on(data, &Vec::from_iter(words.chain(["--json"])));
    assert!(!out.stdout.is_empty(), "{line}: {out:?}");
    add_json(facts, name, &out.stdout);
}

/// A command and a message pass, and the gateway reports itself to central.
fn add_work(facts: &mut Facts, gateway: &Gateway, central: &Gateway) {
    let has = |topic: &str, count: usize| {
        wait_until(topic, AGREED, || {
            central.log_now(topic).is_some_and(|log| log.len() >= count)
        });
    };
    has("north.commands", 0);
    for topic in ["dev/press/set", "not/allowed"] {
        let batch = command(topic, "stop", 0, &[]);
        central.kafka().produce("north.commands", &batch).unwrap();
    }
    gateway.command(r#"publish plant/oven {"temp":20}"#);
    has("replies", 2);
    has("changes", 1);
    has("edge-status", 1);
    for receipt in central.values("replies") {
        add_json(facts, "a receipt", receipt.as_bytes());
    }
    let report = central.values("edge-status").remove(0);
    add_json(facts, "a report", report.as_bytes());
    wait_until("both uplinks have everything", AGREED, || {
        let uplinks = gateway.json("uplink list");
        uplinks[0]["waiting"] == 0 && uplinks[1]["waiting"] == 0
    });
    add_status(facts, gateway);
    for line in ["uplink list:", "rule list:", "rule try: changes"] {
        ask(facts, gateway, line);
    }
    ask(facts, gateway, "verify: --uplink central");
}

fn add_copies(facts: &mut Facts, gateway: &Gateway, folder: &Path, config: &str) {
    let (lines, backup) = (folder.join("mqtt.jsonl"), folder.join("gw.ebk"));
    let exported = gateway.command("export mqtt");
    add_json(facts, "export", exported.as_bytes());
    fs::write(&lines, exported).unwrap();
    let (lines, backup) = (lines.display(), backup.display());
    ask(facts, gateway, &format!("import messages: {lines}"));
    ask(facts, gateway, &format!("backup: {backup}"));
    ask(facts, gateway, &format!("backup --check: {backup}"));
    add_status(facts, gateway);
    let restored = folder.join("restored");
    run(facts, &restored, &format!("restore: {backup}"));
    run(facts, &restored, &format!("verify --adopt: {config}"));
}
