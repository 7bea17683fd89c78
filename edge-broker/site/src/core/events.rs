//! The inputs of the core, and the order in which its parts hear of each.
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
