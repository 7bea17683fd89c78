//! Converts a Mosquitto database to the gateway's messages and sessions. This module does no I/O,
//! and takes the current time as an argument. In-flight messages are imported as follows:
//!
//! ```text
//! on its way to a client       the message is queued for that client alone
//! from a client, at QoS 2      it is queued for all subscribers, and its packet id is remembered
//! ```
//! Because its packet id is remembered, a QoS 2 message that the client retransmits is not
//! published twice.

use std::collections::BTreeMap;

use admin::api::{StoredMessage, StoredSession};
use admin::record::Blob;
use door::filter_matches;
use edge_site::state::{ClientSession, Subscribed};

use super::database::{Client, Database, InFlight, Message, Subscription};
use super::summary::{Kind, Summary};

/// Everything that can be imported. The fields must be imported in this order.
#[derive(Debug, Default)]
pub struct Stored {
    /// Retained messages.
    pub retained: Vec<StoredMessage>,
    /// Sessions.
    pub sessions: Vec<StoredSession>,
    /// The undelivered messages, oldest first.
    pub waiting: Vec<Waiting>,
}

/// An undelivered message.
#[derive(Debug)]
pub struct Waiting {
    /// The message. Its `only_for` lists the clients whose sessions refer to it.
    pub message: StoredMessage,
    /// Whether one of those clients published the message, so that it goes to all subscribers.
    pub is_for_all: bool,
}

const EXPIRED: &str = "its time is over";

/// Selects what can be imported at the Unix time `now_s`, and records the rest in `summary`.
pub fn stored(database: &Database, now_s: i64, summary: &mut Summary) -> Stored {
    Stored {
        retained: retained(database, now_s, summary),
        sessions: sessions(database, now_s, summary),
        waiting: waiting(database, now_s, summary),
    }
}

/// Converts a message for the gateway, or returns `None` if it has expired.
fn message(from: &Message, now_s: i64) -> Option<StoredMessage> {
    let expiry_s = match from.expires_s {
        0 => None,
        expires_s => Some(seconds_left(expires_s, now_s)?),
    };
    Some(StoredMessage {
        topic: from.topic.to_owned(),
        payload: Blob::compact(from.payload),
        qos: from.qos,
        retain: from.retain,
        properties: Blob::compact(from.properties),
        expiry_s,
        sender: from.sender.to_owned(),
        only_for: Vec::new(),
    })
}

fn seconds_left(end_s: i64, now_s: i64) -> Option<u32> {
    let left = end_s.saturating_sub(now_s);
    (left > 0).then(|| u32::try_from(left).unwrap_or(u32::MAX))
}

fn retained(database: &Database, now_s: i64, summary: &mut Summary) -> Vec<StoredMessage> {
    let messages = &database.messages;
    let found = database.retained.iter().filter_map(|id| messages.get(id));
    let mut by_topic: BTreeMap<&str, &Message> = found.map(|one| (one.topic, one)).collect();
    // Apply unreleased QoS 2 messages too, because Mosquitto would have retained them on PUBREL.
    for one in ordered(database).filter(|one| one.is_incoming) {
        match messages.get(&one.message).filter(|message| message.retain) {
            Some(clears) if clears.payload.is_empty() => drop(by_topic.remove(clears.topic)),
            Some(newer) => drop(by_topic.insert(newer.topic, newer)),
            None => {}
        }
    }
    let mut retained = Vec::with_capacity(by_topic.len());
    for (topic, one) in by_topic {
        match message(one, now_s) {
            Some(message) => retained.push(message),
            None => summary.leave_out(Kind::Retained, topic, EXPIRED),
        }
    }
    retained
}

/// Messages in flight, the oldest first.
fn ordered<'d>(database: &'d Database<'d>) -> impl Iterator<Item = &'d InFlight<'d>> {
    let mut all: Vec<&InFlight> = database.in_flight.iter().collect();
    all.sort_by_key(|one| one.message);
    all.into_iter()
}

fn sessions(database: &Database, now_s: i64, summary: &mut Summary) -> Vec<StoredSession> {
    let mut sessions: BTreeMap<&str, ClientSession> = BTreeMap::new();
    for client in &database.clients {
        match expiry_s(client, now_s) {
            Some(expiry_s) => sessions.entry(client.id).or_default().expiry_s = expiry_s,
            None => summary.leave_out(Kind::Session, client.id, EXPIRED),
        }
    }
    // A bridge's session is imported only to record that its queue, which the uplink sends, has
    // been imported. Its subscriptions are dropped, because they would queue messages for a client
    // that never returns.
    let bridges = database.clients.iter().filter(|client| client.is_bridge);
    let bridges: Vec<&str> = bridges.map(|client| client.id).collect();
    let subscriptions = database.subscriptions.iter();
    for one in subscriptions.filter(|one| !bridges.contains(&one.client)) {
        if let Some(session) = sessions.get_mut(one.client) {
            let filter = one.filter.to_owned();
            session.subscriptions.insert(filter, subscribed(one));
        }
    }
    for one in database.in_flight.iter().filter(|one| one.is_incoming) {
        if let Some(session) = sessions.get_mut(one.client) {
            session.unreleased.insert(one.pkid);
        }
    }
    let session = |(client, kept): (&str, ClientSession)| StoredSession {
        client: client.to_owned(),
        kept,
    };
    sessions.into_iter().map(session).collect()
}

fn subscribed(one: &Subscription) -> Subscribed {
    Subscribed {
        options: one.options,
        id: (one.id > 0).then_some(one.id),
        ..Subscribed::default()
    }
}

/// Returns a session's remaining lifetime in seconds, or `None` if it has expired.
fn expiry_s(client: &Client, now_s: i64) -> Option<u32> {
    // Mosquitto 2.0.11 stores the session of a bridge with an expiry of 0, and still keeps it.
    if client.is_bridge {
        return Some(u32::MAX);
    }
    let left = match client.ends_s {
        0 => u32::MAX,
        ends_s => seconds_left(ends_s, now_s)?,
    };
    Some(left.min(client.expiry_s)).filter(|left| *left > 0)
}

fn waiting(database: &Database, now_s: i64, summary: &mut Summary) -> Vec<Waiting> {
    let mut filters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in &database.subscriptions {
        filters.entry(one.client).or_default().push(one.filter);
    }
    let mut waiting: BTreeMap<u64, Waiting> = BTreeMap::new();
    for one in ordered(database) {
        // Mosquitto does not store some of its own `$SYS` messages.
        let Some(from) = database.messages.get(&one.message) else {
            continue;
        };
        let filters = filters.get(one.client).map_or(&[][..], Vec::as_slice);
        let found = message(from, now_s).ok_or(EXPIRED);
        let found = found.and_then(|found| check_deliverable(one, from, filters).map(|()| found));
        match found {
            Err(why) => summary.leave_out(Kind::Waiting, from.topic, why),
            Ok(message) => {
                let entry = waiting.entry(one.message).or_insert(Waiting {
                    message,
                    is_for_all: false,
                });
                entry.is_for_all |= one.is_incoming;
                entry.message.only_for.push(one.client.to_owned());
            }
        }
    }
    waiting.into_values().collect()
}

/// Checks that the gateway would deliver an in-flight message. The error is the reason why it would
/// not.
fn check_deliverable(
    one: &InFlight,
    message: &Message,
    filters: &[&str],
) -> Result<(), &'static str> {
    let topic = message.topic.as_bytes();
    let matches = |filter: &&str| {
        let shared = filter
            .strip_prefix("$share/")
            .and_then(|rest| rest.split_once('/'));
        shared.is_none() && filter_matches(filter.as_bytes(), topic)
    };
    match () {
        () if message.topic.starts_with("$SYS") => Err("these are figures of mosquitto itself"),
        () if one.is_incoming => Ok(()),
        () if one.qos == 0 => Err("at QoS 0 none waits for a client that is away"),
        () if !filters.iter().any(matches) => {
            Err("its client has no subscription for it; mosquitto does not store shared ones")
        }
        () => Ok(()),
    }
}

#[cfg(test)]
mod tests;
