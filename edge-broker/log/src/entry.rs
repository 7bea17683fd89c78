//! The basic types of the log: partitions, Raft entries, Raft's hard state and checkpoints.
//!
//! They are plain data, used throughout the broker. Nothing here reads or writes a disk.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A topic's identity; its name may change, its id never does.
pub type TopicId = uuid::Uuid;

/// One partition of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition number, counted from 0.
    pub partition: u32,
}

/// The purpose of a raft entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// A frame, or nothing (a new leader's first entry).
    Normal,
    /// A change of the group's members.
    ConfChange,
}

/// One raft entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Raft's index, from 1.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// The entry's purpose.
    pub kind: EntryKind,
    /// An encoded [`Frame`](crate::Frame), a member change, or nothing.
    pub data: Bytes,
}

/// Numbers that raft must remember besides its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The current term.
    pub term: u64,
    /// Whom this store voted for in that term. 0 means nobody.
    pub vote: u64,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// The whole state of the site at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last index whose effects are in it.
    pub index: u64,
    /// The term of the last entry that the checkpoint covers.
    pub term: u64,
    /// The state, in the owner's encoding.
    pub data: Bytes,
}
