//! The requests and answers of `uplink resend`.

use serde::{Deserialize, Serialize};

/// The maximum number of records that a job sends twice after a crash, a takeover by another
/// gateway or a lost response.
pub const REPEATED_MAX: u64 = 1000;

/// Selects the records that a job sends. Variants are stored by index, so add new ones only at the
/// end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResendMode {
    /// The messages from `since_ms` on, up to the uplink's cursor.
    #[default]
    Since,
    /// The messages that the server lacks when it is read back.
    Missing,
    /// The messages that the server has rejected.
    DeadLetters,
    /// The messages that were left unsent because of a configuration change.
    Abandoned,
    /// The messages that were skipped during a configuration trial. The gateway starts such a job
    /// automatically.
    Trial,
}

/// A request to start, follow or cancel a resend job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResendRequest {
    /// The name of the uplink.
    pub uplink: String,
    /// The records to send. If `None`, the request only follows the uplink's last job.
    pub mode: Option<ResendMode>,
    /// One local topic. `None` means all topics that the uplink forwards.
    pub topic: Option<String>,
    /// The wall-clock time at which the period begins. `None` means the whole log.
    pub since_ms: Option<i64>,
    /// Only count the records, without sending them.
    pub dry_run: bool,
    /// Cancel the running job.
    pub cancel: bool,
    /// Send records even if the server may have newer values for their keys.
    pub force: bool,
}

/// The progress or final result of a job. The log stores the fields by position, so their order
/// must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resent {
    /// The name of the uplink.
    pub uplink: String,
    /// The job's sequence number within its uplink.
    pub job: u64,
    /// Which records the job sends.
    pub mode: ResendMode,
    /// The topic to which the job is limited.
    pub topic: Option<String>,
    /// The start of the job's period.
    pub since_ms: Option<i64>,
    /// Whether this is a dry run, in which `sent` counts the records that would be sent.
    pub dry_run: bool,
    /// The job has ended.
    pub done: bool,
    /// The job was cancelled by an operator.
    pub cancelled: bool,
    /// The percentage of the job's offsets that have been processed.
    pub percent: u64,
    /// Records that the server has acknowledged.
    pub sent: u64,
    /// The messages' size before compression.
    pub bytes: u64,
    /// An upper bound on the number of sent records that the server already had.
    pub may_repeat: u64,
    /// Records that were left out because they could replace a newer value.
    pub superseded: u64,
    /// Records that the uplink does not send now, such as expired ones.
    pub skipped: u64,
    /// Records that the log no longer has, or cannot decode.
    pub gone: u64,
    /// Records that the server has rejected.
    pub refused: u64,
    /// The position of the last rejected record, and the reason.
    pub refusal: Option<String>,
    /// Why the job is stalled, or why a dry run ended early.
    pub problem: Option<String>,
    /// A topic whose oldest records have already left the log, so the job cannot resend them
    /// although the server may lack them too. If there are several such topics, this is the last
    /// one.
    pub may_lack_earlier: Option<String>,
    /// Whether the job skips the check for newer values at the server.
    pub force: bool,
    /// Records that were left out because it is unknown whether the server has a newer value.
    pub unchecked: u64,
    /// Why the last `unchecked` record could not be checked.
    pub doubt: Option<String>,
}
