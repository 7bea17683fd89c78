//! Queues the proposals that other gateways submit to the leader. Each names its predecessor, so
//! that gaps and duplicates are detected:
//!
//! ```text
//! gateway B   18, after 17   ─▶ accepted: 17 is in the log
//!             20, after 19   ─▶ refused: 19 never came
//!             18, after 17   ─▶ a duplicate: not written again
//! ```
//! A leader accepts proposals only after it has applied the whole log, so it knows which ones are
//! already there. Because they are accepted in order and without gaps, each is written exactly
//! once, despite link failures and elections.

use std::collections::{BTreeMap, VecDeque};

use alarm_codes::AlarmCode;
use bytes::Bytes;
use edge_log::FrameHeader;

use super::Leader;
use crate::core::{Consensus, Outbox, PeerMessage, Replica};
use crate::model::arrival::{Arrival, LATE_MS};
use crate::model::{ApplyError, Now, Proposal, node_id};

/// The limit for proposals that come before a new leader is ready for them.
const EARLY_BYTES_MAX: usize = 4 << 20;

/// A proposal that was on its way for longer than this has outlasted an outage of its link.
const HELD_UP_MS: i64 = 1500;

/// The proposals of one cut arrive within this time. They have to share a sync.
const REST_MS: u64 = 3;

#[derive(Default)]
pub(super) struct Submissions {
    /// The number of the last proposal accepted from each gateway in this term.
    last: BTreeMap<u64, u64>,
    /// The accepted proposals that wait for a frame, each with its encoded size.
    queue: VecDeque<(Proposal, usize)>,
    bytes: usize,
    since_ms: Option<u64>,
    /// The proposals that arrived before the leader was ready, as gateway id, predecessor number
    /// and data.
    early: Vec<(u64, u64, Bytes)>,
    early_bytes: usize,
}

impl Submissions {
    /// Buffers a proposal until this leader has applied its first entry. A follower with a faster
    /// disk applies that entry sooner, and would take a second to resubmit a dropped proposal.
    pub(super) fn buffer_early(&mut self, gateway: u64, after: u64, proposal: Bytes) {
        if self.early_bytes < EARLY_BYTES_MAX {
            self.early_bytes += proposal.len();
            self.early.push((gateway, after, proposal));
        }
    }

    pub(super) fn take_early(&mut self) -> Vec<(u64, u64, Bytes)> {
        self.early_bytes = 0;
        std::mem::take(&mut self.early)
    }

    /// The number of a gateway's last proposal that was accepted or is in the log. `first_unlogged`
    /// is the number that follows its last proposal in the log.
    pub(super) fn last_accepted(&self, gateway: u64, first_unlogged: u64) -> u64 {
        let accepted = self.last.get(&gateway).copied().unwrap_or(0);
        accepted.max(first_unlogged.saturating_sub(1))
    }

    pub(super) fn push(&mut self, now_ms: u64, mut proposal: Proposal, bytes: usize) {
        proposal.received_ms = Some(now_ms);
        self.last.insert(proposal.store_id, proposal.number);
        self.bytes += bytes;
        let has_waited = |it: Arrival| it.boot_ms + LATE_MS < proposal.boot_ms;
        let may_have_more = proposal.arrival.is_some_and(has_waited);
        let due_ms = now_ms + if may_have_more { REST_MS } else { 0 };
        self.since_ms = Some(self.since_ms.map_or(due_ms, |ms| ms.min(due_ms)));
        self.queue.push_back((proposal, bytes));
    }

    pub(super) fn pop(&mut self) -> Option<Proposal> {
        let (proposal, bytes) = self.queue.pop_front()?;
        self.bytes -= bytes;
        if self.queue.is_empty() {
            self.since_ms = None;
        }
        Some(proposal)
    }

    /// Puts a proposal back at the front, because Raft did not accept its frame.
    pub(super) fn put_back(&mut self, now_ms: u64, proposal: Proposal) {
        self.since_ms.get_or_insert(now_ms);
        self.queue.push_front((proposal, 0));
    }

    /// The size of the queued proposals, and since when they have been waiting.
    pub(super) fn waiting(&self) -> (usize, Option<u64>) {
        (self.bytes, self.since_ms)
    }
}

/// Whether a proposal that arrives at the site time `site_ms` has waited in a link that was down.
pub fn was_held_up(data: &Bytes, site_ms: i64, replica: &Replica) -> bool {
    let state = &replica.state;
    let now_ms = site_ms + state.monotonic_time_ms() - state.site_time_ms;
    let proposal = Proposal::decode(data.clone()).ok();
    let arrival = proposal.and_then(|it| it.arrival).filter(|it| it.is_exact);
    arrival.is_some_and(|it| {
        let sent_ms = (it.site_ms).saturating_add_unsigned(it.waited_ms.unwrap_or(0));
        now_ms.saturating_sub(sent_ms) > HELD_UP_MS
    })
}

impl<T> Leader<T> {
    /// Accepts a new proposal from gateway `from` if its predecessor, number `after`, has been
    /// accepted. Replies with the last number accepted.
    pub fn handle_submission(
        &mut self,
        now: Now,
        from: u64,
        (after, data): (u64, Bytes),
        replica: &Replica,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) {
        // A proposal is encoded as a frame, with its number in `first_intake`.
        let header = FrameHeader::decode(&data);
        let number = match header {
            Ok(header) if header.store_id == from => header.first_intake,
            _ => return,
        };
        if !self.is_ready {
            return self.submissions.buffer_early(from, after, data);
        }
        // `intake` holds the number that follows each gateway's last proposal in the log.
        let first_unlogged = replica.state.intake.get(&from).copied().unwrap_or(0);
        let last_accepted = self.submissions.last_accepted(from, first_unlogged);
        if after <= last_accepted && number > last_accepted {
            let bytes = data.len();
            match Proposal::decode(data) {
                Ok(proposal) => self.submissions.push(now.mono_ms, proposal, bytes),
                Err(error) => return self.raise_unreadable(now, from, &error, out),
            }
        }
        let number = self.submissions.last_accepted(from, first_unlogged);
        let term = consensus.term();
        let taken = PeerMessage::Taken { term, number };
        out.send_to(from, taken);
    }

    /// Handles the proposals that arrived before this leader was ready.
    pub fn take_early_proposals(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) {
        for (from, after, data) in self.submissions.take_early() {
            self.handle_submission(now, from, (after, data), replica, consensus, out);
        }
    }

    /// Raises the alarm for an undecodable proposal, which comes from a member with a newer
    /// version.
    fn raise_unreadable(&self, now: Now, from: u64, error: &ApplyError, out: &mut Outbox<T>) {
        let text = format!(
            "gateway {} sends messages that this gateway cannot read: {error}",
            node_id(from)
        );
        let fix = "update edge-broker on this gateway to the version that the other one runs";
        out.raise(now, AlarmCode::SiteUnreadable, text, fix);
    }
}
