//! From an admitted CONNECT to its session, which in a site has to be claimed in the log.

use smol::future::poll_once;

use super::{Admitted, CONNECT_BYTES_MAX, Guest};
use crate::cluster::{Arrival, Claimed};
use crate::codec::packet::{Reason, Violation};
use crate::connection::{Transport, footprint, read_some};
use crate::hub::Hub;
use crate::protocol::Limits;
use crate::session::clients::{NoPlace, Registered};
use crate::session::{Asked, ClientLock, Found};

/// A claim fails only if the log knew more than this gateway, which has caught up by then.
const CLAIMS_MAX: usize = 4;

/// A client with its place and its session.
pub(super) struct Placed<'h> {
    pub(super) registered: Registered,
    pub(super) found: Found,
    /// Its will was stored with its claim.
    pub(super) has_will: bool,
    /// Held until the client is served.
    pub(super) locked: Option<ClientLock<'h>>,
}

fn busy(what: &'static str) -> NoPlace {
    NoPlace::Full(Violation::new(Reason::SERVER_BUSY, what))
}

fn still_in_use() -> NoPlace {
    busy("an earlier connection of the same client is not done yet")
}

impl<S: Transport> Guest<S> {
    /// `is_taken`: a session that waits is that of another user.
    pub(super) async fn open_session<'h>(
        &mut self,
        hub: &'h Hub,
        admitted: &Admitted,
        is_taken: bool,
    ) -> Result<Placed<'h>, NoPlace> {
        let (connect, client_id) = (&admitted.connect, &admitted.client_id);
        let footprint = footprint(&admitted.access, &self.layers);
        let registered = hub
            .clients
            .register(client_id, self.peer.address, footprint);
        let registered = registered.await?;
        let expiry_s = Limits::of(&hub.config.get().mqtt).expiry_s(connect);
        let (locked, claimed) = self.claim(hub, admitted, expiry_s).await?.unzip();
        let asked = Asked {
            is_clean: connect.clean,
            expiry_s,
            is_taken,
            is_claimed: claimed.is_some(),
        };
        let found = hub.sessions.open(client_id, asked).await;
        let mut found = found.ok_or_else(still_in_use)?;
        claimed.inspect(|claimed| claimed.apply(hub, &mut found.opened.session));
        Ok(Placed {
            registered,
            found,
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
    ) -> Result<Option<(ClientLock<'h>, Claimed)>, NoPlace> {
        let (connect, client_id) = (&admitted.connect, &admitted.client_id);
        if !hub.sessions.are_shared() || connect.client_id.is_empty() && expiry_s == 0 {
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

    async fn try_claims(&mut self, arrival: &Arrival<'_>) -> Result<Claimed, NoPlace> {
        for attempt in 0..CLAIMS_MAX {
            let view = arrival.request().await;
            // A client that gave up may be at another gateway by now. One that has sent its
            // messages without waiting for the CONNACK is served, if nobody else was faster.
            if self.has_closed().await && (attempt > 0 || self.received.is_empty()) {
                return Err(NoPlace::GaveWay);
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
