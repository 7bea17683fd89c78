//! Sends this gateway's subscribers the retained message of a topic once more, at QoS 0.
//!
//! ```text
//! log           online (at the partner)             the will is left out
//! subscribers                            offline                           online
//! ```
//! They get a will before the leader has judged it if it has QoS 0 or waits in the spool. They also
//! get this gateway's messages at QoS 0 before the log has put them in order with those of others.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use history::{Filter, Found};

use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::hub::Hub;
use crate::message::Message;
use crate::retained::Moment;

type Topics = HashSet<Box<[u8]>>;

/// Starts the corrections that have become necessary. Runs once a second.
pub(crate) fn correct_subscribers(hub: &Arc<Hub>) {
    let all = hub.retained.index().due_corrections();
    if all.is_empty() {
        return;
    }
    let hub = hub.clone();
    let correct_all = async move {
        let unretained = ending_unretained(&hub, all.iter().map(|it| it.0.clone()).collect()).await;
        for (topic, last_sent) in all {
            if unretained.contains(&topic) {
                hub.retained.index().corrections.take(&topic, last_sent);
            } else {
                correct(&hub, &topic, last_sent).await;
            }
        }
    };
    base::spawn(correct_all).detach();
}

/// Those of some topics whose newest message is not retained. No older one may follow it.
async fn ending_unretained(hub: &Hub, topics: Topics) -> Topics {
    let filter = Filter::new(move |topic| topics.contains(topic));
    let unretained = |it: &Found<'_>| (!it.view.is_retained()).then(|| it.mqtt_topic().into());
    let mut found = Topics::new();
    if let Ok(mut values) = hub.history.last_values(filter, Bytes::new()).await {
        while !values.is_done()
            && let Ok(some) = values.next(unretained).await
        {
            found.extend(some);
        }
    }
    found
}

async fn correct(hub: &Hub, topic: &[u8], last_sent: Digest) {
    hub.retained.caught_up(hub.retained.now()).await;
    let find = || hub.retained.index().find(topic, Moment::MAX);
    let before = find();
    let current = hub.retained.lookup(topic, &hub.expiry).await;
    // Subscribers must not go back behind a message that came during the read, nor get it twice.
    if find() != before || !hub.retained.index().corrections.take(topic, last_sent) {
        return;
    }
    let mut message = match current {
        Ok(Some(current)) => Message::clone(&current),
        Ok(None) if before.is_none() => Message::clearing(topic),
        _ => return,
    };
    if Digest::of(&message.publish.payload) == last_sent {
        return;
    }
    (message.publish.qos, message.proposal) = (QoS::AtMostOnce, 0);
    hub.subscriptions.deliver_again(message);
}
