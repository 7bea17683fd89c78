//! Administration: lists of clients, sessions, subscriptions and retained messages, and the
//! commands that disconnect clients and clear retained messages.
//!
//! ```text
//! a table ─▶ matching entries ─▶ details of each ─▶ the top rows, and the total
//!   under its lock, in one pass    without the lock
//! ```
//! Lists are built on a thread for blocking work. Connections wait only for the pass over the
//! table, and no more rows than were asked for are kept in memory.

mod expired;
mod import;
mod top_n;

use std::cmp::{Ordering, Reverse};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{background, within};
use bytes::Bytes;
use door::departures::Departure;
use door::{Pattern, filter_matches, stands_for};
use edge_site::{LossCause, TopicError};

pub use self::import::{StoredMessage, TakenOver};
pub use self::top_n::Listed;
use self::top_n::TopN;
use crate::codec::topic::shared;
use crate::hub::Hub;
use crate::message::Message;
use crate::retained::{PAGE, RetainedInfo};
use crate::session::clients::ClientInfo;
use crate::session::{SessionInfo, SessionState};
use crate::subscription::SubscriptionInfo;
use crate::subscription::shared::filter_of;
use crate::{Broker, OWN_CLIENT_ID, publish};

/// The sort order of a client list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientOrder {
    /// By client id.
    #[default]
    Id,
    /// The most recently connected clients first.
    Newest,
    /// The clients with the highest recent rate of messages first.
    In,
    /// The clients that received the most messages first.
    Out,
    /// The clients for which the gateway holds the most bytes first.
    Held,
}

settings::names!(ClientOrder {
    Id = "id",
    Newest = "newest",
    In = "in",
    Out = "out",
    Held = "held",
});

/// The clients to which a command applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Concerned {
    /// The number of connected clients.
    pub clients: u64,
    /// The number of persistent sessions, whether or not their clients are connected.
    pub sessions: u64,
}

/// How long a command waits until the clients are gone.
const KICK_TIMEOUT: Duration = Duration::from_secs(5);

impl ClientOrder {
    /// Orders two clients by their recent rates, which come before any other figure.
    pub fn compare_rates(self, one_per_s: f64, other_per_s: f64) -> Ordering {
        match self {
            ClientOrder::In => other_per_s.total_cmp(&one_per_s),
            _ => Ordering::Equal,
        }
    }

    fn compare(self, one: &ClientInfo, other: &ClientInfo) -> Ordering {
        let sort_key = |client: &ClientInfo| match self {
            ClientOrder::Id => Reverse(0),
            ClientOrder::Newest => Reverse(u64::MAX - client.connected_ms),
            ClientOrder::In => Reverse(client.messages_in),
            ClientOrder::Out => Reverse(client.messages_out),
            ClientOrder::Held => Reverse(client.held_bytes),
        };
        let by_rate = self.compare_rates(one.in_per_s, other.in_per_s);
        let by_key = by_rate.then(sort_key(one).cmp(&sort_key(other)));
        by_key.then_with(|| one.client_id.cmp(&other.client_id))
    }
}

impl Broker {
    /// Lists the connected clients whose ids match `pattern`.
    pub async fn clients(
        &self,
        pattern: Pattern,
        order: ClientOrder,
        count_max: usize,
    ) -> Listed<ClientInfo> {
        let hub = self.hub.clone();
        background::unblock(move || clients(&hub, &pattern, order, count_max)).await
    }

    /// Ends a period of the clients' [`door::rates`].
    pub fn turn_rates(&self) {
        self.hub.clients.note_rates();
        self.hub.monitor.rates.turn(Instant::now());
    }

    /// The clients that left or were refused lately, the newest first.
    pub fn departures(&self) -> Vec<Departure> {
        self.hub.monitor.departures.newest()
    }

    /// Lists the persistent sessions whose client id or shared subscription filter matches
    /// `pattern`. The sessions with the most queued messages come first.
    pub async fn sessions(&self, pattern: Pattern, count_max: usize) -> Listed<SessionInfo> {
        let hub = self.hub.clone();
        background::unblock(move || sessions(&hub, &pattern, count_max)).await
    }

    /// Returns the shared subscriptions with the largest backlogs, each with its message count.
    pub fn shared_backlogs(&self, count_max: usize) -> Vec<(String, u64)> {
        let size = |one: &(String, u64)| one.0.len();
        let mut top = TopN::new(count_max, size, |one, other| {
            (other.1, &one.0).cmp(&(one.1, &other.0))
        });
        for backlog in self.hub.sessions.group_backlogs() {
            top.add(backlog);
        }
        top.listed().rows
    }

    /// Lists the subscriptions whose filter or client id matches `pattern`. If `topic` is given,
    /// the filter must also match that MQTT topic.
    pub async fn subscriptions(
        &self,
        pattern: &str,
        topic: Option<String>,
        count_max: usize,
    ) -> Listed<SubscriptionInfo> {
        let (hub, pattern) = (self.hub.clone(), pattern.to_owned());
        let list = move || subscriptions(&hub, &pattern, topic.as_deref(), count_max);
        background::unblock(list).await
    }

    /// The time for which a quota or a rate limit has made a connected client wait.
    pub fn throttled(&self, client_id: &str) -> door::accounts::Throttled {
        self.hub.clients.throttled(client_id.as_bytes())
    }

    /// Retained messages that match an MQTT filter.
    pub async fn retained(&self, filter: &str, count_max: usize) -> Listed<RetainedInfo> {
        let (rows, total) = self.hub.retained.list(filter.as_bytes(), count_max).await;
        Listed { total, rows }
    }

    /// Like `retained`, for a reader that may see only some topics. It returns the `rows` of that
    /// list.
    pub async fn retained_among(
        &self,
        filter: &str,
        is_visible: &(dyn Fn(&[u8]) -> bool + Sync),
        rows: Range<usize>,
    ) -> Listed<RetainedInfo> {
        let retained = &self.hub.retained;
        let (mut total, mut topics) = (0, Vec::new());
        let take = |topic: Bytes| {
            if is_visible(&topic) {
                topics.extend(rows.contains(&total).then_some(topic));
                total += 1;
            }
        };
        retained.each_topic(filter.as_bytes(), take).await;
        let (total, mut rows) = (total as u64, Vec::new());
        for topic in topics {
            rows.append(&mut retained.list(&topic, 1).await.0);
        }
        Listed { total, rows }
    }

    /// Clears the retained messages that match an MQTT filter by publishing empty ones, as a client
    /// would. Returns how many were cleared.
    ///
    /// If the call fails or is cancelled, some messages may already have been cleared.
    pub async fn clear_retained(&self, filter: &str) -> Result<u64, TopicError> {
        let (retained, filter) = (&self.hub.retained, filter.as_bytes());
        let moment = retained.now();
        retained.caught_up(moment).await;
        let (mut cleared, mut after) = (0, None);
        loop {
            let page = retained.index().page(filter, moment, after.as_ref(), &PAGE);
            let topics = page.found.into_iter().map(|(topic, _)| topic);
            // Clear the whole page concurrently, so that the writes are batched.
            let clearing: Vec<_> = topics
                .map(|topic| base::spawn(clear(self.hub.clone(), topic)))
                .collect();
            for one in clearing {
                one.await?;
                cleared += 1;
            }
            after = page.rest_after;
            if after.is_none() {
                return Ok(cleared);
            }
        }
    }

    /// Counts the clients and persistent sessions that `kick` would match with `pattern`.
    pub fn concerned(&self, pattern: &str) -> Concerned {
        let hub = &self.hub;
        let is_match = |client_id: &[u8]| stands_for(pattern, client_id);
        let clients = hub.clients.select(is_match);
        let is_of_client = |id: &[u8]| filter_of(id).is_none() && is_match(id);
        let sessions = hub.sessions.select(is_of_client);
        Concerned {
            clients: clients.len() as u64,
            sessions: sessions.len() as u64,
        }
    }

    /// Disconnects the matching clients and waits for their connections to close. With `forget`, it
    /// also deletes all matching sessions, including those of offline clients.
    ///
    /// If the call is cancelled, the clients are still disconnected, but some sessions may remain.
    pub async fn kick(&self, pattern: &str, forget: bool) -> Concerned {
        let hub = &self.hub;
        let concerned = self.concerned(pattern);
        let Concerned { clients, sessions } = concerned;
        let what = match forget {
            true => format!("ended {clients} connections and {sessions} sessions"),
            false => format!("disconnected {clients} clients"),
        };
        log::info!("a command has {what} that match {pattern:?}");
        let is_match = |client_id: &[u8]| stands_for(pattern, client_id);
        let leaving = hub.clients.kick(is_match, forget);
        let all_gone = async {
            for one in leaving {
                one.given().await;
            }
        };
        within(KICK_TIMEOUT, all_gone).await;
        for client_id in hub.sessions.away(|client_id| forget && is_match(client_id)) {
            let (cause, why) = (LossCause::SessionDeleted, "it was ended by command");
            let will = hub.sessions.end_away(&client_id, cause, why);
            if let Some(will) = will {
                let hub = hub.clone();
                let work = async move { publish::send_will(&hub, will, &client_id).await };
                base::spawn(work).detach();
            }
        }
        concerned
    }
}

/// Lists the connected clients whose ids match `pattern`.
fn clients(
    hub: &Hub,
    pattern: &Pattern,
    order: ClientOrder,
    count_max: usize,
) -> Listed<ClientInfo> {
    hub.clients.note_rates();
    let now = Instant::now();
    let size = |one: &ClientInfo| one.client_id.len() + one.user.as_ref().map_or(0, String::len);
    let mut top = TopN::new(count_max, size, |one, other| order.compare(one, other));
    for client in hub.clients.select(|client_id| pattern.matches(client_id)) {
        top.add(client.info(&hub.monitor, now));
    }
    top.listed()
}

/// Lists the matching persistent sessions, sorted by the number of queued messages and then by time
/// offline, both descending.
fn sessions(hub: &Hub, pattern: &Pattern, count_max: usize) -> Listed<SessionInfo> {
    let away_ms = |session: &SessionInfo| match session.state {
        SessionState::Away { away_ms, .. } => away_ms,
        _ => 0,
    };
    let sort_key = |it: &SessionInfo| (Reverse(it.waiting), Reverse(away_ms(it)));
    let size = |it: &SessionInfo| it.client_id.len();
    let mut top = TopN::new(count_max, size, |one, other| {
        (sort_key(one), &one.client_id).cmp(&(sort_key(other), &other.client_id))
    });
    // The session of a shared subscription goes by its filter.
    let is_match = |id: &[u8]| pattern.matches(filter_of(id).unwrap_or(id));
    let found = hub.sessions.select(is_match);
    for session in &found {
        top.add(hub.sessions.info(session));
    }
    let mut listed = top.listed();
    smol::block_on(expired::count(hub, &found, &mut listed.rows));
    listed
}

/// Lists the subscriptions whose filter or client matches, sorted by filter. With a `topic`, lists
/// only those that get its messages.
fn subscriptions(
    hub: &Hub,
    pattern: &str,
    topic: Option<&str>,
    count_max: usize,
) -> Listed<SubscriptionInfo> {
    let wanted = |filter: &[u8], inner: &[u8], client_id: &[u8]| {
        let matches_pattern = stands_for(pattern, filter) || stands_for(pattern, client_id);
        matches_pattern && topic.is_none_or(|topic| filter_matches(inner, topic.as_bytes()))
    };
    let order = |one: &SubscriptionInfo, other: &SubscriptionInfo| {
        (&one.filter, &one.client_id).cmp(&(&other.filter, &other.client_id))
    };
    let size = |one: &SubscriptionInfo| one.filter.len() + one.client_id.len();
    let mut top = TopN::new(count_max, size, order);
    // Skip the single entry of each shared subscription group. Its members are listed below.
    let is_listed = |filter: &[u8], client_id: &Bytes| {
        filter_of(client_id).is_none() && wanted(filter, filter, client_id)
    };
    let subscriptions = &hub.subscriptions;
    subscriptions.each(is_listed, |subscription| top.add(subscription));
    hub.sessions.each_shared(|client_id, subscription| {
        let filter = &subscription.filter.filter;
        let name = String::from_utf8_lossy(filter);
        let inner = shared(&name).map_or("", |(_, inner)| inner);
        if wanted(filter, inner.as_bytes(), client_id) {
            top.add(SubscriptionInfo::of(client_id, subscription));
        }
    });
    top.listed()
}

async fn clear(hub: Arc<Hub>, topic: Bytes) -> Result<(), TopicError> {
    let empty = Message::clearing(&topic).publish;
    let stored = publish::store(&hub, &empty, &Bytes::from_static(OWN_CLIENT_ID)).await;
    stored.map(drop)
}
