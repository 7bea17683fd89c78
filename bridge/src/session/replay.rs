//! Distinguishes the retained messages that a broker sends in response to a SUBSCRIBE (the
//! *replay*) from newly published ones.
//!
//! Every connection requests a replay, because a broker does not queue QoS 0 messages for an
//! offline client. An unchanged value is dropped if it is replayed, but must be stored if it was
//! published again. Both have the retain flag, because the uplink asks for the flag as published.
//!
//! In MQTT 5 the uplink *marks* the replay. It subscribes with a subscription identifier, and in
//! the next packet replaces that subscription with one that has no identifier and asks for no
//! replay. A message without the identifier is therefore new.
//!
//! Otherwise, and among the marked messages, it is only known that a replay arrives soon after the
//! SUBSCRIBE, and once per topic and subscription.
//!
//! A local value that is missing from the replay is never deleted, because the uplink may simply
//! lack the right to read it. It is not sent to the broker either, because that could undo a
//! deletion or replace a newer value.

use std::collections::BTreeSet;

use mqtt_door::codec::packet::{Publish, PublishProperties};
use mqtt_door::message::Message;
use uplink::Ms;

use super::types::{Arrival, Incoming, hash};
use crate::mapping::VIA;

/// The subscription identifier that marks a replay.
pub(super) const REPLAY_ID: u8 = 1;
/// A replay is over when no retained message that can be part of it has arrived for this long.
pub(super) const REPLAY_MS: Ms = 10_000;
/// A replay is over this long after its SUBSCRIBE, even if retained messages keep arriving.
pub(super) const REPLAY_MS_MAX: Ms = 600_000;
/// The broker's queue counts as empty after this time, even if messages keep coming.
pub(super) const QUEUE_MS_MAX: Ms = 10_000;
/// At most this many topics are remembered. Unchanged values of others count as replayed.
const SEEN_MAX: usize = 100_000;
/// Expiry times that differ by no more than this count as equal.
const EXPIRY_SLACK_MS: u64 = 5000;

/// Tracks whether the broker has delivered all its queued messages. The queue is empty once a ping
/// is answered with no message in between.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    Unknown,
    Pinged,
    Empty,
}

impl Queue {
    pub(super) fn handle_publish(&mut self, age_ms: Ms) {
        let is_over = *self == Queue::Empty || age_ms >= QUEUE_MS_MAX;
        *self = if is_over {
            Queue::Empty
        } else {
            Queue::Unknown
        };
    }

    pub(super) fn handle_pong(&mut self) {
        if *self == Queue::Pinged {
            *self = Queue::Empty;
        }
    }
}

/// Whether the replay of a filter or a topic is marked, if the broker has subscription identifiers.
/// A name with `$` is the broker's own, and it may answer each SUBSCRIBE there with messages.
pub(super) fn can_be_marked(name: &[u8]) -> bool {
    !name.starts_with(b"$")
}

pub(super) fn is_marked(received: &Publish) -> bool {
    let properties = received.properties.as_deref();
    properties.is_some_and(|it| it.subscription_ids.contains(&REPLAY_ID.into()))
}

/// Removes the subscription identifiers, which concern only the link.
pub(super) fn unmark(publish: &mut Publish) {
    if let Some(properties) = &mut publish.properties {
        properties.subscription_ids.clear();
    }
    (publish.properties).take_if(|it| **it == PublishProperties::default());
}

/// The time in which a retained message may be part of a replay.
#[derive(Default)]
pub(super) struct ReplayTime {
    until: Ms,
    /// The hash of each topic that has prolonged the time, plus n for the nth time.
    seen: BTreeSet<u64>,
}

impl ReplayTime {
    pub(super) fn is_running(&self, now: Ms) -> bool {
        now < self.until
    }

    pub(super) fn handle_suback(&mut self, now: Ms) {
        self.until = now + REPLAY_MS;
        self.seen.clear();
    }

    /// Prolongs the time for a retained message, unless its topic has already come once for each of
    /// the subscriptions that replay it.
    pub(super) fn handle_retained(&mut self, topic: &[u8], subscriptions: u8, now: Ms) {
        let (topic, is_full) = (hash(topic), self.seen.len() >= SEEN_MAX);
        if is_full || (0..subscriptions).any(|n| self.seen.insert(topic.wrapping_add(n.into()))) {
            self.until = now + REPLAY_MS;
        }
    }
}

/// The topics received during the replay of one connection.
#[derive(Default)]
pub(crate) struct Replayed {
    /// The start time of the connection, which identifies it.
    connection: Ms,
    /// The hash of each such topic, and that hash plus n once it has been replayed n times.
    seen: BTreeSet<u64>,
}

impl Replayed {
    /// Whether an incoming message should be stored. `current` is the local retained message of its
    /// topic, and `sender` is the name under which this uplink stores messages.
    pub(crate) fn admits(
        &mut self,
        incoming: &Incoming,
        current: Option<&Message>,
        sender: &[u8],
        wall_ms: i64,
    ) -> bool {
        let publish = &incoming.publish;
        let is_changed = current.is_none_or(|current| !is_same(publish, current, wall_ms));
        match incoming.arrival {
            Arrival::Always => true,
            Arrival::IfChanged => is_changed,
            Arrival::Own { if_cleared } => match current {
                Some(current) => {
                    current.client_id == sender && current.publish.payload != publish.payload
                }
                None => if_cleared && !publish.payload.is_empty(),
            },
            Arrival::InReplay {
                connection,
                subscriptions,
                may_have_waited,
            } => {
                if std::mem::replace(&mut self.connection, connection) != connection {
                    self.seen.clear();
                }
                if self.seen.len() >= 2 * SEEN_MAX {
                    return is_changed;
                }
                let topic = hash(&publish.topic);
                let is_first = self.seen.insert(topic);
                let may_be_replayed = match may_have_waited {
                    true => !is_changed,
                    false => is_first || subscriptions > 1,
                };
                let record_replay = |n: u8| self.seen.insert(topic.wrapping_add(n.into()));
                let is_replayed = may_be_replayed && (1..=subscriptions).any(record_replay);
                is_changed || !is_replayed
            }
        }
    }
}

fn is_same(new: &Publish, current: &Message, wall_ms: i64) -> bool {
    let content = |it: &Publish, since_ms: i64| {
        let mut properties = it.properties.as_deref().cloned().unwrap_or_default();
        properties.user.retain(|(name, _)| name != VIA);
        let expiry_ms = properties
            .expiry_s
            .take()
            .map(|s| since_ms + i64::from(s) * 1000);
        (properties, expiry_ms)
    };
    let (properties, expiry_ms) = content(new, wall_ms);
    let (current_properties, current_expiry_ms) = content(&current.publish, current.stored_ms);
    let same_expiry =
        |ms: i64| current_expiry_ms.is_some_and(|it| it.abs_diff(ms) <= EXPIRY_SLACK_MS);
    // MQTT 3.1.1 has no properties, so their absence is no change.
    new.payload == current.publish.payload
        && expiry_ms.is_none_or(same_expiry)
        && (properties == PublishProperties::default() || properties == current_properties)
}
