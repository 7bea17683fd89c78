//! Sends this gateway's subscribers the retained message of a topic once more, at QoS 0.
//!
//! ```text
//! log           online (at the partner)             the will is left out
//! subscribers                            offline                           online
//! ```
//! They get a will before the leader has judged it if it has QoS 0 or waits in the spool. They also
//! get this gateway's messages at QoS 0 before the log has put them in order with those of others.

use std::sync::Arc;

use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::hub::Hub;
use crate::message::Message;
use crate::retained::Moment;

/// Starts the corrections that have become necessary. Runs once a second.
pub(crate) fn correct_subscribers(hub: &Arc<Hub>) {
    let all = hub.retained.index().poll_corrections();
    if all.is_empty() {
        return;
    }
    let hub = hub.clone();
    let correct_all = async move {
        for (topic, last_sent) in all {
            correct(&hub, &topic, last_sent).await;
        }
    };
    base::spawn(correct_all).detach();
}

async fn correct(hub: &Hub, topic: &[u8], last_sent: Digest) {
    hub.retained.caught_up(hub.retained.now()).await;
    let find = || hub.retained.index().find(topic, Moment::MAX);
    let before = find();
    let Ok(Some(current)) = hub.retained.lookup(topic, &hub.expiry).await else {
        return;
    };
    // Subscribers have got any message that came during the read, and must not go back behind it.
    if find() != before || Digest::of(&current.publish.payload) == last_sent {
        return;
    }
    let mut message = Message::clone(&current);
    (message.publish.qos, message.proposal) = (QoS::AtMostOnce, 0);
    let make = || Arc::new(message);
    let subscriptions = &hub.subscriptions;
    subscriptions.deliver_live(topic, &current.client_id, Moment::MAX, make);
}
