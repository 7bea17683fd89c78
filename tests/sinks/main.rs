//! The archive and the HTTP uplink, with a real S3 server, InfluxDB, and DuckDB as the reader.
//!
//! `tests/run sinks` brings them, and `tests/run seaweedfs` runs the archive's tests with a second
//! S3 server. Plain `cargo test` does not run this.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod archive;
mod busy;
mod folder;
mod influx;
mod lake;
mod once;
mod ordinary;
mod payloads;
mod rules;
mod tiered;
mod webhook;

use std::time::Duration;

use serde_json::Value;
use test_support::gateway::Gateway;
use test_support::mqtt::Hello;
use test_support::wait_until;

const TIME: Duration = Duration::from_secs(90);

/// Publishes at QoS 1, and waits for all acknowledgements.
fn publish<P: AsRef<[u8]>>(gateway: &Gateway, topic: &str, payloads: impl IntoIterator<Item = P>) {
    let mut device = gateway.connect(&Hello::v3(""));
    for window in Vec::from_iter(payloads).chunks(64) {
        for payload in window {
            device.publish(topic, payload.as_ref(), 1, false);
        }
        window.iter().for_each(|_| _ = device.puback());
    }
}

/// Small JSON messages with these numbers.
fn readings(numbers: std::ops::Range<u64>) -> Vec<String> {
    numbers.map(|n| format!("{{\"n\":{n}}}")).collect()
}

/// Text that gzip cannot shrink by much.
fn noise(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(bytes)
        .collect()
}

/// An uplink as `status --json` has it.
fn uplink(gateway: &Gateway, name: &str) -> Value {
    let status = gateway.status();
    let mut uplinks = status["uplinks"].as_array().into_iter().flatten();
    uplinks
        .find(|it| it["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Waits until an uplink has all messages, without asking it to hurry.
fn wait_drained(gateway: &Gateway, name: &str) {
    let is_drained = || uplink(gateway, name)["waiting"] == 0;
    wait_until(&format!("{name} has all messages"), 2 * TIME, is_drained);
}

/// The exit code and all the output of a command.
fn outcome(gateway: &Gateway, line: &str) -> (i32, String) {
    let out = gateway.run(&Vec::from_iter(line.split(' ')));
    let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    (out.status.code().unwrap(), said)
}
