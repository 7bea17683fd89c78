//! Records that a consumer does not get, because a rule denies it their MQTT topic.
//!
//! A topic that a route puts such messages into cannot be read at all. But a producer can name any
//! MQTT topic in a header, and a route may have led elsewhere before. Those records are left out,
//! as compaction would leave them out. Only consumers with a denial pay for this.

use bytes::{Bytes, BytesMut};
use door::accounts::Access;
use door::rights::{Action, Resource};
use kafka_wire::protocol::{ErrorCode, PartitionData};
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch, RecordView};

use super::partition::placeholder;

/// Takes the denied records out of an answer.
pub(super) async fn leave_out(access: &Access, found: &mut [PartitionData]) {
    if access.allows(Action::Read, Resource::Records(b"#")) {
        return;
    }
    for data in found {
        let left = readable(access, data.records.take().unwrap_or_default()).await;
        if left.is_err() {
            data.error_code = ErrorCode::CORRUPT_MESSAGE.0;
        }
        data.records = Some(left.unwrap_or_default());
    }
}

async fn readable(access: &Access, mut batches: Bytes) -> Result<Bytes, BatchError> {
    let may_read = |record: &RecordView<'_>| {
        let header = record.headers().find(|(name, _)| *name == b"mqtt.topic");
        let topic = header.and_then(|(_, topic)| topic);
        topic.is_none_or(|topic| access.allows(Action::Read, Resource::Records(topic)))
    };
    let mut left = BytesMut::with_capacity(batches.len());
    let mut skipped = None;
    while let Some(batch) = RecordBatch::split_first(&mut batches)? {
        let kept = batch.retain(DECOMPRESSED_BYTES_MAX, may_read)?;
        skipped = kept.is_none().then_some(batch);
        kept.inspect(|kept| left.extend_from_slice(kept.bytes()));
        smol::future::yield_now().await;
    }
    if let Some(last) = skipped {
        let epoch = last.header().partition_leader_epoch;
        let passed = placeholder(last.last_offset(), epoch, last.max_timestamp_ms());
        left.extend_from_slice(passed.bytes());
    }
    Ok(left.freeze())
}
