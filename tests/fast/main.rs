//! The gateway as devices and operators see it, in seconds: nothing here needs an installed tool.
//!
//! Part of plain `cargo test` and of `tests/run fast`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod accounts;
mod age;
mod backlog;
mod bridge;
mod bridged_rules;
mod central_commands;
mod clients;
mod commands;
mod compaction;
mod control_characters;
mod credentials;
mod dates;
mod demo;
mod devices;
mod doors;
mod end_to_end;
mod escaping;
mod exactly_once;
mod firmware_script;
mod first_minutes;
mod half_open;
mod hostile;
mod idle;
mod import;
mod interface;
mod kafka_hostile;
mod kafka_rules;
mod ledger;
mod legal;
mod local_names;
mod misrouted;
mod mqtt_clients;
mod old_data;
mod old_wills;
mod presence;
mod private;
mod quiet_topics;
mod quotas;
mod refusals;
mod restarts;
mod rights;
mod rule_payloads;
mod rules;
mod service;
mod session_age;
mod signals;
mod skipped_acks;
mod transactions;
mod uplinks;
mod verify;
mod version_0_1;
mod windows;
