//! Variables, flags that every command takes, and the commands that the others stand on.

use std::fs;
use std::path::Path;
use std::process::Output;

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::gateway::{Setup, program};
use test_support::mqtt::SOON;
use test_support::{assert_contains, assert_contains_all, reserved_address, scratch};

/// Runs a line of arguments with these variables, whose names lack their common beginning.
fn run(line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = program();
    for (name, value) in variables {
        command.env(format!("EDGE_BROKER_{name}"), value);
    }
    command.args(line.split(' ')).output().unwrap()
}

/// The standard output and the standard error of a command that ended with this code.
#[track_caller]
fn ended(out: Output, code: i32) -> (String, String) {
    assert_eq!(out.status.code(), Some(code), "{out:?}");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(out.stdout), text(out.stderr))
}

#[track_caller]
fn json_of(out: Output) -> Value {
    serde_json::from_str(&ended(out, 0).0).unwrap()
}

/// Writes a configuration file, and gives its path.
fn file_in(folder: &Path, text: &str) -> String {
    let file = folder.join("gateway.toml");
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn a_gateway_runs_by_its_variables_also_after_a_reload() {
    let gateway = Setup::fresh()
        .config("[site]\nname = \"of-file\"\n[log]\nlevel = \"warn\"")
        .env("EDGE_BROKER_SITE__NAME", "of-variable")
        .env("EDGE_BROKER_LOG__LEVEL", "info")
        .env("EDGE_BROKER_ROUTE__TOPIC", "plant")
        .env("EDGE_BROKER_MQTT__LISTENER__ADDRESS", "192.0.2.1:1")
        .env("EDGE_BROKER_PORT", "tcp://10.0.0.7:1883")
        .env("EDGE_BROKER_TOPICS_PARTITIONS", "2")
        .start();
    assert_eq!(gateway.status()["site"], "of-variable");
    assert_eq!(gateway.json("publish a/b 1")["topic"], "plant");
    gateway.wait_for_line("did you mean EDGE_BROKER_TOPICS__PARTITIONS?", SOON);
    // With the level of the file, this would not be logged.
    gateway.signal(Signal::HUP);
    gateway.wait_for_line("configuration re", SOON);
    assert_eq!(gateway.json("publish a/b 2")["topic"], "plant");
    assert_eq!(gateway.status()["alarms"], json!([]));

    let wrong = Setup::fresh()
        .env("EDGE_BROKER_SITE__NAEM", "a")
        .try_start();
    let wrong = wrong.err().expect("a refused start");
    assert_eq!(wrong.status.code(), Some(78));
    assert_contains(&wrong.said.concat(), "did you mean EDGE_BROKER_SITE__NAME?");
}

#[test]
fn the_effective_configuration_names_the_source_of_each_value() {
    let folder = scratch();
    let file = file_in(
        folder.path(),
        "[site]\nname = \"a\"\n[log]\nlevel = \"warn\"\n",
    );
    let line = format!("--config {file} check-config --effective --data /flag");
    let variables = [("LOG__LEVEL", "debug"), ("STORAGE__DIR", "/variable")];
    let (text, _) = ended(run(&line, &variables), 0);
    let words = Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" ");
    let lines = [
        &format!("\nname = \"a\" # from {file}:2\n"),
        "\nlevel = \"debug\" # from EDGE_BROKER_LOG__LEVEL\n",
        "\ndir = \"/flag\" # from --data\n",
    ];
    assert_contains_all(&words, &lines);
    assert_eq!(text.matches(&file).count(), 1);
    let answer = json_of(run(&format!("--json {line}"), &variables));
    assert_eq!(answer["log"]["level"], "debug");
    let variable = "EDGE_BROKER_LOG__LEVEL";
    for (key, source) in [
        (
            "site.name",
            json!({"source": "file", "file": file, "line": 2}),
        ),
        (
            "log.level",
            json!({"source": "variable", "variable": variable}),
        ),
        ("storage.dir", json!({"source": "flag", "flag": "--data"})),
        ("route[0].ack", json!({"source": "default"})),
    ] {
        assert_eq!(answer["sources"][key], source);
    }
}

#[test]
fn common_flags_stand_anywhere_and_a_wrong_file_hides_no_gateway() {
    let folder = scratch();
    let data = folder.path().join("data");
    let _gateway = Setup::on(&data).start();
    let data = data.to_str().unwrap();
    let good = format!("[storage]\ndir = \"{data}\"\n");
    let file = file_in(folder.path(), &good);
    for line in [
        format!("--json --data {data} device list"),
        format!("device --config {file} list --json"),
        format!("--config {file} --json user list"),
    ] {
        assert_eq!(ended(run(&line, &[]), 0), ("[]\n".into(), String::new()));
    }
    let variables = [("STORAGE__DIR", data)];
    assert_eq!(json_of(run("device list --json", &variables)), json!([]));
    let (_, conflict) = ended(run("--json tail mqtt --format %s", &variables), 64);
    assert_contains(&conflict, "cannot be used with '--json'");

    file_in(folder.path(), &format!("[mqtt]\nacl_file = \"open\n{good}"));
    let (out, warning) = ended(run("device list --json", &[("CONFIG", &file)]), 0);
    assert_eq!(out, "[]\n");
    assert_contains_all(&warning, &[&format!("warning: {file}:2: "), data]);
    ended(
        run(&format!("status --config {file}.missing"), &variables),
        78,
    );
}

#[test]
fn the_health_check_fails_only_for_a_gateway_that_is_gone() {
    let folder = scratch();
    let full = Setup::on(folder.path()).config("[storage]\nfree_bytes_min = \"1TiB\"");
    let gateway = full.central(&reserved_address().to_string()).start();
    test_support::wait_until("a full disk", SOON, || {
        gateway.run(&["publish", "a/b", "1"]);
        gateway.run(&["status"]).status.code() == Some(2)
    });
    let variables = [("STORAGE__DIR", folder.path().to_str().unwrap())];
    assert_eq!(ended(run("status --alive", &variables), 0).0, "alive\n");
    let wrong = [variables[0], ("NO__KEY", "1")];
    assert_eq!(json_of(run("status --alive --json", &wrong))["alive"], true);
    gateway.kill9();
    let (_, why) = ended(run("status --alive", &variables), 1);
    assert_contains(&why, "no gateway answers");
    ended(run("status --alive --config /nowhere", &[]), 1);
}

#[test]
fn long_the_health_check_gives_up_on_a_gateway_that_hangs() {
    let gateway = Setup::fresh().start();
    gateway.signal(Signal::STOP);
    let (_, why) = ended(gateway.run(&["status", "--alive"]), 1);
    assert_contains(&why, "silent for 10 s");
}

#[test]
fn the_ledger_is_narrowed_by_topic_and_time() {
    let central = reserved_address().to_string();
    let routes = "[[route]]\nfilter = \"+/#\"\ntopic = \"{1}\"";
    let gateway = Setup::fresh().config(routes).central(&central).start();
    for line in ["publish oven/a 1", "publish press/a 1", "publish press/a 2"] {
        gateway.command(line);
    }
    gateway.command("topic delete oven");
    gateway.command("topic delete press");
    gateway.expect_counted("topic_deleted", 3);
    let press = gateway.json("ledger --topic press --since 7d");
    assert_eq!(press["shed"], 2);
    assert_eq!(press["entries"].as_array().unwrap().len(), 1);
    let later = gateway.command("ledger --topic oven --since 2999-01-01");
    assert_contains(&later, "no message of oven was lost or dropped since 2999");
    let (_, warning) = ended(gateway.run(&["ledger", "--topic", "pres"]), 0);
    assert_contains(&warning, "no such topic: pres; did you mean press?");
    ended(gateway.run(&["ledger", "--since", "lately"]), 64);
}
