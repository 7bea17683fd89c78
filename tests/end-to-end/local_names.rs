//! Names in `.local`, which only the system's `getent` can resolve for a static program.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use test_support::bridged::{Subscriber, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::SOON;
use test_support::{assert_contains, eventually, scratch};

/// Stands in for a system with nss-mdns that knows one name.
const GETENT: &str = r#"#!/bin/sh
[ "$*" = "-- ahosts broker.local" ] || exit 2
echo "127.0.0.1       STREAM broker.local"
echo "127.0.0.1       DGRAM"
"#;

#[test]
fn an_uplink_reaches_a_name_of_multicast_dns_or_says_what_that_needs() {
    let programs = scratch();
    let getent = programs.path().join("getent");
    fs::write(&getent, GETENT).unwrap();
    fs::set_permissions(&getent, Permissions::from_mode(0o755)).unwrap();
    let upstream = Gateway::fresh();
    let mut there = Subscriber::new(upstream.mqtt(), &["#"]);
    let port = upstream.mqtt().port();
    let uplink =
        |name| format!("[[uplink]]\nname = '{name}'\nmqtt = 'mqtt://{name}.local:{port}'\n");
    let setup = Setup::fresh().config(&["broker", "absent"].map(uplink).concat());
    let path = format!("{}:/usr/bin:/bin", programs.path().display());
    let gateway = setup.env("PATH", &path).start();

    publisher(gateway.mqtt()).publish_acked("hall", b"dark");
    assert_eq!(there.take(1), ["hall dark"]);
    let alarm = eventually("the alarm", SOON, || gateway.alarm("central.unreachable"));
    assert_eq!(alarm["uplink"], "absent");
    assert_contains(alarm["fix"].as_str().unwrap(), "libnss-mdns");
}
