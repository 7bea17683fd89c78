//! Internal to edge-broker: the uplinks that only write, to an [`archive`] or an [`http`] server.
//!
//! ```text
//!                         ┌─ archive::writer ─▶ objects in a bucket or a folder ─▶ archive::reader
//! log ─▶ source ─▶ schedule
//!                         └─ http::poster ────▶ POST requests
//! ```
//! `schedule` decides which records are due, and when to try again. `writer` adds the plans that
//! make each record arrive once, and `poster` the search for a message that a server refuses. These
//! three are pure. `driver` runs them at the leader, one action at a time.

pub mod archive;
mod driver;
pub mod http;
pub mod line;
mod link;
mod schedule;
mod sort;
mod source;

pub use self::driver::{Context, Sink};
pub use self::link::{LinkSettings, TlsSettings};

/// A wrong key within an `[[uplink]]`, with the rest of a sentence about it.
pub type WrongKey = (String, String);
