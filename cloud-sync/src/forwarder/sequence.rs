//! The producer id and the sequence numbers of a partition, and how they change after a refusal.
//!
//! Central recognises a duplicate batch only by its producer id, epoch, base sequence and record
//! count. Two rules follow. A sequence number is never reused for other records, because central
//! would acknowledge and then drop them. Records that central may already have keep their numbers
//! until [`super::doubt`] has found out.

use std::sync::Arc;

use super::{
    partition::{Held, Partition, Planned, Sent},
    proof::ProducerIdState,
    types::{Cause, Identity, Rewind},
};

/// The maximum number of offsets of one batch that `leave_out` remembers individually.
const LEFT_OUT_MAX: i64 = 1 << 18;

impl Partition {
    /// Requests a rewind, which `settle` performs once nothing is in flight.
    pub fn rewind(&mut self, rewind: Rewind) {
        self.proven_at = None;
        self.proof.forget_findings();
        self.needs_new_producer |= rewind == Rewind::NewProducer;
        self.rewind = self.rewind.max(Some(rewind));
    }

    /// Whether the held chunks are about to get new sequence numbers.
    pub fn will_renumber(&self) -> bool {
        self.rewind >= Some(Rewind::Resequence)
    }

    /// Performs the pending rewind if nothing is in flight and it cannot cause a duplicate. Returns
    /// true if a new producer id is needed.
    pub fn settle(&mut self) -> bool {
        if self.in_flight() > 0 {
            return false;
        }
        self.settle_identity();
        if self.identity.is_none() {
            self.give_up_proof(Cause::NoIdempotence);
        }
        if self.will_renumber() && self.is_in_doubt() {
            return false;
        }
        let Some(rewind) = self.rewind.take() else {
            return false;
        };
        let needs_new_producer = std::mem::take(&mut self.needs_new_producer);
        if needs_new_producer {
            self.forget_identity();
            self.proof.forget_position();
        }
        needs_new_producer
            | match rewind {
                Rewind::Resend | Rewind::NewProducer => false,
                Rewind::Release if self.is_in_doubt() => self.drop_records(),
                Rewind::Resequence => self.next_epoch(),
                Rewind::Release | Rewind::Reread => self.drop_held(),
            }
    }

    /// Frees the data of all chunks. They are later repacked with the same offset ranges. Always
    /// returns false, because no new producer id is needed.
    fn drop_records(&mut self) -> bool {
        for held in &mut self.held {
            held.chunk.batch = None;
        }
        false
    }

    /// Drops all chunks, so that they are reread from the forwarded offset. Returns true if a new
    /// producer id is needed.
    fn drop_held(&mut self) -> bool {
        // Planned sequence numbers count as used, because a successor may find the plan and send
        // its records with them.
        let is_spent = |held: &Held| {
            held.maybe_stored || held.sent == Sent::Acked || held.planned != Planned::No
        };
        let has_spent_numbers = self.held.iter().any(is_spent);
        if let Some(sequence) = self.held.front().and_then(|held| held.sequence) {
            self.next_sequence = sequence;
        }
        let needs_producer = has_spent_numbers && self.next_epoch();
        for held in std::mem::take(&mut self.held) {
            if held.sent == Sent::Acked && self.is_exactly_once {
                self.leave_out(&held);
            }
        }
        self.read_pos = self.forwarded;
        self.due = true;
        if let Some(reading) = &mut self.reading {
            reading.stale = true;
        }
        needs_producer
    }

    /// Excludes a batch from later reads because central has stored it, although an earlier one is
    /// missing.
    fn leave_out(&mut self, held: &Held) {
        let offsets = held.chunk.from..held.chunk.next;
        if offsets.end - offsets.start > LEFT_OUT_MAX {
            return self.tally.count(offsets, held.records, Cause::Reordered);
        }
        Arc::make_mut(&mut self.skip).extend(offsets);
    }

    /// Starts a new sequence under the next epoch, which central accepts unchecked. Returns true if
    /// a new producer id is needed instead. An inherited id never gets a new sequence, because a
    /// copy of this gateway may be using it too.
    fn next_epoch(&mut self) -> bool {
        self.renumber();
        let is_own = !self.is_inherited && self.continuity.id_state == ProducerIdState::Valid;
        match &mut self.identity {
            Some(identity) if identity.epoch < i16::MAX - 1 && is_own => {
                identity.epoch += 1;
                false
            }
            _ => {
                self.forget_identity();
                true
            }
        }
    }

    /// Starts a sequence under `identity`, unless batches were already planned without a producer
    /// id. Nothing is in flight here, because such batches are sent one at a time.
    pub fn adopt(&mut self, mut identity: Identity) {
        if self.planned_batches() > 0 {
            return;
        }
        // A cluster restored from an older disk may reissue the very id under which a batch was
        // just resent.
        let receipt = self.continuity.history.receipt.as_ref();
        if let Some((id, epoch)) = receipt.and_then(|it| it.producer)
            && id == identity.producer_id
        {
            identity.epoch = identity.epoch.max(epoch.saturating_add(1));
        }
        self.renumber();
        self.proven_at = None;
        self.identity = Some(identity);
    }

    pub fn forget_identity(&mut self) {
        self.identity = None;
        self.is_inherited = false;
        self.continuity.id_state = ProducerIdState::Valid;
        self.continuity.is_id_unproven = false;
        self.renumber();
    }

    /// Clears the sequence numbers of all held batches for a new sequence, under which central
    /// cannot have any of them.
    fn renumber(&mut self) {
        self.next_sequence = 0;
        for held in &mut self.held {
            self.plan_is_outdated |= held.planned != Planned::No;
            held.sequence = None;
            held.planned = Planned::No;
            held.maybe_stored = false;
        }
    }

    /// Returns the base sequence number of a chunk, assigning the next one if it has none.
    pub fn number(&mut self, index: usize) -> i32 {
        let next = &mut self.next_sequence;
        let held = &mut self.held[index];
        let records = held.records as i32;
        *held.sequence.get_or_insert_with(|| {
            let first = *next;
            *next = sequence_after(first, records);
            first
        })
    }
}

/// Kafka's sequence numbers wrap at 2³¹ − 1 to 0.
pub(super) fn sequence_after(first: i32, records: i32) -> i32 {
    first.wrapping_add(records) & i32::MAX
}

/// Whether the sequence number `last` is at or after `number`, allowing for wrap-around.
pub(super) fn has_reached(last: i32, number: i32) -> bool {
    last.wrapping_sub(number) & i32::MAX < 1 << 30
}

#[cfg(test)]
mod tests {
    use super::{has_reached, sequence_after};

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        assert_eq!(sequence_after(i32::MAX - 1, 5), 3);
        assert!(has_reached(3, i32::MAX - 1) && has_reached(3, 3));
        assert!(!has_reached(i32::MAX - 1, 3) && !has_reached(3, 4));
    }
}
