//! Clients that roam between the gateways of a site: their sessions follow them. If a gateway is
//! gone, the one that leads takes care of its clients.
//!
//! ```text
//! press-7 comes to B    A has its session ─▶ A closes the older connection, sends its will, and
//!                                            hands the session over
//!                       A is silent       ─▶ B takes the session, as the log has it
//!                       nobody leads      ─▶ both go on, until the log decides
//! A is silent for long                    ─▶ the leader takes all sessions of A, and sends wills
//! ```
//! B answers the client when that is done. So the last messages of the older connection come before
//! the first ones of the newer, as with two connections at one gateway.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use door::within;
use edge_site::state::{ClientChange, SessionMove};
use smol::future::or;

use crate::clients::Signal;
use crate::groups::filter_of;
use crate::hub::Hub;
use crate::lock::lock;
use crate::message::name;
use crate::publish::send_will;
use crate::wills;

/// A gateway that gave no sign of life for so long is not asked for sessions.
const SILENT_MAX: Duration = Duration::from_secs(1);
/// How long a client waits for its session from another gateway: the older connection may have to
/// finish, and its will comes first.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
/// A gateway that is asked may die meanwhile; it is looked after this often.
const LOOK: Duration = Duration::from_millis(100);
/// How long it waits for the log, which may have nobody who leads.
const TAKE_MAX: Duration = Duration::from_secs(1);
/// The log knows where a client is within this time.
const NOTED_WITHIN: Duration = Duration::from_secs(2);
/// How long an older connection may take to end.
const END_MAX: Duration = Duration::from_secs(5);

/// A client is here: its session comes, wherever it was, and an older connection of it closes.
pub(crate) async fn welcome(hub: &Hub, client_id: &Bytes, clean: bool) {
    let sessions = &hub.sessions;
    if !sessions.are_shared() {
        return;
    }
    let found = sessions.whereabouts(client_id).await;
    let Some(found) = found.filter(|found| found.gateway != hub.site.store_id()) else {
        return;
    };
    let client = String::from_utf8_lossy(client_id).into_owned();
    if hub.site.lead().gateway.is_none() {
        // The log decides later; what this gateway has itself is newer than the log.
        return sessions.bring(vec![client]).await;
    }
    sessions.forget(client_id);
    let is_there = found.gateway != 0 && hub.site.silent_for(found.gateway) < SILENT_MAX;
    let asked = async { is_there && sessions.ask_for(client_id, clean).await };
    let given = within(HAND_OVER_MAX, or(asked, falls_silent(hub, found.gateway)));
    let is_given = given.await == Some(true);
    sessions.tell_awaited(client_id);
    if !is_given {
        let here = ClientChange::Kept(found.expiry_s);
        let taken = sessions.say(vec![(client.clone(), vec![here])]);
        let leader = hub.site.lead().gateway.unwrap_or(0);
        let taken = or(async { taken.await.is_ok() }, falls_silent(hub, leader));
        if within(TAKE_MAX, taken).await != Some(true) {
            log::debug!("the log does not know yet that client {client:?} is here");
        }
        hub.wills.expect(client_id);
    }
    sessions.bring(vec![client]).await;
}

/// Says no once a gateway gives no sign of life, or nobody leads: nothing comes from there.
async fn falls_silent(hub: &Hub, gateway: u64) -> bool {
    let lives = || gateway == hub.site.store_id() || hub.site.silent_for(gateway) < SILENT_MAX;
    while lives() && hub.site.lead().gateway.is_some() {
        smol::Timer::after(LOOK).await;
    }
    false
}

/// Acts on sessions that move, for good.
pub(crate) async fn follow(hub: Arc<Hub>) {
    let mut moves = hub.site.watch_sessions();
    loop {
        for (client, what) in moves.next().await {
            let (hub, client_id) = (hub.clone(), Bytes::from(client));
            // Whatever it is: who waits for the session looks at the log again.
            hub.sessions.tell_awaited(&client_id);
            smol::spawn(async move {
                match what {
                    SessionMove::Given => {}
                    SessionMove::Wanted { by, ends } => give(&hub, &client_id, by, ends).await,
                    SessionMove::Taken => lose(&hub, &client_id, false).await,
                    SessionMove::Adopted => lose(&hub, &client_id, true).await,
                }
            })
            .detach();
        }
    }
}

/// The client is at another gateway: its connection here ends, its session goes there.
async fn give(hub: &Arc<Hub>, client_id: &Bytes, to: u64, ends: bool) {
    if let Some(ended) = hub.clients.hand_on(client_id, Signal::TakenOver) {
        within(END_MAX, ended.given()).await;
    }
    // If the connection does not end, the other gateway takes the session after a while.
    let Some((place, will)) = hub.sessions.give_up(client_id) else {
        return;
    };
    match will.filter(|_| ends) {
        Some(will) => send_will(hub, will, client_id).await,
        None => hub.wills.keep(client_id, None).await,
    }
    let client = String::from_utf8_lossy(client_id).into_owned();
    let handed_over = ClientChange::HandedOver { to, place };
    let said = hub.sessions.say(vec![(client, vec![handed_over])]).await;
    if let Err(error) = said {
        log::debug!(
            "client {} goes on without its place: {error}",
            name(client_id)
        );
    }
}

/// Another gateway has the session.
async fn lose(hub: &Arc<Hub>, client_id: &Bytes, was_silent: bool) {
    if let Some(filter) = filter_of(client_id) {
        let group = lock(&hub.sessions.groups).get(filter).cloned();
        return group.into_iter().for_each(|group| group.lose());
    }
    let older = hub.clients.number_of(client_id);
    if was_silent {
        // A client that went on elsewhere is not to be thrown out there.
        smol::Timer::after(NOTED_WITHIN).await;
    }
    // A newer connection here may have said so already: then the log has that by now.
    let _ = hub.sessions.say(Vec::new()).await;
    let found = hub.sessions.whereabouts(client_id).await;
    let has = found.as_ref().map(|found| found.gateway);
    // A connection that came meanwhile asks for the session itself.
    if has == Some(hub.site.store_id()) || hub.clients.number_of(client_id) > older {
        return;
    }
    let is_nowhere = found.is_none_or(|found| found.is_away);
    if was_silent && is_nowhere && hub.clients.is_connected(client_id) {
        return hub.sessions.reclaim(client_id).await;
    }
    hub.wills.forget(client_id);
    if let Some(ended) = hub.clients.hand_on(client_id, Signal::Elsewhere) {
        within(END_MAX, ended.given()).await;
    }
    hub.sessions.forget(client_id);
}

/// The site is founded while clients are connected: the log learns of them, before other gateways
/// join.
pub(crate) async fn announce(hub: Arc<Hub>) {
    let mut members = hub.site.watch_members();
    if hub.sessions.are_shared() {
        return;
    }
    while !hub.sessions.are_shared() {
        members.changed().await;
    }
    // No topic can be made while nobody leads. After an error its first message makes it.
    let _ = hub.retained.create_topic().await;
    let _ = hub.site.ensure_topic(wills::TOPIC).await;
    for client_id in hub.clients.ids() {
        if !hub.sessions.knows(&client_id) {
            let client = String::from_utf8_lossy(&client_id);
            hub.site.note_client(&client, ClientChange::Kept(0));
        }
    }
    let groups: Vec<_> = lock(&hub.sessions.groups).values().cloned().collect();
    for group in groups.iter().filter(|group| group.counts().1 == 0) {
        hub.sessions.give_back(group).await;
    }
}

/// Gateways whose clients are taken care of here, each with the change of members since which.
pub(crate) type Absent = BTreeSet<(u64, u64)>;

/// Once a second: finds gateways that are gone, if this one leads.
pub(crate) fn look_for_absent(hub: &Arc<Hub>, known: &mut Absent) {
    let (members, own) = (hub.site.members(), hub.site.store_id());
    if members.list.is_empty() || !hub.site.lead().is_here {
        return known.clear();
    }
    let patience = Duration::from_secs(hub.config.mqtt.will_after_s);
    let others = members.list.keys().copied().filter(|id| *id != own);
    let silent = others.filter(|id| hub.site.silent_for(*id) >= patience);
    // 0: sessions of gateways that left the site.
    let absent = silent.chain([0]).map(|id| (id, members.changed_index));
    let absent: Absent = absent.collect();
    for (gone, _) in absent.difference(known) {
        smol::spawn(take_care(hub.clone(), *gone)).detach();
    }
    *known = absent;
}

/// Takes the sessions of a gateway that is gone, and sends the wills of its clients, but for those
/// that came back elsewhere.
async fn take_care(hub: Arc<Hub>, gone: u64) {
    let adopted = hub.sessions.adopt_from(gone).await;
    let wills = match gone {
        0 => Vec::new(),
        _ => hub.wills.of_gateway(gone).await,
    };
    if !adopted.is_empty() || !wills.is_empty() {
        let gateway = edge_site::node_id(gone);
        log::warn!(
            "gateway {gateway} is gone: this one has {} sessions of its clients now, and {} wills",
            adopted.len(),
            wills.len()
        );
    }
    for (client_id, will) in wills {
        if is_elsewhere(&hub, &client_id).await || hub.clients.is_connected(&client_id) {
            continue;
        }
        hub.wills.expect(&client_id);
        if let Some(will) = hub.sessions.keep_will(&client_id, will) {
            send_will(&hub, will, &client_id).await;
        }
    }
}

/// Whether a client went on at another gateway.
pub(crate) async fn is_elsewhere(hub: &Hub, client_id: &Bytes) -> bool {
    let found = hub.sessions.whereabouts(client_id).await;
    found.is_some_and(|found| ![0, hub.site.store_id()].contains(&found.gateway))
}
