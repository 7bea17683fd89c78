//! InitProducerId: an id for a producer that numbers its batches, or that has transactions.
//!
//! Ids are drawn at random. So an idempotent producer needs no leader and no write for its own.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};

use super::{Client, code};

/// Bits of an id. JavaScript counts exactly up to there.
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
    // By the system: a generator that starts from the clock repeats itself after a boot in 1970.
    let bits = door::random().map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let fresh_id = (u64::from_be_bytes(bits) >> (u64::BITS - ID_BITS)).cast_signed();
    let Some(transactional_id) = request.transactional_id else {
        return Ok(ProducerEpoch {
            id: fresh_id,
            epoch: 0,
        });
    };
    let was = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (id @ 0.., epoch @ 0..) => Some(ProducerEpoch { id, epoch }),
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    let timeout_ms = request.transaction_timeout_ms;
    let call = TransactionCall::Init {
        timeout_ms,
        was,
        fresh_id,
    };
    client
        .call_transaction(&transactional_id, version >= 4, call)
        .await
}
