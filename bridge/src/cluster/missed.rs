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
use smol::future::poll_once;

use super::reconcile::{CHECKED_AT_ONCE, replace};
use super::{await_dispatcher, handle_moves};
use crate::hub::Hub;

/// Waits until the gateway has caught up, and lets the dispatcher deliver the frames after `after`.
pub(super) async fn catch_up(hub: &Arc<Hub>, after: u64) {
    let Ok(trip) = hub.site.catch_up().await else {
        // The site stops.
        return std::future::pending().await;
    };
    hub.retained.note_site_time(trip.site_ms, true);
    // The task that follows the moves may not have seen the last ones yet.
    if let Some(moves) = poll_once(hub.site.watch_sessions().next()).await {
        handle_moves(hub, moves);
    }
    hub.sessions.find_newest_repeats(trip.committed).await;
    drop_outdated_copies(hub).await;

    let mut moments = hub.subscriptions.unsettled();
    moments.extend(hub.sessions.unsettled_groups());
    moments.sort_unstable();
    let frames = hub.site.frames_at(&trip, after, &moments).await;
    let missed_by = |moment: Instant| {
        let frame = frames[moments.binary_search(&moment).ok()?];
        (frame > after).then_some(frame)
    };
    hub.sessions.settle_groups(missed_by).await;
    hub.subscriptions.settle(missed_by);
    hub.site.note_caught_up(&trip);
    // A connection that the next check closes first gets what was published for it meanwhile.
    await_dispatcher(hub).await;
}

async fn drop_outdated_copies(hub: &Arc<Hub>) {
    let clients = hub.sessions.doubtful_clients();
    for chunk in clients.chunks(CHECKED_AT_ONCE) {
        let spawn = |client: &Bytes| door::spawn(drop_if_outdated(hub.clone(), client.clone()));
        for task in chunk.iter().map(spawn).collect::<Vec<_>>() {
            task.await;
        }
    }
}

async fn drop_if_outdated(hub: Arc<Hub>, client_id: Bytes) {
    let _locked = hub.sessions.claims.lock(&client_id).await;
    let view = hub.sessions.view(&client_id).await;
    if view.basis.is_some() && !view.is_confirmed() {
        replace(&hub, &client_id, &view).await;
    }
}
