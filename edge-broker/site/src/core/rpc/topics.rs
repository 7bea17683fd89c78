//! Forwards operations on topics and members to the leader, which carries them out.
//!
//! ```text
//! a gateway   Ask 5: create "orders" ─▶ leader: control entry ─▶ log
//!             Answered 5: the topic's id, applied at 812 ◀─┘
//! ```
//! The requester gets the outcome once its own topic table shows it. If there is no leader or the
//! leader changes, the operation goes to the next leader, for up to 30 seconds. If the response to
//! a creation was lost and the retry finds the topic, the creation counts as successful.

use std::sync::Arc;

use edge_log::TopicId;

use super::Rpc;
use super::table::{Request, Requester};
use crate::core::{Consensus, Outbox, Output, PeerMessage, Replica, SiteOp};
use crate::model::{Now, Refused, Topic, TopicError};

/// An operation fails with `NoLeader` after this time.
const TIMEOUT_MS: u64 = 30_000;

/// The origin of an operation, to which its outcome goes.
pub type TopicRequester<T> = Requester<Request<Operation<T>, Option<TopicId>>>;

/// The topic that an operation was about, if it still exists.
pub type TopicOutcome = Result<Option<Arc<Topic>>, TopicError>;

/// An operation that was requested at this gateway.
pub struct Operation<T> {
    /// The caller's ticket, or `None` if the core itself needs a real topic to replace a
    /// provisional one, which only this gateway knows.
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
    /// Queues a local operation for the next leader. A remote one is dropped, because its gateway
    /// retries it.
    pub fn requeue(&mut self, requester: TopicRequester<T>) {
        if let Requester::Local(mut request) = requester {
            request.to = None;
            self.topics.add(request);
        }
    }

    /// Removes and returns all open operations, for when this gateway has become the leader.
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

    /// Delivers the outcomes whose log index has been applied locally.
    pub fn complete_operations(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        for (operation, id) in self.topics.take_applied(replica.state.applied_index) {
            let topic = id.and_then(|id| replica.table.by_id(id).cloned());
            self.finish(operation, Ok(topic), out);
        }
    }

    /// Fails the operations of all these requesters with `ReadOnly`.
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

    /// Sends the requester an outcome that was decided at this gateway.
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
