//! Tests that ask the machine for something: strace for system calls, root for a small disk.
//!
//! `tests/run fast` runs them; plain `cargo test` does not.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "machine/disk_full.rs"]
mod disk_full;
#[path = "machine/full_leader.rs"]
mod full_leader;
#[allow(dead_code)]
#[path = "site/gateways.rs"]
mod gateways;
#[path = "machine/other_user.rs"]
mod other_user;
#[path = "machine/read_only.rs"]
mod read_only;
#[path = "machine/small_disk.rs"]
mod small_disk;
#[path = "machine/syscalls.rs"]
mod syscalls;
#[path = "machine/watchdog.rs"]
mod watchdog;

/// All is well again: the ledger knows of no lost message, and no alarm stands.
fn lost_nothing(gateway: &support::gateway::Gateway) {
    let status = gateway.status();
    assert_eq!(status["ledger"]["lost"], 0, "{status}");
    assert_eq!(status["alarms"], serde_json::json!([]), "{status}");
}
