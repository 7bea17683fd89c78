//! The invariants of a partition. Debug builds check them after every change, also in the
//! simulation.

use super::partition::{Partition, Planned, REMEMBERED_BATCHES, Sent};
use super::sequence::sequence_after;

impl Partition {
    pub(super) fn debug_assert_invariants(&self) {
        debug_assert!(
            self.is_contiguous(),
            "every record that was read is held or forwarded: {self:?}"
        );
        debug_assert!(
            self.in_flight() <= REMEMBERED_BATCHES,
            "central can recognise a repetition of every batch in flight: {self:?}"
        );
        debug_assert!(
            self.uses_one_link(),
            "no batch can overtake another one: {self:?}"
        );
        debug_assert!(
            self.identity.is_none() || self.has_consecutive_numbers(),
            "no sequence number is skipped or used twice: {self:?}"
        );
        debug_assert!(
            !self.is_exactly_once || self.has_planned_all_in_flight(),
            "a successor knows of every batch in flight: {self:?}"
        );
    }

    /// Whether the held chunks cover all offsets up to `read_pos` without a gap. An inherited batch
    /// may begin before `forwarded` if some of its records were deleted.
    fn is_contiguous(&self) -> bool {
        let start = self
            .held
            .front()
            .map_or(self.forwarded, |held| held.chunk.from);
        let mut chunks = self.held.iter().map(|held| &held.chunk);
        let end = chunks.try_fold(start, |end, chunk| {
            (chunk.from == end).then_some(chunk.next)
        });
        start <= self.forwarded && end == Some(self.read_pos)
    }

    fn uses_one_link(&self) -> bool {
        let links = self.held.iter().filter_map(|held| match held.sent {
            Sent::InFlight { link, .. } => Some(link),
            Sent::No | Sent::Acked => None,
        });
        links.is_sorted_by(|one, next| one == next)
    }

    /// Whether the sequence numbers are consecutive where known. An inherited plan lacks those of
    /// the batches that central has.
    fn has_consecutive_numbers(&self) -> bool {
        let batches = self.held.iter().filter(|held| held.records > 0);
        batches.is_sorted_by(|one, next| {
            let numbers = one.sequence.zip(next.sequence);
            numbers.is_none_or(|(first, next)| sequence_after(first, one.records as i32) == next)
        })
    }

    fn has_planned_all_in_flight(&self) -> bool {
        let mut unplanned = self.held.iter().filter(|held| held.planned != Planned::Yes);
        !unplanned.any(|held| matches!(held.sent, Sent::InFlight { .. }))
    }
}
