//! Delivers messages from the log and the spool to subscribers.
//!
//! ```text
//! committed frames ─▶ dispatcher ─▶ mailbox ─────────────▶ connection
//!         │                            └─▶ shared ─▶ mailbox of one member of the group
//!         ├─▶ catch_up, for a session that is behind ────▶ connection
//!         └─▶ newest, for one that got an older message last ─▶ connection
//! ```

pub(crate) mod admission;
pub(crate) mod catch_up;
pub(crate) mod dispatcher;
pub(crate) mod newest;
pub(crate) mod shared;
#[cfg(test)]
mod simulation;
pub(crate) mod waiting;
