//! Changes the settings of a running site.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Site;
use super::start::check_uplinks;
use crate::model::conditions::ConditionJudge;
use crate::model::{Level, OpenError, SiteConfig};
use crate::shell::inbox::Event;
use crate::shell::jobs::Job;

/// The longest that a command waits for a new format level to be committed.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);

impl Site {
    /// Raises the log's format level now instead of an hour after an update, and waits for the
    /// commit. It does nothing at a follower, or while any gateway of the site is not known to be
    /// updated.
    pub async fn raise_level(&self) {
        let (sender, receiver) = smol::channel::bounded(1);
        self.shared().inbox.post(Event::LevelNeeded(sender));
        let is_rising = receiver.recv().await == Ok(true);
        let (level, begun) = (self.shared().config.level, Instant::now());
        while is_rising
            && begun.elapsed() < LEVEL_TIMEOUT
            && self.ask(move |state| state.level < level).await == Ok(true)
        {
            smol::Timer::after(Duration::from_millis(10)).await;
        }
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
