//! The records that a change of the configuration keeps from an uplink, and the jobs that send
//! records again. All types are stored forms, and `state::resend` applies their changes.
//!
//! The leader writes the [`Selections`] of its configuration before its uplinks move a mark under
//! them. So a reload, a restart and a takeover by a gateway with another file are all the same.

use bytes::Bytes;
use edge_log::TopicId;
use serde::{Deserialize, Serialize};

use crate::model::cursor::CursorConfig;

/// The records that one uplink sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The cursor's name and topics.
    pub cursor: CursorConfig,
    /// The filters on MQTT topics that choose among their records; none if it sends all.
    pub filters: Option<Vec<String>>,
}

/// Whether a configuration is on trial. The order is the stored form: append only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialPhase {
    /// No configuration is on trial. An earlier trial has been rolled back.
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
    /// One for each uplink.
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

/// The change that abandoned records. The order is the stored form: append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// `central` has left the configuration.
    Removed,
    /// The uplink's `topics` no longer match the topic.
    Topics,
    /// The topic is no longer forwarded.
    NotForwarded,
    /// The uplink's filters no longer match them.
    Filters,
    /// The filters of a trial did not match them. They are sent once the trial is over.
    Trial,
}

impl Cause {
    /// Whether the mark stays, so that the uplink goes on from there if the change is undone.
    pub fn keeps_mark(self) -> bool {
        !matches!(self, Cause::Filters | Cause::Trial)
    }
}

/// Records of one topic that waited for an uplink, and that it does not send by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// Identifies this entry. The entry gets a new number when it comes to mean other records.
    pub number: u64,
    /// The name of the uplink.
    pub uplink: String,
    /// The topic.
    pub topic: TopicId,
    /// The change.
    pub cause: Cause,
    /// The offsets among which the records are.
    pub spans: Vec<Span>,
    /// The records match one of these filters, if there is a list.
    pub only: Option<Vec<String>>,
    /// The records match none of these filters.
    pub except: Vec<String>,
    /// The number of records; none until somebody has read the log to count them.
    pub count: Option<u64>,
    /// The change is on trial.
    pub is_on_trial: bool,
    /// The ledger has the count, or needs none.
    pub(crate) is_in_ledger: bool,
}

/// A part of the state, kept from level 10 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResendState {
    /// The uplinks as a leader wrote them last.
    pub selections: Selections,
    /// The last selection of each uplink that was not on trial.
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

/// The progress of a job, which only the job itself reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJob {
    /// The name of its uplink.
    pub uplink: String,
    /// The revision starts at 1. A job replaces only the revision before its own.
    pub revision: u64,
    /// The job's own description.
    pub bytes: Bytes,
}

/// A change of the [`ResendState`]. The order is the stored form: append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResendChange {
    /// The leader has these uplinks.
    Selected(Selections),
    /// The [`Abandoned`] of this number has so many records. With 0 it is removed.
    Counted(u64, u64),
    /// The records of this [`Abandoned`] were sent as far as they match these filters.
    SentMatching(u64, Vec<String>),
    /// A job begins, advances or ends.
    Job(StoredJob),
}
