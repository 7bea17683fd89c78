//! Files of messages, as JSON lines or CSV.
//!
//! ```text
//! a file ─▶ rows ─▶ messages ─▶ parts ─▶ the gateway
//! ```
//! It is a package of its own, because `cargo install` optimises the program's package for size.

pub mod csv;
mod json;
mod messages;
mod parts;
mod row;
mod rows;
mod span;
#[cfg(test)]
mod tests;
mod time;

pub use messages::{MQTT, Messages, Options};
pub use parts::Parts;
pub use time::TimeUnit;
