//! Searches central for an earlier copy of a batch that took long to resend.
//!
//! A batch is resent once central has shown that it knows the producer or lacks the batch. On a
//! slow link, that finding may be minutes old when the resent batch arrives. Meanwhile a proxy may
//! have delivered the first copy, and central may have forgotten the producer. So central's log is
//! read up to the acknowledged offset, and the records count as possible duplicates unless it shows
//! only one copy.

use super::{
    partition::Partition,
    proof::Repetition,
    types::{Cause, Finding, Ms, Query},
};

/// A finding is trusted if the resent batch is acknowledged within this time.
const TRUSTED_MS: Ms = 10_000;
const FETCH_BYTES: usize = 128 << 10;

impl Repetition {
    pub fn query(&self) -> Query {
        Query::Batches {
            from: self.unread.start,
            bytes_max: FETCH_BYTES,
        }
    }
}

impl Partition {
    /// Queues a search for an earlier copy if the batch acknowledged at `offset` was resent slowly.
    pub fn note_repeated(&mut self, index: usize, offset: Option<i64>, now: Ms) {
        let held = &self.held[index];
        let is_slow = self.is_exactly_once
            && held.maybe_stored
            && self
                .proof
                .checked_at
                .is_some_and(|at| now - at > TRUSTED_MS);
        let unread = self
            .proof
            .search_from
            .zip(offset)
            .map(|(from, to)| from..to);
        if let Some(unread) = unread.filter(|it| is_slow && !it.is_empty()) {
            self.repetitions.push(Repetition {
                offsets: held.chunk.from..held.chunk.next,
                records: held.records,
                identity: self.identity,
                sequence: held.sequence,
                unread,
            });
        }
    }

    /// Handles the response to the query of the latest `Repetition`.
    pub fn scan_for_copy(&mut self, finding: &Finding, budget_bytes: usize) {
        let (seen, bytes) = match finding {
            Finding::Batches(seen, bytes) => (seen, bytes),
            Finding::Refused(code) => return self.count_repetition(Cause::Refused(*code)),
            _ => return,
        };
        let Some(repetition) = self.repetitions.last_mut() else {
            return;
        };
        self.proof.read_bytes += bytes;
        for batch in seen {
            if batch.offsets.start > repetition.unread.start {
                return self.count_repetition(Cause::Removed);
            }
            if (repetition.identity, repetition.sequence)
                == (Some(batch.identity), Some(batch.base_sequence))
            {
                return self.count_repetition(Cause::Expired);
            }
            repetition.unread.start = batch.offsets.end;
            if repetition.unread.is_empty() {
                self.repetitions.pop();
                return;
            }
        }
        if self.proof.read_bytes >= budget_bytes {
            self.count_repetition(Cause::Budget);
        }
    }

    /// Counts the records of the latest `Repetition` as possible duplicates.
    pub fn count_repetition(&mut self, cause: Cause) {
        if let Some(it) = self.repetitions.pop() {
            self.tally.count(it.offsets, it.records, cause);
        }
    }
}
