//! Claims a session in the log when its client connects to this gateway.
//!
//! ```text
//! CONNECT ─▶ the owner hands over, if it is up ─▶ claim ─▶ committed ─▶ CONNACK
//!                      ▲                            ├────▶ no answer ─▶ CONNACK, QoS 2 held back
//!                      └── another one was faster ◀─┘
//! ```
//! The handover ensures that the old connection's last messages precede the new connection's first
//! ones, as they would on a single gateway.
//!
//! A claim succeeds only if its gateway has seen the previous claim. This lets the leader discard
//! the QoS 2 records and wills of older connections.

use std::time::Duration;

use base::within;
use bytes::Bytes;
use edge_site::state::{ClientChange, SessionStart};
use edge_site::{AppendRequest, Change, Refused};
use smol::future::or;

use super::{await_dispatcher, fetch, reload};
use crate::codec::packet::Will;
use crate::hub::Hub;
use crate::protocol::Session;
use crate::session::{Basis, Logged, OpenClaim, View};

/// How long a client waits for another gateway to hand over its session. That gateway may first
/// have to close the old connection and send its will.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client waits for its claim to be committed or spooled.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// The log and the other gateways are checked this often while a client waits.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A connecting client. The caller holds the claim lock for its client id.
pub(crate) struct Arrival<'a> {
    pub(crate) hub: &'a Hub,
    pub(crate) client_id: &'a Bytes,
    pub(crate) is_clean: bool,
    pub(crate) expiry_s: u32,
    pub(crate) will: Option<&'a Will>,
}

/// The outcome of a claim that lets the client proceed.
#[derive(Clone, Copy)]
pub(crate) struct Claimed {
    /// The claim is committed.
    is_confirmed: bool,
    /// The log state that the session will be based on once it is opened.
    basis: Basis,
    /// The will is stored with the claim.
    pub(crate) has_will: bool,
    /// The client is known to have been away from this frame on.
    left_in: Option<u64>,
}

impl Claimed {
    /// Applies the outcome to the session that the client gets.
    pub(crate) fn apply(&self, hub: &Hub, session: &mut Session) {
        hub.sessions.set_basis(&session.client_id, self.basis);
        session.handle_claimed(self.is_confirmed);
        (session.outbox).expect_offers_until(hub.site.committed_index());
        if let Some(frame) = self.left_in {
            session.outbox.expect_no_repeats_after(frame);
        }
    }
}

impl Arrival<'_> {
    /// Requests the session from the gateway that owns it, if that gateway is alive. Returns the
    /// view to base the claim on, or `None` if another connection has claimed the session
    /// meanwhile.
    pub(crate) async fn request(&self) -> Option<View> {
        let (hub, sessions) = (self.hub, &self.hub.sessions);
        let mut view = sessions.view(self.client_id).await;
        if !hub.sessions.has_leader() && self.needs_log(&view) {
            sessions.await_leader().await;
            view = sessions.view(self.client_id).await;
        }
        let Some(logged) = view.foreign() else {
            return Some(view);
        };
        let is_alive = logged.gateway != 0 && hub.sessions.is_gateway_alive(logged.gateway);
        if is_alive && hub.sessions.has_leader() {
            self.ask_owner(&view, logged).await;
            view = sessions.view(self.client_id).await;
            view.was_asked_for = true;
            if let Some(current) = &mut view.logged
                && current.epoch.claimed == logged.epoch.claimed
            {
                current.left_in = current.left_in.or(logged.left_in);
            }
        }
        let is_overtaken = |current: Logged| current.epoch.claimed != logged.epoch.claimed;
        (!view.foreign().is_some_and(is_overtaken)).then_some(view)
    }

    /// Whether an unconfirmed claim would force the client to reconnect later.
    fn needs_log(&self, view: &View) -> bool {
        let is_persistent = !self.is_clean || self.expiry_s > 0;
        let is_here = view.basis.is_some() && view.is_copy_usable();
        !self.hub.sessions.claims.is_in_sync() || is_persistent && !is_here
    }

    /// Asks the owner to hand over the session. Stops waiting early if the owner or the leader is
    /// lost, or if the session changes hands.
    async fn ask_owner(&self, view: &View, logged: Logged) {
        let (hub, client_id) = (self.hub, self.client_id);
        let (seen, ends) = (view.seen, self.is_clean);
        let request = ClientChange::Requested { seen, ends };
        let handed_over = async { drop(hub.sessions.request_handover(client_id, request).await) };
        let abandoned = async {
            let is_same = |now: Logged| now.epoch.claimed == logged.epoch.claimed;
            while hub.sessions.is_gateway_alive(logged.gateway) && hub.sessions.has_leader() {
                smol::Timer::after(POLL_INTERVAL).await;
                let view = hub.sessions.view(client_id).await;
                if !view.foreign().is_some_and(is_same) {
                    break;
                }
            }
        };
        within(HANDOVER_TIMEOUT, or(handed_over, abandoned)).await;
        hub.sessions.wake_handover_waiter(client_id);
    }

    /// Claims the session, and prepares the in-memory copy that the client will resume or replace.
    /// Returns `None` if the leader rejected the claim because `view` was out of date.
    pub(crate) async fn claim(&self, view: &View) -> Option<Claimed> {
        let (hub, client_id, start) = (self.hub, self.client_id, view.start(self.is_clean));
        if !view.is_copy_usable() {
            hub.sessions.forget(client_id);
        }
        // Load a session that a clean start will replace, so that its queued messages are counted.
        let is_replaced = start == SessionStart::Clean && !hub.sessions.knows(client_id);
        let replaced = match view.logged.filter(|one| is_replaced && one.expiry_s > 0) {
            Some(_) => fetch(hub, client_id).await,
            None => None,
        };
        let (request, has_will) = self.append_request(view, start);
        let began_ms = hub.monitor.now_ms();
        let claim = self.propose(request, view.seen).await.ok()?;
        hub.sessions.claims.set_claim(client_id, claim);
        hub.wills.cancel_deferred(client_id);
        let basis = match claim {
            None => self.confirmed_basis(start, began_ms).await,
            Some(_) => self.unconfirmed_basis(start).await,
        };
        if let Some(replaced) = replaced {
            hub.sessions.restore_fetched(client_id, &replaced, basis);
        }
        if claim.is_some() && start == SessionStart::Resume {
            hub.sessions.note_resending(client_id, view.seen);
        }
        let left_in = view.logged.and_then(|one| one.left_in);
        Some(Claimed {
            left_in: left_in.filter(|_| claim.is_none()),
            is_confirmed: claim.is_none(),
            basis,
            has_will: has_will && claim != Some(OpenClaim::Refused),
        })
    }

    /// Builds the request for the claim, and returns whether it includes the will. Storing both
    /// together means that a leader that knows of the connection can always send its will.
    fn append_request(&self, view: &View, start: SessionStart) -> (AppendRequest, bool) {
        let claim = ClientChange::Claimed {
            seen: view.seen,
            expiry_s: self.expiry_s,
            start,
        };
        let client = String::from_utf8_lossy(self.client_id);
        let mut request = AppendRequest::changes([Change::client_in_order(&client, vec![claim])]);
        let wills = &self.hub.wills;
        if view.foreign().is_some() || view.was_asked_for {
            wills.expect(self.client_id);
        }
        let has_will =
            (self.will).is_some_and(|will| wills.add(&mut request, self.client_id, will));
        (request, has_will)
    }

    /// Submits the claim. Returns `None` if it is committed, an `OpenClaim` if it is not, and an
    /// error if the leader has fenced it.
    async fn propose(
        &self,
        mut request: AppendRequest,
        seen: u64,
    ) -> Result<Option<OpenClaim>, Refused> {
        let (hub, in_log) = (self.hub, self.hub.sessions.has_leader());
        request.in_log = in_log;
        let stored = async { hub.site.append(request).await?.await };
        let outcome = match in_log {
            true => within(CLAIM_TIMEOUT, hub.sessions.unless_leader_lost(stored))
                .await
                .flatten(),
            false => within(CLAIM_TIMEOUT, stored).await,
        };
        match outcome {
            Some(Ok(_)) if in_log => Ok(None),
            Some(Ok(_)) | None => Ok(Some(OpenClaim::Proposed(seen))),
            Some(Err(Refused::Fenced)) => Err(Refused::Fenced),
            Some(Err(_)) => Ok(Some(OpenClaim::Refused)),
        }
    }

    async fn confirmed_basis(&self, start: SessionStart, began_ms: u64) -> Basis {
        let view = self.hub.sessions.view(self.client_id).await;
        let basis = Basis::Held(view.logged.map_or(0, |logged| logged.epoch.since));
        self.hub.sessions.refresh_position(self.client_id, &view);
        // A retained message of the client has to count as later than its last will.
        self.hub.retained.note_round_trip(view.site_ms, began_ms);
        await_dispatcher(self.hub).await;
        let is_exact = view.basis.is_some() && view.is_confirmed();
        if start == SessionStart::Resume && !is_exact {
            reload(self.hub, self.client_id, basis).await;
        }
        basis
    }

    async fn unconfirmed_basis(&self, start: SessionStart) -> Basis {
        let sessions = &self.hub.sessions;
        if start == SessionStart::Resume && !sessions.knows(self.client_id) {
            reload(self.hub, self.client_id, Basis::Provisional).await;
        }
        let copy = sessions.view(self.client_id).await.basis;
        match start {
            SessionStart::Resume => copy.unwrap_or(Basis::Provisional),
            // The spool may hold a session from before the restart.
            SessionStart::New if !sessions.claims.is_in_sync() => Basis::Provisional,
            _ => Basis::Pending,
        }
    }
}
