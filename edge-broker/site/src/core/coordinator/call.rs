//! Calls for the coordinator and its replies: Kafka's requests without their versions.
//!
//! Plain data. They travel between gateways, so variants and fields are append-only.

use std::collections::BTreeSet;

use bytes::Bytes;
use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::model::{
    Assignor, Consumers, Generation, GroupMember, Offsets, Owner, Partitions, ProducerEpoch,
    Subscription, Topics,
};

/// The end of a call. `COORDINATOR_NOT_AVAILABLE` says that nobody knows whether it was done.
pub type Outcome = Result<Reply, ErrorCode>;

/// A call for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Nothing: after its reply this gateway has all that the leader had committed.
    CatchUp,
    /// All groups; replied by [`Reply::Groups`].
    ListGroups,
    /// About the group of this id.
    Group(String, GroupCall),
    /// About this transactional id.
    Transaction(String, TransactionCall),
    /// A call of a user, who is charged for what it makes. Sent to others only from level 7 on.
    Of(Owner, Box<Call>),
}

/// A call about one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupCall {
    /// JoinGroup; replied by [`Reply::Joined`].
    Join(Join),
    /// SyncGroup; replied by [`Reply::Assigned`].
    Sync(Sync),
    /// Heartbeat.
    Heartbeat(Who),
    /// LeaveGroup; replied by [`Reply::Each`].
    Leave(Vec<Who>),
    /// OffsetCommit.
    Commit(Who, Offsets),
    /// OffsetFetch; replied by [`Reply::Fetched`].
    Fetch,
    /// OffsetDelete, with the name of each topic; replied by [`Reply::Each`].
    Forget(Vec<(TopicPartition, String)>),
    /// DescribeGroups; replied by [`Reply::Group`].
    Describe,
    /// DeleteGroups.
    Delete,
    /// ConsumerGroupHeartbeat; replied by [`Reply::Share`].
    Beat(Box<Beat>),
    /// ConsumerGroupDescribe; replied by [`Reply::Consumers`].
    DescribeConsumers,
}

/// A call about one transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCall {
    /// InitProducerId; replied by [`Reply::Producer`].
    Init {
        /// For its transactions.
        timeout_ms: i32,
        /// The producer that the client was so far. With `None`, the client fences whoever has the
        /// id.
        was: Option<ProducerEpoch>,
        /// A producer id that nobody has, in case one is needed.
        fresh_id: i64,
    },
    /// AddPartitionsToTxn.
    AddPartitions(ProducerEpoch, Vec<TopicPartition>),
    /// AddOffsetsToTxn, with the id of the group.
    AddGroup(ProducerEpoch, String),
    /// TxnOffsetCommit, with the id of the group.
    Commit(ProducerEpoch, String, Who, Offsets),
    /// EndTxn; true commits.
    End(ProducerEpoch, bool),
}

/// The member that a client says it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Who {
    /// The member id, which is empty if the client has none.
    pub member: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The generation that the member knows, or its epoch. -1 means none.
    pub generation: i32,
}

/// A client that wants to be in the next generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The member id, which is empty if the client has none.
    pub member_id: String,
    /// A member id that nobody has, in case one is needed.
    pub fresh_id: String,
    /// A new member comes again with its id, before it counts (KIP-394).
    pub comes_again: bool,
    /// A static leader that comes back can be told not to assign (KIP-814).
    pub can_skip: bool,
    /// Kind of the member: `consumer`, `connect`.
    pub protocol_type: String,
    /// Everything else about it, without an assignment.
    pub member: GroupMember,
}

/// A member that wants its assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sync {
    /// The member.
    pub who: Who,
    /// Protocol type that it believes in, if it says so.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects, if it names one.
    pub protocol: Option<String>,
    /// Of the leader: the assignment of each member.
    pub assignments: Vec<(String, Bytes)>,
}

/// The heartbeat of a member whose partitions the coordinator assigns. A field that is `None` is
/// unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The member, with its epoch: 0 joins, -1 leaves, -2 leaves for a restart.
    pub who: Who,
    /// Name that the client gives itself.
    pub client_id: String,
    /// Address of the client, for people.
    pub host: String,
    /// The member is removed after this time without a heartbeat.
    pub session_ms: u32,
    /// The member is removed if it takes longer to give up a partition.
    pub rebalance_ms: Option<u32>,
    /// The assignor that it asks for.
    pub assignor: Option<Assignor>,
    /// The topics that it asks for by name.
    pub names: Option<BTreeSet<String>>,
    /// The regular expression by which the member subscribes to topics.
    pub pattern: Option<String>,
    /// The member's whole subscription as its gateway knows it, and the topics that this means
    /// there.
    pub found: (Subscription, Topics),
    /// The partitions that it has.
    pub owned: Option<Partitions>,
}

/// The reply to a [`Beat`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The member's epoch.
    pub epoch: i32,
    /// The partitions that the member may read. `None` means that they are unchanged.
    pub assigned: Option<Partitions>,
    /// False if more changes are to come soon.
    pub is_settled: bool,
}

/// The reply to a [`Join`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The client's member id.
    pub member_id: String,
    /// The generation number. `None` means that the member must join again with the given id.
    pub generation: Option<i32>,
    /// The protocol that all speak.
    pub protocol: String,
    /// Id of the member that assigns.
    pub leader: String,
    /// The leader need not assign: the assignments of before stand.
    pub skips: bool,
    /// For the leader: id, instance and metadata of each member.
    pub members: Vec<(String, Option<String>, Bytes)>,
}

/// The reply to a [`Sync`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// Kind of the members.
    pub protocol_type: String,
    /// The protocol that all speak.
    pub protocol: String,
    /// The member's share.
    pub assignment: Bytes,
}

/// The offsets of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The committed offsets.
    pub offsets: Offsets,
    /// Partitions with another offset in a transaction that is not over (KIP-447).
    pub unstable: Vec<TopicPartition>,
}

/// A group as it is now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// How far its rebalance is.
    pub phase: GroupPhase,
    /// The group's members.
    pub generation: Generation,
}

/// One group among all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The group's id.
    pub id: String,
    /// Kind of its members.
    pub protocol_type: String,
    /// How far its rebalance is.
    pub phase: GroupPhase,
    /// The group's members join and sync, and one of them assigns.
    pub is_classic: bool,
}

/// The phase of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupPhase {
    /// The group has no members.
    Empty,
    /// The group waits for all members to join.
    Preparing,
    /// The group waits for the assignments of its leader.
    Completing,
    /// Each member has its assignment.
    Stable,
    /// Members give up and take partitions, each at its own pace.
    Reconciling,
}

settings::names!(GroupPhase {
    Empty = "Empty",
    Preparing = "PreparingRebalance",
    Completing = "CompletingRebalance",
    Stable = "Stable",
    Reconciling = "Reconciling",
});

/// Makes [`Reply`], and the way from it to the content of each kind.
macro_rules! replies {
    ($($(#[$about:meta])* $kind:ident($content:ty),)*) => {
        /// The reply to a call that succeeded.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Reply {
            $($(#[$about])* $kind($content),)*
        }

        $(impl TryFrom<Reply> for $content {
            type Error = ErrorCode;

            fn try_from(reply: Reply) -> Result<Self, ErrorCode> {
                match reply {
                    Reply::$kind(content) => Ok(content),
                    _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                }
            }
        })*
    };
}

replies! {
    /// There is no more to say.
    Done(()),
    /// A code for each part of the call, in its order.
    Each(Vec<ErrorCode>),
    /// The client is a member.
    Joined(Joined),
    /// The member has its share.
    Assigned(Assigned),
    /// The offsets of a group.
    Fetched(Fetched),
    /// One group.
    Group(Description),
    /// All groups.
    Groups(Vec<Listed>),
    /// The producer that has a transactional id now.
    Producer(ProducerEpoch),
    /// The partitions of a member.
    Share(Share),
    /// One group whose partitions the coordinator assigns.
    Consumers(Consumers),
}

impl Call {
    /// The call, whoever makes it.
    fn inner(&self) -> &Call {
        match self {
            Call::Of(_, call) => call,
            call => call,
        }
    }

    /// Whether its reply counts without the log: it tells nothing that could be taken back.
    pub fn is_passing(&self) -> bool {
        matches!(
            self.inner(),
            Call::CatchUp | Call::Group(_, GroupCall::Heartbeat(_))
        )
    }

    /// Whether the call may need a disk that takes writes.
    pub fn writes(&self) -> bool {
        use GroupCall::{Describe, DescribeConsumers, Fetch};
        let reads = matches!(
            self.inner(),
            Call::ListGroups | Call::Group(_, Fetch | Describe | DescribeConsumers)
        );
        !reads && !self.is_passing()
    }
}

impl Who {
    /// A client that is in no group, as one that chooses its partitions itself.
    pub const NOBODY: Who = Who {
        member: String::new(),
        instance: None,
        generation: -1,
    };
}
