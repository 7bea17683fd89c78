//! Lists the connected clients for `admin`, and disconnects them on its command.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use base::lock;
use bytes::Bytes;
use door::accounts::Throttled;

use super::{Clients, Registered, Signal};
use crate::codec::packet::Version;
use crate::metrics::Monitor;
use crate::subscription::mailbox::Mailbox;

/// A client that is connected.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientInfo {
    /// The client's id.
    pub client_id: String,
    /// The client's address.
    pub address: SocketAddr,
    /// `3.1`, `3.1.1` or `5`.
    pub mqtt_version: &'static str,
    /// The user name that the client logged in with.
    pub user: Option<String>,
    /// Whether the client may stay only until logins are needed.
    pub is_guest: bool,
    /// How long the client has been connected.
    pub connected_ms: u64,
    /// The keep-alive in seconds. 0 disables it.
    pub keep_alive_s: u16,
    /// The number of filters that the client has subscribed to.
    pub subscriptions: u64,
    /// The number of messages received from the client on this connection.
    pub messages_in: u64,
    /// The recent rate of messages from this client id, also over earlier connections.
    pub in_per_s: f64,
    /// The number of messages sent to the client on this connection.
    pub messages_out: u64,
    /// Messages at QoS 1 and 2 without an acknowledgement, in both directions.
    pub under_way: u64,
    /// The bytes of memory that the gateway holds for the client.
    pub held_bytes: u64,
}

/// The details of a connection that client lists show.
#[derive(Clone)]
pub(crate) struct ConnectionDetails {
    pub(crate) user: Option<Box<str>>,
    pub(crate) is_guest: bool,
    pub(crate) version: Version,
    pub(crate) keep_alive_s: u16,
    pub(crate) since_ms: u64,
}

/// A snapshot of a client's entry in the table.
pub(crate) struct Found {
    client_id: Bytes,
    peer: SocketAddr,
    details: ConnectionDetails,
    mailbox: Arc<Mailbox>,
}

impl Clients {
    /// Records that the connection of a client begins.
    pub(crate) fn introduce(&self, registered: &Registered, details: ConnectionDetails) {
        self.change(registered, |client| client.details = Some(details));
    }

    /// Follows a change of `allow_anonymous` at the listener of a client.
    pub(crate) fn set_guest(&self, registered: &Registered, is_guest: bool) {
        self.change(registered, |client| {
            if let Some(details) = &mut client.details {
                details.is_guest = is_guest;
            }
        });
    }

    /// Whether this user has a connection with this client id.
    pub(crate) fn is_connected_as(&self, client_id: &Bytes, user: Option<&str>) -> bool {
        let clients = lock(&self.connected);
        let details = clients.get(client_id).and_then(|it| it.details.as_ref());
        details.is_some_and(|details| details.user.as_deref() == user)
    }

    /// How long a connected client has been throttled.
    pub(crate) fn throttled(&self, client_id: &[u8]) -> Throttled {
        let clients = lock(&self.connected);
        let mailbox = clients.get(client_id).and_then(|it| it.mailbox.as_ref());
        mailbox.map_or_else(Throttled::default, |it| it.metrics.waits.get())
    }

    /// Brings the rates of the connected clients up to date.
    pub(crate) fn note_rates(&self) {
        for (client_id, client) in lock(&self.connected).iter() {
            // Until a connection has its details, the metrics are those of the one before.
            if let Some(mailbox) = client.details.as_ref().and(client.mailbox.as_ref()) {
                mailbox.metrics.note_rate(client_id, &self.monitor.rates);
            }
        }
    }

    /// Returns the clients whose ids match. Their statistics are computed later, outside the lock.
    pub(crate) fn select(&self, wanted: impl Fn(&[u8]) -> bool) -> Vec<Found> {
        let clients = lock(&self.connected);
        let wanted = clients.iter().filter(|(client_id, _)| wanted(client_id));
        let found = wanted.filter_map(|(client_id, client)| {
            Some(Found {
                client_id: client_id.clone(),
                peer: client.peer,
                details: client.details.clone()?,
                mailbox: client.mailbox.clone()?,
            })
        });
        found.collect()
    }

    /// Disconnects clients, and with `forget` also ends their sessions. Each signal is given when
    /// its client is gone.
    pub(crate) fn kick(
        &self,
        wanted: impl Fn(&[u8]) -> bool,
        forget: bool,
    ) -> Vec<Arc<base::Signal>> {
        let signal = match forget {
            true => Signal::Forgotten,
            false => Signal::Kicked,
        };
        let clients = lock(&self.connected);
        let wanted = clients.iter().filter(|(client_id, _)| wanted(client_id));
        let kicked = wanted.map(|(_, client)| {
            client.signal_slot.notify(signal);
            client.ended.clone()
        });
        kicked.collect()
    }
}

impl Found {
    /// Returns the client's details and current statistics.
    pub(crate) fn info(&self, monitor: &Monitor, now: Instant) -> ClientInfo {
        let (details, metrics) = (&self.details, &self.mailbox.metrics);
        ClientInfo {
            client_id: String::from_utf8_lossy(&self.client_id).into_owned(),
            address: self.peer,
            mqtt_version: match details.version {
                Version::V3 => "3.1",
                Version::V4 => "3.1.1",
                Version::V5 => "5",
            },
            user: details.user.as_deref().map(str::to_owned),
            is_guest: details.is_guest,
            connected_ms: monitor.now_ms().saturating_sub(details.since_ms),
            keep_alive_s: details.keep_alive_s,
            subscriptions: metrics.subscriptions.get(),
            messages_in: metrics.received.get(),
            in_per_s: monitor.rates.per_s(&self.client_id[..], now),
            messages_out: metrics.sent.get(),
            under_way: metrics.in_flight.get(),
            held_bytes: self.mailbox.held_bytes() as u64,
        }
    }
}
