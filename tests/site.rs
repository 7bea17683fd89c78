//! Sites of several gateways: real processes on this machine, each with a folder and an address.
//!
//! Part of plain `cargo test` and of `tests/run fast`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod support;

#[path = "site/advice.rs"]
mod advice;
#[path = "site/commands.rs"]
mod commands;
#[path = "site/copies.rs"]
mod copies;
#[path = "site/damage.rs"]
mod damage;
#[path = "site/gateways.rs"]
mod gateways;
#[path = "site/joining.rs"]
mod joining;
#[path = "site/levels.rs"]
mod levels;
#[path = "site/pair.rs"]
mod pair;
#[path = "site/returning.rs"]
mod returning;
#[path = "site/stopping.rs"]
mod stopping;
#[path = "site/transactions.rs"]
mod transactions;
#[path = "site/updating.rs"]
mod updating;
