//! The inputs and outputs of a core, and the messages between the cores of a site.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use edge_log::{Checkpoint, CompactTo, Entry, HardState, TopicId, TopicPartition, Usage};
use serde::{Deserialize, Serialize};

pub use super::window::Fetch;
use crate::core::coordinator::{Call, Outcome};
use crate::model::committed_frame::CommittedFrame;
use crate::model::referee::RefereeRequest;
use crate::model::{
    Appended, Level, Member, Reached, Refused, SessionMove, SiteConfig, Topic, TopicError,
    TopicTable,
};
pub use raft::eraftpb::Message;

/// Settings of a core.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The site's configuration.
    pub site: SiteConfig,
    /// Identifies the machine's current boot. All processes see the same value until the next
    /// reboot.
    pub boot_id: u64,
    /// The seed for topic ids. It must be random for every core, or ids would repeat.
    pub seed: u128,
    /// First and last proposal that an earlier process left in the spool.
    pub spool: Option<(u64, u64)>,
    /// Raft's voters of a new site. An empty value means this gateway alone.
    pub voters: Vec<u64>,
}

/// A request to write and sync.
///
/// Answered by [`handle_persisted`](super::SiteCore::handle_persisted).
#[derive(Clone, Debug)]
pub struct PersistJob {
    /// The job's sequence number. A failed job is retried under the same number.
    pub number: u64,
    /// The entries to append. The first one may overwrite a suffix of the log.
    pub entries: Vec<Entry>,
    /// Raft's hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// Whether the term or vote changed, so that nothing may be sent until the hard state is on
    /// disk.
    pub must_sync_hard_state: bool,
}

/// A message between the cores of two gateways. Any message may be lost.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// A heartbeat.
    Hello(Hello),
    /// A Raft message.
    Raft(Message),
    /// Submits a proposal, which holds the requests that the sender has accepted, to the leader.
    HandIn {
        /// The number of the preceding proposal, which the leader must have before it accepts this
        /// one.
        after: u64,
        /// The proposal, as a frame.
        proposal: Bytes,
    },
    /// The leader has all proposals of the gateway up to a number.
    Taken {
        /// The leader's term.
        term: u64,
        /// The number up to which the leader has all proposals.
        number: u64,
    },
    /// The site's members, sent to a gateway whose log does not list them all. That gateway was
    /// offline while others joined, and one of the new members may be the leader.
    Gateways {
        /// The index of the last membership change that `list` reflects.
        changed_index: u64,
        /// The members, by store id.
        list: BTreeMap<u64, Member>,
    },
    /// The start offsets of all partitions, sent to a gateway whose disk is full. It may delete the
    /// records before them, although it has no space for the frame that moves these offsets.
    Starts(BTreeMap<TopicPartition, i64>),
    /// Asks the leader to carry out an operation on topics or members.
    Ask {
        /// The request id, chosen by the requester.
        id: u64,
        /// The operation.
        op: SiteOp,
    },
    /// The leader's response to `Ask`.
    Answered {
        /// The id of the request.
        id: u64,
        /// The log index that must be applied before the outcome is visible.
        index: u64,
        /// The topic, if it still exists.
        outcome: Result<Option<TopicId>, TopicError>,
    },
    /// A call for the coordinator, which is at the leader.
    Call {
        /// The call id, chosen by the caller. It increases with every call.
        id: u64,
        /// The term of the leader that the call is addressed to.
        term: u64,
        /// The call, or `None` to ask whether the leader is still working on the call with this id.
        call: Option<Call>,
    },
    /// The reply to a call.
    Replied {
        /// The id of the call.
        id: u64,
        /// The log index that must be applied before the reply is passed on.
        index: u64,
        /// The reply.
        outcome: Outcome,
    },
    /// The sender is about to stop on purpose. Only gateways that support format level 7 get this.
    Stopping {
        /// How often the sender's store has been opened. The notice expires when the sender next
        /// starts.
        boot_count: u64,
        /// The sender does not lead, and waits for the other gateway of a pair to go on without it.
        leaves: bool,
    },
    /// The sender cannot reach the referee, so it could not continue alone if the other gateway of
    /// the pair failed. Only gateways that support format level 7 get this.
    NoReferee,
}

/// A heartbeat, which carries the sender's status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The highest format level that the sender's program can read.
    pub level: Level,
    /// The sender's last index on disk.
    pub durable_index: u64,
    /// The sender's last index applied.
    pub applied_index: u64,
    /// Whether the sender's disk is full.
    pub is_full: bool,
    /// The size limits and free space of the sender's log.
    pub room: Room,
    /// The first entry that the sender can still replicate through Raft.
    pub first_index: u64,
    /// Whether another gateway is copying the log from the sender.
    pub serves_copy: bool,
    /// Whether the sender has spooled messages that are not in the log yet.
    pub spools: bool,
    /// The sender accepts no writes: its disk has long been failing, or its log has stopped.
    pub is_stuck: bool,
    /// The sender's disk has all old records, as far as it knows.
    pub is_whole: bool,
    /// The highest generation of the referee's `Line` that the sender knows.
    pub generation: u64,
    /// How many times an operator has appointed the leader, according to the sender's log.
    pub reign: u64,
    /// The sender's own progress, or `None` if its disk cannot store it.
    pub reached: Option<Reached>,
    /// The receiver's progress as last known to the sender. The receiver uses it to detect that an
    /// older image of its disk was restored.
    pub known: Option<Reached>,
}

/// The size limits and free space of a gateway's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// The largest size of the log under the store's own limit.
    pub bytes_max: u64,
    /// The largest size that the log can have now, given the space that other programs use.
    pub now_bytes_max: u64,
    /// Bytes that may still be appended. 0 means full.
    pub append_bytes_left: u64,
    /// The bytes that may still be appended under the store's own limit alone.
    pub own_bytes_left: u64,
}

impl Room {
    pub(super) fn of(usage: &Usage) -> Room {
        if usage.bytes_max == 0 {
            // Before the first report nothing is known.
            return Room {
                bytes_max: u64::MAX,
                now_bytes_max: u64::MAX,
                append_bytes_left: u64::MAX,
                own_bytes_left: u64::MAX,
            };
        }
        let taken_by_others = usage.own_bytes_left.saturating_sub(usage.append_bytes_left);
        Room {
            bytes_max: usage.bytes_max,
            now_bytes_max: usage.bytes_max.saturating_sub(taken_by_others),
            append_bytes_left: usage.append_bytes_left,
            own_bytes_left: usage.own_bytes_left,
        }
    }

    /// The bytes that cannot be appended because other programs have filled the filesystem.
    pub(super) fn taken_by_others(self) -> u64 {
        self.bytes_max.saturating_sub(self.now_bytes_max)
    }
}

/// An operation that the leader carries out: on topics, or on the members of the site.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SiteOp {
    /// Returns a topic, and creates it first if it is missing and automatic creation is allowed.
    Ensure {
        /// The topic's name.
        name: String,
        /// The settings to use if the topic is created, by their Kafka names.
        settings: BTreeMap<String, String>,
    },
    /// Creates a topic.
    Create {
        /// The topic's name.
        name: String,
        /// The number of partitions, or `None` for the default.
        partitions: Option<u32>,
        /// The topic's settings, by their Kafka names.
        settings: BTreeMap<String, String>,
    },
    /// Changes a topic's settings or adds partitions.
    Alter {
        /// The topic's name.
        name: String,
        /// The new number of partitions, or `None` for no change.
        partitions: Option<u32>,
        /// The settings to change, by their Kafka names.
        settings: BTreeMap<String, String>,
    },
    /// Deletes a topic.
    Delete {
        /// The topic's name.
        name: String,
    },
    /// Deletes the records below an offset.
    Trim {
        /// The partition to trim.
        tp: TopicPartition,
        /// The new start offset.
        start: i64,
    },
    /// Founds a site with the leader as its first member, so that others can join.
    Found {
        /// The site's id, which only members know.
        site_id: u128,
        /// The site's display name.
        name: String,
        /// The founding gateway.
        member: Member,
    },
    /// A gateway joins. It copies the log first, and votes once it has all of it.
    Join {
        /// The gateway's store id.
        id: u64,
        /// The gateway's name, key and addresses.
        member: Member,
    },
    /// A gateway leaves the site.
    Leave {
        /// The gateway's name.
        name: String,
    },
    /// Marks the records of [`LETTERS`](crate::LETTERS) below an offset as seen by an operator.
    Seen {
        /// The partition of the dead letters.
        tp: TopicPartition,
        /// The offset of the first unseen record.
        next_offset: i64,
    },
    /// Changes a topic's settings or resets them to their defaults.
    Configure {
        /// The topic's name.
        name: String,
        /// The settings to change, by their Kafka names. `None` restores the default.
        settings: BTreeMap<String, Option<String>>,
    },
    /// Removes a cursor. It fails with `Exists` if the leader has the uplink in its configuration.
    ForgetCursor {
        /// The name of the uplink.
        name: String,
    },
}

/// Something that a gateway lacks and that Raft replication cannot supply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lack {
    /// The gateway lacks nothing.
    #[default]
    Nothing,
    /// The gateway lacks part of the log. It copies that part from another gateway and keeps its
    /// store.
    Entries,
    /// The gateway lacks membership in the site: the others do not know its store, or must not
    /// trust it. It rejoins with an empty store.
    Place,
    /// The gateway's disk has lost old records. It rejoins the site, and keeps the records that no
    /// other gateway has.
    Records {
        /// The index up to which this gateway's frames belong to the site's log.
        own_index: u64,
    },
}

/// An action or event that the core passes to its caller. `T` is the caller's ticket.
#[derive(Debug)]
pub enum Output<T> {
    /// Write and sync.
    Persist(Arc<PersistJob>),
    /// Send a message to the gateway with this store id.
    Send(u64, PeerMessage),
    /// The outcome of an append.
    Spent {
        /// The ticket of the append.
        ticket: T,
        /// The offsets of the stored records, or why none was stored. With `Unknown`, they were
        /// stored at most once.
        outcome: Result<Appended, Refused>,
    },
    /// Appends left the queue, whatever became of them.
    Released {
        /// The size of the appends that left the queue.
        bytes: usize,
        /// The number of those appends.
        count: usize,
    },
    /// The outcome of a topic operation.
    TopicDone {
        /// The ticket of the operation.
        ticket: T,
        /// The topic, if it still exists.
        outcome: Result<Option<Arc<Topic>>, TopicError>,
    },
    /// The outcome of a call for the coordinator.
    Replied {
        /// The ticket of the call.
        ticket: T,
        /// The reply.
        outcome: Outcome,
    },
    /// A frame with batches was committed. Frames are reported in log order.
    Committed(CommittedFrame),
    /// The marks of these partitions changed.
    Touched(Vec<TopicPartition>),
    /// The table of topics changed.
    Topics(Arc<TopicTable>),
    /// The members of the site changed.
    Members,
    /// Send a request to the referee. `None` only reads its current `Line`.
    ///
    /// Answered by [`handle_referee`](super::SiteCore::handle_referee).
    AskReferee(Option<RefereeRequest>),
    /// The sessions of these MQTT clients moved to or from this gateway.
    Sessions(Vec<(String, SessionMove)>),
    /// Put these proposals into the spool, and sync it.
    ///
    /// Answered by [`handle_spooled`](super::SiteCore::handle_spooled).
    Spool(Vec<Bytes>),
    /// Read the proposals after this number from the spool.
    ///
    /// Answered by [`handle_spool_read`](super::SiteCore::handle_spool_read).
    ReadSpool(u64),
    /// Remove the proposals up to this number from the spool, because they are in the log.
    ForgetSpool(u64),
    /// Save this checkpoint. Answered by
    /// [`handle_checkpoint_saved`](super::SiteCore::handle_checkpoint_saved).
    SaveCheckpoint(Checkpoint),
    /// Start offsets moved, so the store may delete the records below them.
    Starts(BTreeMap<TopicPartition, i64>),
    /// All partitions that the store may compact, and how far it may compact each.
    Compaction(BTreeMap<TopicPartition, CompactTo>),
    /// Read entries for a follower.
    ///
    /// Answered by [`handle_fetched`](super::SiteCore::handle_fetched).
    Fetch(Fetch),
    /// Report the store's usage now.
    WantReport,
    /// Import another gateway's log, starting after the entries that are committed here.
    Import {
        /// The last index that is committed on this gateway.
        committed_index: u64,
        /// The index that the copy must at least reach.
        reach_index: u64,
    },
    /// Reports a change in what this gateway lacks and Raft cannot supply.
    Lacks(Lack),
    /// Keep this many bytes at the end of the log intact for Raft. 0 means the configured amount.
    KeepWhole(u64),
}
