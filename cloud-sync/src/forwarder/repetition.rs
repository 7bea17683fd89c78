//! Looks for an earlier copy of a batch whose repetition was slow.
//!
//! A batch is repeated once central has said that it knows the producer, or lacks the batch. On a
//! slow link that is minutes old when the repetition arrives. Meanwhile a proxy may have delivered
//! the first copy, and central may have forgotten the producer. So the log before the acknowledged
//! offset is read, and the records are counted unless it shows that they are there only once.

use super::{
    partition::Partition,
    proof::Repetition,
    types::{Cause, Finding, Ms, Query},
};

/// A finding is trusted if the repetition is acknowledged within this time.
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
    /// Notes that a batch is acknowledged at `offset`, in case it was repeated.
    pub fn note_repeated(&mut self, index: usize, offset: Option<i64>, now: Ms) {
        let held = &self.held[index];
        let is_slow = self.is_exactly_once
            && held.perhaps_there
            && self
                .proof
                .checked_at
                .is_some_and(|at| now - at > TRUSTED_MS);
        let unread = self.proof.there.zip(offset).map(|(from, to)| from..to);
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

    /// Takes the answer to the query of the newest repetition.
    pub fn take_copies(&mut self, finding: &Finding, budget_bytes: usize) {
        let (seen, bytes) = match finding {
            Finding::Batches(seen, bytes) => (seen, bytes),
            Finding::Refused(code) => return self.count_repetition(Cause::Refused(*code)),
            _ => return,
        };
        let Some(it) = self.repetitions.last_mut() else {
            return;
        };
        self.proof.read_bytes += bytes;
        for batch in seen {
            if batch.offsets.start > it.unread.start {
                return self.count_repetition(Cause::Removed);
            }
            if (it.identity, it.sequence) == (Some(batch.identity), Some(batch.base_sequence)) {
                return self.count_repetition(Cause::Expired);
            }
            it.unread.start = batch.offsets.end;
            if it.unread.is_empty() {
                self.repetitions.pop();
                return;
            }
        }
        if self.proof.read_bytes >= budget_bytes {
            self.count_repetition(Cause::Budget);
        }
    }

    /// Counts the records of the newest repetition as perhaps twice.
    pub fn count_repetition(&mut self, cause: Cause) {
        if let Some(it) = self.repetitions.pop() {
            self.tally.count(it.offsets, it.records, cause);
        }
    }
}
