//! Stores the sessions that are imported from another broker.
//!
//! A session's entry is reserved while it is being stored, so a client that connects at that moment
//! is told to try again.

use std::collections::hash_map::Entry;

use base::lock;
use bytes::Bytes;
use edge_site::state::{ClientChange, ClientSession};
use edge_site::{AppendRequest, Change, Refused};

use super::{Basis, SessionEntry, SessionStore, string};
use crate::position::mark::Recorded;

/// Reserves the client id of a session that is being stored. Dropping it early frees the id.
struct Reservation<'s> {
    sessions: &'s SessionStore,
    client_id: &'s Bytes,
    is_stored: bool,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if !self.is_stored {
            lock(&self.sessions.known).remove(self.client_id);
            let client = string(self.client_id);
            self.sessions.site.note_client(&client, ClientChange::Ended);
        }
    }
}

impl SessionStore {
    /// Stores an imported session as if its client had just disconnected. Returns `None` if the
    /// client already has one.
    ///
    /// If the call is cancelled, no session is left behind.
    pub(crate) async fn adopt(
        &self,
        client_id: &Bytes,
        mut imported: ClientSession,
    ) -> Option<Result<(), Refused>> {
        let mut reservation = self.reserve(client_id)?;
        let client = string(client_id);
        let changes = changes(&imported).into_iter();
        let request = AppendRequest::changes(changes.map(|it| Change::client(None, &client, it)));
        let stored = async { self.site.append(request).await?.await };
        if let Err(refused) = stored.await {
            return Some(Err(refused));
        }
        let committed = self.site.committed_index();
        for subscribed in imported.subscriptions.values_mut() {
            subscribed.since = committed;
        }
        self.restore(client_id.clone(), &(imported, 0), Basis::Held(0), committed);
        reservation.is_stored = true;
        self.site.note_client(&client, ClientChange::Left);
        Some(Ok(()))
    }

    fn reserve<'s>(&'s self, client_id: &'s Bytes) -> Option<Reservation<'s>> {
        let mailbox = self.mailbox(client_id);
        match lock(&self.known).entry(client_id.clone()) {
            Entry::Occupied(_) => return None,
            Entry::Vacant(reservation) => {
                reservation.insert(SessionEntry::new(mailbox, Recorded::Mark))
            }
        };
        Some(Reservation {
            sessions: self,
            client_id,
            is_stored: false,
        })
    }

    /// Whether adding a session would evict another.
    pub(crate) fn are_full(&self) -> bool {
        lock(&self.known).len() >= self.limits.count_max()
    }
}

/// The changes that create this session from scratch.
fn changes(imported: &ClientSession) -> Vec<ClientChange> {
    let set_expiry = [ClientChange::Kept(imported.expiry_s)];
    let subscriptions = imported.subscriptions.iter();
    let subscribed =
        subscriptions.map(|(filter, one)| ClientChange::Subscribed(filter.clone(), *one));
    let received = imported
        .unreleased
        .iter()
        .copied()
        .map(ClientChange::Received);
    set_expiry
        .into_iter()
        .chain(subscribed)
        .chain(received)
        .collect()
}
