//! Publishes the birth of a connected client again, after the will of its earlier connection.
//!
//! ```text
//! status/flows   online ─▶ offline since 07:12 ─▶ online
//! ```
//! `session::will` decides when. The birth counts as a message of its client, and has the same
//! fence as that client's will. So the leader never stores the birth and then keeps the will out.

use std::sync::Arc;

use bytes::Bytes;
use door::rights::{Action, Resource};

use super::{Audience, publish};
use crate::hub::Hub;
use crate::message::string;

/// Repeats the births that are requested. Never returns.
pub(crate) async fn repeat_births(hub: Arc<Hub>) {
    loop {
        for topic in hub.wills.judge.requested_births().await {
            base::spawn(repeat(hub.clone(), topic)).detach();
        }
    }
}

async fn repeat(hub: Arc<Hub>, topic: Bytes) {
    // All waiting comes first. From the decision to the append, this task then keeps the thread of
    // the connections, so the birth cannot follow its client's next message or its will.
    hub.retained.caught_up(hub.retained.now()).await;
    drop(hub.sequencer.reserve_order(&topic).await);
    let Some((birth, owner)) = hub.wills.judge.take_owed(&topic) else {
        return;
    };
    let (id, topic) = (string(&birth.client_id), Resource::Topic(&topic));
    let accounts = &hub.accounts;
    if accounts.allows(owner.as_ref(), &id, Action::Write, topic) {
        let unless_away = hub.sessions.claims.claim_of(&birth.client_id).is_some();
        let audience = Audience::OfBirth { unless_away };
        publish(&hub, birth.publish, &birth.client_id, audience).await;
    }
}
