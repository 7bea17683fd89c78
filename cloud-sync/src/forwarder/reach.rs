//! Tracks whether central is reachable, separately for each source of failures.
//!
//! One broker may be down while the others respond. Central then counts as reachable, and the
//! failure is reported alongside.

use std::collections::BTreeMap;
use uplink::ConnectError;

use super::types::{LinkId, Ms};
use crate::status::Failing;

/// The step that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// A query found no broker that answers it.
    Control,
    /// The cluster answers, but gives no producer id.
    Producer,
    Link(LinkId),
    /// The last status record found no broker that answers it.
    Report,
}

/// The current failures, and the time of the latest response.
#[derive(Debug)]
pub(crate) struct Reach {
    failing: BTreeMap<Source, Failing>,
    since: Ms,
    answered_at: Option<Ms>,
}

impl Reach {
    pub fn new(now: Ms) -> Self {
        Self {
            failing: BTreeMap::new(),
            since: now,
            answered_at: None,
        }
    }

    /// Records a failure. Returns true if nothing was failing before.
    pub fn note_failure(&mut self, source: Source, error: ConnectError, now: Ms) -> bool {
        let first = self.failing.is_empty();
        if first && self.answered_at.is_some() {
            self.since = now;
        }
        let tries = self
            .failing
            .get(&source)
            .map_or(0, |previous| previous.tries)
            + 1;
        let at = now;
        self.failing.insert(source, Failing { error, tries, at });
        first
    }

    /// Records that a source works. If that ends an outage, returns the outage's duration.
    pub fn note_success(&mut self, source: Source, now: Ms) -> Option<Ms> {
        let failed = self.failing.remove(&source).is_some();
        let first_answer = self.answered_at.replace(now).is_none();
        if !self.failing.is_empty() || !(failed || first_answer) {
            return None;
        }
        let outage_ms = now - self.since;
        self.since = now;
        Some(outage_ms)
    }

    /// Forgets a source that is no longer used.
    pub fn forget(&mut self, source: Source, now: Ms) {
        if self.failing.remove(&source).is_some() && self.failing.is_empty() {
            self.since = now;
        }
    }

    pub fn is_failing(&self, source: Source) -> bool {
        self.failing.contains_key(&source)
    }

    /// Whether any broker has ever responded.
    pub fn has_answered(&self) -> bool {
        self.answered_at.is_some()
    }

    /// Returns when the current period of health or of failure began.
    pub fn since(&self) -> Ms {
        self.since
    }

    /// Whether any broker has responded since the last failed control query or, without one, since
    /// the failures began.
    pub fn somebody_answers(&self) -> bool {
        let query_failed_at = self.failing.get(&Source::Control).map(|failing| failing.at);
        let fails_since = (!self.failing.is_empty()).then_some(self.since);
        self.answered_at.is_some() && self.answered_at >= query_failed_at.or(fails_since)
    }

    /// Returns the failures, one per address. If no broker responds at all, returns only the
    /// control query's failure.
    pub fn failures(&self) -> Vec<&Failing> {
        let mut list: Vec<&Failing> = Vec::new();
        for failing in self.failing.values() {
            if list
                .iter()
                .all(|listed| listed.error.address != failing.error.address)
            {
                list.push(failing);
            }
        }
        if !self.somebody_answers() && self.failing.contains_key(&Source::Control) {
            list.truncate(1);
        }
        list
    }
}
