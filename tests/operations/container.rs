//! The program as it behaves in its image. `tests/run package` runs the image itself.

mod engine;
mod first_steps;
mod missing_file;
mod neighbours;

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use test_support::gateway::{Gateway, Setup, program, program_under};
use test_support::process::{Process, run};
use test_support::{assert_contains_all, eventually, scratch};

const SOON: Duration = Duration::from_secs(20);

/// The variables that the Containerfile sets.
fn variables() -> Vec<(&'static str, &'static str)> {
    let file = include_str!("../../edge-broker/package/Containerfile");
    let lines = file.lines().filter_map(|line| line.strip_prefix("ENV "));
    let words = lines.flat_map(str::split_whitespace);
    words.filter_map(|word| word.split_once('=')).collect()
}

/// The settings of the image with this file mounted.
fn effective(text: &str) -> Value {
    let folder = scratch();
    let file = folder.path().join("edge-broker.toml");
    std::fs::write(&file, text).unwrap();
    let mut check = program();
    check.args(["check-config", "--effective", "--json"]);
    let printed = run(check.arg(file).envs(variables()));
    serde_json::from_str(&printed.concat()).unwrap()
}

#[test]
fn the_doors_of_the_image_are_on_all_addresses_and_for_users_only() {
    let settings = effective("");
    for (door, address) in [("mqtt", ":1883"), ("kafka", ":9092")] {
        let listener = &settings[door]["listener"][0];
        assert_eq!(listener["address"], address, "{settings:#}");
        assert_eq!(listener["allow_anonymous"], "no");
    }
    assert_eq!(settings["admin"]["http"], ":9883");
}

#[test]
fn a_mounted_file_wins_over_the_defaults_of_the_image() {
    let settings = effective(
        "[[mqtt.listener]]\naddress = ':1884'\nallow_anonymous = 'yes'\n\
         [[mqtt.listener]]\naddress = ':1885'\n[admin]\nhttp = ''\n[storage]\ndir = '/ssd'",
    );
    let listeners = &settings["mqtt"]["listener"];
    assert_eq!(listeners[0]["address"], ":1884");
    assert_eq!(listeners[0]["allow_anonymous"], "yes");
    assert_eq!(listeners[1]["allow_anonymous"], "no");
    assert_eq!(settings["kafka"]["listener"][0]["address"], ":9092");
    assert_eq!(settings["admin"]["http"], "");
    assert_eq!(settings["storage"]["dir"], "/ssd");
}

#[test]
fn the_log_says_how_to_add_a_user_until_there_is_one() {
    let setup = Setup::fresh().env("EDGE_BROKER_IMAGE", "1");
    let gateway = setup.start();
    let said = gateway.said().join("\n");
    assert_contains_all(&said, &["none yet", " exec ", "edge-broker user add "]);
    gateway.add_user("press-7", "--publish #");
    gateway.stop();
    let said = setup.start().said().join("\n");
    assert!(!said.contains("none yet"), "{said}");
    let said = Gateway::fresh().said().join("\n");
    assert!(!said.contains(" exec "), "outside of the image: {said}");
}

#[test]
fn a_data_folder_in_memory_gets_a_warning() {
    let folder = scratch();
    let mount = format!(
        "mount -t tmpfs tmpfs {} && exec \"$@\"",
        folder.path().display()
    );
    let wrapper = ["unshare", "--mount", "sh", "-c", &mount, "sh"];
    let setup = Setup::on(folder.path()).under(&wrapper);
    let said = setup.env("EDGE_BROKER_IMAGE", "1").start().said();
    assert_contains_all(&said.join("\n"), &["is only in memory", "-v edge-broker:"]);
}

/// The kernel drops a signal for the first process, unless that has a handler for it.
#[test]
fn a_command_that_is_the_first_process_ends_on_a_signal() {
    let folder = scratch();
    let gateway = Gateway::start(folder.path());
    gateway.command("publish plant/press1/temp 71.3");
    let wrapper = ["unshare", "--pid", "--fork", "--kill-child"].map(String::from);
    let mut tail = program_under(&wrapper);
    tail.args(["tail", "mqtt", "--data"]).arg(folder.path());
    let mut unshare = Process::start(&mut tail);
    unshare.until("the message", |lines| lines.first().map(drop));
    let children = format!("/proc/{0}/task/{0}/children", unshare.pid());
    let first = std::fs::read_to_string(children).unwrap();
    let first = Pid::from_raw(first.trim().parse().unwrap()).unwrap();
    kill_process(first, Signal::TERM).unwrap();
    eventually("its end", SOON, || unshare.has_ended().then_some(()));
}
