//! Provisional topics, which accept records while there is no leader to create the real topics.
//!
//! ```text
//! door      wants "line-7"     ─▶ a topic that only this gateway knows
//! proposal  its records, and a note with its name and settings          ─▶ spool
//! a leader  creates "line-7"   ─▶ the proposal is bound to that topic   ─▶ log
//! ```
//! The leader never sees a provisional topic. A proposal is bound to the real topic before it is
//! submitted, and later proposals wait so that the order is preserved. If the leader refuses to
//! create a topic, its records go to [`FALLBACK`], unless that would forward what must stay local.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use edge_log::TopicId;

use super::Appender;
use super::uncommitted::Next;
use crate::core::{Consensus, Replica};
use crate::model::collect::CollectTree;
use crate::model::{FALLBACK, Now, Proposal, Settings, Topic, TopicError};

/// The delay before a failed request to create a topic is repeated.
const RETRY_MS: u64 = 1000;

/// The provisional topics of this gateway, and the requests for the real ones.
#[derive(Default)]
pub(super) struct Provisional {
    /// The provisional topics. They are never removed, because a door may still hold one.
    topics: BTreeMap<TopicId, (Arc<Topic>, Settings)>,
    /// Whether a proposal in memory may have records for a provisional topic.
    pub(super) may_be_unbound: bool,
    /// The real topics requested from the leader, each with the time at which to retry.
    requested: BTreeMap<String, u64>,
    refused: BTreeSet<String>,
    /// Refusals that the shell has not logged yet.
    unlogged: Vec<(String, TopicError)>,
}

impl Provisional {
    pub(super) fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id).map(|(topic, _)| topic)
    }

    /// Adds a note to a new proposal for each provisional topic that it has records for.
    pub(super) fn describe(&mut self, proposal: &mut Proposal) {
        if self.topics.is_empty() {
            return;
        }
        let partitions = proposal.requests.iter().flat_map(|one| one.partitions());
        let ids: BTreeSet<TopicId> = partitions.map(|tp| tp.topic).collect_tree();
        for (topic, settings) in ids.iter().filter_map(|id| self.topics.get(id)) {
            proposal.add_provisional(topic, settings);
            self.may_be_unbound = true;
        }
    }
}

impl<T> Appender<T> {
    pub fn provisional_named(&self, name: &str) -> Option<&Arc<Topic>> {
        let mut topics = self.provisional.topics.values().map(|(topic, _)| topic);
        topics.find(|topic| *topic.name == *name)
    }

    pub fn provisional_count(&self) -> usize {
        self.provisional.topics.len()
    }

    pub fn add_provisional(&mut self, topic: Arc<Topic>, settings: Settings) {
        self.provisional.topics.insert(topic.id, (topic, settings));
    }

    /// Handles the outcome of a request to create a real topic, which was made at `since_ms`.
    pub fn handle_ensured(&mut self, name: String, since_ms: u64, error: Option<TopicError>) {
        self.provisional
            .requested
            .insert(name.clone(), since_ms + RETRY_MS);
        match error {
            None | Some(TopicError::Refused(_) | TopicError::Exists(_)) => {}
            Some(error) => {
                self.provisional.refused.insert(name.clone());
                self.provisional.unlogged.push((name, error));
            }
        }
    }

    /// Returns the topics refused since the last call, each with the reason. Their records go to
    /// the fallback topic.
    pub fn take_refused_topics(&mut self) -> Vec<(String, TopicError)> {
        std::mem::take(&mut self.provisional.unlogged)
    }

    /// Whether the next proposal for the leader has to wait for a topic.
    pub fn is_next_unbound(&self) -> bool {
        let next = self
            .provisional
            .may_be_unbound
            .then(|| self.uncommitted.next());
        matches!(next, Some(Next::Proposal(_, own)) if own.proposal.is_unbound())
    }

    /// Binds the proposals whose topics exist by now. Returns the topics to ask the leader for.
    pub fn bind_topics(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &Consensus,
    ) -> BTreeMap<String, Settings> {
        if self.uncommitted.is_empty() {
            self.provisional.refused.clear();
        }
        if !self.provisional.may_be_unbound || consensus.leader().is_none() {
            return BTreeMap::new();
        }
        let mut missing = self.bind_proposals(replica);
        self.provisional.may_be_unbound = !missing.is_empty();
        let requested = &mut self.provisional.requested;
        requested.retain(|_, retry_at_ms| now.mono_ms < *retry_at_ms);
        missing.retain(|name, _| !requested.contains_key(name));
        requested.extend(missing.keys().map(|name| (name.clone(), u64::MAX)));
        missing
    }

    /// Binds each proposal whose topics all exist, and returns the topics that are still missing.
    fn bind_proposals(&mut self, replica: &Replica) -> BTreeMap<String, Settings> {
        let (table, refused) = (&replica.table, &self.provisional.refused);
        let mut missing = BTreeMap::new();
        for own in self
            .uncommitted
            .all_mut()
            .filter(|own| own.proposal.is_unbound())
        {
            let (mut real, mut is_complete) = (BTreeMap::new(), true);
            for (id, name, settings) in own.proposal.provisional_topics() {
                let is_local = settings.get("edge.forward").is_some_and(|it| it == "false");
                let may_fall_back =
                    !is_local || table.get(FALLBACK).is_some_and(|it| !it.config.forward);
                let fallback = may_fall_back.then(|| (FALLBACK.to_owned(), Settings::new()));
                let mut choices = [(name, settings)].into_iter().chain(fallback);
                let is_possible = |name: &str| table.get(name).is_some() || !refused.contains(name);
                // Without a topic, the leader omits the records and the ledger counts them.
                let Some((name, settings)) = choices.find(|one| is_possible(&one.0)) else {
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
                Arc::make_mut(&mut own.proposal).bind(&real);
            }
        }
        missing
    }
}
