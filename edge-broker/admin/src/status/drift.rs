//! Detects configuration drift by comparing this gateway's configuration sections with those of the
//! other members.
//!
//! Each status message includes the sender's version. A [`Summary`] is exchanged only between
//! gateways of the same version, so each release is free to compute digests differently. A member's
//! last summary still applies while it is offline, because a difference matters most after a
//! takeover.

use std::collections::{BTreeMap, BTreeSet};

use alarm_codes::AlarmCode;
use edge_site::Members;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::report::Alarm;

/// The digest of each section that must match across the site, keyed by the name used in the alarm.
pub type Digests = BTreeMap<String, u64>;

/// Hashes a section in its normal form. The result is the same on every architecture.
pub fn digest(normal_form: &str) -> u64 {
    SipHasher13::new().hash(normal_form.as_bytes())
}

/// The summary of its running configuration that a gateway sends to the other members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    pub digests: Digests,
    /// Whether the gateway has the uplink `central`. `None` during a configuration trial, which may
    /// be rolled back.
    pub has_central: Option<bool>,
}

/// The fields of a status that matter here.
#[derive(Deserialize)]
struct Status {
    version: String,
    summary: Option<Summary>,
}

/// The members that run this version, each with its last summary once that has arrived.
#[derive(Default)]
pub struct Drift {
    peers: BTreeMap<u64, Option<Summary>>,
}

impl Drift {
    /// Handles a member's status message. The first one after a member starts has no summary.
    pub fn handle_status(&mut self, from: u64, message: &[u8]) {
        match serde_json::from_slice::<Status>(message) {
            Ok(status) if status.version == env!("CARGO_PKG_VERSION") => {
                let summary = self.peers.entry(from).or_default();
                *summary = status.summary.or(summary.take());
            }
            _ => drop(self.peers.remove(&from)),
        }
    }

    /// Forgets the gateways that have left the site.
    pub fn handle_members(&mut self, members: &Members) {
        self.peers.retain(|id, _| members.list.contains_key(id));
    }

    /// Whether a member is known to run this version.
    pub fn has_same_version(&self, member: u64) -> bool {
        self.peers.contains_key(&member)
    }

    fn summary_of(&self, member: u64) -> Option<&Summary> {
        self.peers.get(&member)?.as_ref()
    }

    /// Whether a member is known to have the same digests for these sections.
    pub fn agrees(&self, member: u64, own: &Digests, sections: &[&str]) -> bool {
        let is_same = |other: &Digests| sections.iter().all(|it| own.get(*it) == other.get(*it));
        self.summary_of(member)
            .is_some_and(|it| is_same(&it.digests))
    }

    /// Whether any of `members` has the uplink `central`. `None` if that is unknown.
    pub fn any_has_central(&self, members: &[u64]) -> Option<bool> {
        let answers = || members.iter().map(|it| self.summary_of(*it)?.has_central);
        match answers().any(|it| it == Some(true)) {
            true => Some(true),
            false => answers().all(|it| it.is_some()).then_some(false),
        }
    }

    /// The one alarm that names all differences between this gateway and the others.
    pub fn alarm(
        &self,
        (own_id, own): (u64, &Digests),
        members: &Members,
        now_ms: i64,
    ) -> Option<Alarm> {
        let own_name = &members.list.get(&own_id)?.name;
        let mut differences = Vec::new();
        for (id, member) in &members.list {
            let Some(other) = self.summary_of(*id).map(|it| &it.digests) else {
                continue;
            };
            let names = own.keys().chain(other.keys()).map(String::as_str);
            let names = BTreeSet::from_iter(names.filter(|it| own.get(*it) != other.get(*it)));
            if !names.is_empty() {
                let names = Vec::from_iter(names).join(", ");
                differences.push(format!("{own_name} and {} differ in {names}", member.name));
            }
        }
        let text = format!("the files of {}", differences.join("; those of "));
        let fix = "make these settings the same at every gateway, and run edge-broker reload there";
        (!differences.is_empty()).then(|| Alarm::new(AlarmCode::SiteConfig, now_ms, text, fix))
    }
}

#[cfg(test)]
mod tests {
    use edge_site::Member;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_members_of_the_same_version_are_compared() {
        let mut members = Members::default();
        for id in 1..=3 {
            let member = Member {
                name: format!("gw{id}"),
                ..Member::default()
            };
            members.list.insert(id, member);
        }
        let (mut drift, own) = (Drift::default(), Digests::from([("a".to_owned(), 1)]));
        let mut hear = |from, version: &str, summary: Value| {
            let status = json!({"version": version, "summary": summary});
            drift.handle_status(from, status.to_string().as_bytes());
            drift.alarm((1, &own), &members, 0).map(|it| it.message)
        };
        let (this, other) = (env!("CARGO_PKG_VERSION"), json!({"digests": {"b": 1}}));
        assert_eq!(hear(2, this, json!({"digests": {"a": 1}})), None);
        assert_eq!(hear(3, "99.0.0", other.clone()), None);
        let text = Some("the files of gw1 and gw3 differ in a, b".to_owned());
        assert_eq!(hear(3, this, other), text);
        assert_eq!(hear(3, this, Value::Null), text, "it has restarted");
        assert_eq!(hear(3, "", Value::Null), None, "it is back at 0.5");
        assert!(drift.has_same_version(2) && !drift.has_same_version(3));
    }
}
