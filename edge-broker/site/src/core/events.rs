//! The core's input handlers, which pass each event to the core's parts in the right order.
//!
//! ```text
//! requests ─▶ proposals ─▶ storage, peers ─▶ apply
//! ```

mod apply;
mod cursors;
mod expiry;
mod level;
mod peers;
mod proposals;
mod reload;
mod requests;
mod startup;
mod storage;

pub use self::startup::Opened;
