//! Operations on topics and members, from whichever gateway they come: the leader decides.
//!
//! ```text
//! a gateway   Ask 5: create "orders" ─▶ leader: control entry ─▶ log
//!             Answered 5: the topic's id, applied at 812 ◀─┘
//! ```
//! The requester hears the outcome once its own table shows it. If nobody leads, or the lead is
//! lost, the next leader is asked, for half a minute. A creation whose answer got lost finds its
//! topic there, and that counts as created.

use std::sync::Arc;

use edge_log::TopicId;

use super::Rpc;
use super::table::{Request, Requester};
use crate::core::{Consensus, Outbox, Output, PeerMessage, Replica, SiteOp};
use crate::model::{Now, Refused, Topic, TopicError};

/// After so long the requester is told that nobody leads.
const TIMEOUT_MS: u64 = 30_000;

/// The one who waits for the outcome of an operation.
pub type TopicRequester<T> = Requester<Request<Operation<T>, Option<TopicId>>>;

/// The topic that an operation was about, if it still exists.
pub type TopicOutcome = Result<Option<Arc<Topic>>, TopicError>;

/// An operation that somebody at this gateway wants.
pub struct Operation<T> {
    /// `None` means that the core itself wants the real topic for a provisional one.
    ticket: Option<T>,
    op: SiteOp,
    since_ms: u64,
}

impl<T> TopicRequester<T> {
    pub fn new(now: Now, ticket: Option<T>, op: SiteOp) -> Self {
        let since_ms = now.mono_ms;
        let body = Operation {
            ticket,
            op,
            since_ms,
        };
        Requester::Local(Request {
            body,
            to: None,
            at_ms: since_ms,
            response: None,
        })
    }
}

impl<T> Rpc<T> {
    /// Keeps an operation for the next leader. Another gateway asks again by itself.
    pub fn ask_again(&mut self, requester: TopicRequester<T>) {
        if let Requester::Local(mut request) = requester {
            request.to = None;
            self.topics.add(request);
        }
    }

    /// Takes all operations out, because this gateway leads now.
    pub fn take_operations(&mut self) -> Vec<(SiteOp, TopicRequester<T>)> {
        let all = self.topics.take_if(|_| true).into_iter();
        all.map(|one| (one.body.op.clone(), Requester::Local(one)))
            .collect()
    }

    /// Sends the operations to the leader, and gives up those that have waited for too long.
    pub fn retry_operations(&mut self, now: Now, consensus: &Consensus, out: &mut Outbox<T>) {
        let is_late =
            |one: &Request<Operation<T>, _>| now.mono_ms >= one.body.since_ms + TIMEOUT_MS;
        for late in self.topics.take_if(is_late) {
            self.finish(late.body, Err(Refused::NoLeader.into()), out);
        }
        let Some(leader) = consensus.leader() else {
            return;
        };
        self.topics.retry(now, leader, |id, Operation { op, .. }| {
            out.send_to(leader.0, PeerMessage::Ask { id, op: op.clone() });
        });
    }

    pub fn handle_answered(
        &mut self,
        id: u64,
        index: u64,
        outcome: Result<Option<TopicId>, TopicError>,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        match outcome {
            Ok(topic) if let Some(request) = self.topics.open.get_mut(&id) => {
                request.response = Some((index, topic));
                self.complete_operations(replica, out);
            }
            Err(error) if let Some(request) = self.topics.open.remove(&id) => {
                self.finish(request.body, Err(error), out);
            }
            _ => {}
        }
    }

    /// Tells the outcomes that are applied here now.
    pub fn complete_operations(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        for (operation, id) in self.topics.take_applied(replica.state.applied_index) {
            let topic = id.and_then(|id| replica.table.by_id(id).cloned());
            self.finish(operation, Ok(topic), out);
        }
    }

    /// Tells all requesters that nothing can be written.
    pub fn refuse_requesters(
        &mut self,
        requesters: Vec<TopicRequester<T>>,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        for requester in requesters {
            self.answer(requester, Err(Refused::ReadOnly.into()), replica, out);
        }
    }

    fn finish(&mut self, operation: Operation<T>, outcome: TopicOutcome, out: &mut Outbox<T>) {
        if let Some(ticket) = operation.ticket {
            out.push(Output::TopicDone { ticket, outcome });
        } else if let SiteOp::Ensure { name, .. } = operation.op {
            self.ensured.push((name, operation.since_ms, outcome.err()));
        }
    }

    pub fn take_ensured(&mut self) -> Vec<(String, u64, Option<TopicError>)> {
        std::mem::take(&mut self.ensured)
    }

    /// Tells an outcome that was decided at this gateway.
    pub fn answer(
        &mut self,
        to: TopicRequester<T>,
        outcome: TopicOutcome,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        match to {
            Requester::Local(Request { body, to, .. }) => {
                let outcome = match (outcome, &body.op) {
                    // The answer to the first request got lost.
                    (Err(TopicError::Exists(name)), SiteOp::Create { .. }) if to.is_some() => {
                        Ok(replica.table.get(&name).cloned())
                    }
                    (outcome, _) => outcome,
                };
                self.finish(body, outcome, out);
            }
            Requester::Remote(gateway, id) => {
                let outcome = outcome.map(|topic| topic.map(|topic| topic.id));
                let index = replica.state.applied_index;
                out.send_to(gateway, PeerMessage::Answered { id, index, outcome });
            }
        }
    }
}
