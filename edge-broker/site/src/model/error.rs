//! Errors of the site, by who must act. Texts name field, value and remedy.

use std::borrow::Cow;
use std::fmt;

use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

/// The setting that limits the share of compacted topics in the store.
pub const COMPACTED_PERCENT_MAX: &str = "storage.compacted_percent_max";

/// Bytes of the disk for other programs. With no more free, raising it makes matters worse.
pub(crate) const FREE_BYTES_MIN: &str = "storage.free_bytes_min";

/// The setting that limits the size of the log.
pub(crate) const BYTES_MAX: &str = "storage.bytes_max";

/// The limits that the bridge names when it cannot keep a retained message.
const RETAINED_INDEX: &str = "mqtt.retained_index_bytes_max";
const MEMORY: &str = "memory.bytes_max";

/// Why records were not taken. Nothing of the request is in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    /// No room on disk for this topic.
    Full {
        /// The setting whose limit was reached, such as `storage.bytes_max`.
        limit: Cow<'static, str>,
    },
    /// The disk fails syncs; tried again by itself.
    Poisoned {
        /// When the next try is due.
        retry_after_ms: u64,
    },
    /// Nothing can be stored: the filesystem takes no writes, or the log holds what this program
    /// cannot read.
    ReadOnly,
    /// No such topic or partition (any more).
    UnknownTopic,
    /// Larger than one request or the topic's `max.message.bytes` may be.
    TooLarge {
        /// Size asked for.
        bytes: usize,
        /// Size allowed.
        bytes_max: usize,
    },
    /// No gateway leads the site now.
    NoLeader,
    /// The gateway ended while the records were in flight: they may or may not be there.
    Unknown,
    /// The gateway is stopping.
    Stopping,
    /// A batch of a Kafka producer does not follow its last one: one between them is missing.
    OutOfOrder {
        /// The number that the next batch should begin with.
        expected: i32,
    },
    /// A batch of a Kafka producer that a newer one has replaced.
    Fenced,
    /// A batch of a transaction that is over, or that has not named the partition.
    NoTransaction,
}

impl Refused {
    /// Whether the disk is the cause, so that the refusal ends when it has space and works again.
    #[doc(hidden)]
    pub fn is_from_disk(&self) -> bool {
        match self {
            Refused::Full { limit } => limit == BYTES_MAX || limit == FREE_BYTES_MIN,
            other => matches!(other, Refused::Poisoned { .. } | Refused::ReadOnly),
        }
    }

    /// Another name for [`Refused::NoLeader`], which works in patterns, too.
    #[allow(non_upper_case_globals)]
    pub const NotLeader: Refused = Refused::NoLeader;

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
        /// The one that exists, or is being created.
        other: String,
    },
    /// The id that was drawn for it belongs to another topic.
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
        /// The least it may be.
        partitions_min: u32,
    },
    /// As many topics as `topics.count_max` allows exist.
    TooMany {
        /// The limit.
        count_max: usize,
    },
    /// The site's members cannot change like this.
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
    /// Below the start or above the committed end.
    #[error("offset is out of range; read from within: {start}..{end}")]
    OffsetOutOfRange {
        /// First offset there is.
        start: i64,
        /// First offset there is not.
        end: i64,
    },
    /// No such topic or partition.
    #[error("no such topic or partition")]
    UnknownTopic,
    /// The store failed; the rest of it is still served.
    #[error("storage cannot be read; check the SD card: {0}")]
    Storage(String),
    /// The gateway is stopping.
    #[error("the gateway is stopping")]
    Stopping,
}

/// Why the next frame could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameReadError {
    /// Retention took records that this reader had not come to. It reads on with what is left.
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

/// Why a site could not be opened at all. A damaged store is none of these.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the folder.
    #[error("{0}")]
    Locked(String),
    /// The folder cannot be used.
    #[error("{0}")]
    Storage(String),
    /// The system does not let us use it: mostly it holds files of another user.
    #[error("{what}; {remedy}")]
    Denied {
        /// The failed operation, with the file and its owner.
        what: String,
        /// The remedy.
        remedy: String,
    },
    /// A number in the configuration cannot be.
    #[error("{0}")]
    Config(String),
}

impl From<edge_log::OpenError> for OpenError {
    fn from(error: edge_log::OpenError) -> Self {
        match error {
            // A folder of another user is no failing disk.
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
