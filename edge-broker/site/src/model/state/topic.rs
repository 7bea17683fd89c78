//! Applies the creation, change and deletion of topics, and moves the start offsets of their
//! partitions.

use std::collections::BTreeMap;

use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{Applied, PartitionState, State, partitions_of};
use crate::model::control::Level;
use crate::model::ledger::LossCause;
use crate::model::topics::{LETTERS, TopicConfig};

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicState {
    /// The topic's name.
    pub name: String,
    /// The topic's settings.
    pub config: TopicConfig,
    /// The topic's partitions.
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
        if !config.forward {
            self.abandon_topic(id);
        }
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
        self.tidy_abandoned();
        applied.topics_changed = true;
        applied.starts_changed = true;
    }

    /// Stores the settings that were set explicitly for a topic.
    pub(super) fn store_settings(&mut self, id: TopicId, given: BTreeMap<String, String>) {
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.config.given = given;
        }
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
        for tp in partitions_of(id, partitions) {
            self.count_unread_by_groups(tp, i64::MAX, true);
            self.count_unserved(tp);
            self.count_undelivered(tp, i64::MAX, LossCause::TopicDeleted);
        }
        self.ledger.cursors.forget_topic(id, partitions);
        let Some(topic) = self.topics.remove(&id) else {
            return;
        };
        if self.level >= Level::SEVENTH {
            self.ledger.recent.note_deleted(id, topic.name.clone());
        }
        if let Some(cause) = loss.filter(|_| self.cursors().is_in_site_ledger(&topic)) {
            let waiting = |p: &PartitionState| p.records_between(p.forwarded.max(p.start), p.end);
            let count = topic.partitions.iter().map(waiting).sum();
            self.count_dropped(cause, Some(id), &topic.name, count);
        }
        applied.corrections_changed |= self.clocks.retain(|tp| tp.topic != id);
        self.holes.forget(id);
        self.transactions.forget(id);
        self.coordinated.retain(|tp| tp.topic != id);
        applied.topics_changed = true;
        applied.starts_changed = true;
    }

    /// Moves a partition's start offset and counts the losses. Returns how many of the removed
    /// records were still held for an uplink.
    pub(super) fn move_start(
        &mut self,
        tp: TopicPartition,
        mut start: i64,
        loss: Option<LossCause>,
        applied: &mut Applied,
    ) -> u64 {
        let is_deletion = loss == Some(LossCause::TopicDeleted);
        if !is_deletion {
            // A plan may have been committed since retention chose the start.
            start = self.cursors().boundary_below(tp, start);
        }
        self.count_unread_by_groups(tp, start, is_deletion);
        let missed = self.count_undelivered(tp, start, loss.unwrap_or(LossCause::Retention));
        let missed = missed.max(self.count_unforwarded(tp, start, loss));
        let is_dead_letters = self.topic_name(Some(tp.topic)) == LETTERS;
        let Some(marks) = self.partition_mut(tp) else {
            return 0;
        };
        let to = start.min(marks.end);
        let unseen = marks.records_between(marks.forwarded, to) as i64;
        marks.move_start(start);
        if is_dead_letters && unseen > 0 {
            // Unseen dead letters still count as unseen after they are deleted.
            marks.forwarded = marks.start - unseen;
        }
        let visible_from = marks.start;
        if let Some(kept_from) = self.holes.kept_from.remove(&tp)
            && to < visible_from
        {
            self.holes.kept_from.insert(tp, kept_from.max(to));
        }
        self.transactions.move_start(tp, to);
        let ran_ms = self.ages.ran_until_last_ms();
        self.ledger.cursors.late.tidy(tp, ran_ms);
        applied.corrections_changed |= self.clocks.passed(tp, start);
        applied.touched.push(tp);
        applied.starts_changed = true;
        missed
    }

    /// Adds the records below `to` that `central` lacks to the site's own ledger. Returns their
    /// number, or 0 if `central` has `hold = false`.
    fn count_unforwarded(&mut self, tp: TopicPartition, to: i64, loss: Option<LossCause>) -> u64 {
        let topic = self.topics.get(&tp.topic);
        let topic = topic.filter(|topic| self.cursors().is_in_site_ledger(topic));
        let (Some(topic), Some(marks), Some(cause)) = (topic, self.partition(tp), loss) else {
            return 0;
        };
        let count = marks.records_between(marks.forwarded.max(marks.start), to.min(marks.end));
        let (is_unheld, now_ms) = (self.is_central_without_hold(topic), self.site_time_ms);
        let ledger = &mut self.ledger;
        ledger.add(cause, Some(tp.topic), &topic.name, count, now_ms);
        if is_unheld { 0 } else { count }
    }
}
