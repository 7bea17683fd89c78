//! The invariants of consensus. Debug builds check them after every step, also in the simulations.

use edge_log::HardState;

use super::Consensus;
use crate::core::Replica;

impl Consensus {
    /// Checks the state once Raft has no further `Ready`. `leads` means that this gateway accepts
    /// appends as the leader.
    pub fn debug_assert_invariants(&self, leads: bool, replica: &Replica) {
        let Some(raw) = self.raw.as_ref().filter(|_| replica.halted.is_none()) else {
            return;
        };
        let log = &raw.raft.raft_log;
        let state = &replica.state;
        debug_assert!(
            state.applied_index <= log.committed,
            "only committed entries are applied"
        );
        debug_assert!(
            log.committed <= log.last_index(),
            "the log has every committed entry"
        );
        debug_assert!(
            state.applied_term <= self.term(),
            "no entry is of a later term than the gateway"
        );
        debug_assert!(
            !leads || (self.is_elected() && state.applied_term == self.term()),
            "a leader takes appends only once it has applied an entry of its own term"
        );
        let mut changes = self.unapplied.iter().map(|(index, _)| *index);
        debug_assert!(
            changes.clone().is_sorted(),
            "changes of members count in the order of the log"
        );
        debug_assert!(
            changes.all(|index| state.applied_index < index && index <= log.last_index()),
            "a pending change of members is in the log, and is not applied"
        );
    }
}

/// Checks that a hard state may follow another one.
pub(super) fn debug_assert_follows(old: HardState, new: HardState) {
    debug_assert!(new.term >= old.term, "the term never goes back");
    debug_assert!(new.commit >= old.commit, "a commit is never taken back");
    debug_assert!(
        new.term > old.term || old.vote == 0 || new.vote == old.vote,
        "a gateway votes once in a term"
    );
}
