//! Forwards coordinator calls from the client's gateway to the leader.
//!
//! ```text
//! a gateway   Call 5: commit ───────────▶ leader
//!             Call 5, each second: still there?
//!             Replied 5: done, applied at 812 ◀─┘
//! ```
//! A call is sent only once, because a delayed duplicate that ends a transaction could end the next
//! one. If the call or its reply is lost, the client gets a retriable error, and Kafka clients
//! retry by themselves. The reply is delivered once this gateway has applied the log as far as the
//! leader had.

use kafka_wire::protocol::ErrorCode;

use super::Rpc;
use super::table::{Request, Requester};
use crate::core::coordinator::{Call, Outcome};
use crate::core::{Consensus, Outbox, Output, PeerMessage, Replica};
use crate::model::Now;

/// The reply to a call whose outcome is unknown. It makes the client retry.
pub const UNAVAILABLE: Outcome = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);

/// The most calls that may wait for a reply at one gateway.
pub const CALLS_MAX: usize = 8192;

/// A call fails if the leader is silent for this long, or if the local log takes this long to catch
/// up with the reply.
const TIMEOUT_MS: u64 = 5000;

impl<T> Requester<T> {
    /// Sends the local coordinator's reply to the requester.
    pub fn reply(self, outcome: Outcome, replica: &Replica, out: &mut Outbox<T>) {
        let index = replica.state.applied_index;
        out.push(match self {
            Self::Local(ticket) => Output::Replied { ticket, outcome },
            Self::Remote(to, id) => Output::Send(to, PeerMessage::Replied { id, index, outcome }),
        });
    }
}

impl<T> Rpc<T> {
    /// The id and term of the leader that gets the next call, or `None` if the call must be
    /// answered locally.
    pub fn leader_for_call(&self, replica: &Replica, consensus: &Consensus) -> Option<(u64, u64)> {
        let may_ask = replica.halted.is_none();
        consensus
            .remote_leader()
            .filter(|_| may_ask && self.calls.open.len() < CALLS_MAX)
    }

    pub fn send_call(
        &mut self,
        now: Now,
        (leader, term): (u64, u64),
        ticket: T,
        call: Call,
        out: &mut Outbox<T>,
    ) {
        let call = Some(call);
        let (to, at_ms) = (Some((leader, term)), now.mono_ms);
        let id = self.calls.add(Request {
            body: ticket,
            to,
            at_ms,
            response: None,
        });
        out.send_to(leader, PeerMessage::Call { id, term, call });
    }

    /// Records the id of a call from another gateway. Returns false if this call or a later one has
    /// already arrived.
    pub fn note_call(&mut self, from: u64, id: u64) -> bool {
        let last = self.last_calls.entry(from).or_default();
        id > std::mem::replace(last, id.max(*last))
    }

    pub fn handle_replied(
        &mut self,
        now: Now,
        id: u64,
        index: u64,
        outcome: Outcome,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        if let Some(call) = self.calls.open.get_mut(&id)
            && call.response.is_none()
        {
            (call.response, call.at_ms) = (Some((index, outcome)), now.mono_ms);
            self.complete_calls(replica, out);
        }
    }

    /// Delivers the replies whose log index has been applied locally.
    pub fn complete_calls(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        for (ticket, outcome) in self.calls.take_applied(replica.state.applied_index) {
            out.push(Output::Replied { ticket, outcome });
        }
    }

    /// Fails the calls that have timed out or whose leader is gone, and periodically asks the
    /// leader about the others.
    pub fn retry_calls(&mut self, now: Now, consensus: &Consensus, out: &mut Outbox<T>) {
        let leader = consensus
            .leader()
            .filter(|(id, _)| consensus.silent_ms(*id) < TIMEOUT_MS);
        let lost = self.calls.take_if(|call| match call.response {
            Some(_) => now.mono_ms >= call.at_ms + TIMEOUT_MS,
            None => leader != call.to,
        });
        for call in lost {
            let (ticket, outcome) = (call.body, UNAVAILABLE);
            out.push(Output::Replied { ticket, outcome });
        }
        let Some((to, term)) = leader else { return };
        self.calls.retry(now, (to, term), |id, _| {
            let call = None;
            out.send_to(to, PeerMessage::Call { id, term, call });
        });
    }
}
