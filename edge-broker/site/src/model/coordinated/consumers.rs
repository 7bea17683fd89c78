//! The members of a group whose partitions the coordinator assigns: `group.protocol=consumer`.
//!
//! ```text
//! group in epoch 8    target    holds              its epoch
//!   member a          0 1       0 1, gives up 2    7
//!   member b          2 3       3                  8            2 follows once a has revoked it
//! ```
//! `coordinator::consumers` decides all of it (KIP-848).

use std::collections::{BTreeMap, BTreeSet};

use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::model::collect::CollectTree;

/// The approximate memory of one partition or topic in a table.
pub const PLACE_BYTES: usize = 64;

/// The approximate memory of a member, without its strings and tables.
const MEMBER_BYTES: usize = 4096;

/// Partitions of any topics.
pub type Partitions = BTreeSet<TopicPartition>;

/// Topics, each with the number of its partitions.
pub type Topics = BTreeMap<TopicId, u32>;

/// The members of a group that uses the consumer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumers {
    /// The group epoch, which increases whenever the targets are recomputed. 0 means a classic
    /// group.
    pub epoch: i32,
    /// The members, by member id.
    pub members: BTreeMap<String, Consumer>,
    /// The partitions that each member is to have in this epoch.
    pub targets: BTreeMap<String, Partitions>,
}

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// Name that the client gives itself.
    pub client_id: String,
    /// The client's address, for display.
    pub host: String,
    /// The member is removed after this time without a heartbeat.
    pub session_ms: u32,
    /// The member is removed if it takes longer to give up a partition.
    pub rebalance_ms: u32,
    /// The assignor that it asks for.
    pub assignor: Option<Assignor>,
    /// The topics that it asks for.
    pub subscription: Subscription,
    /// The subscribed topics that exist, as the member's gateway last saw them.
    pub topics: Topics,
    /// The group epoch that the member has reached, or [`Consumer::AWAY`] while it restarts.
    pub epoch: i32,
    /// The member's previous epoch, in case the response with the newer one was lost.
    pub previous_epoch: i32,
    /// The member's partitions, each with the epoch in which it got it.
    pub held: BTreeMap<TopicPartition, i32>,
    /// The partitions that the member holds and was told to give up.
    pub revoking: Partitions,
}

/// The topics that a member asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The topics that are subscribed by name.
    pub names: BTreeSet<String>,
    /// The regular expression that selects topics. It is empty if there is none.
    pub pattern: String,
}

/// The rule by which partitions are shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assignor {
    /// Gives all members about the same number of partitions, and moves few of them.
    Uniform,
    /// Splits each topic into ranges, so that, for example, partition 3 of all topics goes to the
    /// same member.
    Range,
}

settings::names!(Assignor {
    Uniform = "uniform",
    Range = "range",
});

/// An update to a group, with the changed members and the resulting targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumersChange {
    /// The epoch of the group afterwards.
    pub epoch: i32,
    /// The changed members. `None` means that the member is removed, along with its target.
    pub members: Vec<(String, Option<Consumer>)>,
    /// The targets that changed.
    pub targets: Vec<(String, Partitions)>,
}

impl Consumers {
    pub(super) fn apply(&mut self, change: ConsumersChange) {
        self.epoch = change.epoch;
        self.targets.extend(change.targets);
        for (id, member) in change.members {
            match member {
                Some(member) => drop(self.members.insert(id, member)),
                None => drop((self.members.remove(&id), self.targets.remove(&id))),
            }
        }
    }

    /// The partitions that a member is to have.
    pub fn target(&self, id: &str) -> &Partitions {
        const NONE: &Partitions = &Partitions::new();
        self.targets.get(id).unwrap_or(NONE)
    }

    /// The id of the static member with this instance.
    pub fn member_of(&self, instance: &str) -> Option<&String> {
        let mut members = self.members.iter();
        let found = members.find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id)
    }

    /// The assignor that most members ask for.
    pub fn assignor(&self) -> Assignor {
        Assignor::chosen_by(self.members.values())
    }

    /// Whether a member holds exactly its target in the current epoch, or is temporarily away.
    pub fn is_settled(&self, id: &str) -> bool {
        self.members.get(id).is_some_and(|member| {
            let holds_target = member.epoch == self.epoch && member.held.keys().eq(self.target(id));
            holds_target || member.epoch == Consumer::AWAY
        })
    }

    /// Estimates the group's memory once all members have their targets.
    pub fn bytes(&self) -> usize {
        let bytes = |(id, member): (&String, &Consumer)| {
            let (target, held) = (self.target(id).len(), member.held.len());
            member.bytes(id) + PLACE_BYTES * (target + target.saturating_sub(held))
        };
        self.members.iter().map(bytes).sum()
    }
}

impl Consumer {
    /// The epoch of a static member that has left temporarily.
    pub const AWAY: i32 = -2;

    /// The partitions that it may read.
    pub fn assigned(&self) -> Partitions {
        let held = self.held.keys().copied();
        held.filter(|tp| !self.revoking.contains(tp)).collect_tree()
    }

    /// Estimates the member's memory, without its target.
    pub fn bytes(&self, id: &str) -> usize {
        let names = self.subscription.names.iter();
        let names: usize = names.map(|name| PLACE_BYTES + name.len()).sum();
        let instance = self.instance.as_ref().map_or(0, String::len);
        let texts = 3 * id.len() + instance + self.subscription.pattern.len();
        let table_entries = self.topics.len() + self.held.len() + self.revoking.len();
        MEMBER_BYTES + texts + names + PLACE_BYTES * table_entries
    }
}

impl Subscription {
    /// Returns the subscription after a heartbeat, which names only the parts that changed.
    pub fn with(self, names: Option<&BTreeSet<String>>, pattern: Option<&String>) -> Subscription {
        Subscription {
            names: names.cloned().unwrap_or(self.names),
            pattern: pattern.cloned().unwrap_or(self.pattern),
        }
    }
}

impl Assignor {
    /// The assignor that most of `members` request, or `uniform` in a tie.
    pub(crate) fn chosen_by<'m>(members: impl Iterator<Item = &'m Consumer>) -> Assignor {
        let vote = |member: &Consumer| match member.assignor {
            Some(Assignor::Range) => 1,
            Some(Assignor::Uniform) => -1,
            None => 0,
        };
        match members.map(vote).sum::<i32>() {
            1.. => Assignor::Range,
            _ => Assignor::Uniform,
        }
    }
}
