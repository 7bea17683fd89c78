//! The on-disk log of one gateway: frames, stored in slices.
//!
//! ```text
//!            Store (one storage thread)                     Reader (any thread, blocking)
//!   persist ──> newest slice, or its journal ──> sync       read, entries, offset_for_timestamp
//!   maintain ─> seal, drop, rewrite, compact, salvage             │
//!                   │                                             │
//!                   └────────────── Disk, Slice ──────────────────┘
//!                            SledDisk        sim::MemDisk
//! ```
//!
//! The store deals in frames, Raft entries and record batches. Their meaning is left to edge-site,
//! which handles topics, commits, retention rules and read permissions. Only `sled_disk` depends on
//! sled.

mod catalog;
mod checkpoint;
mod compaction;
mod config;
mod copy;
mod disk;
mod durations;
mod entry;
mod error;
mod frame;
mod hold;
mod identity;
mod import;
mod jobs;
mod journal;
mod kept;
mod loss;
mod opened;
mod pack;
mod pause;
mod pool;
mod reader;
mod recovery;
mod reduce;
mod report;
mod retry;
mod scan;
mod secret;
mod shared;
#[cfg(feature = "sim")]
pub mod sim;
mod sled_disk;
mod slice_index;
mod space;
mod stats;
mod store;
mod value;
mod written;

pub use compaction::CompactTo;
pub use config::StoreConfig;
pub use disk::{ClosedSlice, Disk, Seen, Slice, Unreadable, VALUE_BYTES_MAX};
pub use durations::{Durations, Percentiles};
pub use entry::{Checkpoint, Entry, EntryKind, HardState, TopicId, TopicPartition};
pub use error::{DiskError, FrameError, OpenError, PersistError, ReadError};
pub use frame::{
    BATCH_ITEM_BYTES, CONTROL_ITEM_BYTES, FRAME_HEADER_BYTES, FRAME_LEVEL, Frame, FrameBuilder,
    FrameHeader, Item,
};
pub use import::Import;
pub use kept::{Kept, KeptBatches, KeptRun};
pub use reader::{FramesLeft, Reader, Snapshot, SnapshotError};
pub use reader::{Run, SalvagedBatch, SliceSpan, StoredLog};
pub use reduce::DATE_PREFIX;
pub use report::{
    Durable, LostRange, Maintained, PartitionSpan, Recovery, Removal, Shortage, SliceInfo, Usage,
};
pub use sled_disk::{SledDisk, SledFile, SledSlice};
pub use store::{Store, Sweep};
