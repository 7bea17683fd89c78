//! Prepares the topics of the log for a message that may exceed their `max.message.bytes`.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::{Topic, TopicError};
use routes::raised_limit;

use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::message::AsRecord;
use crate::router::Target;

/// A smaller message fits into Kafka's default limit with any key and headers.
const LARGE_BYTES: usize = 768 << 10;

/// Whether a message has to pass [`ensure_target`] even if its target is known.
pub(crate) fn is_large(publish: &Publish) -> bool {
    publish.bytes() >= LARGE_BYTES
}

/// Returns the target of a message, after creating its topics and raising their limits as needed.
pub(crate) async fn ensure_target(
    hub: &Hub,
    publish: &Publish,
    client_id: &Bytes,
) -> Result<Target, TopicError> {
    let target = hub.router.ensure_target(&publish.topic, client_id, false);
    let mut target = target.await?;
    // A stream at QoS 0 must not stall while the site has no leader.
    let may_wait = || publish.qos > QoS::AtMostOnce || hub.site.has_leader();
    if !(is_large(publish) && may_wait()) {
        return Ok(target);
    }
    let record = AsRecord::new(publish, client_id, &target.key, &target.topic.config);
    let bytes = record.bytes_upper_bound();
    if bytes > target.topic.config.max_message_bytes as usize {
        // A provisional topic, which exists only in the spool so far, cannot be altered.
        target = (hub.router.ensure_target(&publish.topic, client_id, true)).await?;
        target.topic = raise_limit(hub, target.topic, bytes).await?;
    }
    if publish.retain {
        raise_retained_limit(hub, publish, client_id).await?;
    }
    Ok(target)
}

/// Creates the topic of retained messages and raises its limit, as a message needs.
pub(super) async fn raise_retained_limit(
    hub: &Hub,
    publish: &Publish,
    client_id: &Bytes,
) -> Result<(), TopicError> {
    let bytes = AsRecord::retained(publish, client_id).bytes_upper_bound();
    let log = hub.retained.create_topic().await?;
    raise_limit(hub, log, bytes).await.map(drop)
}

/// Raises a topic's size limit to fit a record of `bytes`, if that is allowed. The change waits for
/// a leader.
async fn raise_limit(hub: &Hub, topic: Arc<Topic>, bytes: usize) -> Result<Arc<Topic>, TopicError> {
    match raised_limit(&topic.config, bytes, hub.config.get().mqtt.packet_bytes_max) {
        Some(setting) => Box::pin(hub.site.alter_topic(&topic.name, None, &setting)).await,
        None => Ok(topic),
    }
}
