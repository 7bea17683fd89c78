//! The spans of open transactions, which the leader writes into their commit markers.
//!
//! They include the frames in flight, because a producer may commit before its last batch is
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use crate::model::State;
use crate::model::commits::TransactionSpan;
use crate::model::state::ProducerEpoch;

/// By partition and producer id.
#[derive(Default)]
pub(super) struct OpenSpans(BTreeMap<(TopicPartition, i64), TransactionSpan>);

impl OpenSpans {
    /// The transactions that earlier leaders left open.
    pub(super) fn of(state: &State) -> OpenSpans {
        let span = |(tp, id)| {
            let span = TransactionSpan {
                offsets: state.transactions.open_at(tp, id)?..state.partition(tp)?.end,
                first_frame: None,
            };
            Some(((tp, id), span))
        };
        OpenSpans(state.transactions.open().filter_map(span).collect())
    }

    /// Raft took the frame with this index and these batches.
    pub(super) fn note(&mut self, index: u64, batches: &[(TopicPartition, RecordBatch)]) {
        for (tp, batch) in batches {
            let header = batch.header();
            let key = (*tp, header.producer_id);
            if header.is_control() {
                self.0.remove(&key);
            } else if header.is_transactional() {
                let span = self.0.entry(key).or_insert(TransactionSpan {
                    offsets: header.base_offset..header.base_offset,
                    first_frame: Some(index),
                });
                span.offsets.end = batch.next_offset();
            }
        }
    }

    /// Forgets the partitions of deleted topics, which get no markers.
    pub(super) fn handle_topics(&mut self, state: &State) {
        self.0.retain(|(tp, _), _| state.partition(*tp).is_some());
    }

    /// The markers of the next frame. A producer's second one in a partition has no records.
    pub(super) fn markers(
        &self,
        ends: impl Iterator<Item = (TopicPartition, ProducerEpoch, bool)>,
        wall_ms: i64,
    ) -> Vec<(TopicPartition, RecordBatch)> {
        let (mut ended, empty) = (BTreeSet::new(), TransactionSpan::default());
        let marker = |(tp, ProducerEpoch { id, epoch }, commits)| {
            let is_first = ended.insert((tp, id));
            let span = self.0.get(&(tp, id)).filter(|_| is_first).unwrap_or(&empty);
            match commits {
                true => (
                    tp,
                    RecordBatch::marker_with_span(id, epoch, span.encode(), wall_ms),
                ),
                false => (tp, RecordBatch::marker(id, epoch, false, wall_ms)),
            }
        };
        ends.map(marker).collect()
    }
}
