//! Commands that list MQTT clients, sessions, subscriptions and retained messages, and remove them.

use door::accounts::Throttled;
use mqtt_door::{ClientInfo, Listed, RetainedInfo, SessionInfo, SubscriptionInfo};

pub use super::connections::{all, gone, guests, turn_rates};
use super::refuse_topic;
use crate::App;
use crate::api::{
    ClearRetained, Cleared, Client, Kick, Kicked, List, ListRequest, RetainedMessage, Session,
    SessionState, Subscription,
};
use crate::http::Refused;
use crate::record::Blob;

/// The maximum number of items in a list. A client id can take up to 1 kB, and a filter up to 64
/// kB.
pub const ITEMS_MAX: usize = 10_000;

/// Clients that are connected.
pub async fn clients(app: &App, request: ListRequest) -> List<Client> {
    let (pattern, count_max) = (request.matcher(), request.count_max.min(ITEMS_MAX));
    let listed = app.broker.clients(pattern, request.order, count_max).await;
    let mut clients: List<Client> = list(listed);
    for one in &mut clients.items {
        one.throttled = app.broker.throttled(&one.client);
    }
    clients
}

/// Persistent sessions.
pub async fn sessions(app: &App, request: ListRequest) -> List<Session> {
    let count_max = request.count_max.min(ITEMS_MAX);
    list(app.broker.sessions(request.matcher(), count_max).await)
}

/// Subscriptions of all clients.
pub async fn subscriptions(app: &App, request: ListRequest) -> List<Subscription> {
    let (pattern, count_max) = (&request.pattern, request.count_max.min(ITEMS_MAX));
    let found = app.broker.subscriptions(pattern, request.topic, count_max);
    list(found.await)
}

/// Retained messages.
pub async fn retained(app: &App, request: ListRequest) -> Result<List<RetainedMessage>, Refused> {
    door::check_filter(&request.pattern).map_err(Refused::bad_request)?;
    let count_max = request.count_max.min(ITEMS_MAX);
    Ok(list(app.broker.retained(&request.pattern, count_max).await))
}

/// Clears retained messages, and notifies their subscribers.
pub async fn clear_retained(app: &App, request: ClearRetained) -> Result<Cleared, Refused> {
    door::check_filter(&request.filter).map_err(Refused::bad_request)?;
    let cleared = app.broker.clear_retained(&request.filter).await;
    let cleared = cleared.map_err(|error| refuse_topic(app, error))?;
    Ok(Cleared { cleared })
}

/// Disconnects the matching clients, or only counts them.
pub async fn kick(app: &App, request: Kick) -> Result<Kicked, Refused> {
    let matched = if request.only_count {
        app.broker.concerned(&request.client)
    } else {
        app.broker.kick(&request.client, request.forget).await
    };
    let kicked = Kicked {
        clients: matched.clients,
        sessions: if request.forget { matched.sessions } else { 0 },
    };
    if kicked.clients + kicked.sessions > 0 {
        return Ok(kicked);
    }
    let name = &request.client;
    let refused = Refused::not_found(format!("no such client is connected: {name}"));
    Err(match matched.sessions {
        0 => refused
            .fix("edge-broker clients")
            .fix("edge-broker sessions"),
        _ => refused.fix(format!(
            "to end the session that waits for it: edge-broker kick {} --forget",
            settings::shell_word(name)
        )),
    })
}

/// Converts a door's list into that of the API.
pub fn list<I, T: From<I>>(listed: Listed<I>) -> List<T> {
    List {
        total: listed.total,
        items: listed.rows.into_iter().map(T::from).collect(),
    }
}

impl From<ClientInfo> for Client {
    fn from(info: ClientInfo) -> Client {
        Client {
            client: info.client_id,
            user: info.user,
            address: info.address.to_string(),
            mqtt_version: info.mqtt_version.to_owned(),
            connected_ms: info.connected_ms,
            keep_alive_s: info.keep_alive_s,
            subscriptions: info.subscriptions,
            messages_in: info.messages_in,
            in_per_s: info.in_per_s,
            messages_out: info.messages_out,
            under_way: info.under_way,
            held_bytes: info.held_bytes,
            throttled: Throttled::default(),
        }
    }
}

impl From<SessionInfo> for Session {
    fn from(info: SessionInfo) -> Session {
        let state = match info.state {
            mqtt_door::SessionState::Connected => SessionState::Connected,
            mqtt_door::SessionState::Away {
                away_ms,
                ends_in_ms,
            } => SessionState::Away {
                away_ms,
                ends_in_ms,
            },
            mqtt_door::SessionState::Group {
                sessions,
                connected,
            } => SessionState::Shared {
                sessions,
                connected,
            },
        };
        Session {
            client: info.client_id,
            state,
            subscriptions: info.subscriptions,
            waiting: info.waiting,
            more_may_wait: info.more_may_wait,
            expired: info.expired,
            more_may_have_expired: info.more_may_have_expired,
        }
    }
}

impl From<SubscriptionInfo> for Subscription {
    fn from(info: SubscriptionInfo) -> Subscription {
        Subscription {
            filter: info.filter,
            client: info.client_id,
            qos: info.qos,
            no_local: info.no_local,
            retain_as_published: info.retain_as_published,
            subscription_id: info.subscription_id,
        }
    }
}

impl From<RetainedInfo> for RetainedMessage {
    fn from(info: RetainedInfo) -> RetainedMessage {
        let content = info.content.as_ref();
        RetainedMessage {
            topic: info.topic,
            stored_ms: content.map(|content| content.stored_ms),
            payload_bytes: content.map(|content| content.payload_bytes),
            payload_begins: content.map(|content| payload_preview(&content.payload_begins)),
        }
    }
}

/// Converts a truncated payload, dropping an incomplete UTF-8 character at its end.
fn payload_preview(bytes: &[u8]) -> Blob {
    let trimmed = match std::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
        _ => bytes,
    };
    Blob::compact(trimmed)
}
