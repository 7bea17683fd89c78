//! Compares outgoing retained messages with those that the gateway retains now.

use base::lock;

use super::Bridge;
use crate::session::{Freshness, Outgoing, Value, hash};

/// The number of cached retained values. The cache avoids reading the current value again for each
/// message of a backlog.
const VALUES_MAX: usize = 16_384;
/// The bytes that a record of `_retained` adds to a message, at most.
const RECORD_OVERHEAD_BYTES: usize = 512;

/// A direct-mapped cache of retained values, keyed by their offset in `_retained`.
#[derive(Default)]
pub(super) struct Values(Vec<Option<(i64, Value)>>);

impl Values {
    fn slot(&mut self, offset: i64) -> &mut Option<(i64, Value)> {
        self.0.resize(VALUES_MAX, None);
        &mut self.0[offset as usize % VALUES_MAX]
    }
}

/// Sets the freshness of each retained message.
///
/// Unless `is_exact` is set, a message with the same timestamp and size as the current value counts
/// as current. If that is wrong, the current value follows right after it anyway.
pub(super) async fn find(bridge: &Bridge, messages: &mut [Outgoing], is_exact: bool) {
    let local = &bridge.local;
    if messages.iter().all(|message| message.retention.is_none()) {
        return;
    }
    local.await_retained(local.now()).await;
    for message in messages {
        let (Some(retention), publish) = (&mut message.retention, &message.publish) else {
            continue;
        };
        let payload = &publish.payload;
        let entry = local.retained_entry(&retention.topic);
        retention.frame = entry.frame;
        let record_bytes = || publish.bytes() + retention.topic.len() + RECORD_OVERHEAD_BYTES;
        retention.freshness = match entry.logged {
            None if local.may_lack_retained(record_bytes()) => Freshness::Replaced,
            None => Freshness::of(payload, None),
            Some((_, ms, bytes))
                if !is_exact && (ms, bytes) == (retention.stored_ms, payload.len()) =>
            {
                Freshness::Current
            }
            Some((offset, ..)) => match value_at(bridge, offset).await {
                None => Freshness::Replaced,
                value => Freshness::of(payload, value),
            },
        };
    }
}

async fn value_at(bridge: &Bridge, offset: i64) -> Option<Value> {
    let cached = *lock(&bridge.values).slot(offset);
    if let Some((_, value)) = cached.filter(|(at, _)| *at == offset) {
        return Some(value);
    }
    let message = bridge.local.retained_message_at(offset).await?;
    let line = bridge
        .settings
        .mapping
        .out_line(&message.publish.topic, &message.client_id);
    let value = Value {
        payload_hash: hash(&message.publish.payload),
        is_forwarded: line.is_some(),
    };
    *lock(&bridge.values).slot(offset) = Some((offset, value));
    Some(value)
}
