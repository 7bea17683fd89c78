//! A partition's knowledge of the records that central has.
//!
//! `doubt`, `continuity` and `repetition` find these facts out, and act on them.

use std::ops::Range;

use super::{
    stored::History,
    types::{Cause, Identity, LastBatch, Ms},
};

/// The knowledge of a partition about the position of its batches at central.
#[derive(Debug, Default)]
pub(crate) struct Proof {
    /// The id of the topic at central, if the cluster tells one.
    pub topic_id: Option<[u8; 16]>,
    /// An offset at central that lies before all batches that are not settled.
    pub there: Option<i64>,
    /// The reason why central does not tell `there`.
    pub(super) untold: Option<Cause>,
    /// Requests without an answer may arrive until then.
    pub late_until: Ms,
    /// A request that timed out may be on its way over a slow link until then.
    pub in_transit_until: Ms,
    /// A batch that timed out was sent again although central did not know its producer.
    pub(super) has_blind_copy: bool,
    /// The inquiry whose answer is awaited.
    pub asked: Option<u64>,
    pub(super) unanswered: u32,
    pub(super) search: Option<Search>,
    /// The time of the finding that the batches may be sent as they are.
    pub checked_at: Option<Ms>,
    /// Bytes that were read back since the last batch was settled.
    pub read_bytes: usize,
}

/// A search for the batches in central's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Search {
    pub(super) began_at: Ms,
    pub(super) memory: Memory,
    /// The end of central's log, and when it was told.
    pub(super) end: Option<(i64, Ms)>,
    /// The offset to read next.
    pub(super) next: i64,
    pub(super) has_gap: bool,
}

/// The answer to DescribeProducers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Memory {
    Untold,
    Forgotten,
    Knows(LastBatch),
}

/// The state of the check of one partition.
#[derive(Debug, Default)]
pub(crate) struct Continuity {
    pub history: History,
    /// The site's log has an older history.
    pub is_unsaved: bool,
    pub id_state: ProducerIdState,
    /// A check has found no batch of ours under the producer id, so it may have a second holder.
    pub is_id_unproven: bool,
    pub(super) step: Step,
    /// When the present check last sent a query.
    pub asked_at: Option<Ms>,
    pub(super) fruitless: u32,
}

/// The use that is left for the partition's producer id.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProducerIdState {
    #[default]
    Valid,
    /// Only to repeat the batches that may be at central.
    Retired,
    /// For nothing: a batch with this id at central may be that of somebody else.
    Void,
}

/// The query that comes next.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    #[default]
    Topic,
    Producer,
    /// The end of the log.
    End,
    /// The end of the log at a server without DescribeProducers, where an unchanged end counts as
    /// proof.
    EndAlone,
    /// The end of the log again, after the log was too short once.
    EndAgain,
    Batch,
    Done,
}

/// An acknowledged batch that may have an earlier copy. A partition sends nothing while it has
/// one, so it has no more of them than batches in flight.
#[derive(Debug)]
pub(crate) struct Repetition {
    /// The batch's local offsets.
    pub(super) offsets: Range<i64>,
    pub(super) records: u32,
    pub(super) identity: Option<Identity>,
    pub(super) sequence: Option<i32>,
    /// The offsets at central that are still to be read.
    pub(super) unread: Range<i64>,
}
