//! The texts that a newcomer sees first: they fit a terminal, and show internals only on request.

use test_support::gateway::{Gateway, Setup, program};
use test_support::tools::stdout_of;
use test_support::{assert_contains, assert_contains_all, reserved_address};

#[track_caller]
fn assert_plain(text: &str, internals: &[&str]) {
    assert!(
        text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
    assert!(!internals.iter().any(|it| text.contains(it)), "{text}");
}

/// The lines of a start, without the log and the paths of the test.
fn banner(gateway: &Gateway) -> String {
    let mut lines = gateway.said();
    lines.retain(|it| !it.starts_with(char::is_numeric) && !it.contains("  /"));
    lines.join("\n")
}

#[test]
fn serve_begins_with_the_addresses_and_says_how_to_let_others_in() {
    let (gateway, internals) = (Gateway::fresh(), ["node", "slice", "wear", "memory"]);
    let text = banner(&gateway);
    let lines = Vec::from_iter(text.lines());
    assert_contains(lines[1], &format!("mqtt://{}", gateway.mqtt()));
    assert_contains(lines[2], &format!("http://{}", gateway.http()));
    assert_contains(&text, "edge-broker init");
    assert_plain(&text, &internals);
    let open = Setup::fresh().listeners("[[mqtt.listener]]\naddress = ':0'");
    let text = banner(&open.args(&["--verbose"]).start());
    assert_contains_all(&text, &internals);
    assert_contains_all(&text, &["must log in", "user add NAME"]);
    assert!(
        !text.contains("//[::]") && !text.contains("//0.0.0.0"),
        "{text}"
    );
}

#[test]
fn status_shows_devices_backlog_and_space() {
    let gateway = Setup::fresh()
        .central(&reserved_address().to_string())
        .start();
    gateway.command("publish home/temp 21");
    let report = gateway.status();
    let internals = [report["node"].as_str().unwrap(), "durable", "memory"];
    let shown = |words: &[&str]| String::from_utf8(gateway.run(words).stdout).unwrap();
    // The name of the machine can have any length.
    let text = shown(&["status"]).replace(&format!("\n{} ", host::machine::host_name()), "\n");
    assert_plain(&text, &internals);
    assert_contains_all(&text, &["0 connected", "backlog ", "free on disk"]);
    assert_contains_all(&shown(&["status", "--verbose"]), &internals);
}

#[test]
fn the_help_has_the_everyday_commands_first() {
    let help = stdout_of(program().arg("--help"));
    assert_plain(&help, &[]);
    let first = help.split("\n\n").nth(2).unwrap();
    assert_contains_all(first, &["Everyday", "  init ", "  status ", "  tail "]);
}
