//! The replicated state machine of a site: topics, appends, offsets, retention and consensus.
//!
//! ```text
//!  doors ──append──▶ inbox ──▶ site thread (SiteCore, pure) ──Persist──▶ storage thread (edge-log)
//!    ▲                              │    ▲                                       │
//!    └────── tickets, marks ◀───────┘    └───────────── durable ◀────────────────┘
//! ```
//!
//! The package has three layers, and each uses only those before it:
//!
//! 1. `model` has the stored formats and the replicated state.
//! 2. [`core`] has [`SiteCore`], which makes all decisions and does no I/O: inputs are calls,
//!    outputs are polled, and time is an argument.
//! 3. `shell` has the two threads around the core, and [`Site`], the handle that every door clones.
//!
//! Bytes on disk are left to `edge-log`, formats of records to `kafka-wire`.

pub mod core;
mod model;
mod shell;

// Public modules are exported at the crate root, whichever layer they are in.
pub use crate::core::{coordinator, retention, wear};
pub use model::{control, heap, referee, state};
pub use model::{headers, resend};
pub use shell::{copy, spool};

pub use crate::core::SiteCore;
pub use crate::core::compacted_keys::CompactedFill;
pub use crate::core::fetch_session::{FetchSession, Wanted};
pub use edge_log::KeptRun;
pub use edge_log::{Durations, Kept, StoreConfig, TopicId, TopicPartition};
pub use kafka_wire::{
    BatchError, Compression, Header, Record, RecordBatch, RecordParts, RecordView, record_bytes,
};
pub use model::age::Moment;
pub use model::append::{
    AckLevel, AppendRequest, Appended, Change, Now, RefusedRecord, TryAppendError, Urgency,
};
pub use model::arrival::Late;
pub use model::clock::{ClockTrust, Corrections};
pub use model::committed_frame::{CommittedFrame, LogPosition, Unpacked};
pub use model::conditions::ConditionJudge;
pub use model::config::{MemorySettings, SiteConfig, StorageSettings, TopicsSettings};
pub use model::control::Level;
pub use model::cursor::{
    CENTRAL, COMMANDS_SENDER, COMMANDS_TOPIC, CURSOR_NAME_BYTES_MAX, CURSOR_PLAN_BYTES_MAX,
    CURSORS_MAX, CommittedPlans, CursorChange, CursorConfig, CursorKind, CursorMove, CursorPhase,
    CursorStart, CursorStatus, ForgetError, PLAN_BYTES_MAX, PartitionPlan, PlanError, PlanRequest,
};
pub use model::error::{
    COMPACTED_PERCENT_MAX, FrameReadError, OpenError, ReadError, Refused, TopicError,
};
pub use model::items::Items;
pub use model::ledger::{LossCause, LossEntry};
pub use model::link_usage::{LinkMonth, LinkUse};
pub use model::memory::{
    Gauge, Held, Memory, MemoryRefusal, MemoryShares, MemoryShortage, Pressure, SHED_AT_PERCENT,
};
pub use model::read_committed::Committed;
pub use model::recency::{Recency, RecordDate, Stamp, Succession};
pub use model::rule_checkpoint::RulePlace;
pub use model::state::holes::LostOffsets;
pub use model::state::{Aborted, Member, Members, Role};
pub use model::status::{
    Alarm, Lead, Marks, MemberStatus, OpenReport, QueueStatus, SiteStatus, SpoolEnd, StorageStatus,
    SyncStatus, TopicStatus, WearStatus, node_id,
};
pub use model::topics::{
    CleanupPolicy, FORWARD_DEFAULT, LETTERS, MESSAGE_BYTES, Priority, RETAINED, TOPIC_SETTINGS,
    Topic, TopicConfig, TopicSetting, TopicTable, TopicWhenFull, Values, WhenFull,
    check_partitions, check_topic_name, is_internal,
};
pub use model::waiting::{Findings, Holder, WaitingRun};
pub use shell::damaged_read::{Reading, next_readable, read_up_to_damage};
pub use shell::frame_reader::FrameReader;
pub use shell::site::NAME_FILE;
pub use shell::site::{Awaiting, RationedBy, Uncommitted};
pub use shell::site::{
    CommitWatch, Cursor, CursorChanges, CursorWatch, Goal, LeadWatch, MembersWatch, SessionsWatch,
    Site, SpoolWatch,
};
pub use shell::site::{OnDamage, PartitionReader, Piece, RoundTrip, SearchWatch};
pub use shell::site_thread::DateSource;
pub use shell::ticket::Ticket;
pub use shell::watchers::PartitionWatch;

pub use model::clock::{Correction, corrected_ms};
pub use model::proposal;
pub use shell::site::SpooledProposal;
