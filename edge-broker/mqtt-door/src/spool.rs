//! Makes this gateway's spool a source of deliveries while the log makes no progress.
//!
//! ```text
//! proposals  … 16      17   18   19      20
//!            logged    dispatched        only in the spool
//! ```
//! A *proposal* is one numbered entry of the spool, which waits to enter the log. The dispatcher
//! reads each new proposal once, and notes its number in the mailboxes that it has messages for.
//! Their owners then read it themselves (`catch_up::spool`), mostly from memory.
//!
//! Delivery from the spool has these limits:
//!
//! - A subscriber may get a spooled message again if its gateway restarts. So may a shared
//!   subscription that was served on both sides of a network partition.
//! - If the leader refuses to create a topic that spooled messages need, for example because of
//!   `topics.count_max`, they go to `mqtt` with a warning.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use base::lock;
use edge_site::{Held, ReadError, Site, SpooledProposal};

use crate::position::spooled_ranges::SpooledRanges;

/// The size limit of the cache of recent proposals. A single proposal may exceed it.
const RECENT_BYTES_MAX: usize = 1 << 20;
/// The memory of a proposal, excluding its batches.
const PROPOSAL_BYTES: usize = 256;

/// Proposals in their order.
pub(crate) type Proposals = VecDeque<Arc<SpooledProposal>>;

/// The dispatcher's progress in the spool, and a cache of the proposals that it read last.
pub(crate) struct Spool {
    site: Site,
    logged: AtomicU64,
    dispatched: AtomicU64,
    recent: Mutex<Recent>,
}

struct Recent {
    proposals: Proposals,
    bytes: usize,
    numbers: SpooledRanges,
    held: Held,
}

impl Recent {
    fn trim(&mut self, should_evict: impl Fn(&Recent, &SpooledProposal) -> bool) {
        while let Some(oldest) = self.proposals.front().filter(|one| should_evict(self, one)) {
            self.bytes -= bytes_of(oldest);
            self.proposals.pop_front();
        }
        self.held.set(self.bytes);
    }
}

pub(crate) fn bytes_of(proposal: &SpooledProposal) -> usize {
    let batches = proposal.batches.iter().map(|it| it.1.bytes().len());
    PROPOSAL_BYTES + batches.sum::<usize>()
}

impl Spool {
    pub(crate) fn new(site: Site) -> Spool {
        let recent = Recent {
            proposals: Proposals::new(),
            bytes: 0,
            numbers: SpooledRanges::default(),
            held: Held::of(site.memory().doors()),
        };
        Spool {
            site,
            logged: AtomicU64::new(0),
            dispatched: AtomicU64::new(0),
            recent: Mutex::new(recent),
        }
    }

    /// The last proposal whose messages are delivered from the log instead of the spool.
    pub(crate) fn logged(&self) -> u64 {
        self.logged.load(Ordering::SeqCst)
    }

    /// The last proposal that was dispatched from the spool.
    pub(crate) fn dispatched(&self) -> u64 {
        self.dispatched.load(Ordering::SeqCst)
    }

    /// Whether some proposals were dispatched that the log lacks.
    pub(crate) fn is_ahead(&self) -> bool {
        self.dispatched() > self.logged()
    }

    /// Whether this proposal was dispatched from the spool, so that subscribers may have had it.
    pub(crate) fn has_dispatched(&self, number: u64) -> bool {
        (1..=self.dispatched()).contains(&number) && lock(&self.recent).numbers.contains(number)
    }

    /// Whether any of the proposals `from..=to` was dispatched from the spool.
    pub(crate) fn has_dispatched_any(&self, from: u64, to: u64) -> bool {
        lock(&self.recent).numbers.contains_any(from, to)
    }

    /// The runs of these proposals that were dispatched from the spool.
    pub(crate) fn dispatched_within(&self, all: &RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
        lock(&self.recent).numbers.within(all)
    }

    /// The last proposal that the log has at this moment. Its frame may not be dispatched yet.
    pub(crate) async fn committed(&self) -> u64 {
        let own = self.site.store_id();
        let logged = self.site.ask(move |state| state.logged_proposal(own));
        logged.await.unwrap_or(0)
    }

    /// Records that all frames up to that of this proposal are dispatched.
    pub(crate) fn note_logged(&self, proposal: u64) {
        if self.logged.fetch_max(proposal, Ordering::SeqCst) < self.dispatched() {
            lock(&self.recent).trim(|_, oldest| oldest.number <= proposal);
        }
    }

    /// Adds a proposal that is about to be dispatched.
    pub(crate) fn add(&self, proposal: Arc<SpooledProposal>) {
        let mut recent = lock(&self.recent);
        self.dispatched.store(proposal.number, Ordering::SeqCst);
        recent.numbers.push(proposal.number);
        recent.bytes += bytes_of(&proposal);
        recent.proposals.push_back(proposal);
        recent.trim(|recent, _| recent.bytes > RECENT_BYTES_MAX && recent.proposals.len() > 1);
    }

    /// Reads some proposals from this number on. An empty result means that the spool has none.
    pub(crate) async fn read(&self, number: u64, bytes_max: usize) -> Result<Proposals, ReadError> {
        if let Some(proposal) = self.find_recent(number) {
            return Ok(Proposals::from([proposal]));
        }
        let proposals = self.site.read_spool(number.saturating_sub(1), bytes_max);
        Ok(proposals.await?.into_iter().map(Arc::new).collect())
    }

    fn find_recent(&self, number: u64) -> Option<Arc<SpooledProposal>> {
        let proposals = &lock(&self.recent).proposals;
        let at = proposals.binary_search_by_key(&number, |one| one.number);
        Some(proposals[at.ok()?].clone())
    }
}
