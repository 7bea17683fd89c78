//! Internal to edge-broker: backups of a gateway, their format, and their restoration.
//!
//! ```text
//!  open log ─▶ capture ─▶ stream ═══ admin socket ═══▶ save ─▶ output: a file, or standard output
//!
//!  a file, or standard input ─▶ archive ─▶ restore ─▶ target: a new folder, or an empty one
//! ```
//! A backup consists of the replicated state at one log index and the frames up to that index,
//! which is also what a joining gateway copies. It includes the proposals in the spool. The module
//! `format` defines the parts of the stream, and docs/backup.md describes their layout.
//!
//! One backup runs at a time, and is aborted if its output stalls for 15 minutes. A backup does not
//! modify a stopped gateway's log, so a new version can make one before its first start. If the
//! configuration is on trial or was rolled back, the backup contains the previous configuration,
//! plus the tried file as `not-kept.toml`. Topics keep the settings that a running trial gave them.

mod archive;
mod capture;
mod coverage;
mod files;
mod format;
pub mod last;
mod manifest;
mod output;
mod restore;
mod save;
mod spool;
mod stream;
mod target;
#[cfg(test)]
mod tests;
mod trial;

pub use archive::{Contents, TopicCount, Waiting, check};
pub use capture::is_unused;
pub use files::Configuration;
pub use last::LastBackup;
pub use manifest::{About, Count, Named, Summary};
pub use output::Output;
pub use restore::{RestoreAs, Restored, restore};
pub use save::save;
pub use stream::{BackupRequest, Order, Origin, start};
pub use target::{Target, finish_restore};
pub use trial::text_before_trial;

/// A progress callback. It receives the number of bytes done and the estimated total.
pub type Progress<'p> = &'p mut dyn FnMut(u64, u64);
