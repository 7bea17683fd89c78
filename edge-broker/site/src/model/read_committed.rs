//! A partition as readers of committed records see it: the forwarder, `tail`, a gateway that joins.
//!
//! ```text
//! offset   10   11   12   13        14         15   16
//! batch    A    B    A    A aborts  B commits  C    plain       they get 11, and go on at 15
//! ```
//! Pure. [`Site::committed`](crate::Site::committed) gives it as it is now.

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use crate::model::state::{Aborted, State};

/// The batches of a partition that count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// The stable end: nothing counts from here on.
    pub end: i64,
    /// Aborted transactions before it.
    pub aborted: Vec<Aborted>,
}

impl Committed {
    /// A partition that nobody writes to any more: its open transactions count as aborted.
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

    /// Leaves out markers, aborted batches, and all from the end on. Returns the offset to read on
    /// from; none if nothing was read.
    pub fn sift(&self, batches: &mut Vec<RecordBatch>) -> Option<i64> {
        let next = batches.last()?.next_offset().min(self.end);
        batches.retain(|batch| self.counts(batch));
        Some(next)
    }

    /// Whether a batch has records that count.
    pub fn counts(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        let is_of = |one: &Aborted| {
            one.producer_id == header.producer_id
                && (one.first_offset..one.marker_offset).contains(&header.base_offset)
        };
        let is_aborted = header.is_transactional() && self.aborted.iter().any(is_of);
        header.base_offset < self.end && !header.is_control() && !is_aborted
    }
}

#[cfg(test)]
mod tests;
