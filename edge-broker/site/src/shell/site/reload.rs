//! Changes the settings of a site that runs.

use std::sync::Arc;

use super::Site;
use super::start::check_uplinks;
use crate::model::{OpenError, SiteConfig};
use crate::shell::inbox::Event;
use crate::shell::jobs::Job;

impl Site {
    /// The settings as they are now, with what [`reload`](Site::reload) has changed.
    pub fn current_config(&self) -> Arc<SiteConfig> {
        self.shared().current_config.read().clone()
    }

    /// Takes these settings from `new`: the store's `bytes_max`, the wear budget, `when_full`, all
    /// about topics, the uplinks and `referee`. The others stay as they were at the start.
    ///
    /// An uplink that changes or leaves has to be stopped before, and `referee` may change only
    /// while the gateway has no peers.
    pub async fn reload(&self, new: &SiteConfig) -> Result<(), OpenError> {
        check_uplinks(new).map_err(OpenError::Config)?;
        let shared = self.shared();
        let config = Arc::new(shared.config.reloaded(new));
        *shared.own_cursors.write() = config.cursors();
        *shared.current_config.write() = config.clone();
        shared.jobs.post(Job::Limit(config.store.bytes_max));
        shared.inbox.post(Event::Config(config));
        // Events keep their order. Nobody answers if the site stops.
        let _ = self.ask(|_| ()).await;
        Ok(())
    }
}
