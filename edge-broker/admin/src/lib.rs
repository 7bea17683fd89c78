//! Internal to edge-broker: commands on a Unix socket, and the dashboard and metrics over HTTP.
//!
//! ```text
//!  client ─▶ admin.sock (0600) ──┐             ┌─▶ commands, tail
//!  browser ────▶ localhost:9883 ─┼─▶ server ───┼─▶ dashboard
//!  Prometheus ─▶ localhost:9883 ─┘             └─▶ app ─▶ parts ─▶ status ─▶ report, metrics
//! ```
//! `serve` starts the server before everything else, and gives it the [`App`] once the other parts
//! run. Nothing here is on the path of a message.

pub mod api;
mod app;
pub mod check;
pub mod client;
mod commands;
mod config_state;
mod dashboard;
pub mod fleet;
mod http;
mod level;
pub mod messages;
mod metrics;
mod parts;
pub mod record;
pub mod report;
mod reporter;
mod resend;
mod rule_reasons;
pub mod rule_trial;
mod server;
mod socket;
mod status;
mod status_record;
pub mod tail;
pub mod uplinks;
pub mod verify;

pub use app::{App, Handles};
pub use commands::is_mqtt_name;
pub use dashboard::{Program, Terminal, access_note};
pub use parts::{Current, Facts, Part, Parts, RulesPart, Snapshot, Stage};
pub use rule_reasons::rule_reasons;
pub use server::{Admin, AdminSettings, Prepared, StartupGate};
pub use status::drift::{Digests, digest};
