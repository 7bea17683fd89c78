//! The demo passes, can fail, and leaves nothing behind when it is interrupted:
//! with one gateway and either uplink, and with a site.

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use test_support::{eventually, proved, scratch};

/// The demo in its shortest form; its folder goes below `dir`.
fn demo(dir: &Path, flags: &[&str]) -> Child {
    // Of two gateways one goes on after two seconds: each is off for a bit longer.
    let is_site = flags.contains(&"--site");
    let seconds = if is_site { "18" } else { "6" };
    Command::new(env!("CARGO_BIN_EXE_edge-broker"))
        .args(["demo", "--rate", "500", "--seed", "5eed"])
        .args(["--seconds", seconds])
        .args(flags)
        .env("TMPDIR", dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn text(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stdout);
    format!("{said}{}", String::from_utf8_lossy(&output.stderr))
}

fn assert_nothing_left(dir: &Path) {
    let first = dir.read_dir().unwrap().next();
    assert!(first.is_none(), "its folder is still there");
}

/// Runs a demo that has to pass without a loss and to clean up, and gives what it printed.
fn pass(flags: &[&str]) -> String {
    let dir = scratch();
    let output = demo(dir.path(), flags).wait_with_output().unwrap();
    let said = text(&output);
    assert!(output.status.success(), "{said}");
    assert!(said.lines().last().unwrap().contains(", lost 0,"), "{said}");
    assert_nothing_left(dir.path());
    said
}

#[test]
fn the_demo_kills_a_gateway_and_finds_every_message() {
    let said = pass(&[]);
    assert_eq!(said.matches("kill -9 pid").count(), 2, "{said}");
    let verdict = said.lines().last().unwrap();
    assert!(verdict.starts_with("PASS  acked "), "{said}");
    assert!(verdict.ends_with(", uplink 0)"), "{said}");
    proved!("demo: {verdict}");
}

#[test]
fn the_demo_with_an_mqtt_uplink_finds_every_message_at_the_upstream_broker() {
    let said = pass(&["--mqtt-uplink"]);
    assert!(said.contains("a second gateway, mqtt "), "{said}");
    let verdict = said.lines().last().unwrap();
    assert!(verdict.contains(", in upstream "), "{said}");
    proved!("demo --mqtt-uplink: {verdict}");
}

#[test]
fn the_demo_with_a_site_kills_both_gateways_and_finds_every_message_in_both_logs() {
    let said = pass(&["--site"]);
    for event in ["kill -9 gw1", "gw2 goes on", "kill -9 gw2", "gw1 goes on"] {
        assert_eq!(said.matches(event).count(), 1, "{event}: {said}");
    }
    let verdict = said.lines().last().unwrap();
    assert!(verdict.contains(", found in gw1 "), "{said}");
    proved!("demo --site: {verdict}");
}

#[test]
fn the_demo_fails_on_a_damaged_log_and_names_what_is_missing() {
    fail(&["--tamper"]);
    fail(&["--tamper", "--site"]);
}

fn fail(flags: &[&str]) {
    let dir = scratch();
    let output = demo(dir.path(), flags).wait_with_output().unwrap();
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    let named = said
        .lines()
        .filter(|line| line.contains(" is not in the log"));
    let named = named.count();
    assert!((1..=10).contains(&named), "{said}");
    assert!(
        said.lines().last().unwrap().starts_with("FAIL  acked "),
        "{said}"
    );
}

/// A terminal that closes sends HUP: the gateway was left running in the background.
#[test]
fn an_interrupted_demo_takes_its_gateway_and_its_folder_along() {
    for signal in [Signal::INT, Signal::HUP] {
        interrupt(signal, &[], "data/lock");
    }
    interrupt(Signal::TERM, &["--site"], "gw2/data/lock");
}

fn interrupt(signal: Signal, flags: &[&str], lock: &str) {
    let dir = scratch();
    let child = demo(dir.path(), flags);
    let gateway = eventually("a gateway", Duration::from_secs(20), || {
        let folder = dir.path().read_dir().ok()?.next()?.ok()?.path();
        let lock = std::fs::read_to_string(folder.join(lock)).ok()?;
        lock.trim().parse::<i32>().ok()
    });
    let pid = Pid::from_raw(child.id().cast_signed()).unwrap();
    kill_process(pid, signal).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{}", text(&output));
    assert!(
        !Path::new(&format!("/proc/{gateway}")).exists(),
        "the gateway still runs"
    );
    assert_nothing_left(dir.path());
}
