//! Exchanges the status and the summary of the configuration with the other gateways of the site.

use std::sync::MutexGuard;

use base::lock;
use edge_site::CENTRAL;
use edge_site::resend::TrialPhase;

use super::App;
use crate::report::{Alarm, Report};
use crate::status::drift::{Drift, Summary, digest};
use crate::status::peers;

/// A version of the accounts, and the digests of the password files and ACL files at that version.
pub(super) type AccountDigests = Option<(u64, [u64; 2])>;

impl App {
    /// Tells the other gateways about a reload at once, in case this one stops right after it.
    pub async fn announce_reload(&self) {
        if !self.other_members().is_empty() {
            self.send_status(&self.report().await);
        }
    }

    pub(super) fn send_status(&self, report: &Report) {
        let status_for = |member| {
            let is_comparable = lock(&self.drift).has_same_version(member);
            peers::encode(report, is_comparable.then(|| self.summary()).as_ref())
        };
        self.membership.send_status(&status_for);
    }

    /// Whether every other member is known to have the same configuration in `sections`.
    pub fn all_agree_on(&self, sections: &[&str]) -> bool {
        let (drift, own) = (self.drift(), self.current());
        let mut others = self.other_members().into_iter();
        others.all(|member| drift.agrees(member, &own.digests, sections))
    }

    /// Tells the site whether another member has the uplink `central`. If one does, records must be
    /// kept until they are forwarded.
    pub fn report_peer_central(&self) {
        let others = self.other_members();
        if !others.is_empty() {
            self.site
                .set_peer_central(self.drift().any_has_central(&others));
        }
    }

    /// The alarm for configuration that differs between the gateways, if any does.
    pub(super) fn drift_alarm(&self, now_ms: i64) -> Option<Alarm> {
        self.other_members().first()?;
        let own = (self.site.store_id(), &self.summary().digests);
        self.drift().alarm(own, &self.site.members(), now_ms)
    }

    fn other_members(&self) -> Vec<u64> {
        let mut ids = Vec::from_iter(self.site.members().list.keys().copied());
        ids.retain(|id| *id != self.site.store_id());
        ids
    }

    /// Locks the record of how the members' configurations differ, and updates it from their latest
    /// statuses.
    fn drift(&self) -> MutexGuard<'_, Drift> {
        let mut drift = lock(&self.drift);
        drift.handle_members(&self.site.members());
        for member in self.other_members() {
            if let Some((message, _)) = self.membership.status_of(member) {
                drift.handle_status(member, &message);
            }
        }
        drift
    }

    fn summary(&self) -> Summary {
        let mut digests = self.current().digests.clone();
        let [passwords, rights] = self.account_digests();
        digests.insert("the users of password_file".to_owned(), passwords);
        digests.insert("the rules of acl_file".to_owned(), rights);
        let config = self.site.current_config();
        let permanent = config
            .selections
            .as_ref()
            .filter(|it| it.trial != TrialPhase::On);
        let has_central = permanent.map(|_| config.uplinks.iter().any(|it| it.name == CENTRAL));
        Summary {
            digests,
            has_central,
        }
    }

    /// Returns the digests of the account files, which can change without a reload. They are cached
    /// by version, because the files may be too long to hash every second.
    fn account_digests(&self) -> [u64; 2] {
        let (mut cached, version) = (lock(&self.account_digests), self.users.accounts.version());
        cached.take_if(|(cached_version, _)| *cached_version != version);
        let compute = || (version, self.users.normal_forms().map(|it| digest(&it)));
        cached.get_or_insert_with(compute).1
    }
}
