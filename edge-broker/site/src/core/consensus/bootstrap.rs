//! Starts Raft from the log that was recovered when the store was opened.

use edge_log::{Entry, HardState, Recovery};
use raft::{Config, RawNode};

use super::Consensus;
use super::election::ELECTION_TICKS;
use super::membership::changes_in;
use crate::core::window::{Window, to_raft};
use crate::core::{Disk, FRAME_BYTES_MAX, Replica};
use crate::model::ApplyError;

/// The number of ticks between a leader's heartbeats.
const HEARTBEAT_TICKS: usize = 3;

impl Consensus {
    /// Creates the Raft node. `tail` holds the entries that are not applied yet. A sole voter
    /// campaigns immediately.
    pub fn start_raft(
        &mut self,
        recovery: &Recovery,
        tail: &[Entry],
        replica: &Replica,
        disk: &mut Disk,
    ) -> Result<(), ApplyError> {
        for entry in tail {
            let changes = changes_in(entry.term, &entry.data).into_iter();
            self.unapplied
                .extend(changes.map(|change| (entry.index, change)));
        }
        let window = self.window(recovery, tail, replica);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&self.raft_config(replica), window, &logger);
        let raw = raw.map_err(|error| ApplyError::Raft(error.to_string()))?;
        // Frames recovered beyond the last confirmed write are synced first. No response is sent
        // until then, because a response promises that the entries are durable.
        if raw.store().last() > disk.durable_index() {
            disk.queue_sync(raw.store().hard_state());
        }
        self.raw = Some(raw);
        self.pin_timeout();
        if self.is_alone(replica)
            && let Some(raw) = &mut self.raw
        {
            // No other gateway can win, and an error only means that this one is already the
            // leader.
            let _ = raw.campaign();
        }
        Ok(())
    }

    fn window(&self, recovery: &Recovery, tail: &[Entry], replica: &Replica) -> Window {
        let applied = replica.state.applied_index;
        let last = recovery.last_index.max(applied);
        let mut hard_state: HardState = recovery.hard_state;
        let last_term = recovery.terms.last().map_or(0, |&(_, term)| term);
        let applied_term = replica.state.applied_term;
        hard_state.term = hard_state.term.max(last_term).max(applied_term);
        // Raft panics if the commit index is past the end of the log or below the applied index.
        hard_state.commit = hard_state.commit.clamp(applied, last.max(applied));
        let bytes_max = replica.config.site.raft_memory_bytes_max;
        let mut terms = recovery.terms.clone();
        // The term of `first - 1` must be known, so the first entry on disk is not handed out.
        let mut first = match recovery.first_index {
            ..=1 => 1,
            first => first + 1,
        };
        let members = self.newest_members(replica);
        let has_peers = members.0.len() + members.1.len() > 1;
        if !has_peers || first > applied + 1 {
            first = applied + 1;

            terms.retain(|&(index, _)| index > applied);
            if applied > 0 {
                terms.insert(0, (applied, applied_term.max(1)));
            }
        }
        let mut window = Window::new(hard_state, members, first, applied, terms, bytes_max);
        let tail: Vec<_> = tail.iter().cloned().map(to_raft).collect();
        window.append(&tail);
        window
    }

    fn raft_config(&self, replica: &Replica) -> Config {
        let bytes_max = replica.config.site.raft_memory_bytes_max as u64;
        let frame = FRAME_BYTES_MAX as u64;
        Config {
            id: self.id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: replica.state.applied_index,
            max_size_per_msg: frame,
            max_inflight_msgs: (bytes_max / frame).max(4) as usize,
            check_quorum: true,
            pre_vote: true,
            // Proposals are limited before they reach Raft, which must not drop any that were
            // admitted.
            max_uncommitted_size: bytes_max.max(frame) * 4,
            max_committed_size_per_ready: (bytes_max / 4).max(frame),
            ..Config::default()
        }
    }
}
