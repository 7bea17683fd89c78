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

use std::collections::BTreeMap;

use super::coordinating::{CALLS_MAX, Caller, UNAVAILABLE};
use super::{Output, PeerMessage, SiteCore};
use crate::core::coordinator::{Call, Outcome};
use crate::model::{Level, Now};

/// The leader is asked so often whether it still has a call.
const PROBE_MS: u64 = 1000;

/// A leader that is silent for so long gives no reply, and a log that lags for so long shows none.
const PATIENCE_MS: u64 = 5000;

/// Calls that are with the leader, by their numbers.
pub(super) struct Calling<T> {
    open: BTreeMap<u64, Open<T>>,
    last: u64,
}

struct Open<T> {
    ticket: T,
    /// The leader and its term.
    to: (u64, u64),
    /// The last word about it, in either direction.
    at_ms: u64,
    /// The reply, and the index at which it counts.
    replied: Option<(u64, Outcome)>,
}

impl<T> Calling<T> {
    /// Numbers begin behind all that this store ever gave.
    pub(super) fn new(boot_count: u64) -> Self {
        Calling {
            open: BTreeMap::new(),
            last: boot_count << 40,
        }
    }
}

impl<T> SiteCore<T> {
    /// Takes a call for the coordinator; answered by [`Output::Replied`].
    pub fn handle_call(&mut self, now: Now, ticket: T, call: Call) {
        let leader = self.leader().filter(|(id, _)| *id != self.store_id);
        let may_ask = self.halted.is_none() && self.state.level >= Level::SIXTH;
        let Some(to) = leader.filter(|_| may_ask && self.calling.open.len() < CALLS_MAX) else {
            return self.carry_out_call(now, Caller::Here(ticket), call);
        };
        let call = match call {
            Call::Of(_, call) if self.state.level < Level::SEVENTH => *call,
            call => call,
        };
        self.calling.last += 1;
        let open = Open {
            ticket,
            to,
            at_ms: now.mono_ms,
            replied: None,
        };
        let (id, term, call) = (self.calling.last, to.1, Some(call));
        self.calling.open.insert(id, open);
        let message = PeerMessage::Call { id, term, call };
        self.out.push_back(Output::Send(to.0, message));
    }

    pub(super) fn handle_replied(&mut self, now: Now, id: u64, index: u64, outcome: Outcome) {
        if let Some(open) = self.calling.open.get_mut(&id)
            && open.replied.is_none()
        {
            (open.replied, open.at_ms) = (Some((index, outcome)), now.mono_ms);
            self.settle_calls();
        }
    }

    /// Tells the replies whose decisions are applied here.
    pub(super) fn settle_calls(&mut self) {
        let applied = self.state.applied_index;
        let is_due = |_: &u64, open: &mut Open<T>| {
            let replied = open.replied.as_ref();
            replied.is_some_and(|(index, _)| *index <= applied)
        };
        for (_, open) in self.calling.open.extract_if(.., is_due) {
            let outcome = open.replied.map_or(UNAVAILABLE, |(_, outcome)| outcome);
            let ticket = open.ticket;
            self.out.push_back(Output::Replied { ticket, outcome });
        }
    }

    /// Gives up calls whose leader is gone, and asks for the others now and then.
    pub(super) fn look_at_calls(&mut self, now: Now) {
        let leader = self.leader();
        let leader = leader.filter(|(id, _)| self.silent_ms(*id) < PATIENCE_MS);
        let is_lost = |_: &u64, open: &mut Open<T>| match open.replied {
            Some(_) => now.mono_ms >= open.at_ms + PATIENCE_MS,
            None => leader != Some(open.to),
        };
        for (_, open) in self.calling.open.extract_if(.., is_lost) {
            let (ticket, outcome) = (open.ticket, UNAVAILABLE);
            self.out.push_back(Output::Replied { ticket, outcome });
        }
        for (&id, open) in &mut self.calling.open {
            if open.replied.is_none() && now.mono_ms >= open.at_ms + PROBE_MS {
                open.at_ms = now.mono_ms;
                let ((leader, term), call) = (open.to, None);
                let probe = PeerMessage::Call { id, term, call };
                self.out.push_back(Output::Send(leader, probe));
            }
        }
    }
}
