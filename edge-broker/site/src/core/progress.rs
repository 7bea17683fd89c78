//! The progress of uplinks that the applied state does not show yet.
//!
//! While the filesystem is read-only, progress cannot be written to the log, but it is still valid.

use std::collections::BTreeMap;

use edge_log::TopicPartition;

use crate::model::{Applied, State};

/// The first offset that each cursor has not delivered, by partition.
#[derive(Default)]
pub struct ReportedProgress(BTreeMap<String, BTreeMap<TopicPartition, i64>>);

impl ReportedProgress {
    pub fn note(&mut self, cursor: &str, progress: &[(TopicPartition, i64)]) {
        let marks = self.0.entry(cursor.to_owned()).or_default();
        for &(tp, offset) in progress {
            let reported = marks.entry(tp).or_insert(offset);
            *reported = offset.max(*reported);
        }
    }

    pub fn get(&self, cursor: &str, tp: TopicPartition) -> Option<i64> {
        self.0.get(cursor)?.get(&tp).copied()
    }

    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.values().flat_map(BTreeMap::keys).copied()
    }

    /// Removes the entries that the applied state has caught up with, and those of deleted topics.
    pub fn handle_applied(&mut self, applied: &Applied, state: &State) {
        for (cursor, marks) in &mut self.0 {
            for &tp in &applied.touched {
                let is_applied = |reported_offset: &i64| {
                    state
                        .cursor_mark(cursor, tp)
                        .is_none_or(|it| it >= *reported_offset)
                };
                if marks.get(&tp).is_some_and(is_applied) {
                    marks.remove(&tp);
                }
            }
            if applied.topics_changed {
                marks.retain(|tp, _| state.topics.contains_key(&tp.topic));
            }
        }
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.partitions().next().is_none()
    }
}
