//! Calls for the coordinator, from whichever gateway the client talks to.
//!
//! ```text
//! a gateway   Call 5: commit ───────────▶ leader
//!             Call 5, each second: still there?
//!             Replied 5: done, applied at 812 ◀─┘
//! ```
//! A call is sent once: the end of a transaction that came late could end the next one. If it or
//! its reply gets lost, the client is told to ask again, as Kafka's clients do by themselves. It
//! hears the reply once this gateway's own log shows what the leader's did.

use kafka_wire::protocol::ErrorCode;

use super::Rpc;
use super::table::{Request, Requester};
use crate::core::coordinator::{Call, Outcome};
use crate::core::{Consensus, Outbox, Output, PeerMessage, Replica};
use crate::model::{Level, Now};

/// Nobody knows what became of the call: the client asks again.
pub const UNAVAILABLE: Outcome = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);

/// Calls that wait for their replies, at one gateway.
pub const CALLS_MAX: usize = 8192;

/// A leader that is silent for so long gives no reply, and a log that lags for so long shows none.
const TIMEOUT_MS: u64 = 5000;

impl<T> Requester<T> {
    /// Tells the reply of the coordinator at this gateway.
    pub fn reply(self, outcome: Outcome, replica: &Replica, out: &mut Outbox<T>) {
        let index = replica.state.applied_index;
        out.push(match self {
            Self::Local(ticket) => Output::Replied { ticket, outcome },
            Self::Remote(to, id) => Output::Send(to, PeerMessage::Replied { id, index, outcome }),
        });
    }
}

impl<T> Rpc<T> {
    /// The gateway to which the next call goes; none if it has to be answered here.
    pub fn leader_for_call(&self, replica: &Replica, consensus: &Consensus) -> Option<(u64, u64)> {
        let may_ask = replica.halted.is_none() && replica.state.level >= Level::SIXTH;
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
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let call = Some(match call {
            Call::Of(_, call) if replica.state.level < Level::SEVENTH => *call,
            call => call,
        });
        let (to, at_ms) = (Some((leader, term)), now.mono_ms);
        let id = self.calls.add(Request {
            body: ticket,
            to,
            at_ms,
            response: None,
        });
        out.send_to(leader, PeerMessage::Call { id, term, call });
    }

    /// Notes a call of another gateway. Returns false if it or a later one has come before.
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

    /// Tells the replies whose decisions are applied here.
    pub fn complete_calls(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        for (ticket, outcome) in self.calls.take_applied(replica.state.applied_index) {
            out.push(Output::Replied { ticket, outcome });
        }
    }

    /// Gives up calls whose leader is gone, and asks after the others now and then.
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
