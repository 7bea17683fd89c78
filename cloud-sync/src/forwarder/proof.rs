//! A partition's knowledge of the records that central has.
//!
//! The modules `doubt`, `continuity` and `repetition` establish these facts and act on them.

use std::ops::Range;

use super::{
    stored::History,
    types::{Cause, Identity, LastBatch, Ms},
};

/// What a partition knows about where its batches are in central's log.
#[derive(Debug, Default)]
pub(crate) struct Proof {
    /// The id of the topic at central, if the cluster reports one.
    pub topic_id: Option<[u8; 16]>,
    /// An offset at central that precedes all unsettled batches. Searches start from it.
    pub search_from: Option<i64>,
    /// Why `search_from` could not be obtained from central.
    pub(super) position_error: Option<Cause>,
    /// Until this time, unanswered requests may still reach central.
    pub late_until: Ms,
    /// Until this time, a request that timed out may still be in transit over a slow link.
    pub in_transit_until: Ms,
    /// A batch that timed out was sent again although central did not know its producer.
    pub(super) has_blind_copy: bool,
    /// The number of the inquiry whose response is awaited.
    pub asked: Option<u64>,
    /// The number of consecutive queries without a result.
    pub(super) unanswered: u32,
    pub(super) search: Option<Search>,
    /// When it was last established that the batches may be resent unchanged.
    pub checked_at: Option<Ms>,
    /// Bytes that were read back since the last batch was settled.
    pub read_bytes: usize,
}

/// A search for the batches in central's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Search {
    pub(super) began_at: Ms,
    pub(super) memory: ProducerMemory,
    /// The end offset of central's log, and when it was reported.
    pub(super) end: Option<(i64, Ms)>,
    /// The offset to read next.
    pub(super) next: i64,
    pub(super) has_gap: bool,
}

/// What central remembers about our producer, according to DescribeProducers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProducerMemory {
    /// Central refused the request.
    Unreported,
    Forgotten,
    Knows(LastBatch),
}

/// The state of one partition's continuity check.
#[derive(Debug, Default)]
pub(crate) struct Continuity {
    pub history: History,
    /// Whether `history` has changed since it was last stored in the site's log.
    pub is_unsaved: bool,
    pub id_state: ProducerIdState,
    /// A check has found no batch of ours under the producer id, so it may have a second holder.
    pub is_id_unproven: bool,
    pub(super) step: Step,
    /// When the present check last sent a query.
    pub asked_at: Option<Ms>,
    /// The number of recent consecutive checks after which no batch was stored.
    pub(super) fruitless: u32,
}

/// What the partition's producer id may still be used for.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProducerIdState {
    #[default]
    Valid,
    /// The id may only be used to resend batches that central may already have.
    Retired,
    /// The id must not be used, because batches with it at central may belong to another producer.
    Void,
}

/// The next query of the continuity check.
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

/// An acknowledged batch that may have an earlier copy at central. A partition sends nothing while
/// it has one, so their number is bounded by the batches in flight.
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
