//! The sans-I/O state machine that runs one gateway's part of a site. It is the crate's second
//! layer.
//!
//! Inputs are `handle_*` calls, and outputs are queued for [`SiteCore::poll_output`]. The core has
//! no clock (`now` is an argument), no file, no thread and no randomness (a seed is given). The
//! shell ([`crate::Site`]) and the simulation drive it the same way: `open`, `replay` until the log
//! is replayed, `start`, and then inputs.
//!
//! [`SiteCore`] only passes events between its parts (see `events`). Each part's fields are private
//! to its module, and it receives the parts listed below it as arguments:
//!
//! | Part | Owns |
//! |---|---|
//! | `leader` | offsets, frames, and decisions about topics, members and groups |
//! | `rpc` | requests to the leader |
//! | `append` | the appends of this gateway, until the log has them |
//! | `consensus` | Raft, heartbeats, and the rules of a pair |
//! | `disk` | the queue of writes, free space, checkpoints and damage |
//! | `replica`, `outbox` | the applied state, which all read, and the outputs, which all write |

mod append;
pub(crate) mod burst;
pub(crate) mod compacted_keys;
pub(crate) mod compaction;
mod consensus;
pub mod coordinator;
pub(crate) mod copy;
mod disk;
pub(crate) mod early_commits;
mod events;
pub(crate) mod fetch_session;
pub(crate) mod lag;
mod leader;
mod messages;
mod metrics;
mod outbox;
mod progress;
mod replica;
pub mod retention;
mod rpc;
pub mod wear;
mod window;
mod wire;

use std::collections::BTreeMap;

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use self::append::Appender;
pub(crate) use self::append::Gathering;
use self::consensus::Consensus;
pub use self::consensus::{AWAY_MS, Heard};
pub(crate) use self::disk::KeysWanted;
use self::disk::{Disk, NO_SPACE};
use self::events::Opened;
use self::leader::{KafkaMemory, Leader, Proposer, TopicIds};
pub use self::messages::{
    CoreConfig, Fetch, Hello, Lack, Message, Output, PeerMessage, PersistJob, Room, SiteOp,
};
pub use self::metrics::Counters;
use self::outbox::Outbox;
use self::progress::ReportedProgress;
use self::replica::Replica;
use self::rpc::Rpc;
use crate::model::Now;

/// The maximum size of a frame. A larger batch gets a frame to itself.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// The state machine of one gateway. `T` is the caller's ticket.
pub struct SiteCore<T> {
    replica: Replica,
    disk: Disk,
    consensus: Consensus,
    appender: Appender<T>,
    rpc: Rpc<T>,
    leader: Option<Leader<T>>,
    proposer: Proposer<T>,
    ids: TopicIds,
    kafka_memory: KafkaMemory,
    reported: ReportedProgress,
    opened: Option<Opened>,
    /// When to raise the site's format level, if all gateways support a higher one.
    level_due_ms: Option<u64>,
    /// For each gateway that was heard, whether this one can work with its version.
    supported: BTreeMap<u64, bool>,
    out: Outbox<T>,
}

impl<T> SiteCore<T> {
    /// Returns the next output for the caller to act on.
    pub fn poll_output(&mut self) -> Option<Output<T>> {
        self.out.poll()
    }

    /// Returns the number of the proposal in the frame that was just polled, or 0 if this gateway
    /// did not propose it.
    pub(crate) fn own_proposal_of(&self, index: u64) -> u64 {
        self.out.own_proposal_of(index)
    }

    /// Passes uncompressed copies of new batches to `take`, which returns whether it wants more.
    pub(crate) fn poll_copies(
        &mut self,
        take: impl FnOnce(Vec<(TopicPartition, RecordBatch)>) -> bool,
    ) {
        self.proposer.poll_copies(take);
    }

    /// Begins or continues shutdown. The core stops accepting appends, commits the queued ones at
    /// once, hands over to the other gateways, and then writes a checkpoint. A failed checkpoint is
    /// not retried, because the next start merely takes longer without it.
    ///
    /// Call this after each input until [`is_idle`](Self::is_idle).
    pub fn handle_stop(&mut self, now: Now) {
        self.replica.stopping = true;
        if self.disk.no_space() {
            self.appender.refuse_pending(now, &NO_SPACE, &mut self.out);
        }
        self.advance(now);
        self.handle_stop_announced(now);
        self.consensus
            .hand_over_before_stop(now, self.appender.is_flushed(), &self.replica);
        self.advance(now);
        if self.consensus.has_handed_over() && !self.appender.has_queued() {
            self.disk.save_last_checkpoint(&self.replica, &mut self.out);
        }
    }

    /// Whether everything submitted has an outcome and nothing is being written.
    pub fn is_idle(&self) -> bool {
        let has_queued =
            self.appender.has_queued() || self.leader.as_ref().is_some_and(Leader::has_controls);
        let is_writing = self.disk.is_writing()
            || self.disk.has_queued_entries() && self.replica.halted.is_none();
        let persisted = !self.is_alone() && self.appender.is_persisted();
        let settled =
            persisted || self.appender.uncommitted().is_empty() && self.proposer.in_flight().0 == 0;
        let is_committing = has_queued || is_writing || !settled;
        // On a read-only filesystem, outstanding commits would never finish.
        (!is_committing || self.is_read_only())
            && (!self.replica.stopping || self.consensus.has_handed_over())
            && !self.disk.has_jobs()
    }

    /// Handles the passing of time.
    pub fn handle_tick(&mut self, now: Now) {
        self.consensus.tick_raft(now, &self.replica, &self.disk);
        self.consensus.check_leader(&self.replica);
        self.appender.check_spool(now, &mut self.out);
        self.tick_requests(now);
        self.tick_peers(now);
        let spool_since_ms = self.appender.spool_writing_since_ms();
        self.disk.check_hanging(now, spool_since_ms, &mut self.out);
        self.disk.retry_persist(now, &mut self.out);
        self.disk.check_space(now, &mut self.out);
        self.advance(now);
        self.appender.drop_alarm(now, &self.replica, &mut self.out);
    }

    /// A cheaper substitute for `handle_tick` when the only inputs were appends and no deadline has
    /// passed. A single gateway has no periodic work that depends on appends, and their commit
    /// triggers the next tick.
    pub(crate) fn handle_appended(&mut self, now: Now) {
        match self.consensus.has_peers() || !self.leads() {
            true => self.handle_tick(now),
            false => self.advance(now),
        }
    }

    /// The next time at which `handle_tick` must be called, in milliseconds since boot.
    pub fn deadline_ms(&mut self, now: Now) -> Option<u64> {
        let disk = self.disk.deadline_ms(&self.replica);
        if self.replica.halted.is_some() {
            return disk;
        }
        let commit = self.next_frame_at_ms(now);
        let (appender, consensus) = (&self.appender, &self.consensus);
        let spool = appender.spool_deadline_ms(&self.replica, &self.disk, consensus);
        let tick = consensus.tick_deadline_ms();
        [disk, tick, commit, spool].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests;
