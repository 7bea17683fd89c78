//! Internal to edge-broker: shared helpers for the machine, the process and the terminal.
//!
//! This package knows no protocol. It reads facts about the machine, catches signals, writes the
//! log, and formats errors, numbers and tables for people.

pub mod bind_failure;
pub mod cells;
pub mod failure;
pub mod logger;
pub mod machine;
pub mod nearest;
pub mod runtime_file;
pub mod signals;
pub mod table;
pub mod times;
pub mod units;
