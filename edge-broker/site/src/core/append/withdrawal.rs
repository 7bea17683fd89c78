//! Removes unacknowledged batches from the proposals of a gateway that is cut off from the leader.
//!
//! A producer that gets no response resends its batch to another gateway, followed by newer
//! batches. If the first copy entered the log when its gateway reconnects, its stale values would
//! supersede the newer ones.
//!
//! The proposal keeps its number and its other requests, and a withdrawn request stays as an empty
//! one. So nothing changes if a leader has already received the whole proposal.
//!
//! The leader takes any sequence number from an idempotent producer that is new to a partition, and
//! refuses lower ones afterwards. So no later batch of such a producer may reach it in place of a
//! withdrawn one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_wire::BatchHeader;

use super::Appender;
use super::uncommitted::{OwnProposal, Sender};
use crate::model::{AppendRequest, Proposal, Refused, State, Writer};

/// The most producers whose withdrawal is remembered, counted for each partition.
const WITHDRAWN_MAX: usize = 4096;

/// The epoch and the sequence number of the first batch that was withdrawn from each producer.
#[derive(Default)]
pub(super) struct Withdrawn(BTreeMap<Writer, (i16, i32)>);

impl Withdrawn {
    fn add(&mut self, writer: Writer, header: &BatchHeader) {
        if self.0.len() >= WITHDRAWN_MAX {
            self.0.pop_first();
        }
        let withdrawn = (header.producer_epoch, header.base_sequence);
        let first = self.0.entry(writer).or_insert(withdrawn);
        if first.0 < withdrawn.0 || withdrawn < *first {
            *first = withdrawn;
        }
    }

    /// Forgets the withdrawals of batches that their producers have sent again.
    pub(super) fn handle_admitted(&mut self, request: &AppendRequest) {
        if !self.0.is_empty() {
            producers(request).for_each(|(writer, _)| _ = self.0.remove(&writer));
        }
    }

    /// Refuses a batch that follows a withdrawn one, unless the leader would notice the gap.
    pub(super) fn check(&self, request: &AppendRequest, state: &State) -> Result<(), Refused> {
        for (writer, header) in producers(request) {
            if let Some(&(epoch, expected)) = self.0.get(&writer)
                && header.producer_epoch == epoch
                && header.base_sequence > expected
                && state.writers.get(&writer).is_none()
            {
                return Err(Refused::OutOfOrder { expected });
            }
        }
        Ok(())
    }
}

/// The idempotent producers of a request's batches, each with the header of its batch.
fn producers(request: &AppendRequest) -> impl Iterator<Item = (Writer, BatchHeader)> {
    request.batches.iter().filter_map(|(tp, batch)| {
        let header = batch.header();
        (header.producer_id >= 0).then_some((Writer::Producer(header.producer_id, *tp), header))
    })
}

impl<T> Appender<T> {
    /// Withdraws the batches whose senders have given up.
    pub(super) fn withdraw(&mut self, is_gone: impl Fn(&T) -> bool) {
        let queued = self.pending.queue.iter();
        let queued = queued.flat_map(|it| producers(&it.request));
        let mut staying = queued.map(|(writer, _)| writer).collect();
        for own in self.uncommitted.all_mut().rev() {
            own.withdraw(&is_gone, &mut staying, &mut self.withdrawn);
        }
    }
}

fn is_withdrawable(request: &AppendRequest) -> bool {
    request.items.is_withdrawable && !request.batches.is_empty()
}

impl<T> OwnProposal<T> {
    pub(super) fn has_withdrawable(&self) -> bool {
        self.proposal.requests.iter().any(is_withdrawable)
    }

    /// Encodes the proposal for the spool, without its withdrawable batches, because that copy is
    /// read only when no sender waits any more.
    pub(super) fn encode_for_spool(&self) -> Bytes {
        if !self.has_withdrawable() {
            return self.proposal.encode();
        }
        let mut copy = Proposal::clone(&self.proposal);
        for request in copy.requests.iter_mut().filter(|it| is_withdrawable(it)) {
            request.batches.clear();
        }
        copy.encode()
    }

    /// A batch stays if its producer is among those whose later batches are `staying`. It also does
    /// if a later request for the same partition is still awaited, because that request's offsets
    /// are computed from the requests before it.
    fn withdraw(
        &mut self,
        is_gone: impl Fn(&T) -> bool,
        staying: &mut BTreeSet<Writer>,
        withdrawn: &mut Withdrawn,
    ) {
        if !self.has_withdrawable() {
            return;
        }
        let waits = |sender: &Sender<T>| sender.ticket.as_ref().is_some_and(|it| !is_gone(it));
        let requests = &mut Arc::make_mut(&mut self.proposal).requests;
        let mut awaited = BTreeSet::new();
        for (request, sender) in requests.iter_mut().zip(&self.senders).rev() {
            if waits(sender) {
                awaited.extend(request.partitions().copied());
            } else if is_withdrawable(request)
                && !request.partitions().any(|tp| awaited.contains(tp))
                && !producers(request).any(|(writer, _)| staying.contains(&writer))
            {
                producers(request).for_each(|(writer, header)| withdrawn.add(writer, &header));
                request.batches.clear();
            }
            staying.extend(producers(request).map(|(writer, _)| writer));
        }
    }
}
