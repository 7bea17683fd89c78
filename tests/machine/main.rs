//! Tests that ask the machine for something: strace for system calls, root for a small disk.
//!
//! `tests/run machine` runs them; plain `cargo test` does not.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod disk_full;
mod full_follower;
mod full_leader;
mod light;
mod other_user;
mod read_only;
mod shortage;
mod syscalls;
mod volatile;
mod watchdog;
mod wear;
mod without_disk;

/// All is well again: the ledger knows of no lost message, and no alarm stands.
fn lost_nothing(gateway: &test_support::gateway::Gateway) {
    let status = gateway.status();
    assert_eq!(status["ledger"]["lost"], 0, "{status}");
    assert_eq!(status["alarms"], serde_json::json!([]), "{status}");
}
