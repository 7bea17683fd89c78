//! Text that a client or a file supplied stays text: on the terminal, in the log, and in TOML.

use std::fs;

use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Hello, SOON, frame, string, with_length};
use test_support::{eventually, scratch};

/// A forged line, an escape sequence, its form in C1, an override and two invisible characters.
const FORGED: &str = "1\nFORGED \u{1b}[8m\u{9b}\u{202e}\u{200b}\u{e0041}";
const SHOWN: &str = r"1\nFORGED \u{1b}[8m\u{9b}\u{202e}\u{200b}\u{e0041}";

fn assert_harmless(output: &str) {
    let raw = ['\u{1b}', '\u{9b}', '\u{202e}', '\u{200b}', '\u{e0041}'];
    let is_harmless = !output.contains(raw) && !output.contains("\nFORGED");
    assert!(is_harmless, "{output:?}");
}

/// A PUBLISH of MQTT 5 at QoS 1 with user properties.
pub fn publish_with(topic: &str, user: &[(&str, &str)], payload: &str) -> Vec<u8> {
    let property = |(name, value): &(&str, &str)| [vec![0x26], string(name), string(value)];
    let properties: Vec<u8> = user.iter().flat_map(property).flatten().collect();
    let parts = [string(topic), vec![0, 1], with_length(&properties)];
    frame(0x32, &[&parts.concat(), payload.as_bytes()].concat())
}

#[test]
fn tail_prints_one_line_for_a_message_and_the_same_data_as_json() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v5("a"));
    client.send(&publish_with(FORGED, &[("mqtt.qos", FORGED)], FORGED));
    client.puback();
    let text = gateway.ask(&["tail", "mqtt", "-e"]);
    assert_harmless(&text);
    assert!(text.lines().count() == 1 && text.contains(SHOWN), "{text}");

    let json = gateway.ask(&["tail", "mqtt", "-e", "--json"]);
    assert_harmless(&json);
    let record: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(record["value"], FORGED, "{json}");
    let piped = gateway.ask(&["tail", "mqtt", "-e", "--format", "%s"]);
    assert_eq!(piped, FORGED, "a pipe gets the bytes as they are");
}

#[test]
fn no_list_and_no_error_prints_supplied_text_as_it_is() {
    let gateway = Setup::fresh().local_anonymous().start();
    let mut client = gateway.connect(&Hello::v3(FORGED).persistent());
    client.retain_acked(FORGED, FORGED.as_bytes());
    client.subscribe(&[(&format!("{FORGED}/x"), 1)]);
    gateway.ask(&["user", "add", "anna\u{202e}", "--publish", "a\u{202e}"]);
    gateway.ask(&["group", "set", "g", "--client-id", FORGED]);
    let lists = ["clients", "sessions", "subscriptions", "retained"].map(|name| vec![name]);
    let more = [vec!["user", "list"], vec!["group", "list"]];
    for command in lists.into_iter().chain(more) {
        let text = gateway.ask(&command);
        assert_harmless(&text);
        assert!(text.contains(r"\u{202e}"), "{command:?}: {text}");
        assert_harmless(&gateway.ask(&[&command[..], &["--json"]].concat()));
    }
    assert_eq!(gateway.json("clients")["items"][0]["client"], FORGED);
    assert_harmless(&gateway.refusal(&["user", "remove", FORGED]));
}

#[test]
fn the_log_escapes_in_both_of_its_formats() {
    for format in ["text", "json"] {
        let dir = scratch();
        let file = dir.path().join("acl");
        fs::write(&file, "topic re\u{202e}\u{9b}ad a\n").unwrap();
        let config = format!("[log]\nformat = \"{format}\"\n[mqtt]\nacl_file = {file:?}\n");
        let gateway = Setup::on(&dir.path().join("data")).config(&config).start();
        let about_file = |line: &String| line.contains("or deny is allowed");
        let logged = || gateway.said().into_iter().find(about_file);
        assert!(eventually("the mistake is logged", SOON, logged).contains("202e"));
        assert_harmless(&gateway.said().join("\n"));
        let status = gateway.run(&["status"]).stdout;
        assert_harmless(&String::from_utf8(status).unwrap());
    }
}

#[test]
fn a_printed_configuration_is_escaped_and_reads_back_the_same() {
    let dir = scratch();
    let file = dir.path().join("edge-broker.toml");
    let check = |text: &str, flags: &[&str]| {
        fs::write(&file, text).unwrap();
        let output = program()
            .arg("check-config")
            .args(flags)
            .arg(&file)
            .output();
        let output = output.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_harmless(&printed);
        printed
    };
    let forged = r#""1\nFORGED \u001b[8m\u009b\u202e\u200b\U000e0041""#;
    let printed = check(&format!("[mqtt]\nacl_file = {forged}\n"), &["--effective"]);
    let json = check(&printed, &["--effective", "--json"]);
    let settings: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(settings["mqtt"]["acl_file"], FORGED);
    assert!(check(&format!("[mqtt]\n{forged} = 1\n"), &[]).contains(SHOWN));
}
