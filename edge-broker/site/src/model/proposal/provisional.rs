//! Handles a proposal's records for provisional topics, which stand in for topics that have not
//! been created yet, and moves them to the real topics.
//!
//! The proposal describes each such topic in its notes, with the entries that would create it.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};
use kafka_wire::{key_and_value, partition_for_key};

use super::Proposal;
use crate::model::control::Control;
use crate::model::topics::Topic;

/// The topic of the built-in route. It takes the records of a topic that cannot be created.
pub(crate) const FALLBACK: &str = "mqtt";

/// Settings of a topic, by Kafka's names.
pub(crate) type Settings = BTreeMap<String, String>;

fn is_description(note: &Control) -> bool {
    matches!(
        note,
        Control::TopicCreated { .. } | Control::TopicSettings { .. }
    )
}

impl Proposal {
    /// Adds the description of a provisional topic to the notes.
    pub(crate) fn add_provisional(&mut self, topic: &Topic, settings: &Settings) {
        let (id, given) = (topic.id, settings.clone());
        self.notes.push(Control::TopicCreated {
            id,
            name: topic.name.to_string(),
            partitions: topic.partitions,
            config: topic.config.clone(),
        });
        self.notes.push(Control::TopicSettings { id, given });
    }

    /// Whether the proposal has records of provisional topics.
    pub(crate) fn is_unbound(&self) -> bool {
        self.notes.iter().any(is_description)
    }

    /// The id, name and settings of each provisional topic.
    pub(crate) fn provisional_topics(&self) -> Vec<(TopicId, String, Settings)> {
        let described = self.notes.windows(2).filter_map(|pair| match pair {
            [
                Control::TopicCreated { id, name, .. },
                Control::TopicSettings { given, .. },
            ] => Some((*id, name.clone(), given.clone())),
            _ => None,
        });
        described.collect()
    }

    /// Moves the records of each provisional topic to the real one, choosing partitions by key.
    pub(crate) fn bind(&mut self, real: &BTreeMap<TopicId, Arc<Topic>>) {
        self.notes.retain(|note| !is_description(note));
        let real_partition = |tp: TopicPartition, parts: &[u8]| {
            let key = key_and_value(parts).and_then(|[key, _]| key);
            real.get(&tp.topic).map_or(tp, |topic| {
                topic.partition(partition_for_key(key.unwrap_or_default(), topic.partitions))
            })
        };
        for request in &mut self.requests {
            request.items.move_to(real_partition);
            let item_partitions: Vec<TopicPartition> = request.partitions().copied().collect();
            for change in &mut request.changes {
                if let Control::Numbered { partitions, .. } = &mut change.entry
                    && let Some(tp) = change.item.and_then(|item| item_partitions.get(item))
                {
                    *partitions = vec![*tp];
                }
            }
        }
    }
}
