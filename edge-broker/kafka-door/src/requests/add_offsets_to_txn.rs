//! AddOffsetsToTxn: a producer names a group whose offsets its transaction commits.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{Client, code};
use crate::client::rights::Resource;

pub async fn answer(
    client: &Client,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let call = TransactionCall::AddGroup(ProducerEpoch { id, epoch }, request.group_id.to_string());
    let added = match client.check(Resource::Group(request.group_id.as_str())) {
        Ok(()) => {
            client
                .call_transaction(&request.transactional_id, version >= 2, call)
                .await
        }
        refused => refused,
    };
    AddOffsetsToTxnResponse::default().with_error_code(code(&added))
}
