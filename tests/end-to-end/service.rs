//! `service` without systemd. The groups `package` and `pi` install the unit and boot with it.

use std::process::Command;

use test_support::gateway::program;
use test_support::{assert_contains, assert_contains_all, scratch};

#[test]
fn the_unit_is_that_of_the_package_with_a_program_that_the_service_can_reach() {
    let folder = scratch();
    let own = folder.path().join("my 100% broker");
    std::fs::hard_link(env!("CARGO_BIN_EXE_edge-broker"), &own).unwrap();
    let out = Command::new(&own).arg("service").output().unwrap();
    let [unit, note] = [out.stdout, out.stderr].map(|it| String::from_utf8(it).unwrap());
    assert_contains_all(
        &unit,
        &[
            "\nExecStart=/usr/local/bin/edge-broker serve --last-good\n",
            "\nExecReload=/usr/local/bin/edge-broker reload\n",
            "\nDynamicUser=yes\n",
        ],
    );
    assert!(!unit.contains("/usr/share/doc"), "{unit}");
    assert_contains(&note, "/my 100% broker' /usr/local/bin/edge-broker");
}

#[test]
fn flags_that_the_service_would_ignore_are_refused() {
    for flag in ["--config", "--data"] {
        let out = program().args(["service", flag, "mine"]).output().unwrap();
        assert_eq!(out.status.code(), Some(64));
        assert_contains(&String::from_utf8_lossy(&out.stderr), "/etc/edge-broker/");
    }
}
