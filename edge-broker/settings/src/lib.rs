//! Macros for declaring each setting once, in the package that uses it.
//!
//! ```text
//!  settings! { row, row, … } ──▶ the struct with its documentation and defaults: for the package
//!                            └─▶ KEYS: for the program, which checks and explains the file by them
//!  names! { … }              ──▶ spelling of a choice, as text and back
//! ```
//! This crate reads no files and does not parse TOML, which is left to the program. Every package
//! that has settings uses it.

mod formats;
mod listener;
mod names;
mod pattern;
mod privacy;
mod shell;
mod table;
mod template;
mod units;

pub use formats::{number, size, some_text, text};
pub use shell::shell_word;
pub use table::{Applies, Key, Kind, Settings};
pub use template::{Piece, pieces};
pub use units::{exact_bytes, parse_bytes, parse_duration_ms};

pub use pattern::stands_for;
pub use privacy::{Holds, SECRET_FILES};
pub use serde;
pub use units::in_unit_of;
