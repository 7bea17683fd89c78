//! Encodes frames, proposes them to Raft, and tracks them until they are applied or overwritten.
//!
//! A frame may be committed after its leader has stepped down, so this state outlives the
//! leadership.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{FRAME_LEVEL, FrameBuilder, FrameHeader, TopicId, TopicPartition};
use kafka_wire::{BatchBuilder, RecordBatch};

use super::batch_accumulator::BatchAccumulator;
use super::site_clock::{FrameTime, SiteClock};
use crate::core::rpc::{TopicOutcome, TopicRequester};
use crate::core::{Consensus, Counters, FRAME_BYTES_MAX, Outbox, Replica, Rpc};
use crate::model::holes::Span;
use crate::model::{Applied, ClockTrust, Control, Level, Now, Proposal, TopicError, TopicTable};

/// The frames in flight, and the other leader state that must survive from one term to the next.
pub struct Proposer<T> {
    /// The frames by index and term. A leader that was deposed and elected again may have two at
    /// one index.
    inflight: BTreeMap<(u64, u64), Inflight<T>>,
    inflight_bytes: usize,
    /// Buffers of earlier frames, to be used again.
    builders: Vec<BatchBuilder>,
    /// Uncompressed copies of the batches of new frames, or `None` while the shell does not want
    /// them.
    copies: Option<Vec<(TopicPartition, RecordBatch)>>,
    site_clock: SiteClock,
    /// Records that this store lost under its previous id.
    lost: Vec<Span>,
    /// The term in which `announce_id_and_level` has last proposed something.
    announced_in: Option<u64>,
    counters: Counters,
}

/// A proposed frame that is not yet known to be committed or overwritten.
struct Inflight<T> {
    frame_bytes: usize,
    /// The requesters of the frame's topic operations, each with its topic.
    topics: Vec<(TopicRequester<T>, TopicId)>,
}

impl<T> Proposer<T> {
    pub fn new() -> Self {
        Proposer {
            inflight: BTreeMap::new(),
            inflight_bytes: 0,
            builders: Vec::new(),
            copies: None,
            site_clock: SiteClock::default(),
            lost: Vec::new(),
            announced_in: None,
            counters: Counters::default(),
        }
    }

    /// The number of frames in flight, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        (self.inflight.len(), self.inflight_bytes)
    }

    /// The index of the last frame in flight; 0 if there is none.
    pub fn last_in_flight(&self) -> u64 {
        self.inflight
            .last_key_value()
            .map_or(0, |((index, _), _)| *index)
    }

    /// Whether another frame may be proposed.
    pub fn has_capacity(&self, replica: &Replica, consensus: &Consensus) -> bool {
        let bytes_max = replica.config.site.raft_memory_bytes_max / 2;
        let fits = self.inflight.is_empty() || self.inflight_bytes + FRAME_BYTES_MAX <= bytes_max;
        fits && !consensus.is_transferring()
    }

    /// Sets how far the wall clock can be trusted.
    pub fn note_trust(&mut self, trust: ClockTrust) {
        self.site_clock.note_trust(trust);
    }

    pub fn site_time_ms(&self, now: Now, replica: &Replica) -> i64 {
        self.site_clock.site_ms(now, replica)
    }

    /// Returns the record counters. Writes are counted by `Disk`.
    pub fn record_counters(&self) -> Counters {
        self.counters
    }

    pub(super) fn count_records(&mut self, records: u64, payload_bytes: u64) {
        self.counters.records += records;
        self.counters.payload_bytes += payload_bytes;
    }

    pub(super) fn add_copies(&mut self, copies: Vec<(TopicPartition, RecordBatch)>) {
        if let Some(all) = &mut self.copies {
            all.extend(copies);
        }
    }

    pub fn release_buffers(&mut self) {
        self.builders = Vec::new();
    }

    /// Passes the uncompressed copies to `take`, which returns whether it wants more.
    pub fn poll_copies(&mut self, take: impl FnOnce(Vec<(TopicPartition, RecordBatch)>) -> bool) {
        self.copies = take(self.copies.take().unwrap_or_default()).then(Vec::new);
    }

    /// Builds the batches of the next frame by calling `fill`. Returns them with the result of
    /// `fill`.
    pub(super) fn accumulate<R>(
        &mut self,
        fill: impl FnOnce(&mut BatchAccumulator) -> R,
        replica: &Replica,
        consensus: &Consensus,
    ) -> (BatchAccumulator, R) {
        let (builders, epoch) = (std::mem::take(&mut self.builders), consensus.term() as i32);
        let index = consensus.last_index().unwrap_or(0) + 1;
        let compression = replica.config.site.compression;
        let mut draft = BatchAccumulator::new(builders, index, epoch, compression);
        let filled = fill(&mut draft);
        self.builders = draft.close_all(self.copies.is_some());
        (draft, filled)
    }

    /// Proposes a frame to Raft and tracks it. Returns its index and term if Raft accepted it.
    pub(super) fn propose<'c>(
        &mut self,
        now: Now,
        proposal: &Proposal,
        entries: impl Iterator<Item = &'c Control>,
        batches: &[(TopicPartition, RecordBatch)],
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> Option<(u64, u64)> {
        let time = self
            .site_clock
            .time_of_frame(now, consensus.term(), replica);
        let data = encode(&time, proposal, entries, batches, replica);
        let (frame_bytes, topics) = (data.len(), Vec::new());
        let at = consensus.propose_to_raft(data)?;
        self.site_clock.note_proposed(&time);
        self.inflight_bytes += frame_bytes;
        let frame = Inflight {
            frame_bytes,
            topics,
        };
        self.inflight.insert(at, frame);
        Some(at)
    }

    pub(super) fn add_waiters(
        &mut self,
        at: (u64, u64),
        waiters: impl Iterator<Item = (TopicRequester<T>, TopicId)>,
    ) {
        let frame = self.inflight.entry(at);
        frame.and_modify(|frame| frame.topics.extend(waiters));
    }

    /// Makes a requester wait for the frame that creates a topic. Returns the requester if there is
    /// no such frame.
    pub(super) fn join_frame(
        &mut self,
        requester: TopicRequester<T>,
        id: TopicId,
    ) -> Option<TopicRequester<T>> {
        let mut frames = self.inflight.values_mut();
        let Some(frame) = frames.find(|frame| frame.topics.iter().any(|one| one.1 == id)) else {
            return Some(requester);
        };
        frame.topics.push((requester, id));
        None
    }

    /// Removes and returns the requesters that are waiting for frames in flight.
    pub fn take_frame_waiters(&mut self) -> Vec<TopicRequester<T>> {
        let waiters = self
            .inflight
            .values_mut()
            .flat_map(|frame| frame.topics.drain(..));
        waiters.map(|(requester, _)| requester).collect()
    }

    pub fn forget_frames(&mut self) {
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// Answers the requesters of the frame that was just applied. Operations in overwritten frames
    /// are retried.
    pub fn complete_frames(
        &mut self,
        applied: &Applied,
        replica: &Replica,
        rpc: &mut Rpc<T>,
        out: &mut Outbox<T>,
    ) {
        let entry = (replica.state.applied_index, replica.state.applied_term);
        while let Some((&at, _)) = self.inflight.first_key_value()
            && at.0 <= entry.0
        {
            let Some(frame) = self.inflight.remove(&at) else {
                break;
            };
            self.inflight_bytes -= frame.frame_bytes;
            if at == entry && !applied.foreign_term {
                // Its batches were written by this leader, which knew of every deleted topic.
                assert!(applied.dropped.is_empty(), "a batch has its topic");
                for (requester, id) in frame.topics {
                    let outcome = outcome_of(id, applied, &replica.table);
                    rpc.answer(requester, outcome, replica, out);
                }
            } else {
                let requesters = frame.topics.into_iter().map(|(requester, _)| requester);
                requesters.for_each(|requester| rpc.requeue(requester));
            }
        }
    }

    /// Proposes a frame with only these entries. Returns false if Raft did not accept it.
    pub fn announce(
        &mut self,
        now: Now,
        entries: &[Control],
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> bool {
        let proposal = replica.empty_proposal(0, now.mono_ms);
        let time = self
            .site_clock
            .time_of_frame(now, consensus.term(), replica);
        let data = encode(&time, &proposal, entries.iter(), &[], replica);
        let is_accepted = consensus.propose_to_raft(data).is_some();
        if is_accepted {
            self.site_clock.note_proposed(&time);
        }
        is_accepted
    }

    /// Stores lost records, which enter the ledger when the store's new id is announced.
    pub fn note_lost(&mut self, lost: Vec<Span>) {
        self.lost.extend(lost);
    }

    /// Proposes a sole voter's new store id, and the lowest level that this program writes, which
    /// must precede any append. Returns whether such an announcement has yet to be applied.
    pub fn announce_id_and_level(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> bool {
        let state = &replica.state;
        // An empty log has nothing that an older program could go back to.
        let level = if state.level < Level::WRITTEN_MIN
            && state.topics.is_empty()
            && !consensus.has_peers()
        {
            replica.config.site.level
        } else {
            state.level.max(Level::WRITTEN_MIN)
        };
        let has_new_id = consensus.is_alone(replica) && !replica.is_known();
        let is_needed = has_new_id || state.level < level;
        let term = consensus.term();
        if is_needed && self.announced_in.replace(term) != Some(term) {
            let mut announcement = vec![Control::Level { level }];
            if has_new_id {
                announcement.push(Control::Incarnation {
                    store_id: replica.store_id,
                    lost: std::mem::take(&mut self.lost),
                });
            }
            self.announce(now, &announcement, replica, consensus);
        }
        is_needed
    }
}

fn encode<'c>(
    time: &FrameTime,
    proposal: &Proposal,
    entries: impl Iterator<Item = &'c Control>,
    batches: &[(TopicPartition, RecordBatch)],
    replica: &Replica,
) -> Bytes {
    let header = FrameHeader {
        level: FRAME_LEVEL,
        proposer_term: time.term,
        store_id: proposal.store_id,
        first_intake: proposal.number,
        site_time_ms: time.site_ms,
        boot_id: proposal.boot_id,
        boot_ms: proposal.boot_ms,
    };
    let bytes = batches.iter().map(|(_, batch)| batch.bytes().len() + 32);
    let mut frame = FrameBuilder::with_capacity(&header, bytes.sum::<usize>() + 64);
    for entry in time.entries(proposal, replica) {
        frame.push_control(&entry.encode());
    }
    entries.for_each(|entry| frame.push_control(&time.aged(entry, proposal).encode()));
    for (tp, batch) in batches {
        frame.push_batch(*tp, batch.bytes());
    }
    frame.finish()
}

/// The outcome of an operation whose control entry is applied.
fn outcome_of(id: TopicId, applied: &Applied, table: &TopicTable) -> TopicOutcome {
    let ignored = applied.not_created.iter().find(|(other, _)| *other == id);
    match ignored {
        None => Ok(table.by_id(id).cloned()),
        Some((_, name)) if table.get(name).is_some() => Err(TopicError::Exists(name.clone())),
        Some((_, name)) => Err(TopicError::IdTaken(name.clone())),
    }
}
