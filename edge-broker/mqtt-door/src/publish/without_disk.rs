//! Delivers messages that the disk does not take, and follows the disk until it works again.
//!
//! A message that goes on without the disk reaches the connected subscribers at QoS 0, because
//! nothing could send it again.

use std::sync::Arc;
use std::time::Duration;

use base::wall_ms;
use bytes::Bytes;
use edge_site::{LossCause, Refused};

use super::large::raise_retained_limit;
use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::message::unpinned;
use crate::order::{AppendNumber, Storage};
use crate::subscription::mailbox::PauseEnd;

/// How often a will that waits for its write looks at the state of the disk.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the messages of an MQTT topic go on without the disk now.
pub(crate) fn applies(hub: &Hub, topic: &Bytes, client_id: &Bytes) -> bool {
    let disk = &hub.disk;
    disk.is_skipped() && disk.may_skip_topic(&hub.router.routes(), topic, client_id)
}

/// Waits until `applies` is true.
pub(crate) async fn until_it_applies(hub: &Hub, topic: &Bytes, client_id: &Bytes) {
    while !applies(hub, topic, client_id) {
        smol::Timer::after(POLL_INTERVAL).await;
    }
}

/// Delivers a message after the earlier ones of its topic, and keeps it in memory if it is
/// retained. Returns the pause for its publisher, if any.
pub(crate) fn deliver(hub: &Hub, publish: &Publish, client_id: &Bytes) -> Option<PauseEnd> {
    let order = &hub.sequencer.order;
    let retained = (publish.retain).then(|| AppendNumber::outside(order, Storage::Unwritten));
    let message = Arc::new(unpinned(publish, client_id, wall_ms()));
    hub.sequencer.deliver_in_turn(message, retained)
}

/// Delivers a QoS 1 message whose append has failed. The later messages of its topic are waiting
/// for it. `stored_ms` is the timestamp of its record, and `append` is given if it is retained.
pub(crate) fn deliver_refused(
    hub: &Hub,
    publish: &Publish,
    client_id: &Bytes,
    stored_ms: i64,
    append: Option<AppendNumber>,
) {
    let message = Arc::new(unpinned(publish, client_id, stored_ms));
    let committed = hub.site.committed_index();
    hub.subscriptions.delivered_early.add(&message, committed);
    hub.sequencer.deliver_at_once(message, append);
    count(hub, publish, client_id);
}

/// Delivers a retained QoS 0 message that never became part of an append. It is kept in memory if
/// the disk is the cause.
pub(crate) fn deliver_unappended(hub: &Hub, publish: &Publish, client_id: &Bytes, by_disk: bool) {
    debug_assert!(publish.retain && publish.qos == QoS::AtMostOnce);
    match by_disk {
        true => drop(deliver(hub, publish, client_id)),
        false => drop(hub.sequencer.deliver(publish, client_id)),
    }
}

/// Counts a message as not stored.
pub(crate) fn count(hub: &Hub, publish: &Publish, client_id: &Bytes) {
    (hub.router).dropped_one(LossCause::StorageFull, publish, client_id);
}

/// Learns from the refusal of something that a full log alone would not refuse.
pub(crate) fn note_refusal(hub: &Hub, refused: &Refused) {
    if refused.is_from_disk() {
        set_failing(hub, true);
    }
}

fn set_failing(hub: &Hub, is_failing: bool) {
    if !hub.disk.set_failing(is_failing) || !hub.disk.may_go_on() {
        return;
    }
    if is_failing {
        log::warn!(
            "the disk takes nothing, so MQTT messages are delivered without being stored, as \
             mqtt.when_disk_fails says; rules pause"
        );
        // Their publishes need not wait for a write that is being repeated.
        hub.clients.notify_changed();
    } else {
        log::info!("the disk works again, and MQTT messages are stored");
    }
}

/// Follows the state of the disk. Never returns.
pub(crate) async fn watch_disk(hub: Arc<Hub>) {
    loop {
        base::tick::next().await;
        hub.disk.configure(&hub.config.get().mqtt);
        let is_suspect = hub.disk.is_failing() || hub.disk.may_go_on() && !hub.site.has_space();
        if is_suspect && let Some(is_failing) = hub.disk.probe().await {
            set_failing(&hub, is_failing);
        }
    }
}

/// Writes the retained values that the disk has refused, once it takes them. Never returns.
pub(crate) async fn write_retained(hub: Arc<Hub>) {
    loop {
        base::tick::next().await;
        if hub.retained.index().has_unwritten() && hub.disk.probe().await == Some(false) {
            while write_some(&hub).await == Some(true) {}
        }
    }
}

async fn write_some(hub: &Hub) -> Option<bool> {
    for message in hub.retained.unwritten() {
        let raised = raise_retained_limit(hub, &message.publish, &message.client_id);
        raised.await.ok()?;
    }
    let log = hub.retained.topic()?;
    Some(hub.retained.write_unwritten(&log).await)
}
