//! The gateway as devices and operators see it, in seconds: nothing here needs an installed tool.
//!
//! Part of plain `cargo test` and of `tests/run fast`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "fast/accounts.rs"]
mod accounts;
#[path = "fast/clients.rs"]
mod clients;
#[path = "fast/commands.rs"]
mod commands;
#[path = "fast/compaction.rs"]
mod compaction;
#[path = "fast/control_characters.rs"]
mod control_characters;
#[path = "fast/demo.rs"]
mod demo;
#[path = "fast/devices.rs"]
mod devices;
#[path = "fast/doors.rs"]
mod doors;
#[path = "fast/end_to_end.rs"]
mod end_to_end;
#[path = "fast/escaping.rs"]
mod escaping;
#[path = "fast/firmware_script.rs"]
mod firmware_script;
#[path = "fast/first_minutes.rs"]
mod first_minutes;
#[path = "fast/half_open.rs"]
mod half_open;
#[path = "fast/hostile.rs"]
mod hostile;
#[path = "fast/import.rs"]
mod import;
#[path = "fast/interface.rs"]
mod interface;
#[path = "fast/kafka_hostile.rs"]
mod kafka_hostile;
#[path = "fast/kafka_rules.rs"]
mod kafka_rules;
#[path = "fast/ledger.rs"]
mod ledger;
#[path = "fast/legal.rs"]
mod legal;
#[path = "fast/old_data.rs"]
mod old_data;
#[path = "fast/private.rs"]
mod private;
#[path = "fast/refusals.rs"]
mod refusals;
#[path = "fast/restarts.rs"]
mod restarts;
#[path = "fast/rights.rs"]
mod rights;
#[path = "fast/signals.rs"]
mod signals;
#[path = "fast/version_0_1.rs"]
mod version_0_1;
