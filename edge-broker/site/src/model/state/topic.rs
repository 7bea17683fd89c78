//! The topics: created, changed and deleted, and how far each partition of them has come.

use std::collections::BTreeMap;

use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{Applied, PartitionState, State};
use crate::model::control::Level;
use crate::model::ledger::LossCause;
use crate::model::topics::{LETTERS, TopicConfig};

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicState {
    /// Its name.
    pub name: String,
    /// Its settings.
    pub config: TopicConfig,
    /// Its partitions.
    pub partitions: Vec<PartitionState>,
}

impl State {
    pub(super) fn create_topic(
        &mut self,
        id: TopicId,
        name: String,
        partitions: u32,
        config: TopicConfig,
        applied: &mut Applied,
    ) {
        if self.topics.contains_key(&id) || self.topic_named(&name).is_some() {
            return applied.not_created.push((id, name));
        }
        let topic = TopicState {
            name,
            config: TopicConfig::default(),
            partitions: Vec::new(),
        };
        self.topics.insert(id, topic);
        self.alter_topic(id, partitions, config, applied);
    }

    pub(super) fn alter_topic(
        &mut self,
        id: TopicId,
        partitions: u32,
        config: TopicConfig,
        applied: &mut Applied,
    ) {
        let Some(topic) = self.topics.get_mut(&id) else {
            return;
        };
        if config.cleanup_policy.compacts() {
            self.holes.note_compacted(id);
        }
        topic.config = config;
        let partitions = topic.partitions.len().max(partitions as usize);
        topic
            .partitions
            .resize(partitions, PartitionState::default());
        applied.topics_changed = true;
        applied.starts_changed = true;
    }

    pub(super) fn note_given(&mut self, id: TopicId, given: BTreeMap<String, String>) {
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.config.given = given;
        }
    }

    /// Central has everything below an offset.
    pub(super) fn forwarded(&mut self, tp: TopicPartition, offset: i64, applied: &mut Applied) {
        let Some(marks) = self.partition_mut(tp) else {
            return;
        };
        marks.forwarded = marks.forwarded.max(offset.min(marks.end));
        applied.mends_changed |= self.clocks.passed(tp, offset);
        applied.touched.push(tp);
    }

    pub(super) fn topic_name(&self, topic: Option<TopicId>) -> String {
        let name = topic.and_then(|id| match self.topics.get(&id) {
            Some(topic) => Some(&topic.name),
            None => self.ledger.recent.name_of_deleted(id),
        });
        name.cloned().unwrap_or_default()
    }

    pub(super) fn delete_topic(
        &mut self,
        id: TopicId,
        loss: Option<LossCause>,
        applied: &mut Applied,
    ) {
        let partitions = self.topics.get(&id).map_or(0, |one| one.partitions.len());
        for partition in 0..partitions as u32 {
            let tp = TopicPartition {
                topic: id,
                partition,
            };
            self.count_unread_by_groups(tp, i64::MAX);
        }
        let Some(topic) = self.topics.remove(&id) else {
            return;
        };
        if self.level >= Level::SEVENTH {
            self.ledger.recent.note_deleted(id, topic.name.clone());
        }
        if let Some(cause) = loss {
            let waiting = |p: &PartitionState| p.records_between(p.forwarded.max(p.start), p.end);
            let count = topic.partitions.iter().map(waiting).sum();
            self.count_dropped(cause, Some(id), &topic.name, count);
        }
        applied.mends_changed |= self.clocks.retain(|tp| tp.topic != id);
        self.holes.forget(id);
        self.transactions.forget(id);
        self.coordinated.retain(|tp| tp.topic != id);
        applied.topics_changed = true;
        applied.starts_changed = true;
    }

    /// Returns how many of the records that went had not been forwarded.
    pub(super) fn move_start(
        &mut self,
        tp: TopicPartition,
        start: i64,
        loss: Option<LossCause>,
        applied: &mut Applied,
    ) -> u64 {
        self.count_unread_by_groups(tp, start);
        let (name, now_ms) = (self.topic_name(Some(tp.topic)), self.site_time_ms);
        let Some(marks) = self.partition_mut(tp) else {
            return 0;
        };
        let to = start.min(marks.end);
        let count = marks.records_between(marks.forwarded.max(marks.start), to);
        let unseen = marks.records_between(marks.forwarded, to) as i64;
        marks.move_start(start);
        if name == LETTERS && unseen > 0 {
            // Letters that nobody saw still count when they are gone.
            marks.forwarded = marks.start - unseen;
        }
        self.transactions.move_start(tp, to);
        applied.mends_changed |= self.clocks.passed(tp, start);
        if let Some(cause) = loss {
            self.ledger.add(cause, Some(tp.topic), &name, count, now_ms);
        }
        applied.touched.push(tp);
        applied.starts_changed = true;
        count
    }
}
