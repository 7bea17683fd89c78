//! Topics: names, settings by their Kafka names, and the table that doors look them up in.

mod settings;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

pub use self::settings::{FORWARD_DEFAULT, TOPIC_SETTINGS, TopicSetting, Values};
use crate::model::error::TopicError;

/// The rule for a topic when the store is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WhenFull {
    /// The oldest records are deleted and counted in the ledger.
    DropOldest,
    /// Appends are refused with a retriable error.
    Refuse,
}

::settings::names!(WhenFull {
    DropOldest = "drop-oldest",
    Refuse = "refuse",
});

/// The values of `cleanup.policy`. Their order is part of the stored format, so add new ones at the
/// end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CleanupPolicy {
    /// Old records are deleted.
    Delete,
    /// The newest record of each key stays.
    Compact,
    /// The newest record of each key stays until it expires.
    CompactDelete,
}

::settings::names!(CleanupPolicy {
    Delete = "delete",
    Compact = "compact",
    CompactDelete = "compact,delete",
});

impl CleanupPolicy {
    /// Whether older records of a key are deleted.
    pub fn compacts(self) -> bool {
        self != CleanupPolicy::Delete
    }

    /// Whether old records are deleted according to `retention.ms` and `retention.bytes`.
    pub fn expires(self) -> bool {
        self != CleanupPolicy::Compact
    }
}

/// The values of `edge.priority`. Their order is part of the stored format, so add new ones at the
/// end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Priority {
    /// Forwarded along with the other topics.
    Normal,
    /// Forwarded ahead of the other topics' backlog.
    High,
}

::settings::names!(Priority {
    Normal = "normal",
    High = "high",
});

/// The values of `edge.when_full`. Their order is part of the stored format, so add new ones at the
/// end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicWhenFull {
    /// Follows `storage.when_full`.
    Inherit,
    /// The oldest records are deleted and counted in the ledger.
    DropOldest,
    /// Appends are refused.
    Refuse,
}

::settings::names!(TopicWhenFull {
    Inherit = "inherit",
    DropOldest = "drop-oldest",
    Refuse = "refuse",
});

/// The settings of a topic. Each field's comment gives the name that Kafka clients use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig {
    /// `retention.ms`, where -1 means for ever.
    pub retention_ms: i64,
    /// `retention.bytes` per partition, where -1 means no limit of its own.
    pub retention_bytes: i64,
    /// `max.message.bytes` of one batch or record.
    pub max_message_bytes: u32,
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `edge.forward`, which decides whether the topic is forwarded.
    pub forward: bool,
    /// `edge.priority`.
    pub priority: Priority,
    /// `edge.when_full`.
    pub when_full: TopicWhenFull,
    /// The settings that were set explicitly for this topic, by name. Stored from log level 6 on.
    #[serde(skip)]
    pub given: BTreeMap<String, String>,
}

/// Seven days, as in Kafka.
pub(crate) const RETENTION_MS_DEFAULT: i64 = 604_800_000;

impl Default for TopicConfig {
    fn default() -> Self {
        TopicConfig {
            retention_ms: RETENTION_MS_DEFAULT,
            retention_bytes: -1,
            max_message_bytes: 1_048_588,
            cleanup_policy: CleanupPolicy::Delete,
            forward: true,
            priority: Priority::Normal,
            when_full: TopicWhenFull::Inherit,
            given: BTreeMap::new(),
        }
    }
}

impl TopicConfig {
    /// The rule for the topic when the store is full.
    pub fn when_full(&self, site: WhenFull) -> WhenFull {
        match self.when_full {
            TopicWhenFull::Inherit => site,
            TopicWhenFull::DropOldest => WhenFull::DropOldest,
            TopicWhenFull::Refuse => WhenFull::Refuse,
        }
    }
}

/// The dead-letter topic, which holds the records that central rejected individually.
///
/// It is meant for operators and is never forwarded. Its `forwarded` offset instead marks how far
/// an operator has read it.
pub const LETTERS: &str = "_dead_letter";

/// The internal topic of retained MQTT messages.
pub const RETAINED: &str = "_retained";

/// Checks Kafka's rule for topic names: 1 to 249 characters of `[a-zA-Z0-9._-]`, and not `.` or
/// `..`.
pub fn check_topic_name(name: &str) -> Result<(), TopicError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let has_valid_length = (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len());
    if has_valid_length && name.bytes().all(legal) && name != "." && name != ".." {
        Ok(())
    } else {
        Err(TopicError::InvalidName(name.to_owned()))
    }
}

/// Checks that a partition count is between `partitions_min` and 1,000.
pub fn check_partitions(partitions: u32, partitions_min: u32) -> Result<(), TopicError> {
    match (partitions_min..=PARTITIONS_MAX).contains(&partitions) {
        true => Ok(()),
        false => Err(TopicError::InvalidPartitions {
            partitions,
            partitions_min,
        }),
    }
}

/// Whether Kafka treats two different names as the same. Its metrics write `.` as `_`, so a cluster
/// that has `a.b` refuses `a_b`.
pub(crate) fn names_collide(one: &str, other: &str) -> bool {
    let folded = |b: u8| if b == b'.' { b'_' } else { b };
    one != other && one.bytes().map(folded).eq(other.bytes().map(folded))
}

/// Kafka's limit, so that every local topic can have a central one.
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The allowed range of `max.message.bytes`, both in the configuration and in `topic set`. The
/// minimum must fit a message with its headers, and the smallest gateway must be able to hold a few
/// messages of the maximum size.
pub const MESSAGE_BYTES: RangeInclusive<u32> = 1 << 10..=8 << 20;

/// The most partitions that a topic may have.
pub(crate) const PARTITIONS_MAX: u32 = 1000;

/// A topic as doors see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic's id. Unlike a name, it is never reused.
    pub id: TopicId,
    /// The topic's name.
    pub name: Arc<str>,
    /// The number of partitions.
    pub partitions: u32,
    /// The topic's settings.
    pub config: TopicConfig,
}

impl Topic {
    /// The identifier of one of the topic's partitions.
    pub fn partition(&self, partition: u32) -> TopicPartition {
        TopicPartition {
            topic: self.id,
            partition,
        }
    }

    fn all_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.partitions).map(|at| self.partition(at))
    }

    /// Whether the topic is one of the gateway's own.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }
}

/// Whether a name belongs to one of the gateway's internal topics, which are never forwarded and do
/// not count towards `topics.count_max`.
///
/// The internal topics of later versions begin with `_edge`. Other names with `_`, such as
/// `_schemas`, belong to Kafka's tools.
pub fn is_internal(name: &str) -> bool {
    const INTERNAL: [&str; 6] = [LETTERS, RETAINED, "_wills", "_users", "_groups", "_devices"];
    name.starts_with('_') && (INTERNAL.contains(&name) || name.starts_with("_edge"))
}

/// All topics at one moment.
#[derive(Clone, Debug, Default)]
pub struct TopicTable {
    pub(crate) by_name: BTreeMap<Arc<str>, Arc<Topic>>,
    pub(crate) by_id: FxHashMap<TopicId, Arc<Topic>>,
}

impl TopicTable {
    /// Looks up a topic by its name.
    pub fn get(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    /// Looks up a topic by its id.
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Whether the topic still exists and is not one of the gateway's internal topics.
    pub fn is_ordinary(&self, id: TopicId) -> bool {
        self.by_id(id).is_some_and(|topic| !topic.is_internal())
    }

    /// Iterates over the topics in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values()
    }

    /// All partitions of all topics.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.iter().flat_map(|topic| topic.all_partitions())
    }

    /// The partitions of the topics that are new or changed compared with `other`.
    pub(crate) fn partitions_not_in(&self, other: &Self) -> impl Iterator<Item = TopicPartition> {
        let is_shared = |it: &Arc<Topic>| other.by_id(it.id).is_some_and(|to| Arc::ptr_eq(it, to));
        let changed = self.iter().filter(move |topic| !is_shared(topic));
        changed.flat_map(|topic| topic.all_partitions())
    }

    pub(crate) fn insert(&mut self, topic: Arc<Topic>) {
        self.by_name.insert(topic.name.clone(), topic.clone());
        self.by_id.insert(topic.id, topic);
    }

    pub(crate) fn retain(&mut self, stays: impl Fn(&Topic) -> bool) {
        self.by_name.retain(|_, topic| stays(topic));
        self.by_id.retain(|_, topic| stays(topic));
    }

    /// The number of topics.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }
}

#[cfg(test)]
mod tests;
