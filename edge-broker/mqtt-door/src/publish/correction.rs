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
    let mut message = match hub.retained.lookup(topic, &hub.expiry).await {
        Ok(Some(current)) => Message::clone(&current),
        Ok(None) if before.is_none() => Message::clearing(topic),
        _ => return,
    };
    if find() != before {
        // Subscribers must not go back behind a message that came during the read.
        return (hub.retained.index().corrections).handle_sent(topic, last_sent);
    }
    if Digest::of(&message.publish.payload) == last_sent {
        return;
    }
    (message.publish.qos, message.proposal) = (QoS::AtMostOnce, 0);
    hub.subscriptions.deliver_again(message);
}
