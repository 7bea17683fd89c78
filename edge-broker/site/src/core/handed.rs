//! Proposals that other gateways handed in, at the leader.
//!
//! ```text
//! gateway B   18, behind 17   ─▶ taken: 17 is in the log
//!             20, behind 19   ─▶ not taken: 19 never came
//!             18, behind 17   ─▶ known: not written again
//! ```
//! A leader that takes something has applied all of the log, so it knows what is there. Taken in
//! order and without a gap, each proposal is written once, whatever links and elections do.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::model::Proposal;

/// The limit for proposals that come before a new leader is ready for them.
const EARLY_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Handed {
    /// The last proposal taken of each gateway in this term.
    last: BTreeMap<u64, u64>,
    queue: VecDeque<(Proposal, usize)>,
    bytes: usize,
    since_ms: Option<u64>,
    /// The gateway, the number of the proposal before, and the proposal.
    early: Vec<(u64, u64, Bytes)>,
    early_bytes: usize,
}

impl Handed {
    /// Keeps a proposal until this leader has applied its first entry. Followers with faster disks
    /// apply it sooner, and would hand in again only after a second.
    pub(super) fn keep_early(&mut self, gateway: u64, after: u64, parcel: Bytes) {
        if self.early_bytes < EARLY_BYTES_MAX {
            self.early_bytes += parcel.len();
            self.early.push((gateway, after, parcel));
        }
    }

    pub(super) fn take_early(&mut self) -> Vec<(u64, u64, Bytes)> {
        self.early_bytes = 0;
        std::mem::take(&mut self.early)
    }

    /// The last proposal that is here or in the log; `seen` is the first that the log has not.
    pub(super) fn known(&self, gateway: u64, seen: u64) -> u64 {
        let taken = self.last.get(&gateway).copied().unwrap_or(0);
        taken.max(seen.saturating_sub(1))
    }

    pub(super) fn push(&mut self, now_ms: u64, parcel: Proposal, bytes: usize) {
        self.last.insert(parcel.store_id, parcel.number);
        self.bytes += bytes;
        self.since_ms.get_or_insert(now_ms);
        self.queue.push_back((parcel, bytes));
    }

    pub(super) fn pop(&mut self) -> Option<Proposal> {
        let (parcel, bytes) = self.queue.pop_front()?;
        self.bytes -= bytes;
        if self.queue.is_empty() {
            self.since_ms = None;
        }
        Some(parcel)
    }

    /// Raft did not take its frame: it stays the first.
    pub(super) fn take_back(&mut self, now_ms: u64, parcel: Proposal) {
        self.since_ms.get_or_insert(now_ms);
        self.queue.push_front((parcel, 0));
    }

    /// Bytes that wait for their frame, and since when.
    pub(super) fn waiting(&self) -> (usize, Option<u64>) {
        (self.bytes, self.since_ms)
    }
}
