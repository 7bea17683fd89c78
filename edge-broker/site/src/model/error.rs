//! The errors of a site, grouped by who has to act on them. Their messages name the field, the
//! value and the remedy.

use std::borrow::Cow;
use std::fmt;

use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

/// The setting that limits the share of compacted topics in the store.
pub const COMPACTED_PERCENT_MAX: &str = "storage.compacted_percent_max";

/// The setting that reserves disk space for other programs. Unlike with the other limits, raising
/// it does not help once it is reached.
pub(crate) const FREE_BYTES_MIN: &str = "storage.free_bytes_min";

/// The setting that limits the size of the log.
pub(crate) const BYTES_MAX: &str = "storage.bytes_max";

/// This setting and the next are the limits that the bridge reports when it cannot store a retained
/// message.
const RETAINED_INDEX: &str = "mqtt.retained_index_bytes_max";
const MEMORY: &str = "memory.bytes_max";

/// Why an append was refused. Except with `Unknown`, no part of the request is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    /// There is no space for records of this topic.
    Full {
        /// The setting whose limit was reached, such as `storage.bytes_max`.
        limit: Cow<'static, str>,
    },
    /// The disk fails to sync. The gateway retries automatically.
    Poisoned {
        /// The time until the next attempt.
        retry_after_ms: u64,
    },
    /// Nothing can be stored, because the filesystem is read-only or the log has entries that this
    /// program cannot read.
    ReadOnly,
    /// No such topic or partition (any more).
    UnknownTopic,
    /// The data exceeds the size limit of a request or the topic's `max.message.bytes`.
    TooLarge {
        /// The actual size.
        bytes: usize,
        /// Size allowed.
        bytes_max: usize,
    },
    /// No gateway leads the site now.
    NoLeader,
    /// The gateway stopped while the records were in flight, so they may or may not be stored.
    Unknown,
    /// The gateway is stopping.
    Stopping,
    /// A Kafka producer's batch is out of sequence, because an earlier batch is missing.
    OutOfOrder {
        /// The sequence number with which the next batch should begin.
        expected: i32,
    },
    /// The batch comes from a Kafka producer that a newer one has replaced.
    Fenced,
    /// The batch belongs to a transaction that has ended or has not added the partition.
    NoTransaction,
}

impl Refused {
    /// Whether the disk is the cause, so that the refusal ends when it has space and works again.
    pub fn is_from_disk(&self) -> bool {
        match self {
            Refused::Full { limit } => limit == BYTES_MAX || limit == FREE_BYTES_MIN,
            other => matches!(other, Refused::Poisoned { .. } | Refused::ReadOnly),
        }
    }

    /// Whether sending the same again later can succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Refused::Full { .. } | Refused::Poisoned { .. } | Refused::ReadOnly => true,
            Refused::NoLeader | Refused::Unknown | Refused::Stopping => true,
            Refused::UnknownTopic | Refused::TooLarge { .. } => false,
            Refused::OutOfOrder { .. } | Refused::Fenced | Refused::NoTransaction => false,
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refused::Full { limit } => {
                let what = match &**limit {
                    FREE_BYTES_MIN => "the filesystem is full; free space on it, left to others",
                    COMPACTED_PERCENT_MAX => {
                        "compacted topics have used up their share of the store; delete keys, or \
                         raise"
                    }
                    RETAINED_INDEX => "no more topics can be retained; clear some, or raise",
                    MEMORY => "the gateway has no memory to keep more; delete something, or raise",
                    _ => "the store is full; lower retention, let the uplinks catch up, or raise",
                };
                write!(f, "{what}: {limit}")
            }
            Refused::Poisoned { retry_after_ms } => {
                write!(
                    f,
                    "the disk fails to sync; check the SD card; tried again in ms: \
                     {retry_after_ms}"
                )
            }
            Refused::ReadOnly => {
                f.write_str("storage is read-only; edge-broker status says why: storage.readonly")
            }
            Refused::UnknownTopic => f.write_str("no such topic or partition; create it first"),
            Refused::TooLarge { bytes, bytes_max } => write!(
                f,
                "too large, send less at once or raise max.message.bytes (max {bytes_max}): {bytes}"
            ),
            Refused::NoLeader => {
                f.write_str("no gateway leads the site now, see edge-broker site status; try again")
            }
            Refused::Unknown => {
                f.write_str("the gateway stopped before the outcome was known; send it again")
            }
            Refused::Stopping => f.write_str("the gateway is stopping; send it again later"),
            Refused::OutOfOrder { expected } => {
                write!(
                    f,
                    "a batch of this producer is missing; send first: {expected}"
                )
            }
            Refused::Fenced => f.write_str("a newer producer has taken the place of this one"),
            Refused::NoTransaction => {
                f.write_str("this producer has no transaction with the partition; add it first")
            }
        }
    }
}

impl std::error::Error for Refused {}

/// Why a topic was not created, changed or found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicError {
    /// No topic of that name, and it may not be created here.
    Unknown(String),
    /// The topic exists already.
    Exists(String),
    /// Another topic's name differs from it in `.` and `_` alone, which Kafka refuses.
    Collides {
        /// The name asked for.
        name: String,
        /// The topic that exists or is being created.
        other: String,
    },
    /// The randomly generated id already belongs to another topic.
    IdTaken(String),
    /// Names are 1 to 249 of `[a-zA-Z0-9._-]`, not `.` or `..`.
    InvalidName(String),
    /// A setting that does not exist or a value it cannot have.
    InvalidSetting {
        /// Name of the setting.
        name: String,
        /// The value given.
        value: String,
        /// The values allowed.
        allowed: String,
    },
    /// Partitions can be 1 to 1000 and never fewer than before.
    InvalidPartitions {
        /// The number asked for.
        partitions: u32,
        /// The smallest allowed number.
        partitions_min: u32,
    },
    /// The number of topics has reached `topics.count_max`.
    TooMany {
        /// The limit.
        count_max: usize,
    },
    /// The requested membership change is not allowed.
    Member {
        /// Name of the gateway.
        name: String,
        /// The reason, and the remedy.
        why: Cow<'static, str>,
    },
    /// The change could not be written.
    Refused(Refused),
}

impl fmt::Display for TopicError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TopicError::Unknown(name) => {
                write!(
                    f,
                    "no such topic; create it with edge-broker topic create: {name}"
                )
            }
            TopicError::Exists(name) => write!(f, "topic already exists: {name}"),
            TopicError::Collides { name, other } => write!(
                f,
                "Kafka takes . and _ in topic names for the same, and there is {other}; choose \
                 another name: {name}"
            ),
            TopicError::IdTaken(name) => {
                write!(
                    f,
                    "topic id is taken, nothing was created; ask again: {name}"
                )
            }
            TopicError::InvalidName(name) => write!(
                f,
                "topic name must be 1 to 249 of [a-zA-Z0-9._-], not . or ..: {name:?}"
            ),
            TopicError::InvalidSetting {
                name,
                value,
                allowed,
            } => {
                write!(f, "setting {name} must be {allowed}: {value:?}")
            }
            TopicError::InvalidPartitions {
                partitions,
                partitions_min,
            } => {
                let why = match partitions_min {
                    0 | 1 => "",
                    _ => "; keys stay in their partitions, so there are never fewer",
                };
                write!(
                    f,
                    "partitions must be {partitions_min} to 1000{why}: {partitions}"
                )
            }
            TopicError::TooMany { count_max } => {
                write!(
                    f,
                    "no more topics; delete one or raise topics.count_max: {count_max}"
                )
            }
            TopicError::Member { name, why } => write!(f, "{why}: {name}"),
            TopicError::Refused(refused) => refused.fmt(f),
        }
    }
}

impl std::error::Error for TopicError {}

impl From<Refused> for TopicError {
    fn from(refused: Refused) -> Self {
        TopicError::Refused(refused)
    }
}

/// Why records could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the partition's start or above its committed end.
    #[error("offset is out of range; read from within: {start}..{end}")]
    OffsetOutOfRange {
        /// The first available offset.
        start: i64,
        /// The offset after the last available record.
        end: i64,
    },
    /// No such topic or partition.
    #[error("no such topic or partition")]
    UnknownTopic,
    /// The store failed to read these records. Others are still served.
    #[error("storage cannot be read; check the SD card: {0}")]
    Storage(String),
    /// The gateway is stopping.
    #[error("the gateway is stopping")]
    Stopping,
}

/// Why the next frame could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameReadError {
    /// Retention deleted records that this reader had not reached. The reader continues with the
    /// remaining ones.
    #[error("records are gone by retention; partitions: {}", partitions.len())]
    Gone {
        /// The partitions of the deleted records.
        partitions: Vec<TopicPartition>,
    },
    /// The store failed.
    #[error("storage cannot be read; check the SD card: {0}")]
    Storage(String),
    /// The gateway is stopping.
    #[error("the gateway is stopping")]
    Stopping,
}

/// Why a site could not be opened. A damaged store does not cause any of these errors.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the folder.
    #[error("{0}")]
    Locked(String),
    /// The folder cannot be used.
    #[error("{0}")]
    Storage(String),
    /// Access to the folder was denied, usually because it holds another user's files.
    #[error("{what}; {remedy}")]
    Denied {
        /// The failed operation, with the file and its owner.
        what: String,
        /// The remedy.
        remedy: String,
    },
    /// A value in the configuration is invalid.
    #[error("{0}")]
    Config(String),
}

impl From<edge_log::OpenError> for OpenError {
    fn from(error: edge_log::OpenError) -> Self {
        match error {
            // Avoid blaming the disk, because the folder may simply belong to another user.
            edge_log::OpenError::Disk(edge_log::DiskError::Io(cause)) => {
                OpenError::Storage(format!("the data folder cannot be used: {cause}"))
            }
            edge_log::OpenError::Disk(edge_log::DiskError::Denied { what, remedy }) => {
                let what = format!("the data folder cannot be used, nothing was touched: {what}");
                OpenError::Denied { what, remedy }
            }
            edge_log::OpenError::Locked(_) => OpenError::Locked(error.to_string()),
            edge_log::OpenError::Disk(_) => OpenError::Storage(error.to_string()),
        }
    }
}
