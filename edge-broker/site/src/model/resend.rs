//! Tracks the records that an uplink skips because of a configuration change, and the jobs that
//! send records again. All types are part of the stored format, and `state::resend` applies their
//! changes.
//!
//! The leader logs the [`Selections`] of its configuration before its uplinks make progress under
//! them. A reload, a restart and a takeover by a gateway with a different configuration are
//! therefore all handled alike.

use bytes::Bytes;
use edge_log::TopicId;
use serde::{Deserialize, Serialize};

use crate::model::cursor::CursorConfig;

/// The records that one uplink sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The cursor's name and topics.
    pub cursor: CursorConfig,
    /// The MQTT topic filters that select the records to send, or `None` to send all.
    pub filters: Option<Vec<String>>,
}

/// Whether a configuration is on trial, which means that it is rolled back unless it is kept. The
/// order of the variants is part of the stored format, so add new ones at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialPhase {
    /// No configuration is on trial. If one was before, it has been rolled back.
    #[default]
    Off,
    /// The configuration is on trial.
    On,
    /// The configuration was on trial, and has been kept.
    Kept,
}

/// The uplinks of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selections {
    /// The selection of each uplink.
    pub uplinks: Vec<Selection>,
    /// Whether the configuration is on trial.
    pub trial: TrialPhase,
}

/// The offsets `from..to` of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The number of the partition.
    pub partition: u32,
    /// The first offset.
    pub from: i64,
    /// The offset after the last one.
    pub to: i64,
}

/// The kind of configuration change that abandoned records. The order of the variants is part of
/// the stored format, so add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// `central` was removed from the configuration.
    Removed,
    /// The uplink's `topics` no longer match the topic.
    Topics,
    /// The topic is no longer forwarded.
    NotForwarded,
    /// The uplink's filters no longer match the records.
    Filters,
    /// The filters on trial did not match the records, which are sent once the trial is over.
    Trial,
}

impl Cause {
    /// Whether the uplink's offset stays in place, so that it resumes there if the change is
    /// undone.
    pub fn keeps_mark(self) -> bool {
        !matches!(self, Cause::Filters | Cause::Trial)
    }
}

/// Records of one topic that were waiting for an uplink, which will no longer send them
/// automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// Identifies this entry. The number changes whenever the entry covers a different set of
    /// records.
    pub number: u64,
    /// The name of the uplink.
    pub uplink: String,
    /// The topic.
    pub topic: TopicId,
    /// The change that abandoned the records.
    pub cause: Cause,
    /// The offset ranges that contain the records.
    pub spans: Vec<Span>,
    /// The records match one of these filters, if there is a list.
    pub only: Option<Vec<String>>,
    /// The records match none of these filters.
    pub except: Vec<String>,
    /// The number of records, or `None` until they have been counted by reading the log.
    pub count: Option<u64>,
    /// Whether the change is on trial.
    pub is_on_trial: bool,
    /// Whether the records are already counted in the ledger, or need not be.
    pub(crate) is_in_ledger: bool,
}

/// The abandoned records and resend jobs in the replicated state, stored from log level 10 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResendState {
    /// The selections that a leader last logged.
    pub selections: Selections,
    /// Each uplink's latest permanent selection. A selection on trial does not replace it.
    pub(crate) lasting: Vec<Selection>,
    /// The backlog of each uplink at the time when it got the filters that are on trial.
    pub(crate) trial_starts: Vec<Abandoned>,
    /// The abandoned records, oldest first.
    pub abandoned: Vec<Abandoned>,
    pub(crate) last_number: u64,
    pub(crate) jobs: Vec<StoredJob>,
}

impl ResendState {
    /// The last job of an uplink.
    pub fn job(&self, uplink: &str) -> Option<&StoredJob> {
        self.jobs.iter().find(|job| job.uplink == uplink)
    }
}

/// The saved state of a resend job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJob {
    /// The name of its uplink.
    pub uplink: String,
    /// Starts at 1. An update is ignored unless its revision is the stored one plus 1.
    pub revision: u64,
    /// The serialised job, which is opaque to the site.
    pub bytes: Bytes,
}

/// A change of the [`ResendState`]. The order of the variants is part of the stored format, so add
/// new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResendChange {
    /// Sets the selections to those of the leader's configuration.
    Selected(Selections),
    /// Sets the record count (second field) of the [`Abandoned`] with this number (first field). A
    /// count of 0 removes the entry.
    Counted(u64, u64),
    /// Marks the records that match the filters (second field) as sent, in the [`Abandoned`] with
    /// this number (first field).
    SentMatching(u64, Vec<String>),
    /// A job begins, advances or ends.
    Job(StoredJob),
}
