//! Coordinates transactions: assigns transactional ids to producers, tracks each transaction's
//! partitions and offsets, and commits or aborts it.
//!
//! This is version 1 of Kafka's transaction protocol, in which a producer adds each partition
//! before it writes to it.

use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;

use super::{
    Coordinator, Decided, ENTRY_BYTES, ID_BYTES_MAX, IDLE_MS_MAX, Outcome, Reply, TransactionCall,
    Who,
};
use crate::model::{
    Committed, Decision, Offsets, ProducerEpoch, Transaction, TransactionChange, TransactionPhase,
    Transactions,
};

/// The longest timeout that a producer may ask for, as in Kafka.
pub const TIMEOUT_MS_MAX: i32 = 900_000;

/// The approximate memory for one partition in a transaction.
const PARTITION_BYTES: usize = 48;

/// The maximum number of aborted transactions in the log, all of which readers must know about.
/// Each is forgotten when its records are deleted. A topic refuses new transactions once its own
/// count is three times the remaining capacity.
const ABORTED_MAX: usize = 200_000;

impl Coordinator {
    pub(super) fn call_transaction(&mut self, id: &str, call: TransactionCall) -> Outcome {
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let owner = self.decided.owners.transactions.get(id);
        self.quota.payer = owner.copied().unwrap_or(self.quota.caller);
        let done = match call {
            TransactionCall::Init {
                timeout_ms,
                was,
                fresh_id,
            } => {
                return self
                    .init(id, timeout_ms, was, fresh_id)
                    .map(Reply::Producer);
            }
            TransactionCall::AddPartitions(producer, all) => self.add(id, producer, all, None),
            TransactionCall::AddGroup(producer, group) => {
                self.add(id, producer, Vec::new(), Some(group))
            }
            TransactionCall::Commit(producer, group, who, offsets) => {
                self.stage(id, producer, (group, offsets), &who)
            }
            TransactionCall::End(producer, commits) => self.end(id, producer, commits),
        };
        done.map(Reply::Done)
    }

    /// Handles InitProducerId. The id's previous producer is fenced, and its transaction is
    /// aborted.
    fn init(
        &mut self,
        id: &str,
        timeout_ms: i32,
        was: Option<ProducerEpoch>,
        fresh_id: i64,
    ) -> Result<ProducerEpoch, ErrorCode> {
        if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
            return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
        }
        let txn = self.decided.transactions.get(id);
        let producer = match txn {
            // The producer missed the reply, or its transaction timed out (KIP-360, KIP-588).
            Some(txn) if was.is_some() && was == txn.previous => return Ok(txn.producer),
            Some(txn) if was.is_some_and(|was| was != txn.producer) => {
                return Err(ErrorCode::PRODUCER_FENCED);
            }
            // The highest epoch is reserved for fencing the producer after a timeout.
            Some(txn) if txn.producer.epoch < i16::MAX - 1 => next_epoch(txn.producer),
            _ => ProducerEpoch {
                id: fresh_id,
                epoch: 0,
            },
        };
        if txn.is_none() {
            self.reserve_memory(ENTRY_BYTES + 2 * id.len(), true)?;
        }
        self.replace(id, producer, was, timeout_ms.unsigned_abs());
        Ok(producer)
    }

    /// Gives the transactional id to another producer, or to another epoch of the same one.
    fn replace(
        &mut self,
        id: &str,
        producer: ProducerEpoch,
        previous: Option<ProducerEpoch>,
        timeout_ms: u32,
    ) {
        self.finish(id, false);
        let change = TransactionChange::Begun {
            producer,
            previous,
            timeout_ms,
        };
        self.decide(Decision::Transaction(id.to_owned(), change));
    }

    /// Returns the transaction of an id, if this producer currently owns the id.
    fn owned_by(&self, id: &str, producer: ProducerEpoch) -> Result<&Transaction, ErrorCode> {
        match self.decided.transactions.get(id) {
            Some(txn) if txn.producer == producer => Ok(txn),
            Some(txn) if txn.previous == Some(producer) => Err(ErrorCode::INVALID_PRODUCER_EPOCH),
            Some(txn) if txn.producer.id == producer.id => Err(ErrorCode::PRODUCER_FENCED),
            _ => Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
        }
    }

    fn add(
        &mut self,
        id: &str,
        producer: ProducerEpoch,
        mut partitions: Vec<TopicPartition>,
        group: Option<String>,
    ) -> Result<(), ErrorCode> {
        let txn = self.owned_by(id, producer)?;
        partitions.retain(|tp| !txn.writes_to(*tp));
        let (left, by_topic) = (ABORTED_MAX.saturating_sub(self.aborted.0), &self.aborted.1);
        let is_full = |tp: &TopicPartition| *by_topic.get(&tp.topic).unwrap_or(&0) >= 3 * left;
        if partitions.iter().any(is_full) {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let group = group.filter(|group| !txn.groups.contains_key(group));
        let group_bytes = group.as_ref().map_or(0, |id| ENTRY_BYTES + id.len());
        let bytes = partitions.len() * PARTITION_BYTES + group_bytes;
        self.reserve_memory(bytes, false)?;
        if bytes > 0 {
            let change = TransactionChange::Added(partitions, group.map(|id| (id, Offsets::new())));
            self.decide(Decision::Transaction(id.to_owned(), change));
        }
        Ok(())
    }

    /// Adds a group's offsets to the transaction, to take effect when it commits. A consumer that
    /// has lost its partitions is fenced here (KIP-447).
    fn stage(
        &mut self,
        id: &str,
        producer: ProducerEpoch,
        (group, offsets): (String, Offsets),
        who: &Who,
    ) -> Result<(), ErrorCode> {
        if !self.owned_by(id, producer)?.groups.contains_key(&group) {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        if who.generation >= 0 || !who.member.is_empty() {
            self.check_txn_commit(&group, who, &offsets)?;
        }
        let bytes = offsets.values().map(Committed::bytes).sum();
        // The group's owner is charged for the offsets once the transaction commits.
        if let Some(owner) = self.group_owner(&group) {
            self.quota
                .check(owner, self.growth(&group, &offsets), false)?;
        }
        self.reserve_memory(bytes, false)?;
        let change = TransactionChange::Added(Vec::new(), Some((group, offsets)));
        self.decide(Decision::Transaction(id.to_owned(), change));
        Ok(())
    }

    /// Checks that a member may commit offsets in a transaction. Producers do not understand
    /// `STALE_MEMBER_EPOCH`, so they get `ILLEGAL_GENERATION` instead.
    fn check_txn_commit(
        &mut self,
        id: &str,
        who: &Who,
        offsets: &Offsets,
    ) -> Result<(), ErrorCode> {
        let now_ms = self.now_ms;
        if !self.has_consumers(id) {
            return self.live_group(id)?.renew_session(now_ms, who);
        }
        match self.consumers(id).check_commit(who, offsets) {
            Err(ErrorCode::STALE_MEMBER_EPOCH) => Err(ErrorCode::ILLEGAL_GENERATION),
            checked => checked,
        }
    }

    fn end(&mut self, id: &str, producer: ProducerEpoch, commits: bool) -> Result<(), ErrorCode> {
        match (self.owned_by(id, producer)?.phase, commits) {
            (TransactionPhase::Ongoing, _) => self.finish(id, commits),
            // This is a retry after a lost reply.
            (TransactionPhase::Committed, true) | (TransactionPhase::Aborted, false) => {}
            _ => return Err(ErrorCode::INVALID_TXN_STATE),
        }
        Ok(())
    }

    /// Ends the transaction of an id, if one is ongoing: a marker goes to each of its partitions.
    fn finish(&mut self, id: &str, commits: bool) {
        let txn = self.decided.transactions.get(id);
        let Some(txn) = txn.filter(|txn| txn.phase == TransactionPhase::Ongoing) else {
            return;
        };
        let markers = txn.partitions.iter();
        let markers = markers.map(|tp| (*tp, txn.producer, commits)).collect();
        let change = TransactionChange::Ended { commits };
        self.decide_with(Decision::Transaction(id.to_owned(), change), markers);
    }

    pub(super) fn expire_transactions(&mut self) {
        let is_expired = |(_, txn): &(&String, &Transaction)| match txn.phase {
            TransactionPhase::Ongoing => self.now_ms >= txn.at_ms + u64::from(txn.timeout_ms),
            _ => self.now_ms >= txn.at_ms + IDLE_MS_MAX,
        };
        let expired = self.decided.transactions.iter().filter(is_expired);
        let expired: Vec<_> = expired.map(|(id, one)| (id.clone(), one.clone())).collect();
        for (id, txn) in expired {
            match txn.phase {
                // Bump the epoch, so that the producer cannot continue as if its earlier records
                // had not been aborted.
                TransactionPhase::Ongoing if txn.producer.epoch < i16::MAX => {
                    let producer = next_epoch(txn.producer);
                    self.replace(&id, producer, Some(txn.producer), txn.timeout_ms);
                }
                _ => {
                    self.finish(&id, false);
                    self.decide(Decision::Transaction(id, TransactionChange::Forgotten));
                }
            }
        }
    }

    /// Aborts transactions that are open in a partition but belong to no transactional id, because
    /// a disk lost the entry that began them. They would otherwise block readers forever.
    pub(super) fn abort_orphans(&mut self, partitions: &Transactions) {
        let is_orphan = |&(tp, id): &(TopicPartition, i64)| {
            let txn = self.decided.transaction_of(id);
            !txn.is_some_and(|txn| txn.writes_to(tp))
        };
        let orphans = partitions.open().filter(is_orphan);
        let markers = orphans.map(|(tp, id)| (tp, ProducerEpoch { id, epoch: 0 }, false));
        let markers: Vec<_> = markers.collect();
        if !markers.is_empty() {
            let decision = None;
            self.out.decided.push(Decided { decision, markers });
        }
    }
}

fn next_epoch(producer: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch {
        epoch: producer.epoch + 1,
        ..producer
    }
}
