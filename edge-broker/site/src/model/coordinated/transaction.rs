//! A transactional id in the state: its producer, and its open transaction.
//!
//! ```text
//! Begun ─▶ Empty ── Added ─▶ Ongoing ── Ended ─▶ Committed or Aborted ── Added ─▶ Ongoing …
//! ```
//! The markers of a transaction are in the frame of its `Ended`. So there are no phases in between,
//! and a transaction ends in all partitions and groups, or in none.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

use super::{Coordinated, GroupChange, Offsets};

/// A producer id and its epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerEpoch {
    /// The producer id.
    pub id: i64,
    /// The producer epoch. A higher epoch fences the lower ones.
    pub epoch: i16,
}

/// One transactional id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The only producer that may use this transactional id.
    pub producer: ProducerEpoch,
    /// The producer as it was before its epoch was raised. It may ask for the new epoch.
    pub previous: Option<ProducerEpoch>,
    /// A transaction that takes longer is aborted.
    pub timeout_ms: u32,
    /// The phase of the latest transaction.
    pub phase: TransactionPhase,
    /// Partitions that the ongoing transaction may write to.
    pub partitions: BTreeSet<TopicPartition>,
    /// The transaction's groups, with the offsets that take effect when it commits.
    pub groups: BTreeMap<String, Offsets>,
    /// Time at which the phase began, in milliseconds that the site has run.
    pub at_ms: u64,
}

/// The phase of a transaction. The order of the variants is part of the stored format, so add new
/// ones at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionPhase {
    /// The producer has not begun a transaction yet.
    #[default]
    Empty,
    /// The transaction has partitions or groups, and no end yet.
    Ongoing,
    /// The transaction's records are committed.
    Committed,
    /// The transaction's records are aborted.
    Aborted,
}

settings::names!(TransactionPhase {
    Empty = "Empty",
    Ongoing = "Ongoing",
    Committed = "CompleteCommit",
    Aborted = "CompleteAbort",
});

/// A change of a transactional id. The order of the variants is part of the stored format, so add
/// new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionChange {
    /// A new producer or epoch takes over the transactional id.
    Begun {
        /// The producer from here on.
        producer: ProducerEpoch,
        /// See [`Transaction::previous`].
        previous: Option<ProducerEpoch>,
        /// The timeout of the producer's transactions.
        timeout_ms: u32,
    },
    /// Adds partitions to the transaction, or a group with some of its offsets.
    Added(Vec<TopicPartition>, Option<(String, Offsets)>),
    /// The transaction is over.
    Ended {
        /// Whether the transaction's records and offsets are committed.
        commits: bool,
    },
    /// The id expired after a long time without use.
    Forgotten,
}

impl Transaction {
    /// Whether its producer may write to a partition now.
    pub fn writes_to(&self, tp: TopicPartition) -> bool {
        self.partitions.contains(&tp)
    }
}

impl Coordinated {
    pub(super) fn change_transaction(&mut self, id: String, change: TransactionChange) {
        match change {
            TransactionChange::Begun {
                producer,
                previous,
                timeout_ms,
            } => {
                self.forget_transaction(&id);
                self.ids.insert(producer.id, id.clone());
                let transaction = Transaction {
                    producer,
                    previous,
                    timeout_ms,
                    at_ms: self.at_ms,
                    ..Transaction::default()
                };
                self.transactions.insert(id, transaction);
            }
            TransactionChange::Added(partitions, group) => self.add(&id, partitions, group),
            TransactionChange::Ended { commits } => self.end(&id, commits),
            TransactionChange::Forgotten => {
                self.forget_transaction(&id);
                self.owners.transactions.remove(&id);
            }
        }
    }

    fn forget_transaction(&mut self, id: &str) {
        if let Some(transaction) = self.transactions.remove(id) {
            self.ids.remove(&transaction.producer.id);
        }
    }

    fn add(&mut self, id: &str, partitions: Vec<TopicPartition>, group: Option<(String, Offsets)>) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        if transaction.phase != TransactionPhase::Ongoing {
            (transaction.phase, transaction.at_ms) = (TransactionPhase::Ongoing, self.at_ms);
        }
        transaction.partitions.extend(partitions);
        if let Some((group, offsets)) = group {
            transaction.groups.entry(group).or_default().extend(offsets);
        }
    }

    fn end(&mut self, id: &str, commits: bool) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        transaction.phase = match commits {
            true => TransactionPhase::Committed,
            false => TransactionPhase::Aborted,
        };
        transaction.at_ms = self.at_ms;
        transaction.partitions.clear();
        for (group, offsets) in std::mem::take(&mut transaction.groups) {
            if commits && !offsets.is_empty() {
                if let Some(&owner) = self.owners.transactions.get(id) {
                    self.owners.groups.entry(group.clone()).or_insert(owner);
                }
                self.change_group(group, GroupChange::Committed(offsets));
            }
        }
    }
}
