//! Stores the messages received from the broker according to the routes, with the uplink as their
//! sender.

use std::collections::HashSet;
use std::time::Duration;

use base::{lock, wall_ms};
use door::filter_matches;
use door::rights::is_history_name;
use edge_site::{LossCause, TopicError};
use mqtt_door::cause_of;
use mqtt_door::codec::packet::{Publish, QoS};
use mqtt_door::codec::text::is_accepted;
use mqtt_door::codec::topic::{check_name, level_count};
use mqtt_door::message::{Message, name};

use super::Bridge;
use crate::session::{Arrival, Incoming};

/// The delay before a refused message is submitted again.
const RETRY: Duration = Duration::from_secs(1);

/// Returns once every message is stored or counted as lost. This may wait for as long as the disk
/// is full.
pub(super) async fn store(bridge: &Bridge, messages: Vec<Incoming>) {
    let mut rest = admit(bridge, messages).await;
    while !rest.is_empty() {
        // Retry the oldest refused message alone, so that later ones are not stored again on every
        // attempt.
        let mut oldest = try_to_store(bridge, rest).await;
        rest = oldest.split_off(oldest.len().min(1));
        while !oldest.is_empty() {
            smol::Timer::after(RETRY).await;
            oldest = try_to_store(bridge, oldest).await;
        }
    }
}

/// The result of one attempt to store a message.
#[derive(Clone, Copy)]
enum StoreOutcome {
    Stored,
    Lost,
    Postponed,
}

/// Returns the messages that have to be submitted again.
async fn try_to_store(bridge: &Bridge, messages: Vec<Publish>) -> Vec<Publish> {
    let sender = &bridge.settings.mapping.sender;
    let outcomes = bridge.local.publish(&messages, sender).await;
    let tried = messages
        .into_iter()
        .zip(outcomes)
        .map(|(publish, outcome)| {
            let tried = outcome.map_or_else(
                |error| classify_refusal(bridge, &publish, &error),
                |()| StoreOutcome::Stored,
            );
            (publish, tried)
        });
    to_resubmit(tried)
}

/// Decides what becomes of a refused message, and counts it if it is lost.
fn classify_refusal(bridge: &Bridge, publish: &Publish, error: &TopicError) -> StoreOutcome {
    let cause = match error {
        TopicError::Refused(why) if why.is_retriable() && publish.qos != QoS::AtMostOnce => {
            bridge.warn("held", || format!("messages from the broker wait: {error}"));
            return StoreOutcome::Postponed;
        }
        TopicError::Refused(why) => cause_of(why),
        _ => LossCause::QueueLimit,
    };
    count_lost(bridge, publish, cause, &error.to_string());
    StoreOutcome::Lost
}

/// Returns the postponed messages, and any later messages on the same topics that were stored ahead
/// of them. Storing those again ensures that the newest message of a topic comes last. At QoS 0
/// this matters only for retained messages.
fn to_resubmit(tried: impl Iterator<Item = (Publish, StoreOutcome)>) -> Vec<Publish> {
    let mut postponed = HashSet::new();
    let repeated = tried.filter(|(publish, tried)| match tried {
        StoreOutcome::Postponed => {
            postponed.insert(publish.topic.clone());
            true
        }
        StoreOutcome::Stored => {
            (publish.qos != QoS::AtMostOnce || publish.retain) && postponed.contains(&publish.topic)
        }
        StoreOutcome::Lost => false,
    });
    repeated.map(|(publish, _)| publish).collect()
}

/// Filters out messages that no local client could publish, and replays of retained messages that
/// are already known.
async fn admit(bridge: &Bridge, messages: Vec<Incoming>) -> Vec<Publish> {
    let sender = &bridge.settings.mapping.sender;
    let mut admitted: Vec<Publish> = Vec::with_capacity(messages.len());
    // The index does not know the retained messages of this batch yet.
    let mut retained_topics = HashSet::new();
    for mut incoming in messages {
        let topic = &incoming.publish.topic;
        if let Some(why) = topic_problem(bridge, topic) {
            count_lost(bridge, &incoming.publish, LossCause::NotPermitted, why);
            continue;
        }
        if incoming.arrival != Arrival::Always {
            let current = if retained_topics.contains(topic) {
                let last = admitted.iter().rfind(|it| it.retain && it.topic == topic);
                last.filter(|it| !it.payload.is_empty())
                    .map(|publish| Message {
                        publish: publish.clone(),
                        client_id: sender.clone(),
                        stored_ms: wall_ms(),
                        ..Message::default()
                    })
            } else {
                bridge.local.retained_message(topic).await
            };
            if !lock(&bridge.replayed).admits(&incoming, current.as_ref(), sender, wall_ms()) {
                continue;
            }
        }
        bridge.local.limit_retained(&mut incoming.publish, sender);
        if incoming.publish.retain {
            retained_topics.insert(incoming.publish.topic.clone());
        }
        admitted.push(incoming.publish);
    }
    admitted
}

fn topic_problem(bridge: &Bridge, topic: &[u8]) -> Option<&'static str> {
    let mqtt = &bridge.local.config().mqtt;
    let is_state = || {
        let local_state = bridge.settings.local_state(true);
        filter_matches(b"$SYS/broker/connection/+/state", topic)
            || local_state.is_some_and(|it| it.topic == topic)
    };
    if check_name(topic).is_err() || topic.len() > usize::from(u16::MAX) {
        Some("its topic here would be empty or too long, or contain a wildcard")
    } else if level_count(topic) > mqtt.topic_levels_max {
        Some("its topic has more levels than mqtt.topic_levels_max")
    } else if mqtt.refuse_control_characters && !is_accepted(topic) {
        Some("its topic has control characters, see mqtt.refuse_control_characters")
    } else if topic.starts_with(b"$SYS") && !is_state() || is_history_name(topic) {
        Some("its topic is one of the gateway's own, so its in line needs a local_prefix")
    } else if bridge.local.is_presence_topic(topic) {
        Some("its topic is one of mqtt.presence_topic, so its in line needs a local_prefix")
    } else {
        None
    }
}

fn count_lost(bridge: &Bridge, publish: &Publish, cause: LossCause, why: &str) {
    bridge.shell.cursor.count_dropped(cause, None, 1);
    let topic = name(&publish.topic);
    bridge.warn(cause.as_str(), || {
        format!("a message for {topic} from the broker is dropped: {why}")
    });
}

#[cfg(test)]
mod tests {
    use super::{Publish, QoS, StoreOutcome, to_resubmit};

    #[test]
    fn a_message_that_overtook_a_postponed_one_is_stored_again_after_it() {
        let (once, never) = (QoS::AtLeastOnce, QoS::AtMostOnce);
        let tried = [
            ("a", once, true, StoreOutcome::Stored),
            ("a", once, true, StoreOutcome::Postponed),
            ("b", once, true, StoreOutcome::Stored),
            ("a", once, false, StoreOutcome::Stored),
            ("a", once, true, StoreOutcome::Lost),
            ("a", never, false, StoreOutcome::Stored),
            ("a", never, true, StoreOutcome::Stored),
        ];
        let tried = (0..).zip(tried).map(|(pkid, (topic, qos, retain, tried))| {
            let publish = Publish {
                topic: topic.into(),
                qos,
                retain,
                pkid,
                ..Publish::default()
            };
            (publish, tried)
        });
        let repeated = to_resubmit(tried).into_iter().map(|publish| publish.pkid);
        assert_eq!(Vec::from_iter(repeated), [1, 3, 6]);
    }
}
