//! The commands in hints work when they are pasted into a shell, whatever the names in them.

use std::process::Command;

use serde_json::json;
use test_support::gateway::{Gateway, Setup, serve_once};
use test_support::mqtt::Hello;
use test_support::{scratch, tools};

const NAMES: [&str; 3] = ["Anna's phone", "a \"b\" $HOME `id` \\", "hall;!"];

/// The arguments that a shell makes of the hint that begins with `edge-broker {start}`.
#[track_caller]
fn words(said: &str, start: &str) -> Vec<String> {
    let at = said.find(&format!("edge-broker {start}")).expect(said);
    let hint = said[at..].lines().next().unwrap();
    let hint = hint.split("; or ").next().unwrap();
    let script = hint.replacen("edge-broker", "printf '%s\\n'", 1);
    let printed = tools::stdout_of(Command::new("sh").args(["-c", &script]));
    printed.lines().map(str::to_owned).collect()
}

#[test]
fn the_hint_of_kick_ends_the_session() {
    let gateway = Gateway::fresh();
    for name in NAMES {
        gateway.connect(&Hello::v3(name).persistent()).leave();
        let hint = words(&gateway.refusal(&["kick", name]), "kick");
        gateway.ask(&Vec::from_iter(hint.iter().map(String::as_str)));
        assert_eq!(gateway.json("sessions")["total"], json!(0));
    }
}

#[test]
fn users_and_groups_stay_one_word() {
    let gateway = Gateway::fresh();
    for name in NAMES {
        gateway.ask(&["user", "add", name]);
        let twice = gateway.refusal(&["user", "add", name]);
        assert_eq!(words(&twice, "user set")[2], name);
        assert_eq!(words(&twice, "user password"), ["user", "password", name]);
        let no_group = gateway.refusal(&["user", "add", "ben", "--group", name]);
        assert_eq!(words(&no_group, "group set")[2], name);
    }
}

#[test]
fn a_data_folder_stays_one_word() {
    let folder = scratch();
    let data = folder.path().join("Anna's data");
    let _gateway = Setup::on(&data).start();
    let said = String::from_utf8(serve_once(&data, &[]).stderr).unwrap();
    assert_eq!(
        words(&said, "status"),
        ["status", "--data", data.to_str().unwrap()]
    );
}
