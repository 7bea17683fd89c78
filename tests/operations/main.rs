//! The gateway as its operator sees it. Some tests need Chromium or Prometheus.
//!
//! `tests/run operations` runs them; plain `cargo test` does not.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod after_init;
mod backup;
mod command_line;
mod container;
mod dashboard;
mod doctor;
mod export;
mod getting_started;
mod link_order;
mod monitoring;
mod release;
mod reload;
