//! Internal to edge-broker: the uplinks that only write, to an [`archive`] or an [`http`] server.
//!
//! ```text
//!                         ┌─ archive::writer ─▶ objects in a bucket or a folder ─▶ archive::reader
//! log ─▶ source ─▶ schedule
//!                         └─ http::poster ────▶ POST requests
//! ```
//! `schedule` decides which records are due and when to retry. `writer` commits a plan for each
//! object so that every record is archived exactly once, and `poster` isolates a message that the
//! server refuses. These three do no I/O. `driver` runs them on the leader, one action at a time.

pub mod archive;
mod driver;
pub mod http;
pub mod line;
mod link;
mod schedule;
mod sort;
mod source;

pub use self::driver::Context;
use self::driver::Sink;
pub use self::link::{LinkSettings, TlsSettings};
