//! The forwarding state of one local partition: which records have been read, sent and
//! acknowledged.
//!
//! ```text
//!   forwarded ─────────┐ in flight ──┐ ready ──────┐ not read ─────┐ stable end
//!   [  in central      │ chunk chunk │ chunk chunk │               │
//!                      └─ held.front()             └─ read_pos
//! ```
//!
//! `held` is contiguous, so each chunk begins where the previous one ends. An acknowledgement
//! removes a chunk from the front, and a refusal makes it ready again. After a refusal, nothing
//! more is sent until all requests in flight are answered (see [`Rewind`]), because batches after a
//! sequence gap are refused too and order must be preserved.
//!
//! [`super::sequence`] assigns the chunks' sequence numbers, [`super::plan`] stores them in the
//! site's log, and [`super::doubt`] searches central for unacknowledged chunks.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use edge_site::TopicPartition;

use super::{
    proof::{Continuity, ProducerIdState, Proof, Repetition},
    refusal::Refusal,
    types::{Cause, Chunk, Identity, Leader, LinkId, Marks, Ms, Rewind, Stamps},
    unproven::Tally,
};

/// The number of batches per producer and partition that Kafka remembers for deduplication.
pub(super) const REMEMBERED_BATCHES: usize = 5;
/// A reduced `chunk_records_max` doubles with each success, and is lifted once it reaches this
/// value.
const REDUCED_RECORDS_MAX: u32 = 4096;

/// State of one partition.
#[derive(Debug)]
pub(crate) struct Partition {
    pub tp: TopicPartition,
    pub start: i64,
    /// The last stable offset. Records from the first open transaction on cannot be forwarded yet.
    pub stable_end: i64,
    pub committed_end: i64,
    /// The offset before which all records have been forwarded.
    pub forwarded: i64,
    pub read_pos: i64,
    pub reading: Option<Reading>,
    pub held: VecDeque<Held>,
    pub rewind: Option<Rewind>,
    /// Whether the pending rewind also requires a new producer id.
    pub needs_new_producer: bool,
    /// Whether batches are planned before they are sent, and searched for at central if their
    /// outcome is unknown.
    pub is_exactly_once: bool,
    pub identity: Option<Identity>,
    /// Whether `identity` comes from an earlier term's plan, and so must not be used for new
    /// batches.
    pub is_inherited: bool,
    /// Whether the stored plan still lists batches that have been dropped.
    pub plan_is_outdated: bool,
    /// The state of the search for batches that central may have stored without acknowledging them.
    pub proof: Proof,
    /// The state of the check that central still has what it acknowledged.
    pub continuity: Continuity,
    pub repetitions: Vec<Repetition>,
    /// Counts the records that may reach central twice.
    pub tally: Tally,
    pub next_sequence: i32,
    pub leader: Option<i32>,
    /// The number of in-sync replicas in the latest metadata.
    in_sync: usize,
    /// The brokers whose replicas are out of sync in the latest metadata.
    pub missing: Vec<i32>,
    pub failures: u32,
    /// Set while central temporarily refuses the partition, and cleared when it accepts a batch.
    pub failing: Option<Failing>,
    pub not_before: Ms,
    /// Why this partition, as opposed to its whole topic, was parked.
    pub refusal: Option<Refusal>,
    /// Whether the partition's records have lingered long enough.
    pub due: bool,
    /// The records before this offset do not linger, because the operator has flushed them.
    pub flush_end: i64,
    pub chunk_records_max: u32,
    /// The offsets to leave out because they have become dead letters.
    pub skip: Arc<BTreeSet<i64>>,
    pub letters: Option<Letters>,
    /// Batches that begin before this offset are decoded locally before they are sent, because
    /// central failed on one of them.
    pub decode_before: i64,
    /// The offset of a record that will park the partition. Everything before it is sent first.
    pub barrier: Option<i64>,
    /// The offset of the last rejected record that parked the partition.
    pub rejected: Option<i64>,
    /// Rejected records before this offset do not park the partition, because the operator has
    /// asked to skip them.
    pub skip_before: i64,
    /// Whether the last read caused central's size limit to be queried again.
    pub limit_asked: bool,
    pub estimate: Estimate,
    pub forwarded_records: u64,
    /// The number of undecodable records that were skipped and are not yet reported.
    pub lost_records: u64,
    /// When central last accepted a batch in the current sequence. While this is `None`, only one
    /// batch may be in flight. A leader that does not know a producer accepts any sequence number,
    /// so a second batch could be stored although the first was refused.
    pub proven_at: Option<Ms>,
}

/// The start time and the latest error code of a partition's temporary refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failing {
    pub since: Ms,
    pub code: i16,
}

/// A read in flight.
#[derive(Debug)]
pub(crate) struct Reading {
    pub number: u64,
    pub bytes: usize,
    /// Whether the result is no longer needed.
    pub stale: bool,
    /// `max.message.bytes` as known when the read was requested.
    pub batch_bytes_max: usize,
    /// Whether the read repacks the records of a chunk that is already held.
    pub is_repacking: bool,
}

/// A batch that has been read and is held until central acknowledges it.
#[derive(Debug)]
pub(crate) struct Held {
    pub chunk: Chunk,
    /// The number of records. It stays valid while the chunk has no data and must be repacked.
    pub records: u32,
    pub planned: Planned,
    pub sent: Sent,
    /// First sequence number under the partition's identity, once it was planned or sent.
    pub sequence: Option<i32>,
    /// How many times the connection broke before the batch's response arrived.
    pub lost_answers: u32,
    /// How many of those were timeouts.
    pub timeouts: u32,
    /// The batch's timestamps, which stay valid while it has no data and never change for a given
    /// sequence number. `None` if the batch is empty or comes from an older version's plan.
    pub stamps: Option<Stamps>,
    /// Whether central has dropped the batch as a duplicate of another producer's batch.
    pub was_dropped: bool,
    /// Whether central may already have the batch. If so, it must be resent unchanged, because
    /// central recognises a duplicate by its base sequence and record count.
    pub maybe_stored: bool,
    /// Why the batch is being resent without proof that central lacks it. The response may still
    /// provide that proof.
    pub unchecked: Option<Cause>,
    /// How many times central returned an unexpected error for the batch.
    pub failed: u32,
    /// When the chunk was packed.
    pub since: Ms,
}

/// The sending state of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    No,
    InFlight { link: LinkId, request: u64 },
    Acked,
}

/// Whether a chunk is part of the plan in the site's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Planned {
    No,
    /// The write with this number is in flight.
    Asked(u64),
    /// The write is committed, or it failed and the records were counted as possible duplicates.
    Yes,
}

/// Records that must be written to `_dead_letter` before the partition continues.
#[derive(Debug)]
pub(crate) struct Letters {
    pub letters: Vec<(i64, String)>,
    /// The number of the write in flight. Results with another number are ignored.
    pub asked: Option<u64>,
    pub since: Ms,
    pub not_before: Ms,
    pub failures: u32,
}

/// Running size estimates, used to read about as much as fits into one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    pub bytes_per_record: f64,
    /// Stored bytes per packed byte.
    pub packing: f64,
}

impl Held {
    pub fn new(chunk: Chunk, since: Ms) -> Self {
        Self {
            records: chunk.records(),
            stamps: chunk.stamps(),
            chunk,
            planned: Planned::No,
            sent: Sent::No,
            sequence: None,
            lost_answers: 0,
            timeouts: 0,
            was_dropped: false,
            maybe_stored: false,
            unchecked: None,
            failed: 0,
            since,
        }
    }

    /// Whether the batch has records that central is not known to have.
    pub fn is_open(&self) -> bool {
        self.records > 0 && self.sent != Sent::Acked
    }
}

impl Partition {
    pub fn new(tp: TopicPartition, marks: Marks, is_exactly_once: bool) -> Self {
        let forwarded = marks.forwarded.unwrap_or(marks.start).max(marks.start);
        Self {
            tp,
            start: marks.start,
            stable_end: marks.stable_end,
            committed_end: marks.committed_end,
            forwarded,
            read_pos: forwarded,
            reading: None,
            held: VecDeque::new(),
            rewind: None,
            needs_new_producer: false,
            is_exactly_once,
            identity: None,
            is_inherited: false,
            plan_is_outdated: false,
            proof: Proof::default(),
            continuity: Continuity::default(),
            repetitions: Vec::new(),
            tally: Tally::default(),
            next_sequence: 0,
            leader: None,
            in_sync: 0,
            missing: Vec::new(),
            failures: 0,
            failing: None,
            not_before: 0,
            refusal: None,
            // A backlog found at the start has waited long enough.
            due: marks.stable_end > forwarded,
            flush_end: 0,
            chunk_records_max: u32::MAX,
            skip: Arc::default(),
            letters: None,
            decode_before: 0,
            barrier: None,
            rejected: None,
            skip_before: 0,
            limit_asked: false,
            estimate: Estimate {
                bytes_per_record: 200.0,
                packing: 1.0,
            },
            forwarded_records: 0,
            lost_records: 0,
            proven_at: None,
        }
    }

    /// Returns the number of locally committed offsets that central has not acknowledged.
    pub fn waiting(&self) -> u64 {
        uplink::records_between(self.forwarded.max(self.start), self.committed_end)
    }

    /// Returns the number of offsets not read yet.
    pub fn unread(&self) -> u64 {
        (self.stable_end - self.read_pos).max(0) as u64
    }

    pub fn has_work(&self) -> bool {
        self.unread() > 0 || !self.held.is_empty() || !self.repetitions.is_empty()
    }

    pub fn held_bytes(&self) -> usize {
        let reading = self.reading.as_ref().map_or(0, |reading| reading.bytes);
        reading
            + self
                .held
                .iter()
                .map(|held| held.chunk.bytes())
                .sum::<usize>()
    }

    pub fn in_flight(&self) -> usize {
        self.held
            .iter()
            .filter(|held| matches!(held.sent, Sent::InFlight { .. }))
            .count()
    }

    /// Returns the number of chunks waiting to be sent, excluding those that only wait for their
    /// plan to commit.
    fn ready(&self) -> usize {
        let waits = |held: &&Held| held.sent == Sent::No;
        let no_plan_pending = |held: &&Held| !matches!(held.planned, Planned::Asked(_));
        self.held
            .iter()
            .filter(waits)
            .filter(no_plan_pending)
            .count()
    }

    /// The oldest chunk whose records have to be packed again.
    pub fn next_to_repack(&self) -> Option<&Chunk> {
        let lacks_records = |held: &&Held| held.is_open() && held.chunk.batch.is_none();
        self.held.iter().find(lacks_records).map(|held| &held.chunk)
    }

    /// Whether a read may be requested now.
    pub fn may_read(&self, now: Ms) -> bool {
        let is_free = self.reading.is_none() && self.rewind.is_none() && self.letters.is_none();
        is_free && self.not_before <= now && (self.next_to_repack().is_some() || self.wants_more())
    }

    fn wants_more(&self) -> bool {
        self.unread() > 0
            && self.due
            && self.ready() < 2
            && (self.held.is_empty() || self.barrier != Some(self.read_pos))
            && self.held.len() < REMEMBERED_BATCHES + 3
    }

    /// Returns the index of the chunk that may be sent next on `link`, if any.
    ///
    /// `idle_ms` is the time without an acknowledgement after which the leader may have forgotten
    /// the producer.
    pub fn sendable(
        &self,
        link: LinkId,
        now: Ms,
        in_flight_max: usize,
        idle_ms: Ms,
    ) -> Option<usize> {
        if self.rewind.is_some() || self.letters.is_some() || self.not_before > now {
            return None;
        }
        if !self.continuity.is_checked() || !self.repetitions.is_empty() {
            return None;
        }
        let proven = self.identity.is_some()
            && self.continuity.id_state == ProducerIdState::Valid
            && self.proven_at.is_some_and(|at| now - at < idle_ms);
        let in_flight_max = if proven {
            in_flight_max.min(REMEMBERED_BATCHES)
        } else {
            1
        };
        if self.in_flight() >= in_flight_max {
            return None;
        }
        let elsewhere = |sent: Sent| matches!(sent, Sent::InFlight { link: on, .. } if on != link);
        if self.held.iter().any(|held| elsewhere(held.sent)) {
            return None;
        }
        let is_next = |held: &Held| held.sent == Sent::No && held.records > 0;
        let index = self.held.iter().position(is_next)?;
        let held = &self.held[index];
        let is_safe =
            held.planned == Planned::Yes && (!self.is_in_doubt() || self.may_repeat(now, idle_ms));
        let needs_no_plan = !self.is_exactly_once && self.proof.has_position();
        (held.chunk.batch.is_some() && (is_safe || needs_no_plan)).then_some(index)
    }

    /// Appends a packed chunk to `held`.
    pub fn hold(&mut self, chunk: Chunk, now: Ms) {
        self.read_pos = chunk.next;
        self.held.push_back(Held::new(chunk, now));
    }

    /// Marks a chunk as sent. Returns its base sequence number under `self.identity`.
    pub fn mark_sent(&mut self, index: usize, link: LinkId, request: u64) -> i32 {
        self.held[index].sent = Sent::InFlight { link, request };
        self.number(index)
    }

    /// The index of the chunk that went out with a request.
    pub fn in_request(&self, request: u64) -> Option<usize> {
        let is_in_request =
            |held: &Held| matches!(held.sent, Sent::InFlight { request: r, .. } if r == request);
        self.held.iter().position(is_in_request)
    }

    /// Makes the partition due if it has unread records that were flushed.
    pub fn end_lingering_if_flushed(&mut self) {
        if self.read_pos < self.flush_end && self.unread() > 0 {
            self.due = true;
        }
    }

    /// Drops the chunks that are neither planned nor sent, to free memory while the partition
    /// cannot send.
    pub fn drop_read_ahead(&mut self) {
        let unsent = |held: &Held| held.sent == Sent::No && held.sequence.is_none();
        while self.held.back().is_some_and(unsent) {
            if let Some(held) = self.held.pop_back() {
                self.read_pos = held.chunk.from;
                self.due = true;
            }
        }
        if let Some(reading) = &mut self.reading {
            reading.stale = true;
            self.due = true;
        }
    }

    /// Removes acknowledged chunks from the front. Returns the new forwarded offset if it has
    /// advanced.
    pub fn advance(&mut self) -> Option<i64> {
        let before = self.forwarded;
        while let Some(front) = self.held.front() {
            // Records of an empty chunk may still be on their way to `_dead_letter`, or are to
            // be read again.
            let settled = self.letters.is_none() && self.rewind.is_none();
            let empty = front.records == 0 && settled;
            if front.sent != Sent::Acked && !empty {
                break;
            }
            self.forwarded = front.chunk.next;
            self.forwarded_records += u64::from(front.records);
            self.lost_records += front.chunk.unreadable;
            self.held.pop_front();
        }
        if self.forwarded == before {
            return None;
        }
        if self
            .skip
            .first()
            .is_some_and(|first| *first < self.forwarded)
        {
            let kept = Arc::make_mut(&mut self.skip).split_off(&self.forwarded);
            self.skip = Arc::new(kept);
        }
        Some(self.forwarded)
    }

    /// Records that central accepted a batch, which clears the failures and the backoff.
    pub fn note_success(&mut self, now: Ms) {
        self.proven_at = Some(now);
        self.failures = 0;
        self.failing = None;
        self.not_before = 0;
        self.chunk_records_max = match self.chunk_records_max {
            REDUCED_RECORDS_MAX.. => u32::MAX,
            records => records * 2,
        };
    }

    /// Notes a refusal, and the wait before the next try.
    pub fn note_failure(&mut self, now: Ms, wait: Ms) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + wait;
    }

    /// Records a temporary refusal. Returns since when the partition has been failing.
    pub fn note_failing(&mut self, code: i16, now: Ms) -> Ms {
        let since = self.failing.map_or(now, |failing| failing.since);
        self.failing = Some(Failing { since, code });
        since
    }

    /// Updates the partition's leader and replicas. A new leader or more in-sync replicas trigger
    /// an immediate retry.
    pub fn apply_leader(&mut self, reported: Option<&Leader>, now: Ms) {
        let leader = reported.and_then(|reported| reported.node);
        let in_sync = reported.map_or(0, |reported| reported.in_sync);
        self.missing = reported.map_or_else(Vec::new, |reported| reported.missing.clone());
        let has_improved = leader.is_some() && (leader != self.leader || in_sync > self.in_sync);
        if leader != self.leader {
            self.restart_check(now);
        }
        (self.leader, self.in_sync) = (leader, in_sync);
        if has_improved {
            self.try_now(now);
        }
    }

    /// Retries the partition at once, because the reason for its wait may be over.
    pub fn try_now(&mut self, now: Ms) {
        (self.failures, self.not_before) = (0, self.not_before.min(now));
        let refusal = self.refusal.as_mut().filter(|refusal| refusal.is_parked());
        refusal.into_iter().for_each(|r| r.retry_at = Some(now));
    }

    pub fn is_parked(&self) -> bool {
        self.refusal.as_ref().is_some_and(Refusal::is_parked)
    }

    /// Whether the partition has records to send and is parked until its brokers return.
    pub fn awaits_brokers(&self) -> bool {
        self.has_work() && self.refusal.as_ref().is_some_and(Refusal::awaits_brokers)
    }
}

impl Estimate {
    /// Updates the estimates from the result of a read.
    pub fn learn(&mut self, stored_bytes: usize, packed_bytes: usize, records: u64) {
        if records == 0 || packed_bytes == 0 {
            return;
        }
        self.bytes_per_record = mix(self.bytes_per_record, packed_bytes as f64 / records as f64);
        let packing = (stored_bytes as f64 / packed_bytes as f64).clamp(0.25, 16.0);
        self.packing = mix(self.packing, packing);
    }

    /// Stored bytes to read for about `packed_bytes`.
    pub fn stored_for(&self, packed_bytes: usize) -> usize {
        (packed_bytes as f64 * self.packing) as usize
    }
}

fn mix(old: f64, new: f64) -> f64 {
    old * 0.5 + new * 0.5
}
