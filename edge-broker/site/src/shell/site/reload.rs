//! Changes the settings of a site that runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Site;
use super::start::check_uplinks;
use crate::model::{OpenError, SiteConfig};
use crate::shell::inbox::Event;
use crate::shell::jobs::Job;

/// A command waits at most so long for the commit of a new format level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);

impl Site {
    /// Ends the hour for which an updated log keeps its format level, and waits for the new one. It
    /// does nothing at a follower, or while a gateway of the site is not known to be updated.
    #[doc(hidden)]
    pub async fn raise_level(&self) {
        let (answer, answered) = smol::channel::bounded(1);
        self.shared().inbox.post(Event::LevelNeeded(answer));
        let is_rising = answered.recv().await == Ok(true);
        let (level, begun) = (self.shared().config.level, Instant::now());
        while is_rising
            && begun.elapsed() < LEVEL_TIMEOUT
            && self.ask(move |state| state.level < level).await == Ok(true)
        {
            smol::Timer::after(Duration::from_millis(10)).await;
        }
    }

    /// Says whether another member has the uplink `central`, or that this is unknown. While one
    /// has, records wait for it even if this gateway leads without it.
    #[doc(hidden)]
    pub fn set_peer_central(&self, has_central: Option<bool>) {
        self.shared().inbox.post(Event::PeerCentral(has_central));
    }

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
        let old = self.current_config();
        let selected = |it: &SiteConfig| it.selections.clone().map(|it| it.uplinks);
        if old.cursors() != config.cursors() || selected(&old) != selected(&config) {
            // Only at the new level does the log notice what such a change leaves behind.
            self.raise_level().await;
        }
        *shared.own_cursors.write() = config.cursors();
        *shared.current_config.write() = config.clone();
        shared.jobs.post(Job::Limit(config.store.bytes_max));
        shared.inbox.post(Event::Config(config));
        // Events keep their order. Nobody answers if the site stops.
        let _ = self.ask(|_| ()).await;
        Ok(())
    }
}
