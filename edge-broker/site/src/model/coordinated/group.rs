//! A consumer group in the state: its last complete generation, and how far it has read.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

use super::{Consumers, ConsumersChange, Coordinated};

/// The approximate memory of a table row, without its strings.
const ROW_BYTES: usize = 96;

/// Committed offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, Committed>;

/// One consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// The last generation whose members all have their assignments.
    pub generation: Generation,
    /// The group's members if the coordinator assigns their partitions. They replace those in
    /// `generation`.
    pub consumers: Consumers,
    /// The group's committed offsets.
    pub offsets: Offsets,
    /// Time of its last change, in milliseconds that the site has run.
    pub at_ms: u64,
}

/// The members of a group between two rebalances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// The generation id, which increases with each rebalance.
    pub number: i32,
    /// The kind of the members, such as `consumer` or `connect`. Empty if the group never had any.
    pub protocol_type: String,
    /// The protocol that the members agreed on, such as `range`.
    pub protocol: String,
    /// Id of the member that computes the assignments.
    pub leader: String,
    /// The members, by member id.
    pub members: BTreeMap<String, GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// Name that the client gives itself.
    pub client_id: String,
    /// The client's address, for display.
    pub host: String,
    /// The member is removed after this time without a heartbeat.
    pub session_ms: u32,
    /// How long a rebalance waits for the member.
    pub rebalance_ms: u32,
    /// The protocols that the member supports, in order of preference, each with its metadata.
    pub protocols: Vec<(String, Bytes)>,
    /// The member's share of the work, as the leader of the group wrote it.
    pub assignment: Bytes,
}

/// An offset that a group committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last record read, or -1 if it is unknown.
    pub leader_epoch: i32,
    /// Metadata that the client supplied.
    pub metadata: String,
}

/// A change of a group. The order of the variants is part of the stored format, so add new ones at
/// the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// A generation is complete.
    Generation(Generation),
    /// These offsets are committed.
    Committed(Offsets),
    /// The offsets of these partitions are deleted.
    Forgotten(Vec<TopicPartition>),
    /// The group is gone, with its offsets.
    Deleted,
    /// Members whose partitions the coordinator assigns have changed.
    Consumers(ConsumersChange),
}

impl GroupMember {
    /// Returns the member's metadata for a protocol, or `None` if it does not support the protocol.
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata)
    }

    /// The protocols that the member supports, in order of preference.
    pub fn protocol_names(&self) -> impl Iterator<Item = &str> {
        self.protocols.iter().map(|(name, _)| name.as_str())
    }

    /// Returns the approximate memory use.
    pub fn bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        let protocols = protocols.map(|(name, metadata)| ROW_BYTES + name.len() + metadata.len());
        let names = self.instance.as_ref().map_or(0, String::len) + self.client_id.len();
        4 * ROW_BYTES + 3 * names + protocols.sum::<usize>() + self.assignment.len()
    }
}

impl Committed {
    /// Returns the approximate memory use.
    pub fn bytes(&self) -> usize {
        ROW_BYTES + self.metadata.len()
    }
}

impl Coordinated {
    pub(super) fn change_group(&mut self, id: String, change: GroupChange) {
        if change == GroupChange::Deleted {
            self.groups.remove(&id);
            self.owners.groups.remove(&id);
            return;
        }
        let group = self.groups.entry(id).or_default();
        group.at_ms = self.at_ms;
        match change {
            GroupChange::Generation(generation) => {
                if !generation.members.is_empty() {
                    group.consumers = Consumers::default();
                }
                group.generation = generation;
            }
            GroupChange::Consumers(change) => group.consumers.apply(change),
            GroupChange::Committed(offsets) => group.offsets.extend(offsets),
            GroupChange::Forgotten(partitions) => {
                for tp in partitions {
                    group.offsets.remove(&tp);
                }
            }
            GroupChange::Deleted => {}
        }
    }
}
