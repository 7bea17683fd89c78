//! The replicated state machine of a site: topics, appends, marks, retention, consensus.
//!
//! ```text
//!  doors ──append──▶ inbox ──▶ site thread (SiteCore, pure) ──Persist──▶ storage thread (edge-log)
//!    ▲                              │    ▲                                       │
//!    └────── tickets, marks ◀───────┘    └───────────── durable ◀────────────────┘
//! ```
//!
//! [`SiteCore`] decides and is pure: inputs are calls, outputs are polled, time is an argument.
//! [`Site`] is the thin shell around it: two threads and a handle that every door clones.
//! Bytes on disk are left to `edge-log`, formats of records to `kafka-wire`.

mod age;
mod append;
mod bell;
mod clock;
mod committed;
mod compacted;
mod compaction;
mod config;
pub mod control;
pub mod coordinator;
pub mod copy;
pub mod core;
mod damage;
mod error;
mod fetch_session;
mod frames;
pub mod heap;
mod holes;
mod inbox;
mod items;
mod ledger;
mod link;
mod memory;
pub mod parcel;
mod recent;
pub mod referee;
pub mod retention;
mod run;
mod shared;
mod site;
pub mod spool;
pub mod state;
mod status;
mod storage;
mod ticket;
mod topics;
mod walk;
mod watchers;
pub mod wear;
mod window;
mod wire;

pub use crate::core::SiteCore;
pub use age::Moment;
pub use append::{
    AckLevel, AppendRequest, Appended, Change, CommittedFrame, Now, RefusedRecord, TryAppendError,
};
pub use clock::{ClockTrust, Mend, Mends, mended_ms};
pub use committed::Committed;
pub use compacted::{COMPACTED_PERCENT_MAX, CompactedFill};
pub use config::{MemorySettings, SiteConfig, StorageSettings, TopicsSettings, WhenFull};
pub use control::Level;
pub use damage::{Reading, next_readable, read_up_to_damage};
pub use edge_log::{Durations, StoreConfig, TopicId, TopicPartition};
pub use error::{FrameReadError, OpenError, ReadError, Refused, TopicError};
pub use fetch_session::{FetchSession, Wanted};
pub use frames::FrameReader;
pub use holes::LostOffsets;
pub use items::Items;
pub use kafka_wire::{
    BatchError, Compression, Header, Record, RecordBatch, RecordParts, RecordView, record_bytes,
};
pub use ledger::{LossCause, LossEntry};
pub use link::{LinkMonth, LinkUse};
pub use memory::{
    Gauge, Held, Memory, MemoryRefusal, MemoryShares, MemoryShortage, Pressure, SHED_AT_PERCENT,
};
pub use site::{
    CommitWatch, Goal, LeadWatch, MembersWatch, SessionsWatch, Site, SpoolWatch, SpooledParcel,
};
pub use state::{Aborted, Member, Members, Role};
pub use status::{
    Alarm, Lead, Marks, MemberStatus, OpenReport, QueueStatus, SiteStatus, SpoolEnd, StorageStatus,
    SyncStatus, TopicStatus, WearStatus, node_id,
};
pub use ticket::Ticket;
pub use topics::{
    CleanupPolicy, FORWARD_DEFAULT, LETTERS, MESSAGE_BYTES, Priority, RETAINED, TOPIC_SETTINGS,
    Topic, TopicConfig, TopicSetting, TopicTable, TopicWhenFull, Values, check_partitions,
    check_topic_name, is_internal,
};
pub use walk::{LogPosition, Unpacked};
pub use watchers::PartitionWatch;
