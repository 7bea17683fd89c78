//! `init`, the names in certificates and links, and secrets.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use test_support::{assert_contains, assert_contains_all};

use super::engine::{Container, ID, block, password_in};

const ADVERTISED: &str = "EDGE_BROKER_KAFKA__LISTENER__ADVERTISED";

#[test]
fn three_commands_lead_to_a_sensor_with_a_login() {
    let container = Container::new();
    let (_, init) = block("edge-broker init")
        .split_once(" edge-broker ")
        .unwrap();
    let said = container.run(init.trim());
    assert_contains_all(&said, &["none was written", "mqtt://localhost:1883"]);
    let _gateway = container.start();
    let publish = |password| {
        let line = block("mosquitto_pub").replace("PASSWORD", password);
        container.beside("gateway.local", &line).0
    };
    assert!(publish(password_in(&said, "sensor")));
    assert!(!publish("guess"));

    let again = container.run("init --user oven");
    assert_contains_all(&again, &["The gateway is running", "password unchanged"]);
    assert_contains(&container.run("user list"), "oven");
}

#[test]
fn init_writes_a_file_only_into_a_folder_that_is_mounted_for_it() {
    let mut container = Container::new().with(ADVERTISED, "gw7.example:9092");
    container.mounts = vec![["config", "/etc/edge-broker", "ro"]];
    let (is_ok, said) = container.try_run("init --tls");
    assert!(!is_ok, "{said}");
    assert_contains(&said, "-v ./config:/etc/edge-broker");
    assert_contains(&container.try_run("user add oven").1, "docker exec");

    container.mounts = vec![["config", "/etc/edge-broker", "rw"]];
    let said = container.run("init --tls --name barn");
    assert_contains(&said, "mqtts://gw7.example:8883");
    assert!(!said.contains("sudo"), "{said}");
    let _gateway = container.start();
    let publish = format!(
        "mosquitto_pub -h gw7.example -p 8883 --cafile data/tls/ca.crt -u sensor -P {} \
         -q 1 -t a -n",
        password_in(&said, "sensor")
    );
    let (is_ok, said) = container.beside("gw7.example", &publish);
    assert!(is_ok, "{said}");
}

#[test]
fn the_certificate_and_the_tunnel_name_the_host_and_not_the_container() {
    let container = Container::new();
    let gateway = container.start();
    assert_contains(&container.run("dashboard"), "HOST\n");
    drop(gateway);

    let container = container.with("EDGE_BROKER_ADMIN__HOSTS", "board.example,*.vpn.example");
    let gateway = container.start();
    assert_contains(&container.run("dashboard"), "board.example\n");
    drop(gateway);

    let container = container.with(ADVERTISED, "192.0.2.7:9092");
    let _gateway = container.start();
    assert_contains(&container.run("dashboard"), "192.0.2.7\n");
    let said = container.run("certificate");
    assert_contains_all(&said, &["for 192.0.2.7 board.example ", "-h 192.0.2.7 "]);
    assert!(!said.contains(ID) && !said.contains("vpn"), "{said}");
}

#[test]
fn a_secret_may_have_any_mode_on_a_read_only_mount_below_run_secrets() {
    let mut container = Container::new();
    container.write("secrets/up", "hunter");
    let uplink = "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://localhost:1'\nuser = 'north'\n";
    for (mode, place, access, file, is_taken) in [
        (0o444, "/run/secrets", "ro", "/run/secrets/up", true),
        (0o644, "/run/secrets", "ro", "/run/secrets/up", true),
        (0o664, "/run/secrets/a", "ro", "/run/secrets/a/up", true),
        (0o644, "/run/secrets", "rw", "/run/secrets/up", false),
        (0o644, "/run/secrets2", "ro", "/run/secrets2/up", false),
    ] {
        let text = format!("{uplink}password_file = '{file}'");
        container.write("config/edge-broker.toml", &text);
        fs::set_permissions(container.path("secrets/up"), Permissions::from_mode(mode)).unwrap();
        container.mounts = vec![
            ["config", "/etc/edge-broker", "ro"],
            ["secrets", place, access],
        ];
        let (is_ok, said) = container.try_run("check-config");
        match is_taken {
            true => assert!(is_ok && !said.contains("others may read"), "{said}"),
            false => assert_contains(&said, "mount it read-only below /run/secrets"),
        }
    }

    let text = format!("{uplink}password_file = '/run/secrets/up'");
    container.write("config/edge-broker.toml", &text);
    container.mounts[1] = ["secrets", "/run/secrets", "ro"];
    let outside = container.with("EDGE_BROKER_IMAGE", "0");
    assert_contains(&outside.try_run("check-config").1, "others may read");
}
