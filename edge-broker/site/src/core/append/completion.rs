//! Derives the outcome of each append request from the committed frame that contains its records.
//!
//! ```text
//! proposal   request 0: two records in mqtt[0] │ request 1: one in mqtt[0], a repeat
//! frame      mqtt[0] from 1200: 3 records      │ left out: request 1, record 1, at 1100
//! tickets    0: 1200, 1201                     │ 1: 1202, 1100
//! ```
//! The leader and the followers derive the same outcome from the log, so no response can get lost.

use std::iter::repeat_with;

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;
use rustc_hash::FxHashMap;

use super::Appender;
use super::refusal::{Counts, cause_of_loss};
use super::uncommitted::{OwnProposal, Sender};
use crate::core::{Consensus, Outbox, Output, Replica};
use crate::model::{
    AckLevel, AppendRequest, Appended, Applied, LeftOut, Now, Refused, RefusedRecord, Why,
};

impl<T> Appender<T> {
    /// Resolves the tickets of the proposal that has entered the log. Returns the number of the
    /// last append that this completes, or 0.
    pub fn complete_proposals(
        &mut self,
        now: Now,
        applied: &Applied,
        replica: &Replica,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) -> u64 {
        let mut last_append = self.complete_without_frame(now, replica, consensus, out);
        if applied.gateway != replica.store_id {
            return last_append;
        }
        // Keep spooling while the spool has a backlog, because new requests would queue behind it.
        self.spool.log_stalled &= self.uncommitted.has_next_in_spool();
        self.spool.unwritable = None;
        // `applied.proposal` is the number of the proposal in this frame.
        let frame = (&applied.left_out[..], &applied.batches[..]);
        while let Some(own) = self.uncommitted.pop_committed(applied.proposal) {
            last_append = own.last_append.max(last_append);
            match own.proposal.number == applied.proposal {
                true => self.complete(now, own, frame, replica, consensus, out),
                // The proposal's frame precedes the start of this gateway's copy of the log.
                false => self.give_up(own, &Refused::Unknown, out),
            }
        }
        self.complete_without_frame(now, replica, consensus, out)
            .max(last_append)
    }

    /// Resolves the tickets of proposals that needed no frame.
    pub fn complete_without_frame(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) -> u64 {
        let mut last_append = 0;
        let applied = replica.state.applied_index;
        while let Some((own, left_out)) = self.uncommitted.pop_frameless(applied) {
            last_append = own.last_append.max(last_append);
            self.complete(now, own, (&left_out, &[]), replica, consensus, out);
        }
        last_append
    }

    fn complete(
        &mut self,
        now: Now,
        own: OwnProposal<T>,
        (mut left_out, batches): (&[LeftOut], &[(TopicPartition, RecordBatch)]),
        replica: &Replica,
        consensus: &Consensus,
        out: &mut Outbox<T>,
    ) {
        let level = match consensus.is_alone(replica) {
            true => AckLevel::Disk,
            false => AckLevel::Site,
        };
        self.release(&own, out);
        let mut offsets = Offsets::of(batches);
        // A proposal that was read from the spool has no senders.
        let senders = own.senders.into_iter().chain(repeat_with(Sender::answered));
        let requests = own.proposal.requests.iter().zip(senders);
        for (number, (request, sender)) in (0..).zip(requests) {
            let parts = left_out.partition_point(|part| part.request <= number);
            let omitted = left_out.split_off(..parts).unwrap_or_default();
            let outcome = outcome(request, omitted, sender.refused, &mut offsets);
            match sender.ticket {
                Some(ticket) => {
                    self.linger.note_answer(now.mono_ms);
                    let outcome = outcome.map(|appended| Appended { level, ..appended });
                    out.push(Output::Spent { ticket, outcome });
                }
                None => self.count_left_out(now, request, omitted),
            }
        }
    }

    /// Counts omitted records in the ledger, because their sender can no longer be notified.
    fn count_left_out(&mut self, now: Now, request: &AppendRequest, left_out: &[LeftOut]) {
        // A record from a fenced connection is not a loss, because its client has moved on. Nor is
        // an out-of-sequence batch, except with `acks=0`, where the producer assumes it was stored.
        let is_loss = |part: &&LeftOut| match part.why {
            Why::OutOfOrder { .. } | Why::NoTransaction => request.level == AckLevel::Memory,
            why => why != Why::Fenced,
        };
        for part in left_out.iter().filter(is_loss) {
            let Some(refused) = part.why.refusal() else {
                continue;
            };
            let mut lost = Counts::default();
            lost.add_part(request, part.item.map(|item| item as usize));
            self.count_dropped(now, request, cause_of_loss(&refused), lost);
        }
    }

    /// Releases the queue capacity that a proposal's requests held.
    pub(super) fn release(&mut self, own: &OwnProposal<T>, out: &mut Outbox<T>) {
        if !own.senders.is_empty() {
            out.push(Output::Released {
                bytes: own.bytes,
                count: own.senders.len(),
            });
        }
    }

    /// Fails the requests of a proposal whose outcome will never be known.
    pub(super) fn give_up(&mut self, own: OwnProposal<T>, refused: &Refused, out: &mut Outbox<T>) {
        self.release(&own, out);
        for Sender { ticket, .. } in own.senders {
            let outcome = Err(refused.clone());
            out.extend(ticket.map(|ticket| Output::Spent { ticket, outcome }));
        }
    }
}

/// The next offset of each partition in a frame.
struct Offsets {
    next: FxHashMap<TopicPartition, i64>,
    /// The last partition and its offset, cached because consecutive records usually share one.
    last: Option<(TopicPartition, i64)>,
}

impl Offsets {
    fn of(batches: &[(TopicPartition, RecordBatch)]) -> Offsets {
        let mut next = FxHashMap::default();
        if let [(tp, batch)] = batches {
            return Offsets {
                next,
                last: Some((*tp, batch.base_offset())),
            };
        }
        for (tp, batch) in batches {
            next.entry(*tp).or_insert(batch.base_offset());
        }
        Offsets { next, last: None }
    }

    /// Returns a partition's next offset, and advances it by `records`.
    fn assign(&mut self, tp: TopicPartition, records: i64) -> i64 {
        let offset = match self.last {
            Some((last, offset)) if last == tp => offset,
            _ => {
                let unused = self.last.take();
                self.next.extend(unused);
                self.next.get(&tp).copied().unwrap_or(-1)
            }
        };
        self.last = Some((tp, offset + records));
        offset
    }
}

/// Builds the outcome of one request. `refused` lists the records that were refused on admission.
/// They are no longer in the request, but the sender's numbering still includes them.
fn outcome(
    request: &AppendRequest,
    left_out: &[LeftOut],
    mut refused: Vec<RefusedRecord>,
    offsets: &mut Offsets,
) -> Result<Appended, Refused> {
    if let Some(all) = left_out.first().filter(|part| part.item.is_none()) {
        return Err(all.why.refusal().unwrap_or(Refused::Unknown));
    }
    let items = request.items.iter().map(|item| (item.partition, 1));
    let batches = request.batches.iter();
    let batches = batches.map(|(tp, batch)| (*tp, batch.next_offset() - batch.base_offset()));
    let mut assigned = Vec::with_capacity(request.items.len());
    let mut rejected = Vec::new();
    let mut left_out = left_out.iter().peekable();
    for (number, (partition, records)) in items.chain(batches).enumerate() {
        let part = left_out.next_if(|part| part.item == Some(number as u32));
        assigned.push(match part.map(|part| part.why) {
            None => offsets.assign(partition, records),
            Some(Why::Repeated(offset)) => offset,
            Some(why) => {
                let item = sender_index(&refused, number);
                let why = why.refusal().unwrap_or(Refused::Unknown);
                rejected.push(RefusedRecord::of(item, partition, why));
                -1
            }
        });
    }
    let positions = refused.iter().map(|one| one.item);
    positions.for_each(|position| assigned.insert(position.min(assigned.len()), -1));
    refused.extend(rejected);
    appended(assigned, refused)
}

/// Builds the result of a request, which is an error if every record was refused.
fn appended(offsets: Vec<i64>, mut refused: Vec<RefusedRecord>) -> Result<Appended, Refused> {
    refused.sort_unstable_by_key(|one| one.item);
    match refused.first() {
        Some(first) if refused.len() == offsets.len() => Err(first.why.clone()),
        _ => Ok(Appended {
            level: AckLevel::Disk,
            offsets,
            refused,
        }),
    }
}

/// Converts a record's index to the sender's numbering, which includes refused records.
fn sender_index(refused: &[RefusedRecord], mut number: usize) -> usize {
    for one in refused {
        number += usize::from(one.item <= number);
    }
    number
}
