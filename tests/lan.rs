//! Sites whose gateways are real processes, each in a network namespace and on a disk of its own:
//! power cuts, cut cables, slow disks, wrong clocks. At the end every log is compared with the
//! others, and with what the devices know.
//!
//! Needs root, `ip`, `nft`, `arping`, `mosquitto_pub`, paho-mqtt, and a C compiler for the shim.
//! `tests/run site` runs it; plain `cargo test` does not, because it takes minutes. `EDGE_SEED`
//! repeats the draws of an earlier run.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "lan/addresses.rs"]
mod addresses;
#[path = "lan/disks.rs"]
mod disks;
#[path = "lan/faults.rs"]
mod faults;
#[allow(dead_code)]
#[path = "site/gateways.rs"]
mod gateways;
#[path = "lan/islands.rs"]
mod islands;
#[path = "lan/ledger.rs"]
mod ledger;
#[path = "lan/links.rs"]
mod links;
#[path = "lan/moving_address.rs"]
mod moving_address;
#[path = "lan/plant.rs"]
mod plant;
#[path = "lan/power_cuts.rs"]
mod power_cuts;
#[path = "lan/referees.rs"]
mod referees;
#[path = "lan/relay.rs"]
mod relay;
#[path = "lan/sessions/mod.rs"]
mod sessions;
#[path = "lan/soak.rs"]
mod soak;
#[path = "lan/watcher.rs"]
mod watcher;
