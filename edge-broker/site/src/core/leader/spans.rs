//! Tracks the offset ranges (spans) of open transactions, which the leader writes into their commit
//! markers.
//!
//! They include the frames in flight, because a producer may commit before its last batch is
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use crate::model::State;
use crate::model::collect::CollectTree;
use crate::model::commits::TransactionSpan;
use crate::model::state::ProducerEpoch;

/// The span of each open transaction, by partition and producer id.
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
        OpenSpans(state.transactions.open().filter_map(span).collect_tree())
    }

    /// Updates the spans with the batches of the frame that Raft accepted at `index`.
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

    /// Builds the markers for the next frame. A producer's second marker in the same partition
    /// covers no records, so its span is empty.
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

#[cfg(test)]
mod tests {
    use kafka_wire::{BatchBuilder, Compression, Record};

    use super::*;
    use crate::LogPosition;

    #[test]
    fn a_commit_marker_names_only_the_batches_since_its_producers_last_marker() {
        let (tp, producer) = (LogPosition::start_of(0).partition, ProducerEpoch::default());
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&Record::default());
            let batch = builder.build(offset, 1).with_producer(producer.id, 0, 0);
            (tp, batch.in_transaction())
        };
        let end = |spans: &mut OpenSpans, commits: [bool; 2]| {
            let markers = spans.markers(commits.map(|it| (tp, producer, it)).into_iter(), 0);
            spans.note(0, &markers);
            [0, 1].map(|at| markers[at].1.marker_span())
        };
        let (mut spans, empty) = (OpenSpans::default(), TransactionSpan::default().encode());
        spans.note(3, &[batch(10)]);
        assert_eq!(end(&mut spans, [false, true]), [None, Some(empty.clone())]);
        spans.note(5, &[batch(20)]);
        spans.note(6, &[batch(30)]);
        let span = TransactionSpan {
            offsets: 20..31,
            first_frame: Some(5),
        };
        assert_eq!(
            end(&mut spans, [true, true]),
            [Some(span.encode()), Some(empty)]
        );
    }
}
