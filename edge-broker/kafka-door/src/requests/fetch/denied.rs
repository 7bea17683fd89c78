//! Filters out the records whose MQTT topic the consumer may not read.
//!
//! If a route puts such messages into a topic, the consumer cannot read that topic at all. They can
//! still appear elsewhere, because a producer can name any MQTT topic in a header, a rule can copy
//! messages, and routes can change. Those records are omitted as if they had been compacted. Only
//! consumers with a deny rule pay for this.

use door::accounts::Access;
use door::rights::{Action, Resource};
use kafka_wire::protocol::ErrorCode;
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch, RecordView};
use routes::Routes;

use crate::client::Client;
use crate::read::{PartitionRead, placeholder};

/// Takes the denied records out of an answer.
pub(super) async fn filter_out(client: &Client, access: &Access, found: &mut [PartitionRead]) {
    if access.allows(Action::Read, Resource::Records(b"#")) {
        return;
    }
    let routes = client.door.config.get().routes.clone();
    let topics = client.door.site.topics();
    for (PartitionRead { data, batches }, wanted) in
        found.iter_mut().zip(&client.consumer.session.wanted)
    {
        let by_id = || Some(&*topics.by_id(wanted.key.id)?.name);
        let topic = wanted
            .key
            .name
            .as_deref()
            .or_else(by_id)
            .unwrap_or_default();
        let allowed = readable(access, &routes, topic, std::mem::take(batches)).await;
        if allowed.is_err() {
            data.error_code = ErrorCode::CORRUPT_MESSAGE.0;
        }
        *batches = allowed.unwrap_or_default();
    }
}

async fn readable(
    access: &Access,
    routes: &Routes,
    topic: &str,
    batches: Vec<RecordBatch>,
) -> Result<Vec<RecordBatch>, BatchError> {
    let reads = |resource: Resource<'_>| access.allows(Action::Read, resource);
    let mut allowed = Vec::with_capacity(batches.len());
    let mut skipped = None;
    for batch in batches {
        let viewer = routes.viewer_of(topic, &batch);
        let may_read = |record: &RecordView<'_>| viewer.view(*record).may_be_read(true, &reads);
        let kept = batch.retain(DECOMPRESSED_BYTES_MAX, may_read)?;
        skipped = kept.is_none().then_some(batch);
        allowed.extend(kept);
        smol::future::yield_now().await;
    }
    // If the last batch was removed entirely, a placeholder moves the consumer past it.
    if let Some(last) = skipped {
        let epoch = last.header().partition_leader_epoch;
        let marker = placeholder(last.last_offset(), epoch, last.max_timestamp_ms());
        allowed.push(marker);
    }
    Ok(allowed)
}
