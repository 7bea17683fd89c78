//! The loss ledger, which counts lost and dropped records by cause, topic and time range. It is
//! part of the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use edge_log::TopicId;
use serde::{Deserialize, Serialize};

use crate::model::level::Level;
use crate::model::state::Cursors;

/// Why records were not delivered. The order of the variants is part of the stored format, so add
/// new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LossCause {
    /// The record expired by `retention.ms` or `retention.bytes` before an uplink had sent it.
    Retention,
    /// The store was full, and either the topic is set to `drop-oldest` or the message had QoS 0.
    StorageFull,
    /// A QoS 0 message arrived while the queue was full.
    QosZeroOverload,
    /// The limit of a queue, of a session or of the number of topics was reached.
    QueueLimit,
    /// The message's expiry interval passed before a subscriber got it.
    Expired,
    /// The disk lost the record after it had been synced.
    DiskLoss,
    /// The topic was deleted.
    TopicDeleted,
    /// The batch cannot be decoded, because it was already malformed when it was produced.
    Undecodable,
    /// The message exceeds the size limit of its topic or of its subscriber.
    TooLarge,
    /// Retention overtook a slow subscriber. This counts gaps, because the number of messages is
    /// unknown.
    SubscriberGap,
    /// A QoS 0 message was not sent to a slow subscriber. The message is still stored and
    /// forwarded, and counts once for each subscriber that did not get it.
    SlowSubscriber,
    /// A message or will was silently dropped, because its sender is not permitted to publish it.
    NotPermitted,
    /// The message was meant for a subscriber whose rights do not let it read the message.
    ReadDenied,
    /// The message waited for a session when another user connected with the same client id.
    SessionTaken,
    /// The message waited for a session whose client came back with a clean start.
    CleanStart,
    /// The message waited for a session that expired, or that ended with its connection.
    SessionExpired,
    /// The message waited for a session that the operator deleted.
    SessionDeleted,
    /// The message waited for a subscription that its last subscriber ended, or for a forgotten
    /// uplink.
    Unsubscribed,
    /// The message's topic has control characters, so MQTT subscribers do not get it. It is stored.
    ControlCharacters,
    /// The message was not retained, because the index of retained messages was full.
    RetainedFull,
    /// Retention, compaction or a deletion removed the message before a session or group had read
    /// it.
    RemovedUnread,
    /// The full store dropped the message before a session had read it.
    OverwrittenUnread,
    /// The message's payload has no field that an uplink could write to InfluxDB.
    NoFields,
    /// A Kafka client's record was not published, because it looks like a copy of an MQTT message.
    WithheldCopy,
}

impl LossCause {
    /// The name used in status and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            LossCause::Retention => "retention",
            LossCause::StorageFull => "storage_full",
            LossCause::QosZeroOverload => "qos0_overload",
            LossCause::QueueLimit => "queue_limit",
            LossCause::Expired => "expired",
            LossCause::DiskLoss => "disk_loss",
            LossCause::TopicDeleted => "topic_deleted",
            LossCause::Undecodable => "undecodable",
            LossCause::TooLarge => "too_large",
            LossCause::SubscriberGap => "subscriber_gap",
            LossCause::SlowSubscriber => "slow_subscriber",
            LossCause::NotPermitted => "not_permitted",
            LossCause::ReadDenied => "read_denied",
            LossCause::SessionTaken => "session_taken",
            LossCause::CleanStart => "clean_start",
            LossCause::SessionExpired => "session_expired",
            LossCause::SessionDeleted => "session_deleted",
            LossCause::Unsubscribed => "unsubscribed",
            LossCause::ControlCharacters => "control_characters",
            LossCause::RetainedFull => "retained_full",
            LossCause::RemovedUnread => "removed_unread",
            LossCause::OverwrittenUnread => "overwritten_unread",
            LossCause::NoFields => "no_fields",
            LossCause::WithheldCopy => "withheld_copy",
        }
    }

    /// Returns a human-readable description of the cause.
    pub fn words(self) -> &'static str {
        match self {
            LossCause::Retention => "went by retention before an uplink had them",
            LossCause::StorageFull => "dropped, the store was full",
            LossCause::QosZeroOverload => "QoS 0, shed under load",
            LossCause::QueueLimit => "shed at the limit of a queue",
            LossCause::Expired => "expired",
            LossCause::DiskLoss => "lost by the disk",
            LossCause::TopicDeleted => "deleted with their topic before an uplink had them",
            LossCause::Undecodable => "cannot be decoded by anybody",
            LossCause::TooLarge => "too large",
            LossCause::SubscriberGap => "gaps, retention passed a slow subscriber",
            LossCause::SlowSubscriber => "QoS 0, not delivered to a slow subscriber",
            LossCause::NotPermitted => "not published, their sender has no right to",
            LossCause::ReadDenied => "withheld from a subscriber that may not read them",
            LossCause::SessionTaken => "waited for a session whose client id another user took",
            LossCause::CleanStart => {
                "waited for a session that its client discarded by a clean start"
            }
            LossCause::SessionExpired => "waited for a session that expired",
            LossCause::SessionDeleted => "waited for a session that was deleted",
            LossCause::Unsubscribed => "waited for a subscription or an uplink that was ended",
            LossCause::ControlCharacters => {
                "withheld from MQTT subscribers, their topic has control characters"
            }
            LossCause::RetainedFull => "not kept as retained messages, the index was full",
            LossCause::RemovedUnread => {
                "removed by retention, compaction or deletion before a reader had them"
            }
            LossCause::OverwrittenUnread => {
                "dropped from a full store before a subscriber had them"
            }
            LossCause::NoFields => "not sent to InfluxDB, their payload has no field",
            LossCause::WithheldCopy => {
                "withheld from MQTT as copies; to publish one, set mqtt.topic and remove the \
                 header mqtt.client_id"
            }
        }
    }

    /// Whether the operator chose such drops: by retention, expiry, a deletion or rights. After
    /// any other drop of an acknowledged message the gateway is degraded for 15 minutes.
    pub fn is_chosen(self) -> bool {
        matches!(
            self,
            LossCause::Retention
                | LossCause::Expired
                | LossCause::TopicDeleted
                | LossCause::SubscriberGap
                | LossCause::NotPermitted
                | LossCause::ReadDenied
                | LossCause::SessionExpired
                | LossCause::SessionDeleted
                | LossCause::Unsubscribed
                | LossCause::RemovedUnread
                | LossCause::NoFields
                | LossCause::WithheldCopy
        )
    }

    /// The level that a program needs to read this cause.
    pub(crate) fn level(self) -> Level {
        match self {
            LossCause::NoFields => Level::TENTH,
            LossCause::WithheldCopy => Level::TWELFTH,
            _ if self <= LossCause::SlowSubscriber => Level::FIRST,
            _ => Level::SEVENTH,
        }
    }
}

impl fmt::Display for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One line of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossEntry {
    /// Why the records were lost.
    pub cause: LossCause,
    /// The affected topic, if any.
    pub topic: Option<TopicId>,
    /// The topic's name at that time.
    pub topic_name: String,
    /// How many records.
    pub count: u64,
    /// Site time of the first loss.
    pub first_ms: i64,
    /// Site time of the last loss.
    pub last_ms: i64,
}

/// A bounded list of losses. Losses that are close in time share a line, and the oldest lines are
/// merged when a limit is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    entries: Vec<LossEntry>,
    /// Stored from log level 7 on.
    #[serde(skip)]
    pub(crate) recent: Recent,
    /// The records that each uplink has delivered or missed, stored from log level 8 on. They are
    /// here because the fields of `State` are stored and cannot be extended.
    #[serde(skip)]
    pub(crate) cursors: Cursors,
}

/// Recent events that the alarm and later lines of the ledger depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recent {
    /// The latest drops of acknowledged messages that the operator did not choose.
    drops: BTreeMap<LossCause, RecentDrops>,
    /// Topics whose start last moved because the store was full.
    pub(crate) overwritten: BTreeSet<TopicId>,
    /// The names of recently deleted topics, because readers report their losses after the
    /// deletion.
    deleted: VecDeque<(TopicId, String)>,
}

/// How many names of deleted topics are remembered.
const DELETED_MAX: usize = 64;

impl Recent {
    /// Notes dropped messages that had been acknowledged, at a site time and a running time.
    pub(crate) fn note_drops(&mut self, cause: LossCause, count: u64, now_ms: i64, ran_ms: u64) {
        if count == 0 || cause.is_chosen() {
            return;
        }
        let before = self
            .drops
            .get(&cause)
            .filter(|one| one.is_recent_at(ran_ms));
        let drops = RecentDrops {
            count: count + before.map_or(0, |before| before.count),
            first_ms: before.map_or(now_ms, |before| before.first_ms),
            last_ran_ms: ran_ms,
        };
        self.drops.insert(cause, drops);
    }

    /// The drops for which the gateway is degraded at this running time.
    pub(crate) fn drops(&self, ran_ms: u64) -> impl Iterator<Item = (LossCause, RecentDrops)> {
        let all = self.drops.iter().map(|(cause, drops)| (*cause, *drops));
        all.filter(move |(_, drops)| drops.is_recent_at(ran_ms))
    }

    pub(crate) fn note_deleted(&mut self, topic: TopicId, name: String) {
        self.overwritten.remove(&topic);
        self.deleted.truncate(DELETED_MAX - 1);
        self.deleted.push_front((topic, name));
    }

    pub(crate) fn name_of_deleted(&self, topic: TopicId) -> Option<&String> {
        let found = self.deleted.iter().find(|(id, _)| *id == topic);
        found.map(|(_, name)| name)
    }
}

/// Drops of one cause that followed each other within [`DEGRADED_MS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentDrops {
    pub(crate) count: u64,
    /// The site time of the first drop.
    pub(crate) first_ms: i64,
    /// The running time of the last drop, which wall-clock steps do not affect.
    last_ran_ms: u64,
}

impl RecentDrops {
    fn is_recent_at(&self, ran_ms: u64) -> bool {
        ran_ms < self.last_ran_ms + DEGRADED_MS
    }
}

/// How long a gateway is degraded after a drop that the operator did not choose.
const DEGRADED_MS: u64 = 15 * 60_000;

/// Losses closer together than this are one line.
const JOIN_MS: i64 = 3_600_000;

/// The most lines per cause and topic.
const LINES_MAX: usize = 24;

/// The most lines in total. Beyond it, the oldest lines with the same cause are merged regardless
/// of their topics.
const LINES_TOTAL_MAX: usize = 4096;

impl Ledger {
    /// Counts a loss.
    pub fn add(
        &mut self,
        cause: LossCause,
        topic: Option<TopicId>,
        topic_name: &str,
        count: u64,
        now_ms: i64,
    ) {
        if count == 0 {
            return;
        }
        let same = |entry: &LossEntry| entry.cause == cause && entry.topic == topic;
        if let Some(entry) = self.entries.iter_mut().rev().find(|entry| same(entry))
            && now_ms - entry.last_ms < JOIN_MS
        {
            entry.count += count;
            entry.last_ms = entry.last_ms.max(now_ms);
            return;
        }
        if self.entries.iter().filter(|entry| same(entry)).count() >= LINES_MAX {
            self.join_oldest(same);
        }
        if self.entries.len() >= LINES_TOTAL_MAX {
            self.join_oldest(|entry| entry.cause == cause);
        }
        self.entries.push(LossEntry {
            cause,
            topic,
            topic_name: topic_name.to_owned(),
            count,
            first_ms: now_ms,
            last_ms: now_ms,
        });
    }

    /// Takes over the counts of another ledger, each at the time of its last loss.
    pub(crate) fn absorb(&mut self, other: &Ledger) {
        for it in &other.entries {
            self.add(it.cause, it.topic, &it.topic_name, it.count, it.last_ms);
        }
    }

    /// Applies `correct` to every site time in the ledger.
    pub(crate) fn correct_dates(&mut self, correct: &impl Fn(&mut i64)) {
        for entry in &mut self.entries {
            correct(&mut entry.first_ms);
            correct(&mut entry.last_ms);
            entry.first_ms = entry.first_ms.min(entry.last_ms);
        }
        for drops in self.recent.drops.values_mut() {
            correct(&mut drops.first_ms);
        }
    }

    /// Merges the two oldest lines that match `alike`. If their topics differ, the merged line has
    /// no topic.
    fn join_oldest(&mut self, alike: impl Fn(&LossEntry) -> bool) {
        let mut found = self
            .entries
            .iter()
            .enumerate()
            .filter(|(_, e)| alike(e))
            .map(|(i, _)| i);
        let (Some(first), Some(second)) = (found.next(), found.next()) else {
            return;
        };
        let removed = self.entries.remove(second);
        let kept = &mut self.entries[first];
        kept.count += removed.count;
        kept.first_ms = kept.first_ms.min(removed.first_ms);
        kept.last_ms = kept.last_ms.max(removed.last_ms);
        if kept.topic != removed.topic {
            kept.topic = None;
            kept.topic_name.clear();
        }
    }

    /// All lines, oldest first.
    pub fn entries(&self) -> &[LossEntry] {
        &self.entries
    }
}

#[cfg(test)]
mod tests;
