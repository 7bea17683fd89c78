//! The inputs and outputs of a core, and the messages between the cores of a site.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use edge_log::{Checkpoint, CompactTo, Entry, HardState, TopicId, TopicPartition, Usage};
use serde::{Deserialize, Serialize};

pub use super::window::Fetch;
use crate::core::coordinator::{Call, Outcome};
use crate::model::committed_frame::CommittedFrame;
use crate::model::referee::Question;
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
    /// The machine's boot, the same for every process until the next one.
    pub boot_id: u64,
    /// For topic ids, and nothing else: random for every core, or ids come a second time.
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
    /// Counts jobs; a job that failed is repeated under its number.
    pub number: u64,
    /// The first one may overwrite a suffix.
    pub entries: Vec<Entry>,
    /// Raft's hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// Term or vote changed: nothing may be sent before it is on disk.
    pub must_sync_hard_state: bool,
}

/// A message between the cores of two gateways. None of them has to arrive.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// A sign of life.
    Hello(Hello),
    /// Raft's.
    Raft(Message),
    /// Requests that a gateway took, for the leader.
    HandIn {
        /// Number of the proposal before it: the leader takes it only after that one.
        after: u64,
        /// The proposal, as a frame.
        parcel: Bytes,
    },
    /// The leader has all proposals of the gateway up to a number.
    Taken {
        /// The leader's term.
        term: u64,
        /// The number up to which the leader has all proposals.
        number: u64,
    },
    /// The gateways of the site, for one whose log has not heard of them all: it was away while
    /// some came, and one of those may lead.
    Gateways {
        /// The last change of members that they come from.
        changed_index: u64,
        /// By store id.
        list: BTreeMap<u64, Member>,
    },
    /// The first offsets of all partitions, for a gateway whose disk is full: records before them
    /// may go there, though its log has no room for the frame that says so.
    Starts(BTreeMap<TopicPartition, i64>),
    /// An operation on topics, for the leader.
    Ask {
        /// The requester's number for it.
        id: u64,
        /// The operation.
        op: SiteOp,
    },
    /// The outcome of a request.
    Answered {
        /// The requester's number for it.
        id: u64,
        /// From here on the log has it.
        index: u64,
        /// The topic, if it still exists.
        outcome: Result<Option<TopicId>, TopicError>,
    },
    /// A call for the coordinator, which is at the leader.
    Call {
        /// The caller's number for it; grows from call to call.
        id: u64,
        /// The term of the leader that it is meant for.
        term: u64,
        /// `None` means that the caller asks whether the leader still has it.
        call: Option<Call>,
    },
    /// The reply to a call.
    Replied {
        /// The caller's number for it.
        id: u64,
        /// The log has all that it builds on from here on.
        index: u64,
        /// The reply.
        outcome: Outcome,
    },
    /// The sender is about to stop on purpose. Only gateways that read level 7 get this.
    Stopping {
        /// How often its store was opened: the notice ends with its next start.
        boot_count: u64,
        /// The sender does not lead, and waits for the other gateway of a pair to go on without it.
        leaves: bool,
    },
    /// The sender cannot ask the referee, so it would not go on if the other gateway of the pair
    /// failed. Only sent to programs of level 7 or later.
    NoReferee,
}

/// A sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The entries that its program reads.
    pub level: Level,
    /// The sender's last index on disk.
    pub durable_index: u64,
    /// The sender's last index applied.
    pub applied_index: u64,
    /// The sender's disk takes nothing more.
    pub is_full: bool,
    /// How large the log may be there.
    pub room: Room,
    /// The first entry that raft can bring to others from there.
    pub first_index: u64,
    /// Somebody copies the log from there.
    pub serves_copy: bool,
    /// The sender keeps messages that the log does not have yet.
    pub spools: bool,
    /// The sender accepts no writes: its disk has long been failing, or its log has stopped.
    pub is_stuck: bool,
    /// The sender's disk has all old records, as far as it knows.
    pub is_whole: bool,
    /// The highest generation of the referee's line that it knows.
    pub generation: u64,
    /// So often a person named the leader, as far as its log knows.
    pub reign: u64,
    /// How far it is; none if its disk cannot keep that.
    pub reached: Option<Reached>,
    /// How far the gateway that hears this was, as far as it knows.
    pub known: Option<Reached>,
}

/// How large a log a disk takes, and how much more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// By its own limit.
    pub bytes_max: u64,
    /// At the moment, beside the files of other programs.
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
    /// The topic of that name, created if missing and allowed.
    Ensure {
        /// The topic's name.
        name: String,
        /// By Kafka's names, where it is created.
        settings: BTreeMap<String, String>,
    },
    /// A new one.
    Create {
        /// The topic's name.
        name: String,
        /// `None` means the default.
        partitions: Option<u32>,
        /// By Kafka's names.
        settings: BTreeMap<String, String>,
    },
    /// Other settings, more partitions.
    Alter {
        /// The topic's name.
        name: String,
        /// `None` means no change.
        partitions: Option<u32>,
        /// By Kafka's names.
        settings: BTreeMap<String, String>,
    },
    /// Away with it.
    Delete {
        /// The topic's name.
        name: String,
    },
    /// Records below an offset are not needed any more.
    Trim {
        /// Of which partition.
        tp: TopicPartition,
        /// The new start.
        start: i64,
    },
    /// The gateway that leads founds a site: others may join it.
    Found {
        /// A number that only members know.
        site_id: u128,
        /// The site's name, for people.
        name: String,
        /// The gateway itself.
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
    /// People have seen the records of [`LETTERS`](crate::LETTERS) below an offset.
    Seen {
        /// Of which partition.
        tp: TopicPartition,
        /// The first one that they have not seen.
        next_offset: i64,
    },
    /// Other settings of a topic, some of them back to their defaults.
    Configure {
        /// The topic's name.
        name: String,
        /// By Kafka's names. `None` means the default.
        settings: BTreeMap<String, Option<String>>,
    },
    /// Removes a cursor. It fails with `Exists` if the leader has the uplink in its configuration.
    ForgetCursor {
        /// The name of the uplink.
        name: String,
    },
}

/// Something that a gateway lacks and that raft cannot bring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lack {
    /// The gateway lacks nothing.
    #[default]
    Nothing,
    /// Part of the log: a copy brings it, and the store stays.
    Entries,
    /// The gateway lacks membership in the site: the others do not know this store, or must not
    /// trust it. It joins anew, with an empty one.
    Place,
    /// Old records that its disk lost. It joins anew, too, and keeps those that only it has.
    Records {
        /// Frames up to this index are the site's here.
        own_index: u64,
    },
}

/// A thing that the core wants done. `T` is the caller's ticket.
#[derive(Debug)]
pub enum Output<T> {
    /// Write and sync.
    Persist(Arc<PersistJob>),
    /// To another gateway, by its store id.
    Send(u64, PeerMessage),
    /// The outcome of an append.
    Spent {
        /// Whose.
        ticket: T,
        /// The request's records are there at these offsets, or not at all (`Unknown`: at most
        /// once).
        outcome: Result<Appended, Refused>,
    },
    /// Appends left the queue, whatever became of them.
    Released {
        /// The size of the appends that left the queue.
        bytes: usize,
        /// How many.
        count: usize,
    },
    /// The outcome of a topic operation.
    TopicDone {
        /// Whose.
        ticket: T,
        /// The topic, if it still exists.
        outcome: Result<Option<Arc<Topic>>, TopicError>,
    },
    /// The outcome of a call for the coordinator.
    Replied {
        /// Whose.
        ticket: T,
        /// The reply.
        outcome: Outcome,
    },
    /// A frame with batches was committed; in log order.
    Committed(CommittedFrame),
    /// The marks of these partitions changed.
    Touched(Vec<TopicPartition>),
    /// The table of topics changed.
    Topics(Arc<TopicTable>),
    /// The members of the site changed.
    Members,
    /// Ask the referee; without a request only for the line as it is.
    ///
    /// Answered by [`handle_referee`](super::SiteCore::handle_referee).
    AskReferee(Option<Question>),
    /// Sessions of these MQTT clients moved, and this gateway had them or has them now.
    Sessions(Vec<(String, SessionMove)>),
    /// Put these proposals into the spool, and sync it.
    ///
    /// Answered by [`handle_spooled`](super::SiteCore::handle_spooled).
    Spool(Vec<Bytes>),
    /// Read the proposals after this number from the spool.
    ///
    /// Answered by [`handle_spool_read`](super::SiteCore::handle_spool_read).
    ReadSpool(u64),
    /// The log has all proposals up to this one: the spool needs them no more.
    ForgetSpool(u64),
    /// Save this checkpoint. Answered by
    /// [`handle_checkpoint_saved`](super::SiteCore::handle_checkpoint_saved).
    SaveCheckpoint(Checkpoint),
    /// Starts moved: what is below is dead.
    Starts(BTreeMap<TopicPartition, i64>),
    /// Partitions that the store may compact, and up to where; no others.
    Compaction(BTreeMap<TopicPartition, CompactTo>),
    /// Read entries for a follower.
    ///
    /// Answered by [`handle_fetched`](super::SiteCore::handle_fetched).
    Fetch(Fetch),
    /// The store's figures are wanted now.
    WantReport,
    /// Take another gateway's log in, after what is committed here.
    Import {
        /// The last index that is committed on this gateway.
        committed_index: u64,
        /// The copy must reach as far as this.
        reach_index: u64,
    },
    /// This gateway lacks something that raft cannot bring, or no longer does.
    Lacks(Lack),
    /// Keep so much of the newest part of the log whole for raft. 0 means the configured amount.
    KeepWhole(u64),
}
