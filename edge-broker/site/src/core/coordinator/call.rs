//! The coordinator's calls and replies, which are Kafka's requests and responses in a
//! version-independent form.
//!
//! These types are sent between gateways, so new variants and fields may only be appended.

use std::collections::BTreeSet;

use bytes::Bytes;
use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::model::{
    Assignor, Consumers, Generation, GroupMember, Offsets, Owner, Partitions, ProducerEpoch,
    Subscription, Topics,
};

/// The result of a call. `COORDINATOR_NOT_AVAILABLE` means that it is unknown whether the call took
/// effect.
pub type Outcome = Result<Reply, ErrorCode>;

/// A call for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// A read barrier. Once it is answered, this gateway has everything that the leader had
    /// committed.
    CatchUp,
    /// ListGroups, answered with [`Reply::Groups`].
    ListGroups,
    /// A call about the group with this id.
    Group(String, GroupCall),
    /// A call about this transactional id.
    Transaction(String, TransactionCall),
    /// A call on behalf of a user, who is charged for the memory of whatever it creates. It is sent
    /// to other gateways only from format level 7 on.
    Of(Owner, Box<Call>),
}

/// A call about one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupCall {
    /// JoinGroup, answered with [`Reply::Joined`].
    Join(Join),
    /// SyncGroup, answered with [`Reply::Assigned`].
    Sync(Sync),
    /// Heartbeat.
    Heartbeat(Who),
    /// LeaveGroup, answered with [`Reply::Each`].
    Leave(Vec<Who>),
    /// OffsetCommit.
    Commit(Who, Offsets),
    /// OffsetFetch, answered with [`Reply::Fetched`].
    Fetch,
    /// OffsetDelete, with the topic name of each partition. It is answered with [`Reply::Each`].
    Forget(Vec<(TopicPartition, String)>),
    /// DescribeGroups, answered with [`Reply::Group`].
    Describe,
    /// DeleteGroups.
    Delete,
    /// ConsumerGroupHeartbeat, answered with [`Reply::Share`].
    Beat(Box<Beat>),
    /// ConsumerGroupDescribe, answered with [`Reply::Consumers`].
    DescribeConsumers,
}

/// A call about one transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCall {
    /// InitProducerId, answered with [`Reply::Producer`].
    Init {
        /// The timeout for the producer's transactions.
        timeout_ms: i32,
        /// The client's current producer id and epoch. With `None`, the client fences whichever
        /// producer has the transactional id.
        was: Option<ProducerEpoch>,
        /// An unused producer id, in case a new one is needed.
        fresh_id: i64,
    },
    /// AddPartitionsToTxn.
    AddPartitions(ProducerEpoch, Vec<TopicPartition>),
    /// AddOffsetsToTxn, with the id of the group.
    AddGroup(ProducerEpoch, String),
    /// TxnOffsetCommit, with the id of the group.
    Commit(ProducerEpoch, String, Who, Offsets),
    /// EndTxn. The flag is true to commit, and false to abort.
    End(ProducerEpoch, bool),
}

/// The group member that a client claims to be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Who {
    /// The member id, which is empty if the client has none.
    pub member: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The generation that the member knows, or its epoch. -1 means none.
    pub generation: i32,
}

/// A client's request to join the group's next generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The member id, which is empty if the client has none.
    pub member_id: String,
    /// An unused member id, in case a new one is needed.
    pub fresh_id: String,
    /// Whether a new member must join a second time with its assigned id (KIP-394).
    pub comes_again: bool,
    /// Whether the client, as a returning static leader, supports skipping the assignment
    /// (KIP-814).
    pub can_skip: bool,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The member's remaining properties, without an assignment.
    pub member: GroupMember,
}

/// A member's request for its assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sync {
    /// The member.
    pub who: Who,
    /// The protocol type that the member expects, if it names one.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects, if it names one.
    pub protocol: Option<String>,
    /// The assignment of each member. Only the group leader sends these.
    pub assignments: Vec<(String, Bytes)>,
}

/// The heartbeat of a member whose partitions the coordinator assigns. A field that is `None` is
/// unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The member, with its epoch: 0 joins, -1 leaves, -2 leaves for a restart.
    pub who: Who,
    /// The client's `client.id`.
    pub client_id: String,
    /// The client's address, for display.
    pub host: String,
    /// The member is removed after this time without a heartbeat.
    pub session_ms: u32,
    /// The member is removed if it takes longer to give up a partition.
    pub rebalance_ms: Option<u32>,
    /// The assignor that the member prefers.
    pub assignor: Option<Assignor>,
    /// The topics to which the member subscribes by name.
    pub names: Option<BTreeSet<String>>,
    /// The regular expression by which the member subscribes to topics.
    pub pattern: Option<String>,
    /// The member's full subscription as known to its gateway, and the topics to which that gateway
    /// resolved it.
    pub found: (Subscription, Topics),
    /// The partitions that the member currently owns.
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
    /// The chosen protocol, which all members support.
    pub protocol: String,
    /// The member id of the group leader.
    pub leader: String,
    /// Whether the leader should skip the assignment, because the previous one is still valid.
    pub skips: bool,
    /// The id, instance id and metadata of each member. Only the group leader receives these.
    pub members: Vec<(String, Option<String>, Bytes)>,
}

/// The reply to a [`Sync`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// The group's protocol type.
    pub protocol_type: String,
    /// The group's chosen protocol.
    pub protocol: String,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// The offsets of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The committed offsets.
    pub offsets: Offsets,
    /// The partitions that have a pending offset in an open transaction (KIP-447).
    pub unstable: Vec<TopicPartition>,
}

/// The current state of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The group's rebalance phase.
    pub phase: GroupPhase,
    /// The group's members.
    pub generation: Generation,
}

/// One entry in the list of groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The group's id.
    pub id: String,
    /// The group's protocol type.
    pub protocol_type: String,
    /// The group's rebalance phase.
    pub phase: GroupPhase,
    /// Whether the group uses the classic protocol, with JoinGroup and SyncGroup.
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
    /// The members are revoking and acquiring partitions independently of each other.
    Reconciling,
}

settings::names!(GroupPhase {
    Empty = "Empty",
    Preparing = "PreparingRebalance",
    Completing = "CompletingRebalance",
    Stable = "Stable",
    Reconciling = "Reconciling",
});

/// Defines [`Reply`], and a `TryFrom` conversion from it to the content of each variant.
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
    /// Success, with no further data.
    Done(()),
    /// An error code for each item of the call, in the same order.
    Each(Vec<ErrorCode>),
    /// The result of joining a group.
    Joined(Joined),
    /// The member's assignment.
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
    /// Returns the call without any `Call::Of` wrapper.
    fn inner(&self) -> &Call {
        match self {
            Call::Of(_, call) => call,
            call => call,
        }
    }

    /// Whether the reply can be sent without waiting for a commit, because it reveals nothing that
    /// could be rolled back.
    pub fn is_passing(&self) -> bool {
        matches!(
            self.inner(),
            Call::CatchUp | Call::Group(_, GroupCall::Heartbeat(_))
        )
    }

    /// Whether the call may need to write to the log.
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
    /// A client that is not a group member, such as one that assigns its partitions manually.
    pub const NOBODY: Who = Who {
        member: String::new(),
        instance: None,
        generation: -1,
    };
}
