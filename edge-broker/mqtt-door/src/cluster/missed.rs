//! Decides who gets the frames that this gateway has missed, before the dispatcher delivers them.
//!
//! ```text
//! a start or a separation ─▶ the dispatcher stops ─▶ the gateway copies what it has missed
//!   ─▶ outdated copies of sessions are dropped ─▶ new subscriptions and groups get their starts
//!   ─▶ the dispatcher goes on
//! ```
//! Until then the gateway serves its clients from the spool, as while nobody leads. For them, the
//! separation ends in one step.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use edge_site::RoundTrip;
use edge_site::state::State;
use smol::future::poll_once;

use super::handle_moves;
use super::reconcile::{CHECKED_AT_ONCE, replace};
use crate::hub::Hub;

/// Releases missed frames whenever the gateway has caught up, until the site stops.
pub(crate) async fn release_missed(hub: Arc<Hub>) {
    loop {
        hub.site.missed_changed(None).await;
        let Ok(trip) = hub.site.catch_up().await else {
            return;
        };
        if let Some(after) = hub.site.missed_after() {
            release(&hub, after, &trip).await;
        }
    }
}

/// Lets the dispatcher deliver the frames after `after`, up to the end of a round trip.
async fn release(hub: &Arc<Hub>, after: u64, trip: &RoundTrip) {
    match trip.is_complete {
        true => (hub.retained).note_round_trip(trip.site_ms, hub.monitor.now_ms()),
        false => hub.retained.note_site_time(trip.site_ms),
    }
    // The task that follows the moves may not have seen the last ones yet.
    if let Some(moves) = poll_once(hub.site.watch_sessions().next()).await {
        handle_moves(hub, moves);
    }
    drop_outdated_copies(hub, trip.is_complete).await;

    let mut moments = hub.subscriptions.unsettled();
    moments.extend(hub.sessions.unsettled_groups());
    moments.sort_unstable();
    let frames = hub.site.frames_at(trip, after, &moments).await;
    let missed_by = |moment: Instant| {
        let frame = frames[moments.binary_search(&moment).ok()?];
        (frame > after).then_some(frame)
    };
    hub.sessions.settle_groups(missed_by).await;
    let mut starts = hub.subscriptions.settle(missed_by);
    hub.site.note_caught_up(trip);
    starts.retain(|(client, ..)| hub.sessions.knows(&client.clone().into()));
    if hub.site.ask(State::moves_wills_and_starts).await == Ok(true) {
        hub.subscriptions.note_starts_stored(&starts);
        hub.site.store_starts(trip, starts).await;
    }
}

/// `has_claims` means that the log has decided on the claims that this gateway has submitted.
async fn drop_outdated_copies(hub: &Arc<Hub>, has_claims: bool) {
    let clients = hub.sessions.doubtful_clients();
    for chunk in clients.chunks(CHECKED_AT_ONCE) {
        let spawn =
            |client: &Bytes| base::spawn(drop_if_outdated(hub.clone(), client.clone(), has_claims));
        for task in chunk.iter().map(spawn).collect::<Vec<_>>() {
            task.await;
        }
    }
}

async fn drop_if_outdated(hub: Arc<Hub>, client_id: Bytes, has_claims: bool) {
    let _locked = hub.sessions.claims.lock(&client_id).await;
    let view = hub.sessions.view(&client_id).await;
    let is_outdated = match has_claims {
        true => !view.is_confirmed(),
        false => view.is_superseded(),
    };
    if view.basis.is_some() && is_outdated {
        replace(&hub, &client_id, &view).await;
    }
}
