//! New settings for a core that runs.

use crate::core::{Output, SiteCore};
use crate::model::{Now, SiteConfig};

impl<T> SiteCore<T> {
    /// Goes on with these settings. The shell tells the store its new limit.
    pub(crate) fn handle_config(&mut self, now: Now, site: SiteConfig) {
        if site.store.bytes_max != self.replica.config.site.store.bytes_max {
            self.disk.handle_new_limit(&mut self.out);
        }
        let wear = self.disk.wear_mut();
        wear.set_gb_per_day(site.wear_gb_per_day, now.mono_ms);
        self.replica.set_config(site);
        // The marks of all partitions are published with the topics, for the new cursors.
        self.out.push(Output::Topics(self.replica.refresh_table()));
        if let Some(leader) = &mut self.leader {
            leader.declare_cursors(&self.replica);
        }
    }

    /// Takes the news of whether another member has the uplink `central`.
    pub(crate) fn handle_peer_central(&mut self, has_central: Option<bool>) {
        self.replica.peer_has_central = has_central;
        self.replica.update_forwarding();
        if let Some(leader) = &mut self.leader {
            leader.declare_cursors(&self.replica);
        }
    }
}
