//! Operations on topics, from whichever gateway they come: the leader decides.
//!
//! ```text
//! a gateway   Ask 5: create "orders" ─▶ leader: control entry ─▶ log
//!             Answered 5: the topic's id, applied at 812 ◀─┘
//! ```
//! The asker hears the outcome once its own table shows it. If nobody leads, or the lead is lost,
//! the next leader is asked, for half a minute. A creation whose answer got lost finds its topic
//! there, and that counts as created.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::TopicId;

use super::words::PeerMessage;
use super::{Output, SiteCore, SiteOp};
use crate::model::{Now, Refused, Topic, TopicError};

/// An answer that is missing for so long got lost.
const AGAIN_MS: u64 = 1000;

/// Then the asker is told that nobody leads.
const ASK_MS_MAX: u64 = 30_000;

/// The one who wants something done with topics.
pub(super) enum Asker<T> {
    /// Somebody here.
    Here(Ask<T>),
    /// Another gateway, with the number of its question.
    There(u64, u64),
}

/// An operation that somebody here wants.
pub(super) struct Ask<T> {
    /// None = the core itself wants the real topic for a provisional one.
    ticket: Option<T>,
    op: SiteOp,
    since_ms: u64,
    /// The leader and term that have it, and since when.
    asked: Option<(u64, u64, u64)>,
    /// The topic, and the index at which it is there.
    answered: Option<(Option<TopicId>, u64)>,
}

/// Questions that are open.
pub(super) struct Asking<T> {
    open: BTreeMap<u64, Ask<T>>,
    next: u64,
}

impl<T> Default for Asking<T> {
    fn default() -> Self {
        Asking {
            open: BTreeMap::new(),
            next: 0,
        }
    }
}

impl<T> Asking<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    fn add(&mut self, ask: Ask<T>) {
        self.next += 1;
        self.open.insert(self.next, ask);
    }
}

impl<T> SiteCore<T> {
    /// Does something with topics; answered by [`Output::TopicDone`].
    pub fn handle_topic(&mut self, now: Now, ticket: T, op: SiteOp) {
        self.ask(now, Some(ticket), op);
    }

    pub(super) fn ask(&mut self, now: Now, ticket: Option<T>, op: SiteOp) {
        let ask = Ask {
            ticket,
            op: op.clone(),
            since_ms: now.mono_ms,
            asked: None,
            answered: None,
        };
        self.operate(Asker::Here(ask), op);
    }

    /// Lost with the lead, or not for this gateway: the next leader is asked.
    pub(super) fn ask_again(&mut self, asker: Asker<T>) {
        if let Asker::Here(ask) = asker {
            self.asking.add(Ask { asked: None, ..ask });
        }
    }

    /// Asks whoever leads, this gateway included.
    pub(super) fn ask_leader(&mut self, now: Now) {
        if self.asking.is_empty() {
            return;
        }
        if self.leads {
            let open = std::mem::take(&mut self.asking.open).into_values();
            for ask in open {
                let op = ask.op.clone();
                self.operate(Asker::Here(ask), op);
            }
            return;
        }
        let leader = self.leader();
        let late = |ask: &mut Ask<T>| now.mono_ms >= ask.since_ms + ASK_MS_MAX;
        let late = self.asking.open.extract_if(.., |_, ask| late(ask));
        for (_, ask) in late.collect::<Vec<_>>() {
            self.finish(ask, Err(Refused::NoLeader.into()));
        }
        let Some((to, term)) = leader else { return };
        for (&id, ask) in &mut self.asking.open {
            let has_it = |&(leader, of, since_ms): &(u64, u64, u64)| {
                (leader, of) == (to, term) && now.mono_ms < since_ms + AGAIN_MS
            };
            if ask.answered.is_none() && !ask.asked.as_ref().is_some_and(has_it) {
                ask.asked = Some((to, term, now.mono_ms));
                let op = ask.op.clone();
                let question = PeerMessage::Ask { id, op };
                self.out.push_back(Output::Send(to, question));
            }
        }
    }

    pub(super) fn handle_ask(&mut self, from: u64, id: u64, op: SiteOp) {
        // The asker notices by itself that somebody else leads.
        if self.leads {
            self.operate(Asker::There(from, id), op);
        }
    }

    pub(super) fn handle_answered(
        &mut self,
        id: u64,
        index: u64,
        outcome: Result<Option<TopicId>, TopicError>,
    ) {
        let Some(ask) = self.asking.open.get_mut(&id) else {
            return;
        };
        match outcome {
            Ok(topic) => {
                ask.answered = Some((topic, index));
                self.settle_asked();
            }
            Err(error) => {
                if let Some(ask) = self.asking.open.remove(&id) {
                    self.finish(ask, Err(error));
                }
            }
        }
    }

    /// Tells those whose outcome is applied here now.
    pub(super) fn settle_asked(&mut self) {
        let applied = self.state.applied_index;
        let is_there = |_: &u64, ask: &mut Ask<T>| ask.answered.is_some_and(|at| at.1 <= applied);
        let done: Vec<Ask<T>> = self
            .asking
            .open
            .extract_if(.., is_there)
            .map(|d| d.1)
            .collect();
        for ask in done {
            let id = ask.answered.and_then(|(id, _)| id);
            let topic = id.and_then(|id| self.table.by_id(id).cloned());
            self.finish(ask, Ok(topic));
        }
    }

    fn finish(&mut self, ask: Ask<T>, outcome: Result<Option<Arc<Topic>>, TopicError>) {
        if let Some(ticket) = ask.ticket {
            self.out.push_back(Output::TopicDone { ticket, outcome });
        } else if let SiteOp::Ensure { name, .. } = &ask.op {
            let provisional = &mut self.provisional;
            provisional.handle_outcome(name, ask.since_ms, outcome.err());
        }
    }

    /// Tells the outcome to whoever wanted it.
    pub(super) fn answer(&mut self, to: Asker<T>, outcome: Result<Option<Arc<Topic>>, TopicError>) {
        match to {
            Asker::Here(ask) => {
                let outcome = match (outcome, &ask.op) {
                    // The answer to the first question got lost.
                    (Err(TopicError::Exists(name)), SiteOp::Create { .. })
                        if ask.asked.is_some() =>
                    {
                        Ok(self.table.get(&name).cloned())
                    }
                    (outcome, _) => outcome,
                };
                self.finish(ask, outcome);
            }
            Asker::There(gateway, id) => {
                let outcome = outcome.map(|topic| topic.map(|topic| topic.id));
                let index = self.state.applied_index;
                let answer = PeerMessage::Answered { id, index, outcome };
                self.out.push_back(Output::Send(gateway, answer));
            }
        }
    }
}
