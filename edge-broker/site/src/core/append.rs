//! The part of the core that accepts this gateway's appends and holds them until they are
//! committed.
//!
//! ```text
//! admission ─▶ queue ─▶ linger ─▶ uncommitted ─▶ the leader, here or elsewhere ─▶ completion
//!                                     └─ after a second without the log ─▶ spool
//! ```
//! It works the same whether this gateway leads or not.

mod admission;
mod clock;
mod completion;
mod linger;
mod notes;
mod provisional;
mod queue;
mod receipts;
mod refusal;
mod site_time;
mod spool;
mod uncommitted;
mod withdrawal;

use std::sync::Arc;

use self::clock::Clock;
use self::linger::Linger;
pub use self::linger::{Backlog, Gathering};
use self::notes::Notes;
use self::provisional::Provisional;
use self::queue::{AppendQueue, QueuedAppend};
use self::receipts::Receipts;
use self::site_time::SiteTime;
use self::spool::SpoolState;
use self::uncommitted::{Next, OwnProposal, Uncommitted};
use super::{Disk, FRAME_BYTES_MAX, Outbox, Replica};
use crate::model::arrival::Arrival;
use crate::model::proposal::BOOT_SHIFT;
use crate::model::{AppendRequest, Applied, Change, Level, Now, Proposal};

/// A proposal that has waited this long is submitted like one from the spool, because newer
/// messages may have overtaken it. That happens while the disk hangs, and with it the spool.
const LATE_MS: u64 = 3000;

/// A request that was queued for this much longer than usual counts as accepted when it arrived.
const QUEUED_MS: u64 = 250;

/// The requests of such a proposal have arrived within this time.
const SHARED_MS: u64 = 100;

/// Holds this gateway's appends and notes (control entries) until they are committed.
pub struct Appender<T> {
    /// The total number of appends received.
    appends: u64,
    pending: AppendQueue<T>,
    linger: Linger,
    uncommitted: Uncommitted<T>,
    spool: SpoolState,
    /// Topics that were created without a leader, and are not in the log yet.
    provisional: Provisional,
    notes: Notes,
    clock: Clock,
    site_time: SiteTime,
    receipts: Receipts,
}

impl<T> Appender<T> {
    pub fn new(boot_count: u64) -> Self {
        Appender {
            appends: 0,
            pending: AppendQueue::default(),
            linger: Linger::default(),
            uncommitted: Uncommitted::new(boot_count << BOOT_SHIFT, 0, None),
            spool: SpoolState::default(),
            provisional: Provisional::default(),
            notes: Notes::default(),
            clock: Clock::default(),
            site_time: SiteTime::default(),
            receipts: Receipts::default(),
        }
    }

    /// Starts a new range of proposal numbers for this boot, because proposals of earlier boots may
    /// still be in flight.
    pub fn start_numbering(&mut self, replica: &Replica) {
        // `intake` holds the next proposal number that the log expects from each gateway.
        let last_logged = replica.state.intake.get(&replica.store_id);
        let last_logged = last_logged.map_or(0, |next| next.saturating_sub(1));
        self.uncommitted = Uncommitted::new(
            replica.boot_count << BOOT_SHIFT,
            last_logged,
            replica.config.spool,
        );
    }

    pub fn uncommitted(&self) -> &Uncommitted<T> {
        &self.uncommitted
    }

    pub fn uncommitted_mut(&mut self) -> &mut Uncommitted<T> {
        &mut self.uncommitted
    }

    /// Whether any appends are queued that are not part of a proposal yet.
    pub fn has_queued(&self) -> bool {
        !self.pending.queue.is_empty()
    }

    pub fn queue_bytes(&self) -> usize {
        self.pending.bytes
    }

    /// Whether every proposal is in the log or in the spool.
    pub fn is_persisted(&self) -> bool {
        self.uncommitted.unspooled().next().is_none()
    }

    /// Whether every append is in the log.
    pub fn is_flushed(&self) -> bool {
        self.uncommitted.is_empty() && !self.has_queued()
    }

    /// Builds a proposal from all pending notes and as many queued requests as fit into a frame.
    pub fn cut_proposal(&mut self, now: Now, replica: &Replica, disk: &Disk) {
        self.cut_proposal_within(now, usize::MAX, replica, disk);
    }

    /// Like `cut_proposal`, with a limit on the bytes to compress. Returns whether the limit was
    /// reached.
    pub fn cut_proposal_within(
        &mut self,
        now: Now,
        mut compress_bytes: usize,
        replica: &Replica,
        disk: &Disk,
    ) -> bool {
        let state = &replica.state;
        let number = self.uncommitted.number();
        let mut proposal = replica.empty_proposal(number, now.mono_ms);
        proposal.arrival = self.arrival(now, replica);
        // Requests that have waited keep their own times, so they do not share one with newer ones.
        let until_ms = proposal
            .arrival
            .map_or(u64::MAX, |it| it.boot_ms + SHARED_MS);
        proposal.notes.extend(self.take_clock_note(now, replica));
        proposal.notes.extend(self.take_notes(replica));
        let mut senders = Vec::new();
        let mut bytes = 0;
        let mut last_append = 0;
        // Nobody waits for relaxed appends, so they need not be spooled at once.
        let since_ms = self.pending.strict_since_ms.unwrap_or(now.mono_ms);
        let arrived_ms = since_ms.min(self.pending.relaxed_since_ms.unwrap_or(since_ms));
        if self.pending.strict_since_ms.is_some() {
            self.linger.note_proposal(
                now.mono_ms,
                self.pending.queue.len(),
                self.pending.urgency(),
            );
        }
        while !disk.no_space()
            && compress_bytes > 0
            && let Some(next) = self.pending.queue.front()
            && let fits = bytes + next.bytes <= FRAME_BYTES_MAX
            && next.arrived_ms() <= until_ms
            && (senders.is_empty() || fits)
            && let Some(waiting) = self.pending.pop()
        {
            bytes += waiting.bytes;
            compress_bytes = compress_bytes.saturating_sub(waiting.request.items.bytes());
            last_append = waiting.number;
            proposal
                .requests
                .push(downgraded(waiting.request, state.level));
            senders.push(waiting.sender);
        }
        self.pending.refresh();
        self.provisional.describe(&mut proposal);
        self.uncommitted.push(OwnProposal {
            proposal: Arc::new(proposal),
            senders,
            bytes,
            last_append,
            since_ms,
            arrived_ms,
            no_frame: None,
        });
        compress_bytes == 0
    }

    /// The arrival of the next proposal, if another gateway can have accepted newer messages.
    fn arrival(&self, now: Now, replica: &Replica) -> Option<Arrival> {
        let (state, config) = (&replica.state, &replica.config.site);
        if state.level < Level::DELIVERIES || state.members.list.len() < 2 {
            return None;
        }
        let has_waited = |first: &&QueuedAppend<T>| {
            let usual_ms = match first.request.relaxed {
                true => config.commit_interval_ms_relaxed,
                false => config.commit_interval_ms_max,
            };
            now.mono_ms > first.arrived_ms() + usual_ms + QUEUED_MS
        };
        let (boot_ms, seen) = match self.pending.queue.front().filter(has_waited) {
            Some(first) => (first.arrived_ms(), first.seen),
            None => (now.mono_ms, state.applied_index),
        };
        Some(self.site_time.arrival(boot_ms, seen, state))
    }

    /// Returns the next proposal for the leader, and the number of its predecessor. A proposal that
    /// is only in the spool has to be read from there first.
    pub fn next_proposal(
        &mut self,
        now: Now,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) -> Option<(u64, Arc<Proposal>)> {
        let (after, own) = match self.uncommitted.next() {
            Next::Proposal(after, own) => (after, own),
            Next::Spooled(after) => {
                self.read_spool(after, out);
                return None;
            }
            Next::Nothing => return None,
        };
        let number = own.proposal.number;
        let has_waited =
            number <= self.uncommitted.last_spooled() || now.mono_ms >= own.arrived_ms + LATE_MS;
        let receipts = self.receipts.poll_for(now, number);
        let is_fresh = |it: Arrival| it.is_exact && now.mono_ms <= it.boot_ms + QUEUED_MS;
        let is_timed = own.proposal.arrival.is_none_or(is_fresh);
        if !has_waited && is_timed && receipts.is_empty() {
            return Some((after, own.proposal.clone()));
        }
        let mut proposal = Proposal::clone(&own.proposal);
        proposal.left_spool_ms = has_waited.then_some(now.wall_ms);
        proposal.notes.extend(receipts);
        if let Some(arrival) = &mut proposal.arrival
            && proposal.boot_id == replica.config.boot_id
        {
            arrival.waited_ms = now.mono_ms.checked_sub(arrival.boot_ms);
        }
        Some((after, Arc::new(proposal)))
    }

    /// Follows the site time, after a frame has been applied.
    pub fn note_frame(&mut self, now: Now, applied: &Applied, replica: &Replica) {
        let site_ms = replica.state.monotonic_time_ms();
        if let Some(built) = applied.built_at
            && (built.store_id, built.boot_id) == (replica.store_id, replica.config.boot_id)
        {
            self.site_time.handle_own_frame(now, site_ms, built.boot_ms);
        }
        self.site_time.handle_frame(now, site_ms);
    }
}

/// Takes the changes out of a request that a site at this level cannot read.
fn downgraded(mut request: AppendRequest, level: Level) -> AppendRequest {
    if level < Level::NEWEST {
        let downgrade = |Change { item, entry }| {
            let entry = entry.downgraded_to(level)?;
            Some(Change { item, entry })
        };
        let changes = std::mem::take(&mut request.changes).into_iter();
        request.changes = changes.filter_map(downgrade).collect();
    }
    request
}
