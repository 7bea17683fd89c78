//! Builds the frame of a proposal: which of its records go in, and at which offsets.
//!
//! ```text
//! requests ─▶ proposal ─▶ frame        the leader's own, and those that others submit
//! ```
//! Offsets are assigned here, before the frame is proposed to Raft, from speculative end offsets
//! that only the leader tracks. Records of the same partition share a batch.
//!
//! ```text
//! applied end 30 │ frame 7: 30..34 │ frame 8: 34..35 │ speculative end 35
//! ```

use std::collections::VecDeque;

use edge_log::{TopicId, TopicPartition};
use kafka_wire::RecordBatch;

use super::batch_accumulator::BatchAccumulator;
use super::dedup::Omitted;
use super::proposer::Proposer;
use super::{Leader, PendingControl};
use crate::core::rpc::TopicRequester;
use crate::core::{Consensus, Outbox, Replica};
use crate::model::{AckLevel, AppendRequest, Control, LeftOut, Now, Proposal, Refused, Why};

/// The outcome of a proposal.
#[derive(PartialEq)]
pub enum Proposed {
    /// Raft has the frame.
    Frame,
    /// There is nothing to write.
    Nothing(Vec<LeftOut>),
    /// Raft did not accept the frame.
    Refused,
}

impl<T> Leader<T> {
    /// Proposes the coordinator's decisions, and then the proposals of the other gateways. Returns
    /// whether there were any, or `None` if Raft refused one.
    pub fn propose_backlog(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &mut Consensus,
        proposer: &mut Proposer<T>,
        out: &mut Outbox<T>,
    ) -> Option<bool> {
        let mut proposed = self.coordination.since_ms.is_some();
        if proposed && !self.propose_decided(now, replica, consensus, proposer, out) {
            return None;
        }
        while proposer.has_capacity(replica, consensus)
            && let Some(proposal) = self.submissions.pop()
        {
            let outcome = self.propose(now, &proposal, replica, consensus, proposer, out);
            if outcome != Proposed::Frame {
                self.submissions.put_back(now.mono_ms, proposal);
                return None;
            }
            proposed = true;
        }
        Some(proposed)
    }

    /// Assigns offsets to a proposal's records, and proposes the frame to Raft.
    pub fn propose(
        &mut self,
        now: Now,
        proposal: &Proposal,
        replica: &Replica,
        consensus: &mut Consensus,
        proposer: &mut Proposer<T>,
        out: &mut Outbox<T>,
    ) -> Proposed {
        let fill = |draft: &mut _| self.fill(draft, proposal, replica);
        let (draft, left_out) = proposer.accumulate(fill, replica, consensus);
        let is_own = proposal.store_id == replica.store_id;
        let controls = self.take_controls(is_own);
        let plans = self.plans.next_entries();
        let entries = controls.iter().map(|pending| &pending.control);
        let entries = entries.chain(&proposal.notes).chain(plans.iter().copied());
        if is_own && entries.clone().next().is_none() && draft.is_empty() {
            return Proposed::Nothing(left_out);
        }
        let left_out = (!left_out.is_empty()).then_some(Control::LeftOut { parts: left_out });
        let entries = entries.chain(&draft.changes).chain(&left_out);
        let entries = entries.filter(|entry| entry.level() <= replica.state.level);
        let batches = &draft.batches;
        let Some(frame) = proposer.propose(now, proposal, entries, batches, replica, consensus)
        else {
            self.controls.extend(controls);
            return Proposed::Refused;
        };
        self.plans.note_proposed(plans.len(), frame.0);
        self.note_proposed(frame.0, draft, replica, proposer, out);
        proposer.add_waiters(frame, controls.into_iter().flat_map(waiters_of));
        Proposed::Frame
    }

    /// Takes the queued control entries, which go only into the frames of this gateway's own
    /// proposals.
    fn take_controls(&mut self, is_own: bool) -> VecDeque<PendingControl<T>> {
        let count = if is_own { self.controls.len() } else { 0 };
        self.controls.drain(..count).collect()
    }

    /// Proposes entries and batches of the leader itself. Returns the index of their frame.
    pub(super) fn propose_with(
        &mut self,
        now: Now,
        (entries, batches): (&[Control], Vec<(TopicPartition, RecordBatch)>),
        replica: &Replica,
        consensus: &mut Consensus,
        proposer: &mut Proposer<T>,
        out: &mut Outbox<T>,
    ) -> Option<u64> {
        let request = AppendRequest::batches(batches, AckLevel::Disk);
        let end_and_batch_limit = |tp| self.end_and_batch_limit(tp, replica);
        let fill = |draft: &mut BatchAccumulator| {
            draft.take(&request, &Omitted::default(), end_and_batch_limit)
        };
        let (draft, ()) = proposer.accumulate(fill, replica, consensus);
        let proposal = replica.empty_proposal(0, now.mono_ms);
        let batches = &draft.batches;
        let (index, _) =
            proposer.propose(now, &proposal, entries.iter(), batches, replica, consensus)?;
        self.note_proposed(index, draft, replica, proposer, out);
        Some(index)
    }

    /// Puts a proposal's records into batches, except those that are left out.
    fn fill(
        &self,
        draft: &mut BatchAccumulator,
        proposal: &Proposal,
        replica: &Replica,
    ) -> Vec<LeftOut> {
        let by = proposal.store_id;
        let mut left_out = Vec::new();
        self.apply_notes(by, &proposal.notes, &mut draft.fences, replica);
        for (number, request) in (0..).zip(&proposal.requests) {
            match self.leave_out(by, request, draft, replica) {
                Ok(omitted) => {
                    draft.take(request, &omitted, |tp| {
                        self.end_and_batch_limit(tp, replica)
                    });
                    left_out.extend(omitted.items.iter().map(|&(item, why)| LeftOut {
                        request: number,
                        item: Some(item as u32),
                        why,
                    }));
                    draft.add_changes(omitted.changes);
                }
                Err(refused) => left_out.push(LeftOut {
                    request: number,
                    item: None,
                    why: Why::of(&refused),
                }),
            }
        }
        left_out
    }

    /// Finds the records to omit from a request of the gateway `by`: duplicates, records of
    /// outdated connections, and those of deleted topics. Returns an error if the request is
    /// refused as a whole.
    fn leave_out(
        &self,
        by: u64,
        request: &AppendRequest,
        draft: &mut BatchAccumulator,
        replica: &Replica,
    ) -> Result<Omitted, Refused> {
        let mut omitted = Omitted {
            items: self.gone(request, replica),
            changes: Vec::new(),
        };
        if !omitted.items.is_empty() && !request.apart {
            return Err(Refused::UnknownTopic);
        }
        self.check_steps(request, &draft.changes, replica)?;
        self.fence(by, request, &mut draft.fences, &mut omitted.items, replica)?;
        self.leave_out_repeats(request, &mut draft.writers, &mut omitted, replica)?;
        omitted.items.sort_unstable_by_key(|&(item, _)| item);
        Ok(omitted)
    }

    /// Returns the records of a request whose topics no longer exist.
    fn gone(&self, request: &AppendRequest, replica: &Replica) -> Vec<(usize, Why)> {
        let mut last_found = None;
        let mut is_gone = |tp: TopicPartition| {
            // Consecutive records usually share a partition, which is then looked up only once.
            if last_found != Some(tp) && !self.topics.deleting.contains(&tp.topic) {
                last_found = replica.state.partition(tp).map(|_| tp);
            }
            last_found != Some(tp)
        };
        let partitions = request.partitions().copied().enumerate();
        let gone = partitions.filter(|&(_, tp)| is_gone(tp));
        gone.map(|(item, _)| (item, Why::TopicGone)).collect()
    }

    /// Records that Raft accepted the frame at this index. Its contents count as speculative state
    /// until this leader steps down.
    fn note_proposed(
        &mut self,
        index: u64,
        draft: BatchAccumulator,
        replica: &Replica,
        proposer: &mut Proposer<T>,
        out: &mut Outbox<T>,
    ) {
        let records = draft.batches.iter().map(|(_, batch)| batch.record_count());
        let payload_bytes = self.payload_of_clients(&draft, replica);
        proposer.count_records(records.map(u64::from).sum(), payload_bytes);
        proposer.add_copies(draft.copies);
        out.touch(draft.ends.iter().map(|(tp, _)| *tp));
        self.note_steps(index, &draft.changes);
        self.spans.note(index, &draft.batches);
        self.ends.extend(draft.ends);
        self.fences.add(draft.fences);
        let writers = draft.writers.into_iter();
        self.proposed
            .extend(writers.map(|(writer, written)| (writer, (index, written))));
    }

    /// Counts the payload bytes outside the gateway's own topics, since `_retained` is overhead.
    fn payload_of_clients(&self, draft: &BatchAccumulator, replica: &Replica) -> u64 {
        let bytes = draft.payload_bytes.iter();
        let of_clients = bytes.filter(|(tp, _)| {
            let topic = replica.table.by_id(tp.topic);
            topic.is_none_or(|topic| !topic.is_internal())
        });
        of_clients.map(|(_, bytes)| bytes).sum()
    }

    /// Returns a partition's next offset and its maximum batch size.
    pub(super) fn end_and_batch_limit(
        &self,
        tp: TopicPartition,
        replica: &Replica,
    ) -> (i64, usize) {
        let applied = replica.state.partition(tp).map_or(0, |marks| marks.end);
        let end = self.ends.get(&tp).copied().unwrap_or(applied).max(applied);
        let bytes_max = replica
            .table
            .by_id(tp.topic)
            .map_or(0, |t| t.config.max_message_bytes);
        (end, bytes_max as usize)
    }
}

/// Returns the requesters that wait for a control entry, each with the entry's topic.
fn waiters_of<T>(pending: PendingControl<T>) -> Vec<(TopicRequester<T>, TopicId)> {
    let id = match &pending.control {
        Control::TopicCreated { id, .. }
        | Control::TopicAltered { id, .. }
        | Control::TopicDeleted { id, .. } => *id,
        Control::StartsMoved { starts, .. } => starts
            .first()
            .map_or_else(Default::default, |(tp, _)| tp.topic),
        _ => Default::default(),
    };
    pending
        .waiters
        .into_iter()
        .map(|waiter| (waiter, id))
        .collect()
}
