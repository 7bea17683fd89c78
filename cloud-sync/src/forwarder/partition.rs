//! One local partition on its way to central: what is read, what is in flight, what came back.
//!
//! ```text
//!   forwarded ─────────┐ in flight ──┐ ready ──────┐ not read ─────┐ stable end
//!   [  in central      │ chunk chunk │ chunk chunk │               │
//!                      └─ held.front()             └─ read_pos
//! ```
//!
//! `held` is contiguous: each chunk begins where the one before ends. Answers move chunks back
//! to ready or off the front; after a refusal nothing more is sent until all that is in flight
//! has come back ([`Rewind`]), because what follows a hole is refused too and order counts.
//!
//! [`super::sequence`] has the numbers of its chunks, [`super::plan`] writes them down, and
//! [`super::doubt`] looks for them at central.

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

/// Batches of one producer that Kafka remembers per partition to recognise a repetition.
pub(super) const REMEMBERED_BATCHES: usize = 5;
/// Batches that were cut to one record double with each success, and are whole again from here on.
const CUT_RECORDS_MAX: u32 = 4096;

/// State of one partition.
#[derive(Debug)]
pub(crate) struct Partition {
    pub tp: TopicPartition,
    pub start: i64,
    /// Records of an open transaction, and all behind them, are not there yet for central.
    pub stable_end: i64,
    pub committed_end: i64,
    pub forwarded: i64,
    pub read_pos: i64,
    pub reading: Option<Reading>,
    pub held: VecDeque<Held>,
    pub rewind: Option<Rewind>,
    /// The rewind begins under a new producer id as well, whatever else it does.
    pub renew: bool,
    /// Whether the partition's batches are planned before they are sent, and looked for at central
    /// after a doubt.
    pub is_exactly_once: bool,
    pub identity: Option<Identity>,
    /// The identity is that of a predecessor's plan, and numbers no new batch.
    pub is_inherited: bool,
    /// Planned batches were dropped, and the log does not show that yet.
    pub plan_is_outdated: bool,
    pub proof: Proof,
    pub continuity: Continuity,
    pub repetitions: Vec<Repetition>,
    pub tally: Tally,
    pub next_sequence: i32,
    pub leader: Option<i32>,
    /// The number of in-sync replicas in the latest metadata.
    in_sync: usize,
    /// The brokers whose replicas are out of sync in the latest metadata.
    pub missing: Vec<i32>,
    pub failures: u32,
    /// Central refuses it for now; none once central takes something of it.
    pub failing: Option<Failing>,
    pub not_before: Ms,
    /// The refusal of this partition alone.
    pub refusal: Option<Refusal>,
    /// Whether the partition's records have lingered long enough.
    pub due: bool,
    pub chunk_records_max: u32,
    pub skip: Arc<BTreeSet<i64>>,
    pub letters: Option<Letters>,
    /// Batches that begin before it are decoded here before they are sent: central failed at one.
    pub decode_before: i64,
    /// Offset of a batch that will park the topic. Everything before it is sent first.
    pub barrier: Option<i64>,
    /// Offset of the last record that has parked it.
    pub rejected: Option<i64>,
    /// Rejected records before this offset do not park it, because the operator skips them.
    pub skip_before: i64,
    /// Central was asked for its limit because of what was read last.
    pub limit_asked: bool,
    pub estimate: Estimate,
    pub forwarded_records: u64,
    /// Passed without having been sent, and not told yet.
    pub lost_records: u64,
    /// When central last took something under the present sequence. `None` means one batch at a
    /// time, until it does: a leader that knows nothing of a producer takes any sequence number, so
    /// a second batch in flight would get in where the first was refused.
    pub proven_at: Option<Ms>,
}

/// Since when central refuses a partition for now, and its newest reason.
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
    /// `max.message.bytes` as it was known when it was asked for.
    pub batch_bytes_max: usize,
    /// The read packs the records of a held chunk again.
    pub is_repacking: bool,
}

/// A batch on its way.
#[derive(Debug)]
pub(crate) struct Held {
    pub chunk: Chunk,
    /// The count of its records, also while the chunk is without them and has to be packed again.
    pub records: u32,
    pub planned: Planned,
    pub sent: Sent,
    /// First sequence number under the partition's identity, once it was planned or sent.
    pub sequence: Option<i32>,
    /// Times its connection broke before the answer came.
    pub lost_answers: u32,
    /// How many of those were timeouts.
    pub timeouts: u32,
    /// The batch's timestamps, also while it is without its records. They never change under one
    /// number. None if it is empty, or from the plan of an earlier version.
    pub stamps: Option<Stamps>,
    /// Central has taken it for the repetition of a foreign batch.
    pub was_dropped: bool,
    /// The batch may be there already under its number: then it must stay as it is, because central
    /// knows a repetition by its first number and its count.
    pub perhaps_there: bool,
    /// The batch is sent again without proof, for this reason. Central's answer may still bring
    /// one.
    pub unchecked: Option<Cause>,
    /// Times central failed at it.
    pub failed: u32,
    pub since: Ms,
}

/// The stage of a chunk.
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
    /// The write is committed, or it failed and the records were counted.
    Yes,
}

/// Records that go to `_dead_letter` before anything else of the partition moves.
#[derive(Debug)]
pub(crate) struct Letters {
    pub letters: Vec<(i64, String)>,
    /// The number they were handed out under; an answer to another is about others.
    pub asked: Option<u64>,
    pub since: Ms,
    pub not_before: Ms,
    pub failures: u32,
}

/// Learned sizes, to read about as much as one request takes.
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
            perhaps_there: false,
            unchecked: None,
            failed: 0,
            since,
        }
    }

    /// Whether the partition has records that central is not known to have.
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
            renew: false,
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

    /// Offsets committed here and not acknowledged there.
    pub fn waiting(&self) -> u64 {
        uplink::records_between(self.forwarded.max(self.start), self.committed_end)
    }

    /// Offsets not read yet.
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

    /// Chunks that wait for their turn. One that waits only for its plan is about to leave.
    fn ready(&self) -> usize {
        let waits = |held: &&Held| held.sent == Sent::No;
        let is_written = |held: &&Held| !matches!(held.planned, Planned::Asked(_));
        self.held.iter().filter(waits).filter(is_written).count()
    }

    /// The oldest chunk whose records have to be packed again.
    pub fn unpacked(&self) -> Option<&Chunk> {
        let lacks_records = |held: &&Held| held.is_open() && held.chunk.batch.is_none();
        self.held.iter().find(lacks_records).map(|held| &held.chunk)
    }

    /// Whether a read may be asked for now.
    pub fn may_read(&self, now: Ms) -> bool {
        let is_free = self.reading.is_none() && self.rewind.is_none() && self.letters.is_none();
        is_free && self.not_before <= now && (self.unpacked().is_some() || self.wants_more())
    }

    fn wants_more(&self) -> bool {
        self.unread() > 0
            && self.due
            && self.ready() < 2
            && (self.held.is_empty() || self.barrier != Some(self.read_pos))
            && self.held.len() < REMEMBERED_BATCHES + 3
    }

    /// The chunk to send next on `link`.
    ///
    /// `idle_ms`: after so long without an answer the leader may have forgotten the producer.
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

    /// Takes a packed chunk.
    pub fn hold(&mut self, chunk: Chunk, now: Ms) {
        self.read_pos = chunk.next;
        self.held.push_back(Held::new(chunk, now));
    }

    /// Marks a chunk as sent; its first sequence number under `self.identity`.
    pub fn mark_sent(&mut self, index: usize, link: LinkId, request: u64) -> i32 {
        self.held[index].sent = Sent::InFlight { link, request };
        self.number(index)
    }

    /// The index of the chunk that went out with a request.
    pub fn in_request(&self, request: u64) -> Option<usize> {
        let went =
            |held: &Held| matches!(held.sent, Sent::InFlight { request: r, .. } if r == request);
        self.held.iter().position(went)
    }

    /// Lets go of what was neither planned nor sent: its link is down and memory is for others.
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

    /// Takes acknowledged chunks off the front; the new progress if it moved.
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

    /// Notes that central took something: what held it back is over.
    pub fn note_success(&mut self, now: Ms) {
        self.proven_at = Some(now);
        self.failures = 0;
        self.failing = None;
        self.not_before = 0;
        self.chunk_records_max = match self.chunk_records_max {
            CUT_RECORDS_MAX.. => u32::MAX,
            records => records * 2,
        };
    }

    /// Notes a refusal, and the wait before the next try.
    pub fn note_failure(&mut self, now: Ms, wait: Ms) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + wait;
    }

    /// Notes that central refuses it for now; since when that has been so.
    pub fn note_failing(&mut self, code: i16, now: Ms) -> Ms {
        let since = self.failing.map_or(now, |failing| failing.since);
        self.failing = Some(Failing { since, code });
        since
    }

    /// Notes its leader and its replicas. With another leader or with more replicas in sync it is
    /// tried at once.
    pub fn take_leader(&mut self, told: Option<&Leader>, now: Ms) {
        let leader = told.and_then(|told| told.node);
        let in_sync = told.map_or(0, |told| told.in_sync);
        self.missing = told.map_or_else(Vec::new, |told| told.missing.clone());
        let better = leader.is_some() && (leader != self.leader || in_sync > self.in_sync);
        if leader != self.leader {
            self.check_again(now);
        }
        (self.leader, self.in_sync) = (leader, in_sync);
        if better {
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

    /// The partition has records and is parked until its brokers are back.
    pub fn awaits_brokers(&self) -> bool {
        self.has_work() && self.refusal.as_ref().is_some_and(Refusal::awaits_brokers)
    }
}

impl Estimate {
    /// Learns from what a read brought.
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
