//! Values that look like keys or like other values change nothing in a message about them.

use std::fs;

use test_support::gateway::command_on;

use super::*;

fn said_with(config: &str, command: &str) -> String {
    let folder = scratch();
    let file = folder.path().join("edge.toml");
    fs::write(&file, config).unwrap();
    let mut args = Vec::from_iter(command.split(' '));
    args.extend(["--config", file.to_str().unwrap()]);
    let out = command_on(&folder.path().join("data"), &args);
    String::from_utf8([out.stdout, out.stderr].concat()).unwrap()
}

#[test]
fn a_wrong_value_is_quoted_as_it_was_written() {
    let config = "[[uplink]]\nname = 'lake'\nkafka = '127.0.0.1:1'\ntopic = 'eu-central.{x}'";
    assert_contains(&said_with(config, "check-config"), ": eu-central.{x}");
}

#[test]
fn doctor_knows_the_files_of_systemd_by_their_paths() {
    let config = mqtt_uplink("cloud", reserved_address()) + "user = 'anna'\npassword_file = ";
    let said = |path| said_with(&format!("{config}'{path}'"), "doctor");
    assert_contains(
        &said("/run/credentials/absent.service/key"),
        "cloud: systemd hands",
    );
    assert_contains(
        &said("/absent/run/credentials/key"),
        "cloud: uplink.cloud.password_file",
    );
}
