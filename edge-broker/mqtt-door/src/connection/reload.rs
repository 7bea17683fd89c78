//! Applies a configuration reload to a connection. The connection adopts the new limits and rights,
//! or closes if its listener was removed.

use std::sync::Arc;
use std::time::Duration;

use base::within;
use door::accounts::{Access, QuotaLease};
use door::rights::Realm;
use door::{Anonymous, Listener};

use super::{Connection, Transport};
use crate::codec::packet::{Limit, Reason};
use crate::delivery::shared;
use crate::presence::Door;
use crate::protocol::{Close, Limits, RIGHTS};

/// A publisher waits at most this long for the messages that took the old routes.
const OLD_ROUTES_TIMEOUT: Duration = Duration::from_secs(5);

/// The listener through which a client connected, and how it was admitted.
pub(crate) struct Origin {
    pub(crate) listener: Arc<dyn ListenerPolicy>,
    /// Whether the client runs on this machine.
    pub(crate) is_local: bool,
    /// Whether the client came without a client id, and was assigned one.
    pub(crate) has_assigned_id: bool,
    pub(crate) quota: QuotaLease,
}

/// The settings of a listener that still apply to its clients after they have connected.
pub(crate) trait ListenerPolicy: Send + Sync {
    /// The listener's policy for anonymous clients and its realm, or `None` once it is closed.
    fn rules(&self) -> Option<(Anonymous, Realm)>;
}

impl<S: ListenerPolicy> ListenerPolicy for Listener<S> {
    fn rules(&self) -> Option<(Anonymous, Realm)> {
        self.settings().rules().filter(|_| !self.is_closed())
    }
}

impl<S: Transport> Connection<S> {
    /// Applies the latest configuration. If it is unchanged, this only reads a version number.
    pub(super) fn follow_config(&mut self) -> Result<(), Close> {
        let version = Some(self.hub.config.version());
        if std::mem::replace(&mut self.config_version, version) == version {
            return Ok(());
        }
        let config = self.hub.config.get();
        self.protocol.set_limits(Limits::of(&config.mqtt));
        self.set_rate_limits(&config.mqtt);
        self.follow_presence();
        self.follow_listener()
    }

    fn follow_presence(&mut self) {
        if self.origin.as_ref().is_some_and(|it| !it.has_assigned_id) {
            let session = self.protocol.session();
            let user = session.access.as_ref().and_then(|access| access.user());
            let presence = &self.hub.presence;
            presence.follow(&mut self.online, Door::Mqtt, &session.client_id, user);
        }
    }

    fn follow_listener(&mut self) -> Result<(), Close> {
        let (Some(origin), Some(access)) = (&self.origin, &self.protocol.session().access) else {
            return Ok(());
        };
        let Some((anonymous, realm)) = origin.listener.rules() else {
            let what = "its listener has left the configuration";
            return Err(Close::gateway(Reason::SERVER_SHUTTING_DOWN, what));
        };
        let refusal = |what, key| Close::gateway(Reason::NOT_AUTHORIZED, what).by(Limit::of(key));
        let anonymous = anonymous.for_peer(origin.is_local);
        if access.user().is_none() && self.hub.accounts.in_effect(anonymous) == Anonymous::No {
            let what = "clients without a user name may no longer connect there";
            return Err(refusal(what, "mqtt.listener.allow_anonymous"));
        }
        if !access.is_at(realm, anonymous) {
            let what = "its login is no good by the new files of its listener";
            let moved = access.moved_to(realm, anonymous);
            self.apply_access(moved.ok_or_else(|| refusal(what, RIGHTS))?);
        }
        Ok(())
    }

    /// Applies new rights, and rejoins the shared subscriptions, which have copies of the old ones.
    fn apply_access(&mut self, access: Access) {
        if let Some(registered) = &self.registered {
            self.hub.clients.set_guest(registered, access.is_guest());
        }
        self.protocol.session_mut().set_access(access);
        for subscription in &self.protocol.session().shared {
            shared::join(&self.hub, &self.mailbox, subscription, &self.protocol);
        }
    }

    /// Blocks further publishes until the earlier ones are stored. A frame is delivered topic by
    /// topic, so a message on the new route could otherwise overtake one on the old route.
    pub(super) fn wait_for_old_routes(&mut self) {
        let site = self.hub.site.clone();
        let stored = async move { drop(within(OLD_ROUTES_TIMEOUT, site.flush()).await) };
        self.blocked.subscriber = Some(Box::pin(stored));
    }
}
