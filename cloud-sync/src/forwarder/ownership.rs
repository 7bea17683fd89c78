//! Distinguishes our batches from those of another producer that was given the same producer id.
//!
//! A cluster that is restored from an older disk reissues producer ids, even if it still has
//! everything that it acknowledged to us. Both holders start their sequences at 0, so sequence
//! numbers do not identify a batch's owner. Its timestamps do, and the plan stores them. Central
//! reports timestamps in three responses:
//!
//! ```text
//! DescribeProducers   the largest one of the producer's last batch
//! Fetch               the largest and the first one; LogAppendTime leaves the first as it was sent
//! Produce             the largest one of the stored batch, if ours was dropped as its repetition
//! ```
//!
//! Once a foreign batch is found with our sequence numbers, the id is void and our batch is resent
//! under a new one.
//!
//! A foreign batch with the same partition, id and numbers can still pass for ours in these cases:
//!
//! - Both have the same timestamp, to the millisecond.
//! - The topic has `LogAppendTime`, or the partition has not acknowledged a batch yet. In addition,
//!   the user lacks Read, or the foreign batch arrives between the gateway's query and its resend.
//! - The gateway is the second holder, and the first holder resends a batch just before the
//!   gateway's first batch.

use super::{
    partition::{Held, Partition, Sent},
    sequence::sequence_after,
    types::{FetchedHeader, LastBatch, PartAnswer},
};

impl Held {
    /// Whether the batch may have been sent, and is the last batch of its producer.
    pub fn is_last(&self, last: &LastBatch) -> bool {
        let first = self.sequence.filter(|_| self.maybe_stored);
        first.is_some_and(|first| sequence_after(first, self.records as i32 - 1) == last.sequence)
            && self.stamps.is_some_and(|it| it.max_ms == last.stamp_ms)
    }
}

impl Partition {
    /// Whether the producer's last batch at central counts as ours, given that it has reached the
    /// sequence numbers of our unacknowledged batches.
    pub fn owns_last(&self, last: &LastBatch) -> bool {
        let check = &self.continuity;
        // The plan of an earlier version has no timestamps.
        let is_match = |held: &Held| {
            held.stamps
                .map_or(held.is_open(), |it| it.max_ms == last.stamp_ms)
        };
        self.held.iter().any(is_match)
            || check.history.has_append_time == Some(true) && !check.is_id_unproven
    }

    /// Whether `seen`, which has the same producer id and base sequence as `held`, really is that
    /// batch.
    pub fn owns_seen(&self, held: &Held, seen: &FetchedHeader) -> bool {
        let has_stamp = held
            .stamps
            .is_none_or(|it| it.first_ms == seen.first_stamp_ms || it.max_ms == seen.stamp_ms);
        // Compaction can change both timestamps.
        let may_differ = !seen.is_as_sent && !self.continuity.is_id_unproven;
        seen.offsets.end - seen.offsets.start == i64::from(held.records)
            && (has_stamp || may_differ)
    }

    /// Returns true if an acknowledgement refers to a foreign batch, in which case ours is resent.
    /// This happens at most once per batch, so that a server with unusual responses cannot cause
    /// endless resends.
    pub fn reject_foreign_ack(&mut self, index: usize, answer: &PartAnswer) -> bool {
        if !self.is_foreign(&self.held[index], answer) {
            return false;
        }
        let held = &mut self.held[index];
        held.sent = Sent::No;
        held.maybe_stored = true;
        held.was_dropped = true;
        self.void_identity();
        true
    }

    fn is_foreign(&self, held: &Held, answer: &PartAnswer) -> bool {
        let Some(reported_ms) = answer.append_time_ms else {
            return false;
        };
        if self.identity.is_none() || held.was_dropped {
            return false;
        }
        let check = &self.continuity;
        let has_other_stamp = held.stamps.is_some_and(|it| it.max_ms != reported_ms);
        let does_stamp_count = check.history.has_append_time == Some(false)
            || check.is_id_unproven && !self.is_exactly_once;
        // A server that only imitates Kafka may answer every batch with offset 0.
        let central_end = self
            .proof
            .search_from
            .filter(|_| self.proof.topic_id.is_some());
        let is_older = answer
            .base_offset
            .zip(central_end)
            .is_some_and(|(a, b)| a < b);
        held.maybe_stored && has_other_stamp && does_stamp_count
            || held.sequence == Some(0) && is_older
    }
}
