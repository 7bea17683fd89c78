//! Messages on a route with `store_qos0 = false`, which are delivered without entering the log.

use std::sync::Arc;

use base::wall_ms;
use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest};

use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::message::{name, unpinned};
use crate::order::{AppendNumber, Storage};
use crate::subscription::mailbox::PauseEnd;

/// Whether a message on such a route skips the log. An acknowledgement promises storage, and an
/// empty retained message has to clear its topic, so both kinds are stored. A single gateway needs
/// no record to clear a topic that is retained in memory.
pub(crate) fn applies(hub: &Hub, publish: &Publish, client_id: &Bytes) -> bool {
    if publish.qos == QoS::AtMostOnce {
        let clears = publish.retain && publish.payload.is_empty();
        return !clears || is_retained_in_memory(hub, publish) && !hub.site.is_founded();
    }
    if hub.monitor.should_log(client_id, "store_qos0") {
        let (client, topic) = (name(client_id), name(&publish.topic));
        log::warn!(
            "client {client} publishes {topic} at QoS {}, so it is stored despite \
             store_qos0 = false; make the client use QoS 0",
            publish.qos as u8
        );
    }
    false
}

/// Delivers messages of one topic to the connected subscribers. Only the first may have the retain
/// flag. Returns the pause for their publisher, if any.
pub(crate) fn deliver(hub: &Hub, mut run: Vec<Publish>, client_id: &Bytes) -> Option<PauseEnd> {
    let first = run.first_mut()?;
    let mut relief = None;
    if first.retain {
        clear_retained(hub, &first.topic, client_id);
    }
    if first.retain && is_retained_in_memory(hub, first) {
        let message = Arc::new(unpinned(&run.remove(0), client_id, wall_ms()));
        let place = AppendNumber::outside(&hub.sequencer.order, Storage::MemoryOnly);
        relief = hub.sequencer.deliver_in_turn(message, Some(place));
        hub.monitor.counters.unstored.add(1);
    } else if std::mem::take(&mut first.retain) {
        hub.retained
            .clear_in_memory(&first.topic, &hub.sequencer.order);
    }
    hub.monitor.counters.unstored.add(run.len() as u64);
    hub.sequencer.deliver_unstored(&run, client_id).or(relief)
}

fn is_retained_in_memory(hub: &Hub, publish: &Publish) -> bool {
    hub.router.routes().retains_in_memory(&publish.topic)
}

/// Clears an older retained message, which new subscribers would take for the current one.
fn clear_retained(hub: &Hub, topic: &Bytes, client_id: &Bytes) {
    let is_stored = hub.retained.index().is_stored(topic);
    let Some(log) = is_stored.then(|| hub.retained.topic()).flatten() else {
        return;
    };
    let empty = Publish {
        topic: topic.clone(),
        ..Publish::default()
    };
    let tombstone = hub.retained.record(&log, &empty, client_id);
    let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
    (request.items).push(log.partition(0), wall_ms(), tombstone.parts());
    // If the site refuses it, the next message of the topic tries again.
    drop(hub.site.try_append(request));
}
