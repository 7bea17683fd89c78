//! The package is installed on a Pi whose Mosquitto serves the LAN, and later takes its place.

use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains, proved};

use crate::CONFIG_FILE;
use crate::machine::{ADDRESS, Pi, block, manual};

const UNITS: &str = "/etc/systemd/system";

/// Stands for the service that waits for DHCP. On a Pi, that ends after the gateway has started.
const WAIT_ONLINE: &str = "[Unit]\nAfter=edge-broker.service\nBefore=network-online.target\n\
    [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=true\n\
    [Install]\nWantedBy=network-online.target";

fn device() -> Client {
    let address = format!("{ADDRESS}:1883").parse().unwrap();
    Client::connect(address, &Hello::v3("device"))
}

fn reboot(pi: &mut Pi) {
    pi.run("sync");
    pi.cut_power();
    pi.boot();
}

/// Whether a service is enabled, and whether it is active, in the words of systemd.
fn state(pi: &Pi, service: &str) -> String {
    pi.run(&format!(
        "echo -n $(systemctl is-enabled {service}) $(systemctl is-active {service})"
    ))
}

/// The steps of the manual. The test edits the ports where a person would.
fn move_from_mosquitto(pi: &Pi) {
    let step = |number| {
        let page = "moving-from-mosquitto.md";
        pi.run(&block(page, "With the Debian package", number, "sh"));
    };
    step(1);
    pi.run(&format!("sudo sed -i s/:1883/:1884/ {CONFIG_FILE}"));
    step(2);
    pi.run(&format!("sudo sed -i s/:1884/:1883/ {CONFIG_FILE}"));
    step(3);
}

/// At the next boot the network never counts as online, and the interface stays down until the
/// gateway is ready. So a gateway that waited for the network would leave the machine unreachable.
fn withhold_the_network(pi: &Pi) {
    let for_ever = "[Service]\nExecStart=sleep infinity";
    pi.append(&format!("{UNITS}/wait-online.service.d/a.conf"), for_ever);
    let late = "[Unit]\nAfter=edge-broker.service";
    pi.append(&format!("{UNITS}/access.service.d/a.conf"), late);
}

#[test]
fn mosquitto_keeps_its_port_over_boots_until_the_gateway_is_told_to_replace_it() {
    let mut pi = Pi::new();
    pi.append(&format!("{UNITS}/wait-online.service"), WAIT_ONLINE);
    let open = "listener 1883\nallow_anonymous true";
    pi.append("/etc/mosquitto/conf.d/lan.conf", open);
    pi.run("sudo systemctl enable --now wait-online mosquitto");
    let package = format!("edge-broker_{}_arm64.deb", env!("CARGO_PKG_VERSION"));
    pi.upload(&package, &package);
    let install = manual("Install the package", 1, "sh").replace("amd64", "arm64");
    let said = pi.run(&format!("{} 2>&1", install.lines().next().unwrap()));

    reboot(&mut pi);
    assert_eq!(state(&pi, "mosquitto"), "enabled active");
    device().retain_acked("plant/oven", b"71.3");
    assert_eq!(state(&pi, "edge-broker"), "disabled inactive");
    assert_contains(&said, "another program listens on port 1883");

    move_from_mosquitto(&pi);
    pi.run(&format!("sudo dpkg --install {package}"));
    assert_eq!(state(&pi, "edge-broker"), "enabled active");

    withhold_the_network(&pi);
    reboot(&mut pi);
    assert_eq!(state(&pi, "edge-broker"), "enabled active");
    assert_eq!(state(&pi, "mosquitto"), "disabled inactive");
    let mut device = device();
    device.subscribe(&[("plant/oven", 0)]);
    device.expect_message("plant/oven", b"71.3", true);
    proved!("Mosquitto keeps its port at a boot; after the move, the gateway boots offline");
}
