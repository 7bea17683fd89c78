//! Cursors, which track the position of each uplink in the log, and the values that uplinks
//! exchange with the site.
//!
//! ```text
//! partition   start ─────── mark ──── planned batches ──── end
//!                 delivered │ in flight    │ waiting
//! ```
//! For each partition that it reads, a cursor has a *mark*, which is the first undelivered offset.
//! It may also have a *plan*, which describes the next batches in a format that only its uplink
//! reads, and is committed before they are sent. The replicated part is in `state::cursors`.
//!
//! A *local* cursor, which belongs to a rule or to the commands from central, writes its output
//! into this log. It needs no plan, because its [`CursorMove`] is in the same frame as its records.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::model::error::TopicError;
use crate::model::ledger::{LossCause, LossEntry};
use crate::model::level::Level;
use crate::model::link_usage::{LinkMonth, LinkUse};
use crate::model::topics::{TopicConfig, is_internal};

/// The name of the cursor for central, which exists in every version. Its progress is stored as
/// `forwarded`, and its losses are counted in the site's own ledger.
pub const CENTRAL: &str = "central";

/// The topic in which commands from central are stored.
pub const COMMANDS_TOPIC: &str = "commands";

/// The client id under which commands from central are stored. No client can have it.
pub const COMMANDS_SENDER: &[u8] = b"\0central";

/// The most uplink cursors that a site may have besides [`CENTRAL`], including those that are no
/// longer in any configuration file.
pub const CURSORS_MAX: usize = 16;

/// The most local cursors that a site may have.
pub const LOCAL_CURSORS_MAX: usize = 128;

/// The longest name of a cursor.
pub const CURSOR_NAME_BYTES_MAX: usize = 64;

/// The largest plan of one partition.
pub const PLAN_BYTES_MAX: usize = 64 << 10;

/// The limit for all plans of one cursor, whether they are committed or on their way.
pub const CURSOR_PLAN_BYTES_MAX: usize = 4 << 20;

/// The protocol of an uplink. The order of the variants is part of the stored format, so add new
/// ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorKind {
    /// A Kafka cluster.
    Kafka,
    /// An MQTT broker.
    Mqtt,
    /// A rule, which reads a topic whether that is forwarded or not.
    Rule,
    /// The commands that an uplink fetches. This cursor reads no topic.
    Commands,
    /// An archive in an S3 bucket.
    S3,
    /// An archive in a folder. It also reads a topic that is not forwarded, if `topics` lists the
    /// exact name.
    Folder,
    /// A server that takes POST requests.
    Http,
}

settings::names!(CursorKind {
    Kafka = "kafka",
    Mqtt = "mqtt",
    Rule = "rule",
    Commands = "commands",
    S3 = "s3",
    Folder = "folder",
    Http = "http",
});

impl CursorKind {
    /// Whether the cursor writes into this log instead of belonging to an uplink.
    pub fn is_local(self) -> bool {
        matches!(self, CursorKind::Rule | CursorKind::Commands)
    }

    /// Whether the cursor writes an archive.
    pub fn is_archive(self) -> bool {
        matches!(self, CursorKind::S3 | CursorKind::Folder)
    }

    /// The format level that is needed to read a cursor of this kind.
    pub(crate) fn level(self) -> Level {
        match self {
            CursorKind::Kafka | CursorKind::Mqtt => Level::EIGHTH,
            CursorKind::Rule | CursorKind::Commands => Level::NINTH,
            CursorKind::S3 | CursorKind::Folder | CursorKind::Http => Level::TENTH,
        }
    }

    /// The limit on the number of cursors. All local kinds share one limit, and all uplinks
    /// another.
    pub(crate) fn count_max(self) -> usize {
        if self.is_local() {
            LOCAL_CURSORS_MAX
        } else {
            CURSORS_MAX
        }
    }
}

/// Where a new cursor starts. The order of the variants is part of the stored format, so add new
/// ones at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorStart {
    /// At the first record that is appended after the cursor was created.
    #[default]
    Now,
    /// At the oldest record in the log.
    Oldest,
}

settings::names!(CursorStart {
    Now = "now",
    Oldest = "oldest",
});

/// The settings of an uplink that matter to the site. This type is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorConfig {
    /// The name of the uplink.
    pub name: String,
    /// The cursor's protocol.
    pub kind: CursorKind,
    /// Patterns that choose among the forwarded topics; `*` stands for any characters.
    pub topics: Vec<String>,
    /// Whether a full store and compaction wait until the cursor has delivered a record.
    pub hold: bool,
    /// Where the cursor starts. [`CENTRAL`] always continues from its stored offset.
    pub start: CursorStart,
}

impl CursorConfig {
    /// Creates a cursor for all forwarded topics, with `hold` set.
    pub fn new(name: impl Into<String>, kind: CursorKind) -> CursorConfig {
        let name = name.into();
        CursorConfig {
            start: match name == CENTRAL {
                true => CursorStart::Oldest,
                false => CursorStart::Now,
            },
            name,
            kind,
            topics: vec!["*".to_owned()],
            hold: true,
        }
    }

    /// The cursor of a gateway that has only `[central]`.
    pub(crate) fn central() -> CursorConfig {
        CursorConfig::new(CENTRAL, CursorKind::Kafka)
    }

    pub(crate) fn is_central(&self) -> bool {
        self.name == CENTRAL
    }

    /// Whether one of its patterns matches the name of a topic.
    pub fn selects(&self, topic: &str) -> bool {
        self.topics
            .iter()
            .any(|pattern| pattern == "*" || settings::stands_for(pattern, topic.as_bytes()))
    }

    /// Whether the records of a topic go to this uplink.
    pub fn takes(&self, topic: &str, config: &TopicConfig) -> bool {
        let is_named = || self.topics.iter().any(|name| name == topic);
        let stays_on_site =
            || self.kind.is_local() || self.kind == CursorKind::Folder && is_named();
        (config.forward || stays_on_site()) && !is_internal(topic) && self.selects(topic)
    }
}

/// The batches of one partition that an uplink is about to send. This type is part of the stored
/// format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPlan {
    /// The offsets `from..next` of each batch. Retention removes a batch whole or not at all.
    pub batches: Vec<(i64, i64)>,
    /// The uplink's own description of the batches.
    pub bytes: Bytes,
}

impl PartitionPlan {
    /// The key of a plan that belongs to the whole cursor. No partition has it.
    pub const OF_CURSOR: TopicPartition = TopicPartition {
        topic: TopicId::nil(),
        partition: 0,
    };

    /// The cursor-wide plan that marks an archive as serving reads from Kafka consumers.
    pub const SERVES_READS: PartitionPlan = PartitionPlan {
        batches: Vec::new(),
        bytes: Bytes::from_static(&[1]),
    };

    /// A plan for these batches.
    pub fn new(batches: Vec<(i64, i64)>, bytes: Bytes) -> PartitionPlan {
        PartitionPlan { batches, bytes }
    }

    /// Returns the approximate memory use in the state.
    pub(crate) fn held_bytes(&self) -> usize {
        const ROW_BYTES: usize = 80;
        ROW_BYTES + size_of_val(&self.batches[..]) + self.bytes.len()
    }
}

/// Marks and plans that an uplink wants committed before it sends.
#[derive(Clone, Debug, Default)]
pub struct PlanRequest {
    /// The name of the cursor.
    pub cursor: String,
    /// The term in which the uplink read its plans. The request is not committed in any other term.
    pub term: u64,
    /// The first offset of each partition that the uplink has not delivered.
    pub marks: Vec<(TopicPartition, i64)>,
    /// Each plan replaces the partition's last one; `None` removes it.
    pub plans: Vec<(TopicPartition, Option<PartitionPlan>)>,
    /// Whether the request asks for a frame at once, instead of waiting 20 ms for one.
    pub is_urgent: bool,
}

/// An advance of a local cursor. This type is part of the stored format.
///
/// The leader refuses the move and its records unless it begins at the cursor's current position. A
/// move that is submitted twice, or by a deposed leader, is therefore stored only once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorMove {
    /// The name of the cursor.
    pub cursor: String,
    /// For each partition, the offsets `from..to` that the step has read.
    pub marks: Vec<(TopicPartition, i64, i64)>,
    /// The cursor's position in an external log, before and after the move. The initial position is
    /// empty.
    pub place: Option<(Bytes, Bytes)>,
}

/// The plans of a cursor, as a leader finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedPlans {
    /// The term of this leader.
    pub term: u64,
    /// The plans by partition.
    pub plans: BTreeMap<TopicPartition, PartitionPlan>,
}

/// The reason why a plan is not known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// This gateway does not lead in that term. The next leader may still find the plan.
    #[error("this gateway does not lead the site any more")]
    OtherTerm,
    /// The log does not have the cursor.
    #[error("the site's log does not know this uplink")]
    UnknownCursor,
    /// The disk takes no writes. The plan may still be committed once it does.
    #[error("the disk takes no writes")]
    NoWrites,
    /// The plan exceeds [`PLAN_BYTES_MAX`] or [`CURSOR_PLAN_BYTES_MAX`].
    #[error("the plans exceed 64 KiB for a partition or 4 MiB for the uplink")]
    TooLarge,
    /// The gateway is stopping. The next start may still find the plan.
    #[error("the gateway is stopping")]
    Stopping,
}

/// The reason why a cursor was not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// The site has no cursor of this name.
    #[error("the site keeps nothing for an uplink of this name")]
    Unknown,
    /// The uplink is in the configuration of this gateway or of the leader.
    #[error("the uplink is still in the configuration of this gateway or of the site's leader")]
    InUse,
    /// The change could not be written.
    #[error("{0}")]
    Failed(TopicError),
}

/// A change of a cursor other than [`CENTRAL`]. The order of the variants is part of the stored
/// format, so add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorChange {
    /// The uplink has delivered everything below these offsets.
    Progress(Vec<(TopicPartition, i64)>),
    /// Traffic on the uplink's connection.
    Link(LinkUse),
    /// The uplink skipped this many records of a topic without delivering them.
    Dropped(LossCause, Option<TopicId>, u64),
    /// The cursor is removed, and holds nothing from here on.
    Forgotten,
}

impl CursorChange {
    /// Merges a later change into this one. Returns false if they cannot be merged.
    pub(crate) fn join(&mut self, later: &CursorChange) -> bool {
        match (self, later) {
            (Self::Progress(marks), Self::Progress(more)) => join_marks(marks, more),
            (Self::Link(used), Self::Link(more)) => return used.join(more),
            (Self::Dropped(cause, topic, count), Self::Dropped(other_cause, other_topic, more))
                if (&*cause, &*topic) == (other_cause, other_topic) =>
            {
                *count += more;
            }
            _ => return false,
        }
        true
    }
}

/// Merges `more` into `marks`, keeping the highest offset of each partition.
pub(crate) fn join_marks(marks: &mut Vec<(TopicPartition, i64)>, more: &[(TopicPartition, i64)]) {
    marks.extend(more);
    marks.sort_unstable_by_key(|&(tp, offset)| (tp, std::cmp::Reverse(offset)));
    marks.dedup_by_key(|&mut (tp, _)| tp);
}

/// Whether a cursor is in this gateway's configuration, in the log, or in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorPhase {
    /// The cursor is in both the configuration and the log.
    Active,
    /// The cursor is in the log only, and keeps its position there until it is forgotten.
    Missing,
    /// The cursor is not in the log, because no leader that has it in its configuration has written
    /// it.
    AwaitsLeader,
    /// The cursor is not in the log, because the site has [`CURSORS_MAX`] others.
    NoRoom,
}

/// The status of a cursor.
#[derive(Clone, Debug)]
pub struct CursorStatus {
    /// The name of its uplink.
    pub name: String,
    /// The protocol of its uplink.
    pub kind: CursorKind,
    /// Whether a full store and compaction wait until the cursor has delivered a record.
    pub hold: bool,
    /// Whether the cursor can be used.
    pub phase: CursorPhase,
    /// The number of undelivered records, or 0 while the cursor is not in the log.
    pub waiting: u64,
    /// Roughly when the oldest undelivered record began to wait, by the current wall clock.
    pub waiting_since_ms: Option<i64>,
    /// This month's traffic on the uplink, as far as it has been stored.
    pub link: LinkMonth,
    /// The records that it never delivered. Those of [`CENTRAL`] are in the site's own ledger.
    pub ledger: Vec<LossEntry>,
    /// When retention will first delete an undelivered record. It is set only for a cursor with
    /// `hold`.
    pub expiry: Option<BacklogExpiry>,
}

/// The first record of a backlog that retention is going to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogExpiry {
    /// The name of its topic.
    pub topic: String,
    /// The `retention.ms` of that topic.
    pub retention_ms: u64,
    /// The minimum running time until the record is deleted.
    pub left_ms: u64,
}
