//! Tracks this gateway's proposals until it sees them committed in the log. A proposal is *sent* to
//! the leader, *taken* once the leader confirms receipt, and *seen* once it is committed.
//!
//! ```text
//! seen    17      18      19      20      21      22      23
//!  …16    taken   taken   sent    on disk only    not yet sent
//! ```
//! All of them are resent to a new leader, which skips those that it already has. Elections are
//! therefore invisible to senders. Proposals that wait too long go to the spool, and are evicted
//! from memory until it is their turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{LeftOut, Proposal, RefusedRecord};

/// The limit on the bytes that have been sent to the leader but are not committed yet.
const SENT_BYTES_MAX: usize = 4 << 20;

/// The minimum size counted for a proposal, so that at most 256 are in flight.
const PROPOSAL_BYTES_MIN: usize = 16 << 10;

/// A proposal of this gateway, and the senders waiting for it.
pub(super) struct OwnProposal<T> {
    pub(super) proposal: Arc<Proposal>,
    /// One sender per request of the proposal. Empty for a proposal that was read from the spool.
    pub(super) senders: Vec<Sender<T>>,
    pub(super) bytes: usize,
    /// The number of the proposal's last append.
    pub(super) last_append: u64,
    pub(super) since_ms: u64,
    /// When its oldest request arrived. Unlike `since_ms`, this also counts relaxed requests.
    pub(super) arrived_ms: u64,
    /// Set if the proposal needs no frame. It is then complete once the log is applied up to this
    /// index.
    pub(super) no_frame: Option<(u64, Vec<LeftOut>)>,
}

/// The sender of a request.
pub(super) struct Sender<T> {
    /// `None` if the sender has already been answered.
    pub(super) ticket: Option<T>,
    /// The records that were refused on admission.
    pub(super) refused: Vec<RefusedRecord>,
}

impl<T> Sender<T> {
    /// Creates a sender that has already been answered.
    pub(super) fn answered() -> Self {
        Sender {
            ticket: None,
            refused: Vec::new(),
        }
    }
}

/// The uncommitted proposals by number, and the progress of their submission.
pub struct Uncommitted<T> {
    proposals: BTreeMap<u64, OwnProposal<T>>,
    next_number: u64,
    /// The number of the last proposal seen in the log.
    seen: u64,
    /// The number of the last proposal sent to the leader.
    sent: u64,
    /// The number of the last proposal that the leader has acknowledged receiving.
    taken: u64,
    /// The leader, and its term.
    to: Option<(u64, u64)>,
    /// The number of the last proposal in the spool.
    spooled: u64,
    /// The first and last number of the proposals that are only in the spool, not in memory.
    spool_only: Option<(u64, u64)>,
}

/// What to send to the leader next.
pub(super) enum Next<'a, T> {
    /// A proposal in memory, with the number of its predecessor.
    Proposal(u64, &'a OwnProposal<T>),
    /// The proposal after this number, which must first be read from the spool.
    Spooled(u64),
    Nothing,
}

impl<T> Uncommitted<T> {
    /// `next_number` must be above every proposal number that this store has used. `spool` is the
    /// first and last number of the proposals that an earlier process left in the spool.
    pub(super) fn new(next_number: u64, seen: u64, spool: Option<(u64, u64)>) -> Self {
        let spool = spool.map(|(first, last)| match last {
            u64::MAX => (first, next_number.saturating_sub(1)),
            last => (first, last),
        });
        Uncommitted {
            proposals: BTreeMap::new(),
            next_number: next_number.max(seen + 1),
            seen,
            sent: seen,
            taken: seen,
            to: None,
            spooled: spool.map_or(0, |(_, last)| last),
            // The spool may still contain proposals that are already committed.
            spool_only: spool
                .map(|(first, last)| (first.max(seen + 1), last))
                .filter(|(first, last)| first <= last),
        }
    }

    /// Allocates the number for the next proposal.
    pub(super) fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    pub(super) fn push(&mut self, own: OwnProposal<T>) {
        self.proposals.insert(own.proposal.number, own);
    }

    /// The number of the last proposal that the log has.
    pub(super) fn seen(&self) -> u64 {
        self.seen
    }

    /// Whether the log has this proposal.
    pub(super) fn is_seen(&self, number: u64) -> bool {
        number <= self.seen
    }

    /// Whether no proposal waits for the log.
    pub fn is_empty(&self) -> bool {
        self.proposals.is_empty() && self.spool_only.is_none()
    }

    /// Returns the first proposal that has not been sent to the leader.
    pub(super) fn next(&self) -> Next<'_, T> {
        let next = self.proposals.range(self.sent + 1..).next();
        let number = next.map_or(u64::MAX, |(number, _)| *number);
        match (self.spool_only, next) {
            (Some((first, last)), _) if first < number && last > self.sent => {
                Next::Spooled(self.sent)
            }
            (_, Some((_, own))) => Next::Proposal(self.sent, own),
            (_, None) => Next::Nothing,
        }
    }

    pub fn has_next(&self) -> bool {
        !matches!(self.next(), Next::Nothing)
    }

    /// Whether the spool has proposals that have not been sent to the leader.
    pub(super) fn has_next_in_spool(&self) -> bool {
        self.sent < self.spooled && self.has_next()
    }

    /// Removes and returns all proposals in memory.
    pub(super) fn drain(&mut self) -> Vec<OwnProposal<T>> {
        std::mem::take(&mut self.proposals).into_values().collect()
    }

    pub(super) fn all_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut OwnProposal<T>> {
        self.proposals.values_mut()
    }

    /// Records that a proposal needs no frame, and is complete once the log is applied up to
    /// `index`.
    pub fn note_no_frame(&mut self, number: u64, index: u64, left_out: Vec<LeftOut>) {
        if let Some(own) = self.proposals.get_mut(&number) {
            own.no_frame = Some((index, left_out));
        }
    }

    pub fn note_sent(&mut self, number: u64) {
        self.sent = number;
        self.skip_spool_to(number);
    }

    /// Records that no proposal up to `number` needs to be read from the spool.
    fn skip_spool_to(&mut self, number: u64) {
        let left = self
            .spool_only
            .map(|(first, last)| (first.max(number + 1), last));
        self.spool_only = left.filter(|(first, last)| first <= last);
    }

    /// Whether another proposal may be sent. There is a limit because both this gateway and the
    /// leader hold it in memory until it is committed.
    pub fn may_send(&self) -> bool {
        let sent = self.proposals.range(..=self.sent);
        let bytes = sent.map(|(_, own)| own.bytes.max(PROPOSAL_BYTES_MIN));
        bytes.sum::<usize>() < SENT_BYTES_MAX
    }

    /// Whether the leader has acknowledged every proposal that was sent to it.
    pub fn is_all_taken(&self) -> bool {
        self.taken >= self.sent
    }

    /// Switches to another leader, or to none.
    pub fn set_leader(&mut self, leader: Option<(u64, u64)>) {
        if self.to != leader {
            (self.to, self.sent, self.taken) = (leader, self.seen, self.seen);
            self.proposals
                .values_mut()
                .for_each(|own| own.no_frame = None);
        }
    }

    /// Records that the leader has received all proposals up to `number`. Returns false if that was
    /// already known.
    pub fn note_taken(&mut self, number: u64) -> bool {
        let taken = number.clamp(self.taken, self.sent.max(self.taken));
        std::mem::replace(&mut self.taken, taken) < taken
    }

    /// Rewinds so that unacknowledged proposals are sent again, because some may have been lost.
    pub fn send_again(&mut self) {
        self.sent = self.taken;
    }

    /// Records that the log has all proposals up to `number`, and removes and returns the oldest of
    /// them.
    pub(super) fn pop_committed(&mut self, number: u64) -> Option<OwnProposal<T>> {
        self.seen = number.max(self.seen);
        (self.sent, self.taken) = (self.sent.max(self.seen), self.taken.max(self.seen));
        self.skip_spool_to(number);
        let first = self.proposals.first_entry()?;
        (*first.key() <= number).then(|| first.remove())
    }

    /// Removes and returns the oldest proposal if it needs no frame and the log has been applied up
    /// to its index.
    pub(super) fn pop_frameless(&mut self, applied: u64) -> Option<(OwnProposal<T>, Vec<LeftOut>)> {
        let first = self.proposals.first_entry()?;
        let (index, _) = first.get().no_frame.as_ref()?;
        if *index > applied
            || self
                .spool_only
                .is_some_and(|(spool_only, _)| spool_only < *first.key())
        {
            return None;
        }
        let mut own = first.remove();
        let (_, left_out) = own.no_frame.take()?;
        Some((own, left_out))
    }

    pub(super) fn last_spooled(&self) -> u64 {
        self.spooled
    }

    /// Proposals that are not in the spool, in order.
    pub(super) fn unspooled(&self) -> impl Iterator<Item = &OwnProposal<T>> {
        self.proposals.range(self.spooled + 1..).map(|(_, own)| own)
    }

    /// Records that all proposals up to `number` are spooled, and calls `answer` for each new one.
    /// Returns those evicted from memory, which are unsent and have no waiting sender.
    #[must_use]
    pub(super) fn note_spooled(
        &mut self,
        number: u64,
        answer: impl FnMut(&mut OwnProposal<T>),
    ) -> Vec<OwnProposal<T>> {
        let from = std::mem::replace(&mut self.spooled, number) + 1;
        let new = self.proposals.range_mut(from..=number.max(from));
        new.map(|(_, own)| own).for_each(answer);
        self.evict(from, |_| false)
    }

    /// Evicts proposals from memory, starting at number `from`. A proposal is evicted if it is
    /// spooled, has not been sent to the leader, and its senders have been answered or are gone.
    /// It stays if the spool lacks one of its batches.
    #[must_use]
    pub(super) fn evict(&mut self, from: u64, is_gone: impl Fn(&T) -> bool) -> Vec<OwnProposal<T>> {
        let is_answered = |sender: &Sender<T>| sender.ticket.as_ref().is_none_or(&is_gone);
        let is_done =
            |own: &OwnProposal<T>| own.senders.iter().all(is_answered) && !own.has_withdrawable();
        let unsent = from.max(self.sent + 1)..=self.spooled;
        let done = |number: &u64, own: &mut OwnProposal<T>| unsent.contains(number) && is_done(own);
        let evicted: Vec<_> = self
            .proposals
            .extract_if(.., done)
            .map(|(_, own)| own)
            .collect();
        for own in &evicted {
            let number = own.proposal.number;
            let (first, last) = self.spool_only.unwrap_or((number, number));
            self.spool_only = Some((first.min(number), last.max(number)));
        }
        evicted
    }

    /// Adds the proposals after number `after` that were read from the spool. An empty list means
    /// that there are no more.
    pub(super) fn note_read(&mut self, after: u64, proposals: Vec<OwnProposal<T>>) {
        let Some((first, last)) = self.spool_only.filter(|(first, _)| after < *first) else {
            return;
        };
        let last_read = proposals.last().map_or(last, |own| own.proposal.number);
        self.spool_only = (last_read < last).then_some((first.max(last_read + 1), last));
        for own in proposals {
            if own.proposal.number > self.seen {
                self.proposals.entry(own.proposal.number).or_insert(own);
            }
        }
    }

    /// Returns the number up to which the spooled proposals are committed.
    pub(super) fn seen_in_spool(&self) -> Option<u64> {
        (self.spooled > 0).then(|| self.seen.min(self.spooled))
    }
}
