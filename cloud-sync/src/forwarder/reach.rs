//! Whether central can be reached: each source of failures is counted by itself.
//!
//! With three brokers one may be down while the others answer: then central is reachable, and what
//! fails is told beside it.

use std::collections::BTreeMap;

use super::types::{LinkId, Ms};
use crate::{error::ConnectError, status::Failing};

/// The step that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// A query found no broker that answers it.
    Control,
    /// The cluster answers, but gives no producer id.
    Producer,
    Link(LinkId),
}

/// Failures that stand, and the newest answer.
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

    /// Notes a failure; true if everything worked before.
    pub fn note_failure(&mut self, source: Source, error: ConnectError, now: Ms) -> bool {
        let first = self.failing.is_empty();
        if first && self.answered_at.is_some() {
            self.since = now;
        }
        let tries = self.failing.get(&source).map_or(0, |known| known.tries) + 1;
        let at = now;
        self.failing.insert(source, Failing { error, tries, at });
        first
    }

    /// Notes that a source works; the length of the disturbance if it was the last that did not.
    pub fn note_success(&mut self, source: Source, now: Ms) -> Option<Ms> {
        let failed = self.failing.remove(&source).is_some();
        let first_answer = self.answered_at.replace(now).is_none();
        if !self.failing.is_empty() || !(failed || first_answer) {
            return None;
        }
        let lasted = now - self.since;
        self.since = now;
        Some(lasted)
    }

    /// Forgets a source that is of no more concern.
    pub fn forget(&mut self, source: Source, now: Ms) {
        if self.failing.remove(&source).is_some() && self.failing.is_empty() {
            self.since = now;
        }
    }

    /// Since when everything has worked, or something has not.
    pub fn since(&self) -> Ms {
        self.since
    }

    /// Somebody has answered since a query found nobody, or since something began to fail.
    pub fn somebody_answers(&self) -> bool {
        let asked_in_vain = self.failing.get(&Source::Control).map(|failing| failing.at);
        let fails_since = (!self.failing.is_empty()).then_some(self.since);
        self.answered_at.is_some() && self.answered_at >= asked_in_vain.or(fails_since)
    }

    /// Failures, each address once; only the query's if nobody answers that.
    pub fn failures(&self) -> Vec<&Failing> {
        let mut list: Vec<&Failing> = Vec::new();
        for failing in self.failing.values() {
            if list
                .iter()
                .all(|known| known.error.address != failing.error.address)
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
