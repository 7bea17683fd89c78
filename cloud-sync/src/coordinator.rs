//! Runs a producer's transactions through its transaction coordinator.
//!
//! ```text
//! find ─▶ take_over ─▶ add ─▶ (Produce) ─▶ commit or abort ─▶ add …
//! ```
//! A transactional id belongs to the producer that took it over last. All others are fenced, and
//! central refuses whatever they still send. After any error, the outcome of a transaction is
//! unknown until the id is taken over again.
//!
//! Sending batches is left to [`crate::producer`], reading them to [`crate::fetch`].

use std::time::Duration;

use kafka_wire::protocol::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, EndTxnRequest,
    ErrorCode, FindCoordinatorRequest, KafkaString,
};

use crate::{
    call::{CallError, call},
    connection::Connection,
    control::{producer_id, turns::Address},
    forwarder::types::Identity,
};

/// The FindCoordinator key type for transactions, as opposed to groups.
const KEY_TYPE_TRANSACTION: i8 = 1;

/// Asks any broker for the address of a transactional id's coordinator.
pub(crate) async fn find(any_broker: &mut Connection, id: &str) -> Result<Address, CallError> {
    let request = FindCoordinatorRequest::default()
        .with_key(id.to_owned().into())
        .with_key_type(KEY_TYPE_TRANSACTION);
    let found = call(any_broker, 3, &request, |answer| answer.error_code).await?;
    Ok((found.host.to_string(), found.port as u16))
}

/// The only producer with its transactional id, until another one takes the id over.
pub(crate) struct TransactionalProducer {
    id: KafkaString,
    identity: Identity,
    coordinator: Connection,
}

impl TransactionalProducer {
    /// Takes over the transactional id, fencing its previous producer.
    ///
    /// Afterwards no transaction is open under this id. The last one is committed if its commit had
    /// been requested and aborted otherwise, and its markers are written. Central aborts any
    /// transaction that stays open for longer than `transaction_max`.
    pub async fn take_over(
        mut coordinator: Connection,
        id: &str,
        transaction_max: Duration,
    ) -> Result<Self, CallError> {
        let id = KafkaString::from(id.to_owned());
        let identity = producer_id(&mut coordinator, Some((&id, transaction_max))).await?;
        Ok(Self {
            id,
            identity,
            coordinator,
        })
    }

    /// The transactional id.
    pub fn id(&self) -> &KafkaString {
        &self.id
    }

    /// Returns the producer id and epoch to put in batches.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Adds partitions to the transaction, starting one if none is open. A partition must be added
    /// before batches are sent to it.
    pub async fn add(&mut self, topics: Vec<(String, Vec<i32>)>) -> Result<(), CallError> {
        let topics = topics.into_iter().map(|(name, partitions)| {
            AddPartitionsToTxnTopic::default()
                .with_name(name.into())
                .with_partitions(partitions)
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.identity.producer_id)
            .with_v3_and_below_producer_epoch(self.identity.epoch)
            .with_v3_and_below_topics(topics.collect());
        let added = call(&mut self.coordinator, 3, &request, refusal).await;
        added.map(drop)
    }

    /// Commits the transaction, which makes its records visible to readers.
    pub async fn commit(&mut self) -> Result<(), CallError> {
        self.end(true).await
    }

    /// Aborts the transaction, which discards its records.
    pub async fn abort(&mut self) -> Result<(), CallError> {
        self.end(false).await
    }

    async fn end(&mut self, committed: bool) -> Result<(), CallError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.identity.producer_id)
            .with_producer_epoch(self.identity.epoch)
            .with_committed(committed);
        let ended = call(&mut self.coordinator, 4, &request, |answer| {
            answer.error_code
        });
        ended.await.map(drop)
    }
}

/// Returns the most relevant error code of a response. When one partition is refused, the others
/// only report `OPERATION_NOT_ATTEMPTED`.
fn refusal(answer: &AddPartitionsToTxnResponse) -> i16 {
    let topics = answer.results_by_topic_v3_and_below.iter();
    let codes = topics
        .flat_map(|topic| &topic.results_by_partition)
        .map(|partition| partition.partition_error_code);
    let refusals = codes.filter(|code| *code != 0);
    let first = refusals.min_by_key(|code| *code == ErrorCode::OPERATION_NOT_ATTEMPTED.0);
    first.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use kafka_wire::protocol::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};

    use super::*;

    #[test]
    fn a_refusal_takes_precedence_over_operation_not_attempted() {
        let answer = |codes: &[i16]| {
            let result = |code: &i16| {
                AddPartitionsToTxnPartitionResult::default().with_partition_error_code(*code)
            };
            let topic = AddPartitionsToTxnTopicResult::default()
                .with_results_by_partition(codes.iter().map(result).collect());
            AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(vec![topic])
        };
        assert_eq!(refusal(&answer(&[0, 0])), 0);
        assert_eq!(refusal(&answer(&[55, 29, 55])), 29);
    }
}
