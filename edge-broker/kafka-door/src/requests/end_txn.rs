//! EndTxn: a transaction commits or aborts. It is answered once all its markers are in the log.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::{EndTxnRequest, EndTxnResponse};

use super::{Client, code};

pub async fn answer(client: &Client, version: i16, request: EndTxnRequest) -> EndTxnResponse {
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let call = TransactionCall::End(ProducerEpoch { id, epoch }, request.committed);
    let ended = client.call_transaction::<()>(&request.transactional_id, version >= 2, call);
    EndTxnResponse::default().with_error_code(code(&ended.await))
}
