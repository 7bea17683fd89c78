//! The forwarder's progress that the applied state does not show yet.
//!
//! While the filesystem is read-only the log cannot take it, but it is true all the same.

use std::collections::BTreeMap;

use edge_log::TopicPartition;

use crate::model::{Applied, State};

/// The first offset that central lacks, by partition.
#[derive(Default)]
pub struct ReportedProgress(BTreeMap<TopicPartition, i64>);

impl ReportedProgress {
    pub fn note(&mut self, progress: &[(TopicPartition, i64)]) {
        for &(tp, offset) in progress {
            let reported = self.0.entry(tp).or_insert(offset);
            *reported = offset.max(*reported);
        }
    }

    pub fn get(&self, tp: TopicPartition) -> Option<i64> {
        self.0.get(&tp).copied()
    }

    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.keys().copied()
    }

    /// Forgets the progress that the state shows now, and that of deleted topics.
    pub fn handle_applied(&mut self, applied: &Applied, state: &State) {
        for &tp in &applied.touched {
            let marks = state.partition(tp);
            let is_applied = |told: &i64| marks.is_none_or(|marks| marks.forwarded >= *told);
            if self.0.get(&tp).is_some_and(is_applied) {
                self.0.remove(&tp);
            }
        }
        if applied.topics_changed {
            self.0.retain(|tp, _| state.topics.contains_key(&tp.topic));
        }
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
