//! Loads the sessions that come from other gateways of the site, and gives up those that leave.
//!
//! One gateway owns each session (`edge_site::state`), and only its changes count. `cluster`
//! decides when a session moves.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use base::lock;
use bytes::Bytes;
use edge_site::state::{Acknowledged, ClientChange, ClientSession};
use edge_site::{AppendRequest, Change, Refused};
use smol::channel::bounded;

use super::shared_subscription::set_free;
use super::{Basis, Logged, SessionEntry, SessionStore, Taken, View, string};
use crate::codec::packet::Will;
use crate::position::mark::Recorded;
use crate::subscription::shared::{filter_of, is_group};

/// A session as the log has it, and the milliseconds for which its client has been away.
pub(crate) type Fetched = (ClientSession, u64);

/// The maximum number of sessions moved in one append.
const MOVED_AT_ONCE: usize = 500;

impl SessionStore {
    /// The id under which the log records this gateway as a session's owner.
    pub(super) fn owner_id(&self) -> u64 {
        match self.site.is_founded() {
            true => self.site.store_id(),
            false => 0,
        }
    }

    /// Whether this gateway has the session of a client.
    pub(crate) fn knows(&self, client_id: &Bytes) -> bool {
        lock(&self.known).contains_key(client_id)
    }

    /// Looks a client up in the log and in memory.
    pub(crate) async fn view(&self, client_id: &Bytes) -> View {
        let client = string(client_id);
        let own = self.site.store_id();
        let query = self.site.ask(move |state| View {
            seen: state.applied_index,
            site_ms: state.monotonic_time_ms(),
            logged: Logged::of(state, &client, own),
            ..View::default()
        });
        // The query fails only if the site is stopping.
        let view = query.await.unwrap_or_default();
        View {
            basis: lock(&self.known).get(client_id).map(|one| one.basis),
            claim: self.claims.claim_of(client_id),
            ..view
        }
    }

    /// Whether a connection has the session of a client.
    pub(crate) fn is_in_use(&self, client_id: &Bytes) -> bool {
        let known = lock(&self.known);
        known.get(client_id).is_some_and(|one| one.away.is_none())
    }

    pub(crate) fn set_basis(&self, client_id: &Bytes, basis: Basis) {
        if let Some(one) = lock(&self.known).get_mut(client_id) {
            one.basis = basis;
        }
    }

    /// Refreshes a session's position from the log. A copy loaded at startup may predate the last
    /// position updates of the previous run. If one of those made the session share the mark, the
    /// next update must write its own position again.
    pub(crate) fn refresh_position(&self, client_id: &Bytes, view: &View) {
        if let (Some(Basis::Loaded(_)), Some(logged)) = (view.basis, view.logged)
            && let Some(one) = lock(&self.known).get_mut(client_id)
        {
            one.position = match logged.shares_mark {
                true => Recorded::Mark,
                false => Recorded::Own(logged.position),
            };
        }
    }

    /// Refreshes the mark from the log, since the last updates of the previous run may have raised
    /// it. The mark in the log never decreases, so a session recorded as sharing an older mark
    /// would skip messages.
    pub(crate) async fn refresh_mark(&self) {
        let own = self.site.store_id();
        let logged = self.site.ask(move |state| state.clients.mark_of(own));
        // The query fails only if the site is stopping.
        let logged = logged.await.unwrap_or_default();
        self.mark.fetch_max(logged, Ordering::Relaxed);
    }

    /// The clients whose sessions this gateway owns according to the log, or holds in memory.
    pub(crate) async fn owned_clients(&self) -> HashSet<Bytes> {
        let own = self.site.store_id();
        let logged = self.site.ask(move |state| {
            let ours = state.clients.iter().filter(|(_, one)| one.gateway == own);
            let ids = ours.map(|(client, _)| Bytes::copy_from_slice(client.as_bytes()));
            ids.collect::<HashSet<_>>()
        });
        let mut all = logged.await.unwrap_or_default();
        all.extend(lock(&self.known).keys().cloned());
        all.retain(|client_id| filter_of(client_id).is_none());
        all
    }

    /// The clients whose copies may be outdated, and must not get missed frames if they are.
    pub(crate) fn doubtful_clients(&self) -> Vec<Bytes> {
        let is_in_sync = self.claims.is_in_sync();
        let mut clients = self.claims.invalidated_by(u64::MAX);
        let known = lock(&self.known);
        if !is_in_sync {
            clients = Vec::from_iter(known.keys().filter(|id| filter_of(id).is_none()).cloned());
        }
        clients.retain(|client_id| known.contains_key(client_id));
        clients
    }

    /// Submits changes of sessions, and waits until the log has them. Without changes, waits for
    /// all that were submitted before.
    pub(crate) async fn commit_changes(
        &self,
        client_changes: Vec<(String, Vec<ClientChange>)>,
    ) -> Result<(), Refused> {
        let in_order = |(client, all): (String, _)| Change::client_in_order(&client, all);
        let mut request = AppendRequest::changes(client_changes.into_iter().map(in_order));
        request.in_log = true;
        self.site.append(request).await?.await.map(drop)
    }

    /// The frame in which a client's session was last claimed or adopted, and its time here.
    pub(crate) async fn claimed(&self, client_id: &Bytes) -> (u64, u64) {
        let (client, now_ms) = (string(client_id), self.monitor.now_ms());
        let found = self.site.ask(move |state| {
            let frame = state.clients.epoch_of(&client).claimed;
            (frame, now_ms.saturating_sub(state.ages.ran_since_ms(frame)))
        });
        found.await.unwrap_or_default()
    }

    /// Whether a client has connected to another gateway since it was last here. After a long
    /// silence of this gateway, a session that is elsewhere may only have been adopted.
    pub(crate) async fn has_moved_on(&self, client_id: &Bytes, is_long_silence: bool) -> bool {
        let (client, own) = (string(client_id), self.site.store_id());
        let has_moved = self.site.ask(move |state| {
            let is_connected =
                (state.clients.get(&client)).is_some_and(|it| it.away_since.is_none());
            let gateway = state.clients.gateway_of(&client);
            gateway.is_some_and(|it| ![0, own].contains(&it)) && (is_connected || !is_long_silence)
        });
        // With an open claim, the log still names the gateway of an earlier connection.
        has_moved.await.unwrap_or_default() && self.claims.claim_of(client_id).is_none()
    }

    /// Requests a session from another gateway, and waits for the handover. If the call is
    /// cancelled, the handover may still happen.
    pub(crate) async fn request_handover(
        &self,
        client_id: &Bytes,
        request: ClientChange,
    ) -> Result<(), Refused> {
        let (sender, receiver) = bounded(1);
        lock(&self.awaited).insert(client_id.clone(), sender);
        self.commit_changes(vec![(string(client_id), vec![request])])
            .await?;
        receiver.recv().await.map_err(|_| Refused::Unknown)
    }

    /// Wakes the task that waits for this session's handover, whether or not that succeeded.
    /// Returns false if no task was waiting.
    pub(crate) fn wake_handover_waiter(&self, client_id: &Bytes) -> bool {
        let awaited = lock(&self.awaited).remove(client_id);
        awaited.is_some_and(|sender| sender.try_send(()).is_ok())
    }

    /// Reads a session from the log, for [`SessionStore::restore_fetched`].
    pub(crate) async fn fetch(&self, client_id: &Bytes) -> Option<Fetched> {
        let client = string(client_id);
        let found = self.site.ask(move |state| {
            let mut session = state.clients.get(&client)?.clone();
            let mark = state.clients.mark_of(session.gateway);
            session.place.get_or_insert(mark);
            let since = session.away_since;
            let away_ms = since.map_or(0, |index| state.ages.ran_since_ms(index));
            Some((session, away_ms))
        });
        found.await.ok().flatten()
    }

    /// Creates the in-memory copy of a fetched session. The next position update must write its
    /// position explicitly, because the log may have it sharing a gateway's mark, which would
    /// advance past its messages.
    pub(crate) fn restore_fetched(&self, client_id: &Bytes, fetched: &Fetched, basis: Basis) {
        let known = SessionEntry {
            position: Recorded::Unknown,
            ..self.copy_of(client_id, fetched, basis, 0)
        };
        lock(&self.known).insert(client_id.clone(), known);
        self.followed.has_new_copy.store(true, Ordering::Relaxed);
    }

    /// What the client of a session has acknowledged beyond its position.
    pub(crate) fn acknowledged(&self, client_id: &Bytes) -> Option<Acknowledged> {
        let known = lock(&self.known);
        known.get(client_id)?.mailbox.lock().acknowledged().cloned()
    }

    /// The position of a session that is about to be handed over, and its delayed will. The session
    /// stays here until the log says that it has moved.
    pub(crate) fn prepare_handover(&self, client_id: &Bytes) -> (u64, Option<Will>) {
        let mut known = lock(&self.known);
        let Some(one) = known.get_mut(client_id) else {
            return (self.subscriptions.next_frame(), None);
        };
        let will = one.away.as_mut().and_then(|away| away.session.take_will());
        (self.resume_frame(&one.mailbox), will)
    }

    /// Drops the copy of a session, unless a connection has it.
    pub(crate) fn forget(&self, client_id: &Bytes) {
        if let Taken::Waiting(mailbox, session) = self.take(client_id) {
            self.release(&mailbox, &session);
        }
    }

    /// Takes over the sessions of the failed gateway `gone`, or those without an owner if it is 0.
    /// Sessions that are not persistent are ended. Returns the affected clients, some of which may
    /// have reconnected meanwhile.
    pub(crate) async fn adopt_from(&self, gone: u64) -> Vec<Bytes> {
        let client_changes = self.adoptions(gone).await;
        let mut adopted = Vec::new();
        for chunk in client_changes.chunks(MOVED_AT_ONCE) {
            // Continue after an error, because the log may have stored the changes anyway.
            let _ = self.commit_changes(chunk.to_vec()).await;
            let clients = chunk.iter().filter(|(client, _)| !is_group(client));
            adopted.extend(clients.map(|(client, _)| Bytes::from(client.clone())));
        }
        adopted
    }

    /// Returns the changes that move the sessions of a gateway that is gone.
    async fn adoptions(&self, gone: u64) -> Vec<(String, Vec<ClientChange>)> {
        let expiry_ms_max = self.limits.expiry_s_max() * 1000;
        let found = self.site.ask(move |state| {
            let mark = state.clients.mark_of(gone);
            let theirs = state.clients.iter().filter(|(_, one)| one.gateway == gone);
            // A group may stay without an owner for as long as one of its members may return.
            let theirs = theirs.filter(|(client, one)| {
                let since = one.away_since.unwrap_or(state.applied_index);
                gone != 0 || !is_group(client) || state.ages.ran_since_ms(since) > expiry_ms_max
            });
            let client_changes = theirs.map(|(client, one)| {
                let position = one.place.unwrap_or(mark);
                let mut changes = adoption(gone, position, one.expiry_s, is_group(client));
                // These changes may wait in the spool, so ignore them if the session is claimed
                // meanwhile.
                let seen = state.applied_index;
                changes.insert(0, ClientChange::Unclaimed { seen });
                (client.to_owned(), changes)
            });
            client_changes.collect()
        });
        found.await.unwrap_or_default()
    }

    /// Handles the will of a client whose gateway has failed. Returns the will if it is due now,
    /// and otherwise stores it in the session until its delay is over.
    pub(crate) fn keep_will(&self, client_id: &Bytes, will: Will) -> Option<Will> {
        let mut known = lock(&self.known);
        let away = known.get_mut(client_id).and_then(|one| one.away.as_mut());
        match away {
            Some(away) if will.delay_s > 0 => {
                away.session.set_will(Some(will));
                away.charge();
                None
            }
            _ => Some(will),
        }
    }
}

/// Returns the changes that adopt one session. A group is left without an owner until a gateway
/// with a member claims it, and is ended if none does within the maximum session expiry.
fn adoption(from: u64, position: u64, expiry_s: u32, is_group: bool) -> Vec<ClientChange> {
    let adopted = ClientChange::Adopted { from };
    match is_group {
        true if from != 0 => vec![adopted, set_free(position)],
        _ if expiry_s == 0 || is_group => vec![adopted, ClientChange::Ended],
        _ => vec![adopted],
    }
}
