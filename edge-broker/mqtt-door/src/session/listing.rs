//! Lists the persistent sessions for `admin`.

use std::borrow::Cow;
use std::sync::Arc;

use base::lock;
use bytes::Bytes;

use super::{Away, SessionStore, string};
use crate::position::progress::Progress;
use crate::protocol::Subscription;
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::filter_of;

/// A session that outlives its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The client id, or `$share/NAME/FILTER` for a shared subscription.
    pub client_id: String,
    /// The state of the session's client or clients.
    pub state: SessionState,
    /// The number of subscribed filters.
    pub subscriptions: u64,
    /// The number of queued messages.
    pub waiting: u64,
    /// Whether `waiting` is only a lower bound, because the backlog has not been fully counted.
    pub more_may_wait: bool,
    /// How many of the queued messages of an absent client have expired. They are dropped when it
    /// returns.
    pub expired: u64,
    /// Whether `expired` is only a lower bound, because a long backlog was not read to its end.
    pub more_may_have_expired: bool,
}

/// Whether the client or clients of a session are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The client is connected.
    Connected,
    /// The client is away.
    Away {
        /// How long the client has been away.
        away_ms: u64,
        /// The session ends after this time. `None` means never.
        ends_in_ms: Option<u64>,
    },
    /// The session belongs to a shared subscription.
    Group {
        /// The number of member sessions.
        sessions: usize,
        /// The number of members whose client is connected.
        connected: usize,
    },
}

/// A snapshot of a session's entry in the table.
pub(crate) struct Found {
    client_id: Bytes,
    pub(crate) mailbox: Arc<Mailbox>,
    /// The state and the number of subscriptions, if the client is offline.
    away: Option<(SessionState, usize)>,
}

impl Found {
    /// The name under which the session is listed.
    pub(crate) fn name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(filter_of(&self.client_id).unwrap_or(&self.client_id))
    }
}

impl Away {
    fn state(&self, now_ms: i64) -> SessionState {
        let away_ms = (now_ms - self.since_ms).unsigned_abs();
        let expiry_ms = u64::from(self.session.expiry_s) * 1000;
        let never_expires = self.session.expiry_s == u32::MAX;
        SessionState::Away {
            away_ms,
            ends_in_ms: (!never_expires).then_some(expiry_ms.saturating_sub(away_ms)),
        }
    }
}

impl SessionStore {
    /// Returns the client and group sessions whose ids match. Their statistics are computed later,
    /// outside the lock.
    pub(crate) fn select(&self, wanted: impl Fn(&[u8]) -> bool) -> Vec<Found> {
        let now_ms = self.monitor.now_ms() as i64;
        let known = lock(&self.known);
        let wanted = known.iter().filter(|(client_id, _)| wanted(client_id));
        let found = wanted.map(|(client_id, one)| {
            let away = one.away.as_ref();
            Found {
                client_id: client_id.clone(),
                mailbox: one.mailbox.clone(),
                away: away.map(|away| (away.state(now_ms), away.session.filters().len())),
            }
        });
        found.collect()
    }

    /// Returns the details and current statistics of a selected session.
    pub(crate) fn info(&self, found: &Found) -> SessionInfo {
        let mailbox = &found.mailbox;
        let connected = || {
            let subscriptions = mailbox.metrics.subscriptions.get() as usize;
            (SessionState::Connected, subscriptions)
        };
        let group = self.group_named(&found.client_id);
        let (mut state, mut subscriptions) = found.away.unwrap_or_else(connected);
        if filter_of(&found.client_id).is_some() {
            let (sessions, connected) = group.as_ref().map_or((0, 0), |group| group.counts());
            state = SessionState::Group {
                sessions,
                connected,
            };
            subscriptions = 1;
        }
        SessionInfo {
            client_id: found.name().into_owned(),
            state,
            subscriptions: subscriptions as u64,
            waiting: group.map_or_else(|| mailbox.waiting(), |group| group.waiting()),
            more_may_wait: mailbox.may_have_more(),
            expired: 0,
            more_may_have_expired: false,
        }
    }

    /// Which messages an absent client, or a group without a connected member, has received.
    pub(crate) fn progress_while_away(&self, found: &Found) -> Option<Progress> {
        if !found.mailbox.is_away() {
            return None;
        }
        if let Some(group) = self.group_named(&found.client_id) {
            return Some(group.progress());
        }
        let known = lock(&self.known);
        let away = known.get(&found.client_id)?.away.as_ref()?;
        Some(away.session.outbox.progress())
    }

    /// The filter and the backlog of each group that this gateway lists.
    pub(crate) fn group_backlogs(&self) -> impl Iterator<Item = (String, u64)> {
        let groups: Vec<_> = lock(&self.groups).values().cloned().collect();
        let listed = (groups.into_iter()).filter(|group| self.knows(&group.mailbox.client_id));
        listed.map(|group| (string(&group.filter), group.waiting()))
    }

    /// The client ids of the offline sessions that match.
    pub(crate) fn away(&self, wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let known = lock(&self.known);
        let away = known.iter().filter(|(_, one)| one.away.is_some());
        let wanted = away.filter(|(client_id, _)| wanted(client_id));
        wanted.map(|(client_id, _)| client_id.clone()).collect()
    }

    /// Calls `found` with each shared subscription and the id of its client.
    pub(crate) fn each_shared(&self, mut found: impl FnMut(&Bytes, &Subscription)) {
        let groups: Vec<_> = lock(&self.groups).values().cloned().collect();
        for group in groups {
            group.for_each_connected(&mut found);
        }
        for (client_id, one) in lock(&self.known).iter() {
            let shared = one.away.iter().flat_map(|away| &away.session.shared);
            shared.for_each(|subscription| found(client_id, subscription));
        }
    }
}
