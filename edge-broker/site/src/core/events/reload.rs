//! Applies new settings to a running core.

use std::sync::Arc;

use crate::core::{Output, SiteCore};
use crate::model::conditions::ConditionJudge;
use crate::model::{Now, SiteConfig};

impl<T> SiteCore<T> {
    /// Switches to new settings. The shell passes a new size limit to the store itself.
    pub(crate) fn handle_config(&mut self, now: Now, site: SiteConfig) {
        if site.store.bytes_max != self.replica.config.site.store.bytes_max {
            self.disk.handle_new_limit(&mut self.out);
        }
        let wear = self.disk.wear_mut();
        wear.set_gb_per_day(site.wear_gb_per_day, now.mono_ms);
        self.replica.set_config(site);
        // Publishing the topics also republishes the offsets of all partitions, which new cursors
        // need.
        self.out.push(Output::Topics(self.replica.refresh_table()));
        if let Some(leader) = &mut self.leader {
            leader.declare_cursors(&self.replica);
        }
    }

    /// Sets who judges the conditions of records.
    pub(crate) fn handle_judge(&mut self, judge: Arc<dyn ConditionJudge>) {
        self.replica.judge = Some(judge);
    }

    /// Records whether another member has the uplink `central` configured.
    pub(crate) fn handle_peer_central(&mut self, has_central: Option<bool>) {
        self.replica.peer_has_central = has_central;
        self.replica.update_forwarding();
        if let Some(leader) = &mut self.leader {
            leader.declare_cursors(&self.replica);
        }
    }
}
