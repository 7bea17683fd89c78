//! Tells our batches from those of a second holder of their producer id.
//!
//! A cluster that returns with an older disk hands out ids again, even if it has all that it
//! acknowledged to us. Both holders count from 0, so the numbers of a batch do not say whose it is.
//! Its timestamps do, and the plan has them. Central shows them in three places:
//!
//! ```text
//! DescribeProducers   the largest one of the producer's last batch
//! Fetch               the largest and the first one; LogAppendTime leaves the first as it was sent
//! Produce             the largest one of the stored batch, if ours was dropped as its repetition
//! ```
//!
//! Once a foreign batch has the numbers of ours, the id is void, and ours goes under a new one.
//!
//! A foreign batch with the same partition, id and numbers can still pass for ours in these cases:
//!
//! - Both have the same timestamp, to the millisecond.
//! - The topic has `LogAppendTime`, or the partition has not acknowledged a batch yet. In addition,
//!   the user lacks Read or the foreign batch arrives between the gateway's query and its
//!   repetition.
//! - The gateway is the second holder, and the first one repeats a batch just before the gateway's
//!   first.

use super::{
    partition::{Held, Partition, Sent},
    sequence::sequence_after,
    types::{LastBatch, PartAnswer, Seen},
};

impl Held {
    /// Whether the batch may have been sent, and is the last batch of its producer.
    pub fn is_last(&self, last: &LastBatch) -> bool {
        let first = self.sequence.filter(|_| self.perhaps_there);
        first.is_some_and(|first| sequence_after(first, self.records as i32 - 1) == last.sequence)
            && self.stamps.is_some_and(|it| it.max_ms == last.stamp_ms)
    }
}

impl Partition {
    /// Whether a last batch that has reached the numbers of our open batches counts as ours.
    pub fn owns_last(&self, last: &LastBatch) -> bool {
        let check = &self.continuity;
        // The plan of an earlier version has no timestamps.
        let is_it = |held: &Held| {
            held.stamps
                .map_or(held.is_open(), |it| it.max_ms == last.stamp_ms)
        };
        self.held.iter().any(is_it)
            || check.history.has_append_time == Some(true) && !check.is_id_unproven
    }

    /// Whether a batch at central that has the id and the first number of a held one is that one.
    pub fn owns_seen(&self, held: &Held, seen: &Seen) -> bool {
        let has_stamp = held
            .stamps
            .is_none_or(|it| it.first_ms == seen.first_stamp_ms || it.max_ms == seen.stamp_ms);
        // Compaction can change both timestamps.
        let needs_none = !seen.is_as_sent && !self.continuity.is_id_unproven;
        seen.offsets.end - seen.offsets.start == i64::from(held.records)
            && (has_stamp || needs_none)
    }

    /// True if an acknowledgement is that of another batch, and ours is sent again. That happens
    /// once for a batch, so that a server with odd answers does not get it for ever.
    pub fn disowns_answer(&mut self, index: usize, answer: &PartAnswer) -> bool {
        if !self.is_foreign(&self.held[index], answer) {
            return false;
        }
        let held = &mut self.held[index];
        held.sent = Sent::No;
        held.perhaps_there = true;
        held.was_dropped = true;
        self.void_identity();
        true
    }

    fn is_foreign(&self, held: &Held, answer: &PartAnswer) -> bool {
        let Some(told_ms) = answer.append_time_ms else {
            return false;
        };
        if self.identity.is_none() || held.was_dropped {
            return false;
        }
        let check = &self.continuity;
        let has_other_stamp = held.stamps.is_some_and(|it| it.max_ms != told_ms);
        let does_stamp_count = check.history.has_append_time == Some(false)
            || check.is_id_unproven && !self.is_exactly_once;
        // A server that only imitates Kafka may answer every batch with offset 0.
        let there = self.proof.there.filter(|_| self.proof.topic_id.is_some());
        let is_older = answer.base_offset.zip(there).is_some_and(|(a, b)| a < b);
        held.perhaps_there && has_other_stamp && does_stamp_count
            || held.sequence == Some(0) && is_older
    }
}
