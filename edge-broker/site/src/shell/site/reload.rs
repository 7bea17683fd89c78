//! Changes the settings of a running site.

use std::sync::Arc;

use super::Site;
use super::start::check_uplinks;
use crate::model::conditions::ConditionJudge;
use crate::model::{Level, OpenError, SiteConfig};
use crate::shell::inbox::Event;
use crate::shell::jobs::Job;

impl Site {
    /// The longest time until [`knows_marks`](Site::knows_marks) holds, or `None` while a gateway
    /// of the site is not known to be updated.
    pub async fn marks_wait_ms(&self) -> Option<u64> {
        let (sender, receiver) = smol::channel::bounded(1);
        let question = Event::LevelWait(Level::DELIVERIES, sender);
        self.shared().inbox.post(question);
        receiver.recv().await.ok().flatten()
    }

    /// Whether every gateway that reads the log knows the marks of imported history and of copies.
    /// Older ones ignore them, so a single gateway need not wait for the format level.
    pub async fn knows_marks(&self) -> bool {
        self.members().list.len() < 2
            || self.ask(|state| state.level >= Level::DELIVERIES).await == Ok(true)
    }

    /// Sets whether another member has the uplink `central`, where `None` means unknown. While a
    /// member has it, records wait for it even if this gateway leads without it.
    pub fn set_peer_central(&self, has_central: Option<bool>) {
        self.shared().inbox.post(Event::PeerCentral(has_central));
    }

    /// Sets who judges the conditions of records while this gateway leads. The site keeps the judge
    /// until it stops, so the judge must not hold the site.
    pub fn set_condition_judge(&self, judge: Arc<dyn ConditionJudge>) {
        self.shared().inbox.post(Event::Judge(judge));
    }

    /// The settings as they are now, with what [`reload`](Site::reload) has changed.
    pub fn current_config(&self) -> Arc<SiteConfig> {
        self.shared().current_config.read().clone()
    }

    /// Applies these settings from `new`: the store's `bytes_max`, the wear budget, `when_full`,
    /// all topic settings, the uplinks and `referee`. The others stay as they were at the start.
    ///
    /// An uplink that is changed or removed must be stopped first, and `referee` may change only
    /// while the gateway has no peers.
    pub async fn reload(&self, new: &SiteConfig) -> Result<(), OpenError> {
        check_uplinks(new).map_err(OpenError::Config)?;
        let shared = self.shared();
        let config = Arc::new(shared.config.reloaded(new));
        *shared.own_cursors.write() = config.cursors();
        *shared.current_config.write() = config.clone();
        shared.jobs.post(Job::Limit(config.store.bytes_max));
        shared.inbox.post(Event::Config(config));
        // Events are handled in order, so this query waits until the settings are applied. It fails
        // only if the site is stopping.
        let _ = self.ask(|_| ()).await;
        Ok(())
    }
}
