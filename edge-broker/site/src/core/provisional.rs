//! Provisional topics take records while no leader can create the real ones.
//!
//! ```text
//! door      wants "line-7"     ─▶ a topic that only this gateway knows
//! proposal    its records, and a note with its name and settings          ─▶ spool
//! a leader  creates "line-7"   ─▶ the proposal is bound to that topic     ─▶ log
//! ```
//! No leader ever sees a provisional topic: a proposal is bound before it is submitted, and those
//! behind it wait, so the order stays. Where the leader refuses a topic, its records go to
//! [`FALLBACK`], as they would have at the door.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use edge_log::TopicId;

use super::intake::Next;
use super::{SiteCore, SiteOp};
use crate::model::{FALLBACK, Now, Proposal, Refused, Settings, Topic, TopicError};

/// A topic that could not be asked for is asked for again after this time.
const RETRY_MS: u64 = 1000;

/// The provisional topics of this gateway, and the requests for the real ones.
#[derive(Default)]
pub(super) struct Provisional {
    /// They stay until the process ends, because a door may still have one.
    topics: BTreeMap<TopicId, (Arc<Topic>, Settings)>,
    /// A proposal in memory may have records of one.
    pub(super) may_be_unbound: bool,
    /// Real topics that were asked for, each with the time at which to ask again.
    asked: BTreeMap<String, u64>,
    refused: BTreeSet<String>,
    /// Refusals that the shell has not logged yet.
    untold: Vec<(String, TopicError)>,
}

impl Provisional {
    pub(super) fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id).map(|(topic, _)| topic)
    }

    /// Adds notes about the provisional topics that a new proposal has records of.
    pub(super) fn describe(&mut self, parcel: &mut Proposal) {
        if self.topics.is_empty() {
            return;
        }
        let partitions = parcel.requests.iter().flat_map(|one| one.partitions());
        let ids: BTreeSet<TopicId> = partitions.map(|tp| tp.topic).collect();
        for (topic, settings) in ids.iter().filter_map(|id| self.topics.get(id)) {
            parcel.add_provisional(topic, settings);
            self.may_be_unbound = true;
        }
    }

    /// The outcome of a request for a real topic that was made at this time.
    pub(super) fn handle_outcome(&mut self, name: &str, since_ms: u64, error: Option<TopicError>) {
        self.asked.insert(name.to_owned(), since_ms + RETRY_MS);
        match error {
            None | Some(TopicError::Refused(_) | TopicError::Exists(_)) => {}
            Some(error) => {
                self.refused.insert(name.to_owned());
                self.untold.push((name.to_owned(), error));
            }
        }
    }
}

impl<T> SiteCore<T> {
    /// The topic of this name, or a provisional one in its place.
    pub(crate) fn provisional_topic(
        &mut self,
        name: &str,
        settings: &Settings,
    ) -> Result<Arc<Topic>, TopicError> {
        let mut known = self.provisional.topics.values().map(|(topic, _)| topic);
        let known = known.find(|topic| *topic.name == *name);
        if let Some(topic) = self.table.get(name).or(known) {
            return Ok(topic.clone());
        }
        self.check_auto_create(name)?;
        if self.provisional.topics.len() >= self.config.site.topics_count_max {
            return Err(Refused::NoLeader.into());
        }
        let topic = Arc::new(self.plan_topic(name, None, settings)?);
        let entry = (topic.clone(), settings.clone());
        self.provisional.topics.insert(topic.id, entry);
        Ok(topic)
    }

    /// The topics whose records go to the fallback since the last call, each with the reason.
    pub(crate) fn take_refused_topics(&mut self) -> Vec<(String, TopicError)> {
        std::mem::take(&mut self.provisional.untold)
    }

    /// Whether the next proposal for the leader has to wait for a topic.
    pub(super) fn is_next_unbound(&self) -> bool {
        self.provisional.may_be_unbound
            && matches!(self.intake.next(), Next::Proposal(_, own) if own.parcel.is_unbound())
    }

    /// Binds the proposals whose topics exist by now, and asks for the topics of the others.
    pub(super) fn bind_topics(&mut self, now: Now) {
        if self.intake.is_empty() {
            self.provisional.refused.clear();
        }
        if !self.provisional.may_be_unbound || self.leader().is_none() {
            return;
        }
        let missing = self.bind_parcels();
        self.provisional.may_be_unbound = !missing.is_empty();
        let asked = &mut self.provisional.asked;
        asked.retain(|_, again_ms| now.mono_ms < *again_ms);
        for (name, settings) in missing {
            if !self.provisional.asked.contains_key(&name) {
                self.provisional.asked.insert(name.clone(), u64::MAX);
                self.ask(now, None, SiteOp::Ensure { name, settings });
            }
        }
    }

    /// Returns the topics that keep proposals unbound.
    fn bind_parcels(&mut self) -> BTreeMap<String, Settings> {
        let (table, refused) = (&self.table, &self.provisional.refused);
        let mut missing = BTreeMap::new();
        for own in self.intake.all_mut().filter(|own| own.parcel.is_unbound()) {
            let (mut real, mut is_complete) = (BTreeMap::new(), true);
            for (id, name, settings) in own.parcel.provisional_topics() {
                let choices = [(name, settings), (FALLBACK.to_owned(), Settings::new())];
                let is_possible = |name: &str| table.get(name).is_some() || !refused.contains(name);
                // Without either, the leader leaves the records out, and the ledger counts them.
                let Some((name, settings)) = choices.into_iter().find(|one| is_possible(&one.0))
                else {
                    continue;
                };
                if let Some(topic) = table.get(&name) {
                    real.insert(id, topic.clone());
                } else {
                    is_complete = false;
                    missing.insert(name, settings);
                }
            }
            if is_complete {
                Arc::make_mut(&mut own.parcel).bind(&real);
            }
        }
        missing
    }
}
