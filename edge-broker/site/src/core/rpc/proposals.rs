//! Submits this gateway's proposals to a remote leader.
//!
//! Any message may be lost. Each proposal names its predecessor so that the leader can detect a
//! gap, and unconfirmed proposals are sent again.

use super::Rpc;
use super::table::RETRY_MS;
use crate::core::{Appender, Consensus, Outbox, PeerMessage, Replica};
use crate::model::Now;

impl<T> Rpc<T> {
    /// Sends the leader the proposals that it does not have yet.
    pub fn submit(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &Consensus,
        appender: &mut Appender<T>,
        out: &mut Outbox<T>,
    ) {
        if replica.halted.is_some() || consensus.is_alone(replica) {
            return;
        }
        let (leader, uncommitted) = (consensus.remote_leader(), appender.uncommitted_mut());
        uncommitted.set_leader(leader);
        // A leader accepts no proposals until the first entry of its term is committed.
        let ready = leader.filter(|(_, term)| *term == replica.state.applied_term);
        let Some((to, _)) = ready else { return };
        if uncommitted.is_all_taken() {
            self.submitted_at_ms = now.mono_ms;
        } else if now.mono_ms >= self.submitted_at_ms + RETRY_MS {
            uncommitted.send_again();
            self.submitted_at_ms = now.mono_ms;
        }
        while appender.uncommitted().has_next()
            && appender.uncommitted().may_send()
            && !appender.is_next_unbound()
            && let Some((after, next)) = appender.next_proposal(now, replica, out)
        {
            let proposal = next.encode();
            out.send_to(to, PeerMessage::HandIn { after, proposal });
            appender.uncommitted_mut().note_sent(next.number);
        }
    }

    /// Handles the leader's confirmation that it has all proposals up to `number`.
    pub fn handle_taken(
        &mut self,
        now: Now,
        from: u64,
        term: u64,
        number: u64,
        consensus: &Consensus,
        appender: &mut Appender<T>,
    ) {
        if consensus.leader() == Some((from, term)) && appender.uncommitted_mut().note_taken(number)
        {
            self.submitted_at_ms = now.mono_ms;
        }
    }
}
