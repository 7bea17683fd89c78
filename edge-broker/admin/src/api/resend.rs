//! The requests and answers of `uplink resend`.

use serde::{Deserialize, Serialize};

/// A kill, a takeover or a lost answer makes a job repeat at most so many records.
pub const REPEATED_MAX: u64 = 1000;

/// The records that a job sends. The order is a stored form: append only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResendMode {
    /// All that the uplink has passed since a time.
    #[default]
    Since,
    /// The messages that the server lacks when it is read back.
    Missing,
    /// The messages that the server has rejected.
    DeadLetters,
    /// The messages that a change of the configuration has abandoned.
    Abandoned,
    /// The messages that a trial has skipped. The gateway begins such a job by itself.
    Trial,
}

/// A job that is asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResendRequest {
    /// The name of the uplink.
    pub uplink: String,
    /// The records to send; none only follows the uplink's last job.
    pub mode: Option<ResendMode>,
    /// One local topic. `None` means all that the uplink takes.
    pub topic: Option<String>,
    /// The wall clock at which the period begins. `None` means the whole log.
    pub since_ms: Option<i64>,
    /// The records are only counted.
    pub dry_run: bool,
    /// The job that runs is ended.
    pub cancel: bool,
    /// Records are sent even if the server may have newer values.
    pub force: bool,
}

/// The progress of a job, and at last its result. The log stores the fields by their position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resent {
    /// The name of the uplink.
    pub uplink: String,
    /// Counts the jobs of the uplink.
    pub job: u64,
    /// The records that it sends.
    pub mode: ResendMode,
    /// The topic to which it is limited.
    pub topic: Option<String>,
    /// The beginning of its period.
    pub since_ms: Option<i64>,
    /// Nothing is sent, and `sent` says what would be.
    pub dry_run: bool,
    /// The job has ended.
    pub done: bool,
    /// The job was ended by hand.
    pub cancelled: bool,
    /// The share of its offsets that it has passed.
    pub percent: u64,
    /// Records that the server has acknowledged.
    pub sent: u64,
    /// The messages' size before compression.
    pub bytes: u64,
    /// At most so many of them were at the server already.
    pub may_repeat: u64,
    /// Records that were left out because they could replace a newer value.
    pub superseded: u64,
    /// Records that the uplink does not send now, such as expired ones.
    pub skipped: u64,
    /// Records that the log no longer has, or cannot decode.
    pub gone: u64,
    /// Records that the server has rejected.
    pub refused: u64,
    /// The place of the last of those, and the reason.
    pub refusal: Option<String>,
    /// The reason why it waits, or why a dry run has ended early.
    pub problem: Option<String>,
    /// The last topic of which the server may also lack records from before the start of the log.
    pub may_lack_earlier: Option<String>,
    /// The job does not ask whether the server has newer values.
    pub force: bool,
    /// Records that were left out because nothing tells whether the server has a newer value.
    pub unchecked: u64,
    /// The reason for the last of those.
    pub doubt: Option<String>,
}
