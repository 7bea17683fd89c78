//! Sites whose gateways are real processes, each in a network namespace and on a disk of its own:
//! power cuts, cut cables, slow disks, wrong clocks. At the end every log is compared with the
//! others, and with what the devices know.
//!
//! Needs root, `ip`, `nft`, `arping`, keepalived, `curl`, `mosquitto_pub`, kcat, paho-mqtt,
//! and a C compiler for the shim. `tests/run lan` runs it; plain `cargo test` does not, because it
//! takes minutes. `EDGE_SEED` repeats the draws of an earlier run.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod addresses;
mod disks;
mod faults;
mod frozen;
mod islands;
mod keepalived;
mod last_values;
mod last_word;
mod late_batches;
mod late_commands;
mod latest_offset;
mod ledger;
mod links;
mod missed;
mod moving_address;
mod old_wills;
mod plant;
mod power_cuts;
mod reader;
mod recorder;
mod referees;
mod relay;
mod releases;
mod separated_values;
mod sessions;
mod slow_cards;
mod soak;
mod update;
mod watcher;
