//! Moves sessions between the gateways of a site when their clients move. If a gateway fails, the
//! leader takes over its sessions and publishes its wills.
//!
//! ```text
//! press-7 comes to B    A has its session ─▶ A closes the older connection, sends its will, and
//!                                            hands the session over; B claims it
//!                       A is silent       ─▶ B claims the session, as the log has it
//!                       nobody leads      ─▶ B serves the client, but holds QoS 2 back until the
//!                                            log has decided about its claim
//! A is silent for long                    ─▶ the leader takes all sessions of A, and sends wills
//! ```
//! `claim` runs on the gateway that a client connects to. `reconcile` compares the sessions in
//! memory with the log, and is the only place where a session is dropped because it has moved.
//! `missed` calls it before the dispatcher delivers what this gateway has missed.

mod absence;
mod claim;
mod missed;
mod reconcile;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base::{lock, within};
use bytes::Bytes;
use edge_site::state::{ClientChange, DeliveryChange, SessionMove, State};
use edge_site::{AppendRequest, Change};
use smol::Task;

use self::absence::Absence;
pub(crate) use self::claim::{Arrival, Claimed};
pub(crate) use self::missed::release_missed;
pub(crate) use self::reconcile::reconcile;
use crate::codec::packet::Will;
use crate::hub::Hub;
use crate::publish::{send_fenced_will, send_will};
use crate::retained::Moment;
use crate::session::clients::Signal;
use crate::session::{Basis, Fetched, View, will};
use crate::subscription::shared::filter_of;

/// How long an older connection may take to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a newly started gateway checks whether the log contains everything that it submitted
/// before the restart.
const SYNC_POLL: Duration = Duration::from_millis(10);

/// Handles the session moves that the site reports. Never returns.
pub(crate) async fn follow(hub: Arc<Hub>) {
    let mut moves = hub.site.watch_sessions();
    loop {
        handle_moves(&hub, moves.next().await);
    }
}

fn handle_moves(hub: &Arc<Hub>, moves: BTreeMap<String, SessionMove>) {
    for (client, movement) in moves {
        let client_id = Bytes::from(client);
        let was_awaited = hub.sessions.wake_handover_waiter(&client_id);
        match (movement, filter_of(&client_id)) {
            (SessionMove::Taken | SessionMove::Adopted, Some(filter)) => {
                let group = lock(&hub.sessions.groups).get(filter).cloned();
                group.into_iter().for_each(|group| group.lose());
            }
            (_, Some(_)) => {}
            (SessionMove::Given, _) if was_awaited => {}
            (SessionMove::Wanted { by, ends }, _) => {
                base::spawn(close_and_hand_over(hub.clone(), client_id, by, ends)).detach();
            }
            _ => hub.sessions.claims.invalidate(&client_id),
        }
    }
}

/// Closes a client's connection here and hands its session over to the gateway `to`. `ends` is set
/// if the client has asked for a clean start there.
async fn close_and_hand_over(hub: Arc<Hub>, client_id: Bytes, to: u64, ends: bool) {
    let (sessions, client_id) = (&hub.sessions, &client_id);
    // A newly started gateway knows which wills it has to send only once it is in sync with the
    // log.
    if within(CLOSE_TIMEOUT, await_sync(&hub)).await.is_none() {
        return sessions.claims.invalidate(client_id);
    }
    let locked = sessions.claims.lock(client_id).await;
    let view = sessions.view(client_id).await;
    let is_withdrawn = view.logged.is_some_and(|one| one.epoch.requested_by != to);
    // A client that has connected here since, or is about to, keeps its session.
    if is_withdrawn || hub.clients.is_connecting(client_id) {
        return sessions.claims.invalidate(client_id);
    }
    close(&hub, client_id, Signal::TakenOver).await;
    hand_over(&hub, client_id, &view, to, ends).await;
    sessions.claims.invalidate(client_id);
    drop(locked);
}

async fn await_sync(hub: &Hub) {
    while !hub.sessions.claims.is_in_sync() {
        smol::Timer::after(SYNC_POLL).await;
    }
}

/// Sends the will of a closed connection before its session is handed over. A delayed will stays
/// with the session, because the client may abandon its new connection.
async fn settle_will(
    hub: &Arc<Hub>,
    client_id: &Bytes,
    will: Option<Will>,
    view: &View,
    ends: bool,
) {
    let stays = hub.site.ask(State::moves_wills_and_starts).await == Ok(true);
    match will.or_else(|| hub.wills.take_loaded(client_id)) {
        Some(will) if ends || will.delay_s == 0 => return send_will(hub, will, client_id).await,
        Some(will) if stays => match hub.sessions.keep_will(client_id, will) {
            Some(will) => return send_will(hub, will, client_id).await,
            None => return,
        },
        // A gateway of 0.9 would neither send nor clear it.
        Some(will) => {
            let expiry_s = view.logged.map_or(0, |logged| logged.expiry_s);
            let wait_s = will.delay_s.min(expiry_s).into();
            hub.wills.defer(client_id, will, wait_s, view.seen);
        }
        None => {}
    }
    hub.wills.keep(client_id, None).await;
}

/// Sends the deferred wills of clients that have not come back. Runs once a second, and at a stop.
pub(crate) fn send_deferred_wills(hub: &Arc<Hub>, is_stop: bool) -> Vec<Task<()>> {
    let send = |(client_id, will, seen)| {
        let hub = hub.clone();
        base::spawn(async move {
            let is_unclaimed = hub.sessions.claimed(&client_id).await.0 <= seen;
            if is_unclaimed && !hub.clients.is_served(&client_id) {
                // Its session may be at another gateway by now.
                send_fenced_will(&hub, will, &client_id, true).await;
            } else if !hub.clients.is_connected(&client_id) {
                hub.wills.forget(&client_id);
            }
        })
    };
    hub.wills
        .take_deferred(is_stop)
        .into_iter()
        .map(send)
        .collect()
}

async fn hand_over(hub: &Arc<Hub>, client_id: &Bytes, view: &View, to: u64, ends: bool) {
    let sessions = &hub.sessions;
    let (mut position, will) = sessions.prepare_handover(client_id);
    let is_exact = view.is_confirmed() && view.basis.is_some();
    let mut changes = Vec::new();
    if !is_exact || sessions.is_in_use(client_id) {
        position = view.logged.map_or(position, |logged| logged.position);
    } else if let Some(acknowledged) = sessions.acknowledged(client_id) {
        let change = DeliveryChange::Acknowledged(acknowledged);
        changes.push(ClientChange::Delivery(change));
    }
    settle_will(hub, client_id, will, view, ends).await;
    changes.push(ClientChange::HandedOver {
        to,
        place: position,
    });
    let client = String::from_utf8_lossy(client_id);
    // Use an append request, because a change sent with `note_client` could overtake the will.
    let request = AppendRequest::changes([Change::client_in_order(&client, changes)]);
    // If it is refused, the other gateway takes the session after a while.
    within(CLOSE_TIMEOUT, hub.site.append(request)).await;
}

/// Closes the connection of a client, and waits until it has ended. False if there is none.
async fn close(hub: &Hub, client_id: &Bytes, signal: Signal) -> bool {
    let Some(ended) = hub.clients.request_close(client_id, signal) else {
        return false;
    };
    within(CLOSE_TIMEOUT, ended.given()).await;
    true
}

/// Reads a session from the log, and waits for the dispatcher to come as far as it may.
async fn fetch(hub: &Hub, client_id: &Bytes) -> Option<Fetched> {
    let fetched = hub.sessions.fetch(client_id).await?;
    await_dispatcher(hub).await;
    Some(fetched)
}

async fn await_dispatcher(hub: &Hub) {
    let committed = Moment::after(hub.site.deliverable_index());
    within(CLOSE_TIMEOUT, hub.retained.caught_up(committed)).await;
}

/// Replaces the in-memory copy of a session with the version in the log.
async fn reload(hub: &Hub, client_id: &Bytes, basis: Basis) {
    let fetched = fetch(hub, client_id).await;
    hub.sessions.forget(client_id);
    if let Some(fetched) = fetched.filter(|_| !hub.sessions.knows(client_id)) {
        hub.sessions.restore_fetched(client_id, &fetched, basis);
    }
}

/// Waits until this gateway founds a site, and then records its connected clients in the log before
/// other gateways join.
pub(crate) async fn announce(hub: Arc<Hub>) {
    let mut members = hub.site.watch_members();
    if hub.site.is_founded() {
        return;
    }
    while !hub.site.is_founded() {
        members.changed().await;
    }
    create_topics(hub.clone()).await;
    for client_id in hub.clients.ids() {
        if !hub.sessions.knows(&client_id) {
            // Record that the client is connected, with a session expiry interval of 0.
            hub.sessions.note(&client_id, ClientChange::Kept(0));
        }
    }
    let groups: Vec<_> = lock(&hub.sessions.groups).values().cloned().collect();
    // Release the shared subscriptions without a connected member, so that another gateway can
    // serve them.
    for group in groups.iter().filter(|group| group.counts().1 == 0) {
        hub.sessions.release_group(group).await;
    }
}

/// Creates the topics for retained messages and wills ahead of time, because topic creation needs a
/// leader. If this fails, each topic is created with its first message.
pub(crate) async fn create_topics(hub: Arc<Hub>) {
    let _ = hub.retained.create_topic().await;
    let _ = hub.site.ensure_topic(will::TOPIC).await;
}

/// The leader's failure detection state for the other gateways. A membership change resets it.
#[derive(Default)]
pub(crate) struct FailureDetector {
    changed_index: Option<u64>,
    gateways: HashMap<u64, Absence>,
}

/// On the leader, detects failed gateways and takes over their sessions. Runs once a second.
pub(crate) fn detect_failed_gateways(hub: &Arc<Hub>, detector: &mut FailureDetector) {
    let (members, own_id) = (hub.site.members(), hub.site.store_id());
    if !hub.sessions.has_leader() || members.list.is_empty() || !hub.site.lead().is_here {
        return *detector = FailureDetector::default();
    }
    if detector.changed_index.replace(members.changed_index) != Some(members.changed_index) {
        detector.gateways.clear();
        // 0 stands for the gateways that have left the site.
        base::spawn(take_over_from(hub.clone(), 0)).detach();
    }
    let will_after_s = hub.config.get().mqtt.will_after_s;
    for gateway in members.list.keys().copied().filter(|id| *id != own_id) {
        let silent_ms = hub.site.silent_for(gateway).as_millis() as u64;
        let absence = detector.gateways.entry(gateway).or_default();
        if absence.handle_check(hub.monitor.now_ms(), silent_ms, will_after_s) {
            base::spawn(take_over_from(hub.clone(), gateway)).detach();
        }
    }
}

fn is_silent(hub: &Hub, gateway: u64) -> bool {
    hub.site.silent_for(gateway) >= Duration::from_secs(hub.config.get().mqtt.will_after_s)
}

/// Takes over the sessions of a failed gateway and sends the wills of its clients, except for
/// clients that have reconnected elsewhere. If `gone` is 0, takes the sessions of all gateways that
/// have left the site.
async fn take_over_from(hub: Arc<Hub>, gone: u64) {
    // Wait for a round trip through the log, since this gateway may no longer be the leader. The
    // other gateway may come back in the meantime.
    let _ = hub.site.round_trip().await;
    if gone != 0 && !is_silent(&hub, gone) {
        return;
    }
    let adopted = hub.sessions.adopt_from(gone).await;
    reconcile::check_now(&hub, &adopted).await;
    if gone != 0 {
        let mut lost = lock(&hub.presence.lost);
        lost.retain(|gateway| *gateway != gone);
        lost.push(gone);
    }
    let failed = (gone != 0).then_some(gone);
    let wills = hub.wills.load(0, failed, &adopted).await;
    if !adopted.is_empty() || wills > 0 {
        let (gateway, sessions) = (edge_site::node_id(gone), adopted.len());
        log::warn!(
            "gateway {gateway} is gone, so this gateway has taken over {sessions} sessions and \
             {wills} wills of its clients"
        );
    }
}
