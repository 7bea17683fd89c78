//! The `read_committed` view of a partition, which the forwarder, `tail` and a joining gateway use.
//!
//! ```text
//! offset   10   11   12   13        14         15   16
//! batch    A    B    A    A aborts  B commits  C    plain       they get 11, and go on at 15
//! ```
//! This module does no I/O. [`Site::committed`](crate::Site::committed) returns the current view of
//! a partition.

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use crate::model::state::{Aborted, State};

/// Determines which batches of a partition are visible to readers of committed records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// The last stable offset. No record is visible from this offset on.
    pub end: i64,
    /// The aborted transactions before `end`.
    pub aborted: Vec<Aborted>,
}

impl Committed {
    /// The view of a partition that will get no more writes, in which open transactions count as
    /// aborted.
    pub fn for_good(state: &State, tp: TopicPartition) -> Committed {
        let transactions = &state.transactions;
        let open = transactions.open().filter(|(other, _)| *other == tp);
        let open = open.filter_map(|(_, producer_id)| {
            Some(Aborted {
                producer_id,
                first_offset: transactions.open_at(tp, producer_id)?,
                marker_offset: i64::MAX,
            })
        });
        Committed {
            end: state.partition(tp).map_or(0, |marks| marks.end),
            aborted: open.chain(transactions.aborted(tp).to_vec()).collect(),
        }
    }

    /// Removes markers, aborted batches, and batches at or after `end`. Returns the offset at which
    /// reading continues, or `None` if `batches` was empty.
    pub fn sift(&self, batches: &mut Vec<RecordBatch>) -> Option<i64> {
        let next = batches.last()?.next_offset().min(self.end);
        batches.retain(|batch| self.counts(batch));
        Some(next)
    }

    /// Whether a batch has committed records.
    pub fn counts(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        let covers_batch = |one: &Aborted| {
            one.producer_id == header.producer_id
                && (one.first_offset..one.marker_offset).contains(&header.base_offset)
        };
        let is_aborted = header.is_transactional() && self.aborted.iter().any(covers_batch);
        header.base_offset < self.end && !header.is_control() && !is_aborted
    }
}

#[cfg(test)]
mod tests;
