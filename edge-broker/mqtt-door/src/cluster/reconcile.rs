//! Compares the sessions in memory with the log, which takes precedence where they differ.
//!
//! ```text
//! the session is ours and its copy is right   the connection may continue at QoS 2
//! otherwise, with a connection                it is closed. Unless another gateway has taken the
//!                                             session, its will waits for the client
//! otherwise, without one                      the copy is dropped, and loaded anew if it is ours
//! ```
//! Each round first waits until the log contains everything that this gateway has submitted. That
//! takes one request, however many clients connected while the gateway was cut off.
//!
//! MQTT 5 clients are disconnected with 0x89 (server busy). If the gateway fails while it holds
//! back a clean session's will for the client to reconnect, that will is published only after the
//! gateway has restarted.

use std::sync::Arc;
use std::time::Duration;

use base::lock;
use bytes::Bytes;
use edge_site::state::ClientChange;

use super::{await_dispatcher, close, reload};
use crate::hub::Hub;
use crate::session::clients::Signal;
use crate::session::will::GRACE_MS;
use crate::session::{Basis, Logged, View};

/// The delay before retrying when there is no leader or the log refuses a request.
const RETRY: Duration = Duration::from_millis(100);
/// How long to wait for a closing connection to release its session.
const RELEASE_WAIT: Duration = Duration::from_millis(50);
/// The number of clients that are checked concurrently.
pub(super) const CHECKED_AT_ONCE: usize = 1024;

/// Checks all sessions after startup, and then each one that is invalidated. Never returns.
pub(crate) async fn reconcile(hub: Arc<Hub>) {
    let claims = &hub.sessions.claims;
    if !claims.is_in_sync() {
        await_log(&hub).await;
        hub.sessions.refresh_mark().await;
        hub.wills.load(GRACE_MS, None, &[]).await;
        let all = hub.sessions.owned_clients().await;
        all.iter()
            .for_each(|client_id| claims.invalidate(client_id));
        claims.note_in_sync();
    }
    loop {
        let round = claims.next_round().await;
        await_log(&hub).await;
        await_missed(&hub).await;
        check_all(&hub, &claims.invalidated_by(round), round).await;
        let abandoned = std::mem::take(&mut *lock(&claims.abandoned));
        if !abandoned.is_empty() {
            hub.wills.load(0, None, &abandoned).await;
        }
    }
}

/// Checks these clients without waiting for the next round.
pub(super) async fn check_now(hub: &Arc<Hub>, clients: &[Bytes]) {
    if clients.is_empty() {
        return;
    }
    let claims = &hub.sessions.claims;
    clients.iter().for_each(|client| claims.invalidate(client));
    let round = claims.last_invalidation();
    await_log(hub).await;
    check_all(hub, clients, round).await;
}

/// Waits until the log contains everything that this gateway has submitted so far.
async fn await_log(hub: &Hub) {
    // Without a leader the request would only go to the spool.
    while !hub.sessions.has_leader() || hub.sessions.commit_changes(Vec::new()).await.is_err() {
        smol::Timer::after(RETRY).await;
    }
}

/// Waits until the frames that this gateway has missed are delivered. A connection that is closed
/// next has then got what was published for it, and one that is confirmed sees current values.
async fn await_missed(hub: &Hub) {
    let committed = hub.site.committed_index();
    hub.site.await_deliverable(committed).await;
    await_dispatcher(hub).await;
}

async fn check_all(hub: &Arc<Hub>, clients: &[Bytes], round: u64) {
    for chunk in clients.chunks(CHECKED_AT_ONCE) {
        let spawn = |client_id: &Bytes| base::spawn(check(hub.clone(), client_id.clone(), round));
        for task in chunk.iter().map(spawn).collect::<Vec<_>>() {
            task.await;
        }
    }
}

async fn check(hub: Arc<Hub>, client_id: Bytes, round: u64) {
    let (sessions, client_id) = (&hub.sessions, &client_id);
    let locked = sessions.claims.lock(client_id).await;
    if !sessions.claims.is_due(client_id, round) {
        return;
    }
    let view = sessions.view(client_id).await;
    let own = view.logged.filter(|logged| logged.is_ours);
    (hub.wills).note_claims_decided(client_id, own.map(|logged| logged.epoch.claimed));
    let is_here = view.basis.is_some() || hub.clients.is_served(client_id);
    match view.logged.filter(|_| is_here && view.is_confirmed()) {
        Some(logged) => {
            sessions.refresh_position(client_id, &view);
            sessions.set_basis(client_id, Basis::Held(logged.epoch.since));
            if !logged.is_away && !hub.clients.is_connected(client_id) {
                // The connection ended when this gateway last stopped. Session expiry counts from
                // now.
                sessions.note(client_id, ClientChange::Left);
            }
            if view.claim.is_some() {
                // The connection reads the retained messages once confirmed, so they must be
                // current.
                await_dispatcher(&hub).await;
                hub.clients.confirm(client_id);
            }
        }
        None => replace(&hub, client_id, &view).await,
    }
    sessions.claims.note_checked(client_id, round);
    drop(locked);
    sessions.end_if_expired(client_id);
}

/// Replaces the copy of a session that is missing or out of date.
pub(super) async fn replace(hub: &Hub, client_id: &Bytes, view: &View) {
    let sessions = &hub.sessions;
    let signal = match sessions.has_moved_on(client_id, false).await {
        true if view.foreign().is_some_and(|one| !one.is_away) => Signal::Elsewhere,
        true => Signal::Adopted(sessions.claimed(client_id).await.1),
        false => Signal::Outdated,
    };
    sessions.set_basis(client_id, Basis::Provisional);
    if view.logged.is_none_or(|logged| !logged.is_ours) {
        hub.wills.forget(client_id);
    }
    let was_connected = close(hub, client_id, signal).await;
    if sessions.is_in_use(client_id) {
        smol::Timer::after(RELEASE_WAIT).await;
    }
    // No other gateway knows the delayed will of a connection whose open claim has won.
    let has_won = view.claim.is_some() && view.logged.is_some_and(|it| it.is_ours);
    if let Some(will) = (sessions.prepare_handover(client_id).1).filter(|_| has_won) {
        let wait_s = will.delay_s.into();
        hub.wills.defer(client_id, will, wait_s, view.seen);
    }
    sessions.forget(client_id);
    if was_connected || sessions.knows(client_id) {
        // The last changes of the connection have to reach the log first.
        sessions.claims.set_claim(client_id, None);
        return sessions.claims.invalidate(client_id);
    }
    if let Some(logged) = view.logged.filter(|logged| logged.is_ours) {
        load_offline(hub, client_id, logged).await;
    }
}

/// Loads a session that the log assigns to this gateway while its client is not connected. A
/// session that is not persistent is ended instead.
async fn load_offline(hub: &Hub, client_id: &Bytes, logged: Logged) {
    if logged.expiry_s == 0 {
        return hub.sessions.note(client_id, ClientChange::Ended);
    }
    reload(hub, client_id, Basis::Held(logged.epoch.since)).await;
    if !logged.is_away {
        lock(&hub.sessions.claims.abandoned).push(client_id.clone());
        hub.sessions.note(client_id, ClientChange::Left);
    }
}
