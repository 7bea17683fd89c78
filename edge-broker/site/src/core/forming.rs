//! Forming frames: which requests go into one, and which offsets their records get.
//!
//! ```text
//! requests ─▶ proposal ─▶ frame        the leader's own, and those that others hand in
//! ```
//! Offsets are given here, before raft has the frame, from speculative ends that only the leader
//! keeps. Records of one partition share a batch.
//!
//! ```text
//! applied end 30 │ frame 7: 30..34 │ frame 8: 34..35 │ speculative end 35
//! ```

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use edge_log::{FRAME_LEVEL, FrameBuilder, FrameHeader, TopicPartition};
use kafka_wire::{BatchBuilder, Compression, RecordBatch};

use super::controls::waiters_of;
use super::fences::Fences;
use super::intake::{Next, Own};
use super::refusing::Left;
use super::repeats::Rows;
use super::{FRAME_BYTES_MAX, Inflight, SiteCore};
use crate::model::items::Item;
use crate::model::{AckLevel, AppendRequest, Control, LeftOut, Now, Proposal, Why, Writer};

/// The outcome of a proposal.
enum Proposed {
    /// Raft has the frame.
    Frame,
    /// There is nothing to write.
    Nothing(Vec<LeftOut>),
    /// Raft took nothing.
    Refused,
}

impl<T> SiteCore<T> {
    /// Forms frames as long as one is due, or proposals for the gateway that does.
    pub(super) fn form_frames(&mut self, now: Now) {
        while self.commit_at_ms(now).is_some_and(|at| at <= now.mono_ms) {
            if !self.leads {
                self.cut_parcel(now);
            } else if !self.propose_waiting(now) {
                return;
            }
        }
    }

    /// A frame for each proposal that waits: they share one sync. False if there is none now.
    fn propose_waiting(&mut self, now: Now) -> bool {
        let mut proposed = self.coordinating.since_ms.is_some();
        if proposed && !self.propose_decided(now) {
            return false;
        }
        while self.has_room_in_flight()
            && let Some(parcel) = self.handed.pop()
        {
            if !self.propose_handed(now, parcel) {
                return false;
            }
            proposed = true;
        }
        let has_more = !self.controls.is_empty() || self.notes.since_ms.is_some();
        if !self.intake.has_next() && (has_more || !self.pending.queue.is_empty()) {
            self.cut_parcel(now);
        }
        // The first one goes in any case: the spool of another gateway must not keep it out.
        while self.propose_own(now) {
            proposed = true;
            if !self.has_room_in_flight() {
                break;
            }
        }
        proposed
    }

    /// The next proposal of this gateway: a new one, or one that an earlier leader lost.
    fn propose_own(&mut self, now: Now) -> bool {
        if self.is_next_unbound() {
            return self.propose_controls(now);
        }
        let parcel = match self.intake.next() {
            Next::Proposal(_, own) => own.parcel.clone(),
            Next::Spooled(after) => {
                self.read_spool(after);
                return false;
            }
            Next::Nothing => return false,
        };
        match self.propose(now, &parcel) {
            Proposed::Frame => {}
            Proposed::Nothing(left_out) => {
                let under_way = self.inflight.last_key_value();
                let index = under_way.map_or(0, |((index, _), _)| *index);
                if let Some(own) = self.intake.get_mut(parcel.number) {
                    own.no_frame = Some((index, left_out));
                }
            }
            Proposed::Refused => return false,
        }
        self.intake.note_sent(parcel.number);
        self.settle_without_frame(now);
        true
    }

    /// Control entries go without a proposal while that waits for the topic which they create.
    fn propose_controls(&mut self, now: Now) -> bool {
        let nothing = self.empty_parcel(0, now.mono_ms);
        matches!(self.propose(now, &nothing), Proposed::Frame)
    }

    fn propose_handed(&mut self, now: Now, parcel: Proposal) -> bool {
        let taken = matches!(self.propose(now, &parcel), Proposed::Frame);
        if !taken {
            self.handed.take_back(now.mono_ms, parcel);
        }
        taken
    }

    /// A proposal of this gateway without anything in it.
    pub(super) fn empty_parcel(&self, number: u64, mono_ms: u64) -> Proposal {
        Proposal {
            store_id: self.store_id,
            boot_id: self.config.boot_id,
            boot_ms: mono_ms,
            number,
            notes: Vec::new(),
            requests: Vec::new(),
        }
    }

    /// Takes as many requests out of the queue as a frame holds, and all notes.
    pub(super) fn cut_parcel(&mut self, now: Now) {
        let number = self.intake.number();
        let mut parcel = self.empty_parcel(number, now.mono_ms);
        parcel.notes.extend(self.say_clock(now));
        parcel.notes.extend(self.take_notes());
        let (mut senders, mut bytes, mut last_append) = (Vec::new(), 0, 0);
        // Nobody waits for relaxed ones: the spool need not have them at once.
        let since_ms = self.pending.strict_since_ms.unwrap_or(now.mono_ms);
        while !self.disk.no_room()
            && let Some(next) = self.pending.queue.front()
            && (senders.is_empty() || bytes + next.bytes <= FRAME_BYTES_MAX)
            && let Some(waiting) = self.pending.pop()
        {
            bytes += waiting.bytes;
            last_append = waiting.number;
            parcel.requests.push(waiting.request);
            senders.push(waiting.sender);
        }
        self.pending.refresh();
        self.provisional.describe(&mut parcel);
        self.intake.push(Own {
            parcel: Arc::new(parcel),
            senders,
            bytes,
            last_append,
            since_ms,
            no_frame: None,
        });
    }

    /// Gives offsets to what a proposal holds, and hands the frame to raft.
    fn propose(&mut self, now: Now, parcel: &Proposal) -> Proposed {
        let mut left_out = Vec::new();
        let forming = self.form(|core, forming| left_out = core.fill(forming, parcel));
        let is_own = parcel.store_id == self.store_id;
        let controls = match is_own {
            true => std::mem::take(&mut self.controls),
            false => VecDeque::new(),
        };
        if is_own && controls.is_empty() && parcel.notes.is_empty() && forming.is_empty() {
            return Proposed::Nothing(left_out);
        }
        let about = self.about(now, parcel, left_out);
        let level = self.state.level;
        let entries = controls.iter().map(|pending| &pending.control);
        let entries = entries.chain(&parcel.notes).chain(&forming.changes);
        let entries = entries.chain(&about);
        let readable = entries.filter(|entry| entry.level() <= level);
        let data = self.encode(now, parcel, readable, &forming.batches);
        let Some(frame) = self.propose_formed(data, forming) else {
            self.controls = controls;
            return Proposed::Refused;
        };
        let topics = controls.into_iter().flat_map(waiters_of);
        self.inflight
            .entry(frame)
            .and_modify(|frame| frame.topics.extend(topics));
        Proposed::Frame
    }

    /// Proposes entries and batches of the leader itself. Returns the index of their frame.
    pub(super) fn propose_with(
        &mut self,
        now: Now,
        entries: &[Control],
        batches: Vec<(TopicPartition, RecordBatch)>,
    ) -> Option<u64> {
        let request = AppendRequest::batches(batches, AckLevel::Disk);
        let forming = self.form(|core, forming| {
            forming.take(&request, &Left::default(), |tp| core.spot(tp));
        });
        let parcel = self.empty_parcel(0, now.mono_ms);
        let about = self.about(now, &parcel, Vec::new());
        let data = self.encode(now, &parcel, entries.iter().chain(&about), &forming.batches);
        self.propose_formed(data, forming).map(|(index, _)| index)
    }

    /// The batches of one frame, with what `fill` puts into them.
    fn form(&mut self, fill: impl FnOnce(&Self, &mut Forming)) -> Forming {
        let (builders, epoch) = (std::mem::take(&mut self.builders), self.term() as i32);
        let mut forming = Forming::new(builders, epoch, self.config.site.compression);
        fill(self, &mut forming);
        forming.close_all();
        self.builders = std::mem::take(&mut forming.builders);
        forming
    }

    /// Hands a frame to raft: its index and term, or `None` if raft did not take it.
    fn propose_formed(&mut self, data: bytes::Bytes, forming: Forming) -> Option<(u64, u64)> {
        let (frame_bytes, topics) = (data.len(), Vec::new());
        let at = self.propose_to_raft(data)?;
        self.resumes = false;
        self.note_proposed(at.0, forming);
        self.inflight_bytes += frame_bytes;
        let frame = Inflight {
            frame_bytes,
            topics,
        };
        self.inflight.insert(at, frame);
        Some(at)
    }

    /// The leader's own words about the frame of a proposal.
    fn about(&self, now: Now, parcel: &Proposal, left_out: Vec<LeftOut>) -> Vec<Control> {
        let at = self.moment(now);
        let handed_in = (at != parcel.cut_at()).then_some(Control::HandedIn { at });
        let resumed = self.resumes.then(|| Control::Resumed {
            idle_ms: now.mono_ms.saturating_sub(self.frame_seen_ms),
        });
        let parts = (!left_out.is_empty()).then_some(Control::LeftOut { parts: left_out });
        [handed_in, resumed, parts].into_iter().flatten().collect()
    }

    /// Puts a proposal's records into batches, but for some.
    fn fill(&self, forming: &mut Forming, parcel: &Proposal) -> Vec<LeftOut> {
        let mut left_out = Vec::new();
        self.follow_notes(parcel.store_id, &parcel.notes, &mut forming.fences);
        for (number, request) in (0..).zip(&parcel.requests) {
            let Forming {
                writers, fences, ..
            } = forming;
            match self.leave_out(parcel.store_id, request, writers, fences) {
                Ok(left) => {
                    forming.take(request, &left, |tp| self.spot(tp));
                    left_out.extend(left.items.iter().map(|&(item, why)| LeftOut {
                        request: number,
                        item: Some(item as u32),
                        why,
                    }));
                    forming.change_all(left.changes);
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

    /// Raft took the frame at this index: what it holds counts, until this leader steps down.
    fn note_proposed(&mut self, index: u64, forming: Forming) {
        let records = forming
            .batches
            .iter()
            .map(|(_, batch)| batch.record_count());
        self.counters.records += records.map(u64::from).sum::<u64>();
        self.counters.payload_bytes += self.payload_of_people(&forming);
        self.touched.extend(forming.ends.keys());
        self.ends.extend(forming.ends);
        self.fences.add(forming.fences);
        let writers = forming.writers.into_iter();
        self.proposed
            .extend(writers.map(|(writer, written)| (writer, (index, written))));
    }

    /// Payload without the gateway's own topics: `_retained` is a cost of the payload.
    fn payload_of_people(&self, forming: &Forming) -> u64 {
        let bytes = forming.payload_bytes.iter();
        let of_people = bytes.filter(|(tp, _)| {
            let topic = self.table.by_id(tp.topic);
            topic.is_none_or(|topic| !topic.is_internal())
        });
        of_people.map(|(_, bytes)| bytes).sum()
    }

    /// Next offset of a partition and the size a batch of it may have.
    pub(super) fn spot(&self, tp: TopicPartition) -> (i64, usize) {
        let applied = self.state.partition(tp).map_or(0, |marks| marks.end);
        let end = self.ends.get(&tp).copied().unwrap_or(applied).max(applied);
        let bytes_max = self
            .table
            .by_id(tp.topic)
            .map_or(0, |t| t.config.max_message_bytes);
        (end, bytes_max as usize)
    }

    pub(super) fn encode<'c>(
        &mut self,
        now: Now,
        parcel: &Proposal,
        entries: impl Iterator<Item = &'c Control>,
        batches: &[(TopicPartition, RecordBatch)],
    ) -> bytes::Bytes {
        let header = FrameHeader {
            level: FRAME_LEVEL,
            proposer_term: self.term(),
            store_id: parcel.store_id,
            first_intake: parcel.number,
            site_time_ms: self.site_clock.advance(now),
            boot_id: parcel.boot_id,
            boot_ms: parcel.boot_ms,
        };
        let bytes = batches
            .iter()
            .map(|(_, batch)| batch.bytes().len() + 32)
            .sum::<usize>();
        let mut frame = FrameBuilder::with_capacity(&header, bytes + 64);
        entries.for_each(|entry| frame.push_control(&entry.encode()));
        for (tp, batch) in batches {
            frame.push_batch(*tp, batch.bytes());
        }
        frame.finish()
    }
}

/// A frame's batches while they are formed: records of one partition share a batch.
struct Forming {
    open: Vec<OpenBatch>,
    by_partition: HashMap<TopicPartition, usize>,
    last: Option<(TopicPartition, usize)>,
    /// Ready, in the order they were closed in.
    batches: Vec<(TopicPartition, RecordBatch)>,
    /// Next offset of every partition that got something.
    ends: HashMap<TopicPartition, i64>,
    /// Bytes of the records' values, as they came, by partition.
    payload_bytes: HashMap<TopicPartition, u64>,
    /// Changes that come with the records.
    changes: Vec<Control>,
    /// Of those who number their records: what they have written, this frame included.
    writers: Rows,
    /// The sessions of MQTT clients that this frame changes.
    fences: Fences,
    /// To be used again.
    builders: Vec<BatchBuilder>,
    epoch: i32,
    compression: Compression,
}

struct OpenBatch {
    tp: TopicPartition,
    builder: BatchBuilder,
    base: i64,
    next: i64,
    bytes_max: usize,
    payload_bytes: u64,
}

impl Forming {
    /// With builders of earlier frames.
    fn new(builders: Vec<BatchBuilder>, epoch: i32, compression: Compression) -> Self {
        Forming {
            open: Vec::new(),
            by_partition: HashMap::new(),
            last: None,
            batches: Vec::new(),
            ends: HashMap::new(),
            payload_bytes: HashMap::new(),
            changes: Vec::new(),
            writers: Rows::new(),
            fences: Fences::default(),
            builders,
            epoch,
            compression,
        }
    }

    /// Adds one request without what is left out; `spot` gives a partition's next offset and batch
    /// limit.
    fn take(
        &mut self,
        request: &AppendRequest,
        left: &Left,
        spot: impl Fn(TopicPartition) -> (i64, usize),
    ) {
        for (number, (item, parts)) in request.items.written().enumerate() {
            if !left.has(number) {
                let at = self.find(item.partition, &spot);
                self.push(at, item, parts);
            }
        }
        for (number, (tp, batch)) in (request.items.len()..).zip(&request.batches) {
            if !left.has(number) {
                let at = self.find(*tp, &spot);
                self.push_batch(at, batch.clone());
            }
        }
    }

    /// Adds a client's own batch.
    fn push_batch(&mut self, at: usize, batch: RecordBatch) {
        self.close(at);
        let open = &mut self.open[at];
        let batch = batch.with_base_offset(open.next, self.epoch).of_client();
        open.next = batch.next_offset();
        open.base = open.next;
        // It is not unpacked here, so it counts as it came.
        open.payload_bytes += batch.bytes().len() as u64;
        let (tp, header) = (open.tp, batch.header());
        let writer = Writer::Producer(header.producer_id, tp);
        if let Some(written) = self.writers.get_mut(&writer) {
            written.note_batch(&header);
        }
        self.batches.push((tp, batch));
    }

    /// Records that a device sent one behind the other are one entry.
    fn change_all(&mut self, entries: Vec<Control>) {
        for entry in entries {
            let last = self.changes.last_mut();
            if !last.is_some_and(|last| last.join(&entry)) {
                self.changes.push(entry);
            }
        }
    }

    /// Whether nothing of the frame is worth a write.
    fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.changes.is_empty()
    }

    fn find(&mut self, tp: TopicPartition, spot: impl Fn(TopicPartition) -> (i64, usize)) -> usize {
        if let Some((last, at)) = self.last
            && last == tp
        {
            return at;
        }
        let at = match self.by_partition.get(&tp) {
            Some(&at) => at,
            None => {
                let (base, bytes_max) = spot(tp);
                let compression = self.compression;
                let builder = self.builders.pop();
                let builder = builder.unwrap_or_else(|| BatchBuilder::new(compression));
                self.open.push(OpenBatch {
                    tp,
                    builder,
                    base,
                    next: base,
                    bytes_max,
                    payload_bytes: 0,
                });
                self.by_partition.insert(tp, self.open.len() - 1);
                self.open.len() - 1
            }
        };
        self.last = Some((tp, at));
        at
    }

    fn push(&mut self, at: usize, item: &Item, parts: &[u8]) {
        let open = &self.open[at];
        let bytes = open.builder.bytes_estimate() + item.bytes();
        if !open.builder.is_empty() && bytes > open.bytes_max {
            self.close(at);
        }
        let open = &mut self.open[at];
        open.builder.push_written(item.timestamp_ms, parts);
        open.payload_bytes += item.payload_bytes as u64;
        open.next += 1;
    }

    fn close(&mut self, at: usize) {
        let open = &mut self.open[at];
        if !open.builder.is_empty() {
            let batch = open.builder.build(open.base, self.epoch);
            open.base = open.next;
            self.batches.push((open.tp, batch));
        }
    }

    /// No more requests: every batch is ready.
    fn close_all(&mut self) {
        for at in 0..self.open.len() {
            self.close(at);
        }
        for open in self.open.drain(..) {
            self.ends.insert(open.tp, open.next);
            self.payload_bytes.insert(open.tp, open.payload_bytes);
            self.builders.push(open.builder);
        }
    }
}
