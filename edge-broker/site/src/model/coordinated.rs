//! The coordinator's part of the state: consumer groups and transactional ids of Kafka clients.
//!
//! ```text
//! group "billing"   generation 7 of two members   orders[0] read up to 1200
//! id "copier-1"     producer 88, epoch 3          ongoing in invoices[0] and "billing"
//! ```
//! Applying an entry only records what the leader decided. The leader's own copy also includes the
//! entries in flight (see [`crate::coordinator`]).

mod consumers;
mod group;
mod memory;
mod transaction;

use std::collections::BTreeMap;

use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

pub use self::consumers::{
    Assignor, Consumer, Consumers, ConsumersChange, PLACE_BYTES, Partitions, Subscription, Topics,
};
pub use self::group::{Committed, Generation, GroupChange, GroupMember, GroupState, Offsets};
pub use self::memory::Owner;
pub(crate) use self::memory::{Owners, map_bytes, row_bytes};
pub use self::transaction::{ProducerEpoch, Transaction, TransactionChange, TransactionPhase};
use crate::model::level::Level;

/// A decision of the coordinator, as stored in a control entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Changes the group with this id.
    Group(String, GroupChange),
    /// Changes the transaction with this transactional id.
    Transaction(String, TransactionChange),
    /// The group of this id is charged to this user. Only from log level 7 on.
    GroupOwner(String, Owner),
    /// This transactional id is charged to this user. Only from log level 7 on.
    TransactionOwner(String, Owner),
}

/// The coordinator's part of the replicated state, stored from log level 6 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinated {
    /// Consumer groups by id.
    pub groups: BTreeMap<String, GroupState>,
    /// Transactions by transactional id.
    pub transactions: BTreeMap<String, Transaction>,
    /// The transactional id of each producer that has one.
    ids: BTreeMap<i64, String>,
    /// Time of the last decision, in milliseconds that the site has run.
    pub at_ms: u64,
    #[serde(skip)]
    pub(crate) owners: Owners,
}

impl Decision {
    /// The lowest format level at which the decision may be written.
    pub(crate) fn level(&self) -> Level {
        match self {
            Decision::Group(..) | Decision::Transaction(..) => Level::SIXTH,
            Decision::GroupOwner(..) | Decision::TransactionOwner(..) => Level::SEVENTH,
        }
    }
}

impl Coordinated {
    /// Applies a decision that was made at the running time `at_ms`.
    pub fn apply(&mut self, at_ms: u64, decision: Decision) {
        self.at_ms = at_ms;
        match decision {
            Decision::Group(id, change) => self.change_group(id, change),
            Decision::Transaction(id, change) => self.change_transaction(id, change),
            Decision::GroupOwner(id, owner) => _ = self.owners.groups.insert(id, owner),
            Decision::TransactionOwner(id, owner) => _ = self.owners.transactions.insert(id, owner),
        }
    }

    /// Restarts the idle time of all groups at the running time `ran_ms`.
    pub(crate) fn renew_groups(&mut self, ran_ms: u64) {
        for group in self.groups.values_mut() {
            group.at_ms = ran_ms.max(self.at_ms);
        }
    }

    /// The transaction of a producer id.
    pub fn transaction_of(&self, producer_id: i64) -> Option<&Transaction> {
        self.transactions.get(self.ids.get(&producer_id)?)
    }

    /// Forgets the offsets of partitions that are gone.
    pub fn retain(&mut self, exists: impl Fn(TopicPartition) -> bool) {
        for group in self.groups.values_mut() {
            group.offsets.retain(|tp, _| exists(*tp));
        }
    }
}
