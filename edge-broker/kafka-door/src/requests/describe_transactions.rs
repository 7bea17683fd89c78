//! DescribeTransactions: the producer, phase and partitions of transactional ids.

use base::wall_ms;
use edge_site::state::{State, Transaction, TransactionPhase};
use kafka_wire::protocol::describe_transactions_response::{TopicData, TransactionState};
use kafka_wire::protocol::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ErrorCode, KafkaString,
};

use super::{Client, text, unique_by};
use crate::client::rights::{Action, Resource};

pub async fn answer(
    client: &Client,
    _: i16,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    client.door.is_caught_up().await;
    let mut response = DescribeTransactionsResponse::default();
    for id in unique_by(request.transactional_ids, KafkaString::to_string) {
        let found = describe(client, id.to_string()).await;
        let found =
            found.unwrap_or_else(|code| TransactionState::default().with_error_code(code.0));
        response
            .transaction_states
            .push(found.with_transactional_id(id));
    }
    response
}

async fn describe(client: &Client, id: String) -> Result<TransactionState, ErrorCode> {
    client.check(Resource::Transaction(&id))?;
    let find = move |state: &State| {
        let found = state.coordinated.transactions.get(&id)?;
        Some(described(state, found))
    };
    let found = client.site().ask(find).await;
    let found = found.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let mut found = found.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
    let is_visible =
        |one: &TopicData| client.may(Resource::Topic(one.topic.as_str(), Action::Describe));
    found.topics.retain(is_visible);
    Ok(found)
}

fn described(state: &State, transaction: &Transaction) -> TransactionState {
    let partitions: Vec<_> = transaction.partitions.iter().collect();
    let topics = partitions
        .chunk_by(|one, other| one.topic == other.topic)
        .filter_map(|run| {
            let name = text(&state.topics.get(&run[0].topic)?.name);
            let indexes = run.iter().map(|tp| tp.partition.cast_signed());
            Some(
                TopicData::default()
                    .with_topic(name)
                    .with_partitions(indexes.collect()),
            )
        });
    TransactionState {
        transaction_state: text(transaction.phase.as_str()),
        transaction_timeout_ms: transaction.timeout_ms.cast_signed(),
        transaction_start_time_ms: age_ms(state, transaction).map_or(-1, |age| wall_ms() - age),
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics.collect(),
        ..Default::default()
    }
}

/// Returns roughly how long a transaction has been ongoing, or `None` if it is not ongoing.
pub(super) fn age_ms(state: &State, transaction: &Transaction) -> Option<i64> {
    let since_last_frame_ms = (wall_ms() - state.site_time_ms).max(0);
    let age_ms = state
        .ages
        .ran_until_last_ms()
        .saturating_sub(transaction.at_ms);
    let is_ongoing = transaction.phase == TransactionPhase::Ongoing;
    is_ongoing.then_some(age_ms.cast_signed() + since_last_frame_ms)
}
