//! Tells the retained messages that a SUBSCRIBE brings, the *replay*, from newly published ones.
//!
//! Each connection asks for a replay, because a broker queues no QoS 0 for an absent client. An
//! unchanged value of it is dropped, while a value that is published again must arrive again. MQTT
//! marks neither. But a replay comes soon, and once for each topic and subscription.
//!
//! A value that the replay lacks is never deleted: it looks like one that the uplink may not read.
//! Nor is it sent back, because it could undo a clearing or replace a newer value.

use std::collections::BTreeSet;

use uplink::Ms;

use super::types::{Arrival, Incoming, hash};
use crate::codec::packet::{Publish, PublishProperties};
use crate::message::Message;
use crate::upstream::mapping::VIA;

/// A replay is over when no retained message has come for so long.
pub(super) const REPLAY_MS: Ms = 10_000;
/// The replay is over so long after its SUBSCRIBE, even if retained messages keep coming.
pub(super) const REPLAY_MS_MAX: Ms = 600_000;
/// The broker's queue counts as empty after this time, even if messages keep coming.
pub(super) const QUEUE_MS_MAX: Ms = 10_000;
/// At most this many topics are remembered. Unchanged values of others count as replayed.
const SEEN_MAX: usize = 100_000;
/// Two messages that expire within this time of each other are the same.
const EXPIRY_SLACK_MS: u64 = 5000;

/// Finds the end of what has waited at the broker: a ping is answered with no message before it.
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

/// The topics that have come during the replay of one connection.
#[derive(Default)]
pub(in crate::upstream) struct Replayed {
    connection: Ms,
    /// The hash of each such topic, and that hash plus n once it has been replayed n times.
    seen: BTreeSet<u64>,
}

impl Replayed {
    /// Whether a message is stored. `known` is the retained message of its topic here, and `sender`
    /// is the name under which this uplink stores messages.
    pub(in crate::upstream) fn admits(
        &mut self,
        incoming: &Incoming,
        known: Option<&Message>,
        sender: &[u8],
        wall_ms: i64,
    ) -> bool {
        let publish = &incoming.publish;
        let is_changed = known.is_none_or(|known| !is_same(publish, known, wall_ms));
        match incoming.arrival {
            Arrival::Always => true,
            Arrival::IfChanged => is_changed,
            Arrival::Own { if_cleared } => match known {
                Some(known) => {
                    known.client_id == sender && known.publish.payload != publish.payload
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
                let count = |n: u8| self.seen.insert(topic.wrapping_add(n.into()));
                let is_replayed = may_be_replayed && (1..=subscriptions).any(count);
                is_changed || !is_replayed
            }
        }
    }
}

fn is_same(new: &Publish, known: &Message, wall_ms: i64) -> bool {
    let content = |it: &Publish, since_ms: i64| {
        let mut properties = it.properties.as_deref().cloned().unwrap_or_default();
        properties.user.retain(|(name, _)| name != VIA);
        let ends_ms = properties
            .expiry_s
            .take()
            .map(|s| since_ms + i64::from(s) * 1000);
        (properties, ends_ms)
    };
    let (properties, ends_ms) = content(new, wall_ms);
    let (known_properties, known_ends_ms) = content(&known.publish, known.stored_ms);
    let ends_alike = |ms: i64| known_ends_ms.is_some_and(|it| it.abs_diff(ms) <= EXPIRY_SLACK_MS);
    // MQTT 3.1.1 has no properties, so their absence is no change.
    new.payload == known.publish.payload
        && ends_ms.is_none_or(ends_alike)
        && (properties == PublishProperties::default() || properties == known_properties)
}
