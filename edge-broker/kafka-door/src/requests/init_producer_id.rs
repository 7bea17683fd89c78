//! InitProducerId: assigns an id to an idempotent or transactional producer.
//!
//! Ids are random, so an idempotent producer gets one without a leader and without a write to the
//! log.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};

use super::{Client, code};

/// The width of a producer id, limited to what a JavaScript number represents exactly.
const ID_BITS: u32 = 53;

pub async fn answer(
    client: &Client,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let producer = init(client, version, request).await;
    InitProducerIdResponse {
        error_code: code(&producer),
        producer_id: producer.map_or(-1, |one| one.id),
        producer_epoch: producer.map_or(-1, |one| one.epoch),
        ..Default::default()
    }
}

async fn init(
    client: &Client,
    version: i16,
    request: InitProducerIdRequest,
) -> Result<ProducerEpoch, ErrorCode> {
    // Use the system's generator, because one seeded from the clock would repeat after each boot in
    // 1970.
    let bits = base::random().map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let fresh_id = (u64::from_be_bytes(bits) >> (u64::BITS - ID_BITS)).cast_signed();
    let Some(transactional_id) = request.transactional_id else {
        return Ok(ProducerEpoch {
            id: fresh_id,
            epoch: 0,
        });
    };
    let previous = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (id @ 0.., epoch @ 0..) => Some(ProducerEpoch { id, epoch }),
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    let timeout_ms = request.transaction_timeout_ms;
    let call = TransactionCall::Init {
        timeout_ms,
        was: previous,
        fresh_id,
    };
    client
        .call_transaction(&transactional_id, version >= 4, call)
        .await
}
