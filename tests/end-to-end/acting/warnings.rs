//! Where the warnings about a rule's mistakes appear, and that they change no exit code.

use std::path::Path;

use serde_json::{Value, json};
use test_support::gateway::{Setup, program};
use test_support::{assert_contains, assert_contains_all, scratch};

use super::{await_note, rule, send};

/// The keys of a rule with a mistake, and the end of its warning.
const MISTAKES: [(&str, &str); 5] = [
    (
        "payload = \"CASE WHEN payload.t > 21 THEN 'OFF' ELSE 'ON' END\"",
        "write where = \"(payload.t > 21) IS NOT NULL\"",
    ),
    (
        "where = 'payload.t > 80'\ndeadband = { 'payload.t > 80' = 0 }",
        "write where = \"(payload.t > 80) IS NOT NULL\" and payload = \"payload.t > 80\"",
    ),
    (
        "where = \"topic LIKE 'plant/+/temp'\"",
        "write where = \"topic LIKE 'plant/%/temp'\"",
    ),
    ("where = \"topic = 'tele/a'\"", "write from = \"raw\""),
    ("where = \"topic = 'cam/a'\"", "write store_qos0 = true"),
];
const ROUTES: &str = "[[route]]\nfilter = 'tele/#'\ntopic = 'raw'\n\
                      [[route]]\nfilter = 'cam/#'\nstore_qos0 = false\n";

fn check_config(file: &Path) -> Value {
    let out = program()
        .args(["check-config", "--json"])
        .arg(file)
        .output();
    let out = out.unwrap();
    assert!(out.status.success(), "{out:?}");
    serde_json::from_slice::<Value>(&out.stdout).unwrap()["warnings"].take()
}

#[test]
fn mistakes_get_a_warning_with_the_corrected_line_and_change_no_exit_code() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    std::fs::write(&file, ROUTES).unwrap();
    let setup = Setup::fresh().args(&["--config", file.to_str().unwrap()]);
    let gateway = setup.start();
    send(&gateway, &["first 1"]);
    let checks = || gateway.run(&["doctor", "--json"]).stdout;

    let mut config = ROUTES.to_owned();
    for (number, (keys, _)) in MISTAKES.iter().enumerate() {
        config += &rule(&format!("r{number}"), "'out'", keys);
        config += "expiry_s = 0\n";
    }
    std::fs::write(&file, config).unwrap();
    let remedies = MISTAKES.map(|it| it.1);
    let warnings: Vec<String> = serde_json::from_value(check_config(&file)).unwrap();
    for told in [warnings.join("\n"), gateway.command("reload")] {
        assert_contains_all(&told, &remedies);
    }
    assert_contains_all(&gateway.command("rule list"), &remedies);
    let tried = gateway.command("rule try r2");
    assert_contains_all(&tried, &[remedies[2], "no message has passed where"]);
    send(&gateway, &["plant/oven/temp 1"]);
    await_note(&gateway, "r2: no message has passed where");
    assert!(gateway.run(&["status"]).status.success());
    let checks = String::from_utf8(checks()).unwrap();
    assert!(!checks.contains("r0"), "{checks}");

    gateway.stop();
    assert_contains(&setup.start().said().join("\n"), remedies[0]);
}

#[test]
fn a_test_for_null_does_not_silence_the_warning_about_else() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    let keys = format!(
        "{}\nexpiry_s = 0\nwhere = 'payload.t IS NOT NULL'",
        MISTAKES[0].0
    );
    std::fs::write(&file, rule("heater", "'out'", &keys)).unwrap();
    let corrected = "payload.t IS NOT NULL AND (payload.t > 21) IS NOT NULL";
    assert_contains(&check_config(&file).to_string(), corrected);
}

#[test]
fn a_reload_that_removes_a_rule_says_how_to_forget_it() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    std::fs::write(&file, rule("echo", "'out'", "where = \"topic = 'in'\"")).unwrap();
    let setup = Setup::fresh().args(&["--config", file.to_str().unwrap()]);
    let gateway = setup.start();
    send(&gateway, &["in 1"]);
    std::fs::write(&file, "# No rules.").unwrap();
    let said = gateway.command("reload");
    assert_contains_all(&said, &["DEGRADED", "edge-broker rule forget echo"]);
}

#[test]
fn our_own_examples_get_no_warning() {
    let configs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs");
    for name in ["fan", "open-door", "watchdog", "paid-link"] {
        let warnings = check_config(&configs.join(format!("{name}.toml")));
        assert_eq!(warnings, json!([]), "{name}");
    }
}
