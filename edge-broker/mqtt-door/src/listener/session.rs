//! Opens the session of an admitted client. In a site, the session is first claimed in the log.

use std::time::Duration;

use bytes::Bytes;
use door::accounts::QuotaLease;
use smol::future::poll_once;

use super::{Admitted, CONNECT_BYTES_MAX, PendingConnection};
use crate::cluster::{Arrival, Claimed};
use crate::codec::packet::{Limit, Reason, Violation};
use crate::connection::{Transport, footprint, read_some};
use crate::hub::Hub;
use crate::protocol::{Limits, RIGHTS};
use crate::session::clients::{NoSlot, Registered};
use crate::session::{ClientLock, Found, SessionRequest};

/// The maximum number of claim attempts. A claim fails only if this gateway lagged behind the log,
/// and it has caught up by the next attempt.
const CLAIM_ATTEMPTS_MAX: usize = 4;

/// How many connections of one user may still wait for its quota after their clients have hung up.
const HUNG_UP_MAX: u64 = 64;
const HUNG_UP_POLL: Duration = Duration::from_millis(50);
/// How long a new connection waits for the hung-up connections to drain.
const PREDECESSORS_WAIT: Duration = Duration::from_secs(4);

/// A client with its slot and its session.
pub(super) struct Accepted<'h> {
    pub(super) registered: Registered,
    pub(super) found: Found,
    pub(super) quota: QuotaLease,
    /// Whether the client's will was stored with its claim.
    pub(super) has_will: bool,
    /// Held until the client is served.
    pub(super) locked: Option<ClientLock<'h>>,
}

fn busy(what: &'static str) -> NoSlot {
    NoSlot::Full(Violation::new(Reason::SERVER_BUSY, what))
}

fn still_in_use() -> NoSlot {
    busy("an earlier connection of the same client is not done yet")
}

/// Counts the connection towards the quota of its user.
pub(super) async fn lease_quota(hub: &Hub, admitted: &Admitted) -> Result<QuotaLease, Violation> {
    let (client_id, user) = (&admitted.client_id, admitted.access.user());
    let replaces = hub.clients.is_connected_as(client_id, user);
    let leased = hub.accounts.lease_quota(user, replaces);
    let quota = leased.map_err(|too_many| {
        let count_max = too_many.0 as usize;
        let limit = Limit::passed("its quota", count_max + 1, count_max);
        Violation::quota("its user has too many connections").by(limit)
    })?;
    if quota.limits_publishing() && !await_predecessors(hub, client_id, &quota).await {
        let what = "messages of earlier connections still wait for the quota of its user";
        return Err(Violation::quota(what).by(Limit::of(RIGHTS)));
    }
    Ok(quota)
}

/// Waits for throttled connections whose clients have hung up. Otherwise a takeover would lose
/// their messages, or they would pile up until other users find no slot. Returns false on timeout.
async fn await_predecessors(hub: &Hub, client_id: &Bytes, quota: &QuotaLease) -> bool {
    let are_gone = async {
        hub.clients.await_drained(client_id).await;
        while quota.hung_up() >= HUNG_UP_MAX {
            smol::Timer::after(HUNG_UP_POLL).await;
        }
    };
    base::within(PREDECESSORS_WAIT, are_gone).await.is_some()
}

impl<S: Transport> PendingConnection<S> {
    /// Registers the client and opens its session. `is_taken` means that the stored session belongs
    /// to another user.
    pub(super) async fn open_session<'h>(
        &mut self,
        hub: &'h Hub,
        admitted: &Admitted,
        is_taken: bool,
    ) -> Result<Accepted<'h>, NoSlot> {
        let (connect, client_id) = (&admitted.connect, &admitted.client_id);
        let quota = lease_quota(hub, admitted).await.map_err(NoSlot::Full)?;
        let footprint = footprint(&admitted.access, &self.layers);
        let registered = hub
            .clients
            .register(client_id, self.peer.address, footprint);
        let registered = registered.await?;
        let expiry_s = Limits::of(&hub.config.get().mqtt).expiry_s(connect);
        let (locked, claimed) = self.claim(hub, admitted, expiry_s).await?.unzip();
        let request = SessionRequest {
            is_clean: connect.clean,
            expiry_s,
            is_taken,
            is_claimed: claimed.is_some(),
        };
        let found = hub.sessions.open(client_id, request).await;
        let mut found = found.ok_or_else(still_in_use)?;
        claimed.inspect(|claimed| claimed.apply(hub, &mut found.opened.session));
        Ok(Accepted {
            registered,
            found,
            quota,
            has_will: claimed.is_some_and(|claimed| claimed.has_will),
            locked,
        })
    }

    /// Claims the session, unless no other gateway can know anything of the client.
    async fn claim<'h>(
        &mut self,
        hub: &'h Hub,
        admitted: &Admitted,
        expiry_s: u32,
    ) -> Result<Option<(ClientLock<'h>, Claimed)>, NoSlot> {
        let (connect, client_id) = (&admitted.connect, &admitted.client_id);
        // A retained will needs a claim under any id. Only that shows whether another gateway has
        // overwritten the client's status while this one was cut off.
        let has_status = connect.will.as_ref().is_some_and(|it| it.publish.retain);
        let is_unknown = connect.client_id.is_empty() && expiry_s == 0 && !has_status;
        if !hub.site.is_founded() || is_unknown {
            return Ok(None);
        }
        let locked = hub.sessions.claims.lock(client_id).await;
        if hub.sessions.is_in_use(client_id) {
            return Err(still_in_use());
        }
        let arrival = Arrival {
            hub,
            client_id,
            is_clean: connect.clean,
            expiry_s,
            will: connect.will.as_ref(),
        };
        let claimed = self.try_claims(&arrival).await;
        // The session may have been handed over for nothing.
        let claimed = claimed.inspect_err(|_| hub.sessions.claims.invalidate(client_id))?;
        Ok(Some((locked, claimed)))
    }

    async fn try_claims(&mut self, arrival: &Arrival<'_>) -> Result<Claimed, NoSlot> {
        for attempt in 0..CLAIM_ATTEMPTS_MAX {
            let view = arrival.request().await;
            // A client that has hung up may be at another gateway by now. If it sent messages
            // without waiting for the CONNACK, it is still served, unless another claim came first.
            if self.has_closed().await && (attempt > 0 || self.received.is_empty()) {
                return Err(NoSlot::Superseded);
            }
            if let Some(view) = view
                && let Some(claimed) = arrival.claim(&view).await
            {
                return Ok(claimed);
            }
        }
        Err(busy("connections at other gateways use the same client id"))
    }

    /// Whether the client has closed its connection. Reads only what has arrived already.
    async fn has_closed(&mut self) -> bool {
        while self.received.len() < CONNECT_BYTES_MAX {
            match poll_once(read_some(&mut self.stream, &mut self.received)).await {
                Some(Ok(1..)) => {}
                Some(_) => return true,
                None => break,
            }
        }
        false
    }
}
