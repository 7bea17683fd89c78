//! The part of the core that accepts this gateway's appends and holds them until they are
//! committed.
//!
//! ```text
//! admission ─▶ queue ─▶ linger ─▶ cutting ─▶ uncommitted ─▶ the leader ─▶ completion
//!                                                └─ after a second without the log ─▶ spool
//! ```
//! It works the same whether this gateway leads or not.

mod admission;
mod clock;
mod completion;
mod cutting;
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
use self::queue::AppendQueue;
use self::receipts::Receipts;
use self::site_time::SiteTime;
use self::spool::SpoolState;
use self::uncommitted::{Next, Uncommitted};
use self::withdrawal::Withdrawn;
use super::{AWAY_MS, Outbox, Replica};
use crate::model::arrival::Arrival;
use crate::model::proposal::BOOT_SHIFT;
use crate::model::{Applied, Now, Proposal};

/// A proposal that has waited this long is submitted like one from the spool, because newer
/// messages may have overtaken it. That happens while the disk hangs, and with it the spool.
const HUNG_MS: u64 = 3000;

/// A proposal that is submitted within this time of its arrival does not say how long it has
/// waited.
const FRESH_MS: u64 = 250;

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
    withdrawn: Withdrawn,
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
            withdrawn: Withdrawn::default(),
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
        let has_waited = number <= self.uncommitted.last_spooled()
            || now.mono_ms >= own.since_ms + replica.config.site.spool_after_ms.max(AWAY_MS)
            || now.mono_ms >= own.arrived_ms + HUNG_MS
            || own.proposal.requests.iter().any(|it| it.items.is_stalled);
        let receipts = self.receipts.poll_for(now, number);
        let is_fresh = |it: Arrival| it.is_exact && now.mono_ms <= it.boot_ms + FRESH_MS;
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
        self.site_time
            .handle_applied(now, replica.state.applied_index);
    }
}
