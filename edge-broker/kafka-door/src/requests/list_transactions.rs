//! ListTransactions: lists the transactional ids that the client may use, filtered by phase,
//! producer and age.

use edge_site::state::{State, TransactionPhase};
use kafka_wire::protocol::list_transactions_response::TransactionState;
use kafka_wire::protocol::{
    ErrorCode, KafkaString, ListTransactionsRequest, ListTransactionsResponse,
};

use super::describe_transactions::age_ms;
use super::{Client, text};
use crate::brokers::Cluster;
use crate::client::rights::Resource;

/// Transaction states that are valid in Kafka but never occur here.
const OTHER_PHASES: [&str; 4] = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence", "Dead"];

pub async fn answer(
    client: &mut Client,
    _: i16,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    client.door.is_caught_up().await;
    client.reserve_for_list().await;
    let is_unknown = |name: &&KafkaString| {
        !TransactionPhase::NAMES.contains(&name.as_str()) && !OTHER_PHASES.contains(&name.as_str())
    };
    let unknown = request
        .state_filters
        .iter()
        .filter(is_unknown)
        .cloned()
        .collect();
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    if !Cluster::of(client).answers_list_requests() {
        return response;
    }
    let Ok(mut all) = client.site().ask(move |state| list(state, &request)).await else {
        return response.with_error_code(ErrorCode::COORDINATOR_NOT_AVAILABLE.0);
    };
    all.retain(|one| client.may(Resource::Transaction(one.transactional_id.as_str())));
    response.with_transaction_states(all)
}

fn list(state: &State, request: &ListTransactionsRequest) -> Vec<TransactionState> {
    let (phases, producers) = (&request.state_filters, &request.producer_id_filters);
    let wanted = state.coordinated.transactions.iter().filter(|(_, one)| {
        let is_old = age_ms(state, one).is_some_and(|age| age > request.duration_filter);
        (phases.is_empty()
            || phases
                .iter()
                .any(|name| name.as_str() == one.phase.as_str()))
            && (producers.is_empty() || producers.contains(&one.producer.id))
            && (request.duration_filter < 0 || is_old)
    });
    let listed = wanted.map(|(id, one)| TransactionState {
        transactional_id: text(id),
        producer_id: one.producer.id,
        transaction_state: text(one.phase.as_str()),
        ..Default::default()
    });
    listed.collect()
}
