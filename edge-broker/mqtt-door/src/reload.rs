//! Reloads the settings of the running MQTT door in two steps, prepare and commit.

use std::sync::Arc;

use base::lock;
use door::{BindError, Endpoint, ListenerPlan};
use routes::Routes;
use smol::future::Boxed;

use crate::{Broker, BrokerConfig, ClientDoor, StartError, create_topics, listener};

/// New settings with their routes compiled and their ports bound. Dropping them changes nothing.
pub struct PreparedBroker {
    config: BrokerConfig,
    routes: Arc<Routes>,
    listeners: ListenerPlan<ClientDoor>,
}

impl PreparedBroker {
    /// The new listeners that could not be opened. A commit proceeds without them.
    pub fn failures(&self) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.listeners.new_failures()
    }
}

pub(crate) fn routes_of(config: &BrokerConfig) -> Result<Arc<Routes>, StartError> {
    config.check_presence()?;
    let routes = Routes::compile(&config.site_name, &config.routes)?;
    let routes = routes.withholding_misrouted(config.mqtt.withhold_misrouted);
    let routes = routes.withholding_copies(config.withholds_unjudged_copies);
    Ok(Arc::new(routes))
}

impl Broker {
    /// Compiles the routes and opens the new listeners. The site's name and the accounts stay as
    /// they are. It may block.
    pub fn prepare(&self, config: &BrokerConfig) -> Result<PreparedBroker, StartError> {
        let old = self.hub.config.get();
        let config = BrokerConfig {
            site_name: old.site_name.clone(),
            accounts: old.accounts.clone(),
            ..config.clone()
        };
        Ok(PreparedBroker {
            routes: routes_of(&config)?,
            listeners: listener::bind(&self.listeners, &config.mqtt, &self.gate),
            config,
        })
    }

    /// Switches to the settings that were prepared last, within this call. The future then gives
    /// the topics of the routes their settings.
    ///
    /// A connection ends only if its listener is gone, or would not let its client in any more.
    pub fn commit(&self, prepared: PreparedBroker) -> Boxed<()> {
        let (hub, rate) = (self.hub.clone(), prepared.config.mqtt.connects_per_s_max);
        if rate != hub.config.get().mqtt.connects_per_s_max {
            self.gate.set_rate(rate);
        }
        // Update the listeners first, because each connection checks its listener when the settings
        // change.
        self.listen(prepared.listeners);
        let before = hub.router.routes();
        hub.set_config(prepared.config, prepared.routes);
        Box::pin(async move { create_topics(&hub, before).await })
    }

    /// Gives topics the settings of their routes, or only the changes since `before`. The future
    /// waits for a leader.
    pub fn apply_routes(&self, before: Option<Arc<Routes>>) -> Boxed<()> {
        Box::pin(crate::prepare_topics(self.hub.clone(), before))
    }

    /// Serves these listeners and no others, unless the door has stopped.
    pub(crate) fn listen(&self, plan: ListenerPlan<ClientDoor>) {
        let Some(alive) = lock(&self.alive).clone() else {
            return;
        };
        self.listeners.commit(plan, |listener, socket| {
            let accept = listener::accept(self.hub.clone(), socket, listener, alive.clone());
            self.hub.spawn("MQTT listener", accept)
        });
    }
}
