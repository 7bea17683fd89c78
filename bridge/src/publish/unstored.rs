//! Messages on a route with `store_qos0 = false`, which are delivered without entering the log.

use bytes::Bytes;
use door::wall_ms;
use edge_site::{AckLevel, AppendRequest};

use crate::codec::packet::{Publish, QoS};
use crate::hub::Hub;
use crate::message::name;
use crate::retained::Moment;
use crate::subscription::mailbox::PauseEnd;

/// Whether a message on such a route skips the log. An acknowledgement promises storage, and an
/// empty retained message has to clear its topic, so both kinds are stored.
pub(crate) fn applies(hub: &Hub, publish: &Publish, client_id: &Bytes) -> bool {
    if publish.qos == QoS::AtMostOnce {
        return !(publish.retain && publish.payload.is_empty());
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
    if std::mem::take(&mut first.retain) {
        clear_retained(hub, &first.topic, client_id);
    }
    hub.monitor.counters.unstored.add(run.len() as u64);
    hub.sequencer.deliver_unstored(&run, client_id)
}

/// Clears an older retained message, which new subscribers would take for the current one.
fn clear_retained(hub: &Hub, topic: &Bytes, client_id: &Bytes) {
    let older = hub.retained.index().find(topic, Moment::MAX);
    let Some(log) = older.and_then(|_| hub.retained.topic()) else {
        return;
    };
    let empty = Publish {
        topic: topic.clone(),
        ..Publish::default()
    };
    let tombstone = hub.retained.record(&log, &empty, client_id);
    let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
    request
        .items
        .push(log.partition(0), wall_ms(), tombstone.parts());
    // If the site refuses it, the next message of the topic tries again.
    drop(hub.site.try_append(request));
}
