//! Packs the stored batches of a partition into the batches that are sent to central.
//!
//! Small adjacent batches are merged and compressed by [`kafka_wire`]. Large batches pass through
//! unchanged if they have the right codec. A batch is rebuilt from its records only if it must be
//! split, trimmed, corrected or marked.
//!
//! Packing does no I/O but takes CPU time, so one dedicated thread does it for all links. It
//! recompresses 100 MB/s, which is more than a link carries, and its single set of buffers keeps
//! memory use low.

mod planned;
pub(crate) mod source;
mod withheld;

use std::sync::Arc;

use edge_site::{Compression, Correction, Record, RecordBatch, corrected_ms};
use kafka_wire::{BATCH_HEADER_BYTES, BatchBuilder, BatchError, DECOMPRESSED_BYTES_MAX, Merger};
use smol::channel::{Receiver, Sender, bounded};

pub(crate) use self::source::source_headers;
pub(crate) use self::withheld::Withheld;
use crate::forwarder::types::{Chunk, Packed, ReadRequest, Unreadable};

/// The maximum size of a merged batch before compression. zstd usually reduces this to about one
/// full request.
const MERGED_BYTES_MAX: usize = 2 << 20;

/// The limit on the output of one read, as a multiple of the target batch size. While batches are
/// restricted to few records, it limits their number, because the next read may allow larger ones.
const PACKED_CHUNKS_MAX: usize = 2;

/// The capacity of the packing thread's job queue.
const JOBS_MAX: usize = 4;

/// How records are to be sent.
#[derive(Clone)]
pub(crate) struct Packing {
    pub compression: Compression,
    /// `site/topic` for the header `edge-src`. If `None`, neither `edge-src` nor `edge-id` is
    /// added.
    pub source: Option<String>,
    /// Finds the records that get the header `edge-withheld`.
    pub withheld: Option<Withheld>,
    /// Corrections for timestamps that came from a wrong clock.
    pub corrections: Arc<[Correction]>,
    /// The end offset of the read, including any transaction markers and aborted batches that it
    /// omitted.
    pub read_to: i64,
}

/// A handle to the packing thread.
#[derive(Clone)]
pub(crate) struct PackThread(Sender<Job>);

struct Job {
    batches: Vec<RecordBatch>,
    request: ReadRequest,
    packing: Packing,
    reply: Sender<Packed>,
}

impl PackThread {
    /// Starts the thread, which ends when the last handle is dropped.
    pub fn start(compression: Compression) -> std::io::Result<Self> {
        let (jobs, inbox) = bounded(JOBS_MAX);
        let name = "central-pack".to_owned();
        std::thread::Builder::new()
            .name(name)
            .spawn(move || work(compression, &inbox))?;
        Ok(Self(jobs))
    }

    /// Packs batches on the thread. Returns `None` if the thread has ended.
    pub async fn pack(
        &self,
        batches: Vec<RecordBatch>,
        request: ReadRequest,
        packing: Packing,
    ) -> Option<Packed> {
        let (reply, answer) = bounded(1);
        self.0
            .send(Job {
                batches,
                request,
                packing,
                reply,
            })
            .await
            .ok()?;
        answer.recv().await.ok()
    }
}

fn work(compression: Compression, inbox: &Receiver<Job>) {
    let mut merger = Merger::new(compression);
    while let Ok(mut job) = inbox.recv_blocking() {
        let mut fallback = job.request.fallback_codec.map(Merger::new);
        job.packing.compression = job.request.fallback_codec.unwrap_or(compression);
        let merger = fallback.as_mut().unwrap_or(&mut merger);
        let packed = pack(&job.batches, &job.request, &job.packing, merger);
        drop(job.batches);
        let _ = job.reply.try_send(packed);
    }
}

/// Packs the batches read for `request`, stopping after about two output batches. The limit is
/// needed because uncompressed records may be a hundred times their size on disk.
///
/// A batch that cannot be decoded is sent unchanged, and central decides whether to accept it. If
/// it must be split or changed, its undecodable remainder is left out and reported, since rereading
/// would not help.
pub(crate) fn pack(
    batches: &[RecordBatch],
    request: &ReadRequest,
    packing: &Packing,
    merger: &mut Merger,
) -> Packed {
    let mut packer = Packer::new(request, packing, merger);
    if let Some(next) = request.planned_next {
        return packer.pack_planned(batches, next);
    }
    let mut plain = Vec::new();
    for batch in batches
        .iter()
        .filter(|batch| batch.next_offset() > request.from)
    {
        if packer.should_stop() {
            break;
        }
        packer.packed.waits_for_clock |=
            packer.has_correction(batch, |correction| correction.add_ms.is_none());
        if packer.is_plain(batch) {
            plain.push(batch.clone());
        } else {
            packer.merge(&std::mem::take(&mut plain));
            packer.rebuild(batch);
        }
    }
    packer.merge(&plain);
    packer.finish(batches)
}

/// A batch under construction, and which offsets are in it.
struct Building {
    builder: BatchBuilder,
    runs: Vec<(i64, u32)>,
}

struct Packer<'a> {
    request: &'a ReadRequest,
    packing: &'a Packing,
    merger: &'a mut Merger,
    /// The next offset to be covered.
    pos: i64,
    packed: Packed,
    packed_bytes: usize,
    /// Whether enough has been packed. The remaining offsets are read again later.
    stopped: bool,
}

impl<'a> Packer<'a> {
    fn new(request: &'a ReadRequest, packing: &'a Packing, merger: &'a mut Merger) -> Self {
        Self {
            request,
            packing,
            merger,
            pos: request.from,
            packed: Packed::default(),
            packed_bytes: 0,
            stopped: false,
        }
    }

    /// Returns the packed chunks, with the size of the stored batches that they cover.
    fn finish(mut self, batches: &[RecordBatch]) -> Packed {
        let last = batches.last();
        if last.is_none_or(|last| last.next_offset() <= self.pos) {
            self.skip_to(self.packing.read_to);
        }
        let used = batches.iter().filter(|b| b.base_offset() < self.pos);
        self.packed.stored_bytes = used.map(|batch| batch.bytes().len()).sum();
        self.packed
    }

    /// Covers offsets that have nothing for central, so that progress moves past them.
    fn skip_to(&mut self, next: i64) {
        match self.packed.chunks.last_mut() {
            Some(last) => last.next = last.next.max(next),
            None => self.push(next, Vec::new(), None),
        }
    }

    /// Whether enough has been packed. Once true it stays true, because packing later records would
    /// leave a gap.
    fn should_stop(&mut self) -> bool {
        let limits_records = self.request.chunk_records_max < u32::MAX;
        self.stopped |=
            self.left() == 0 || limits_records && self.packed.chunks.len() >= PACKED_CHUNKS_MAX;
        self.stopped
    }

    /// Returns how many more bytes may be packed from this read.
    fn left(&self) -> usize {
        (PACKED_CHUNKS_MAX * self.request.chunk_bytes_max).saturating_sub(self.packed_bytes)
    }

    /// Whether a batch may be merged or passed on without looking at its records.
    fn is_plain(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        let (first, next) = (batch.base_offset(), batch.next_offset());
        first >= self.request.from
            && i64::from(header.record_count) == next - first
            && batch.record_count() <= self.request.chunk_records_max
            && batch.bytes().len() <= self.bytes_max(batch)
            && first >= self.request.decode_before
            && self.packing.source.is_none()
            && !Withheld::may_be_in(batch)
            && !self.has_correction(batch, |correction| {
                correction.add_ms.is_some_and(|add| add != 0)
            })
            && self.request.skip.range(first..next).next().is_none()
    }

    /// Returns the size limit for a batch. A single record cannot be split, so it gets the higher
    /// limit.
    fn bytes_max(&self, batch: &RecordBatch) -> usize {
        if batch.record_count() > 1 {
            self.request.accepted_bytes_max
        } else {
            self.request.batch_bytes_max
        }
    }

    /// Whether a timestamp correction that satisfies the predicate may apply to records of `batch`.
    fn has_correction(&self, batch: &RecordBatch, predicate: impl Fn(&Correction) -> bool) -> bool {
        let (first, next) = (batch.base_offset(), batch.next_offset());
        // The header has the newest timestamp, but not the oldest.
        let newest_ms = batch.max_timestamp_ms();
        let overlaps = |correction: &&Correction| {
            correction.from < next
                && first < correction.to
                && correction.stamped_from_ms <= newest_ms
        };
        let corrections = corrections_of(batch, &self.packing.corrections);
        corrections.iter().filter(overlaps).any(predicate)
    }

    /// Merges adjacent batches. A result that is too large for central is merged again in smaller
    /// groups.
    fn merge(&mut self, batches: &[RecordBatch]) {
        if self.request.chunk_records_max < u32::MAX {
            return batches.iter().for_each(|batch| self.rebuild(batch));
        }
        let bytes_max = (self.request.chunk_bytes_max * 4).min(MERGED_BYTES_MAX);
        self.merge_to(batches, bytes_max.max(self.request.chunk_bytes_max));
    }

    fn merge_to(&mut self, batches: &[RecordBatch], bytes_max: usize) {
        if self.should_stop() {
            return;
        }
        let total_bytes_max = self.left();
        let merged =
            self.merger
                .merge_within(batches, bytes_max, DECOMPRESSED_BYTES_MAX, total_bytes_max);
        let mut sources = batches.iter();
        for batch in merged {
            if self.should_stop() {
                return;
            }
            let (inputs, runs) = sources_of(&batch, &mut sources);
            let accepted_bytes_max = self.request.accepted_bytes_max;
            if batch.bytes().len() <= self.bytes_max(&batch) {
                let next = inputs.last().map_or(self.pos, RecordBatch::next_offset);
                self.push(next, runs, Some(batch));
            } else if inputs.len() > 1 && bytes_max > accepted_bytes_max {
                // This only helps with several sources, since a single one would compress to the
                // same size again.
                self.merge_to(&inputs, accepted_bytes_max);
            } else {
                inputs.iter().for_each(|source| self.rebuild(source));
            }
        }
        self.stopped |= sources.next().is_some();
    }

    /// Rebuilds a batch record by record, splitting it as needed and omitting skipped records.
    fn rebuild(&mut self, batch: &RecordBatch) {
        if self.should_stop() {
            return;
        }
        let mut building = Building {
            builder: BatchBuilder::new(self.packing.compression),
            runs: Vec::new(),
        };
        match self.rebuild_into(&mut building, batch) {
            Ok(next) => self.flush(&mut building, next),
            Err((from, error)) => {
                self.flush(&mut building, from);
                self.leave_out(batch, &error);
            }
        }
    }

    /// Adds all readable records that fit, and returns the next offset. An error includes the first
    /// unreadable offset.
    fn rebuild_into(
        &mut self,
        building: &mut Building,
        batch: &RecordBatch,
    ) -> Result<i64, (i64, BatchError)> {
        let mut next = batch.base_offset();
        let mut none_added = true;
        let records = batch.records(DECOMPRESSED_BYTES_MAX);
        for item in records.map_err(|error| (next, error))? {
            let (offset, record) = item.map_err(|error| (next, error))?;
            if offset < next {
                return Err((next, BatchError::Record("offset not after the one before")));
            }
            next = offset + 1;
            if offset < self.pos && none_added || self.request.skip.contains(&offset) {
                continue;
            }
            none_added = false;
            self.add(building, offset, &self.as_sent(batch, offset, record));
            if self.should_stop() {
                return Ok(next);
            }
        }
        Ok(batch.next_offset())
    }

    fn add(&mut self, building: &mut Building, offset: i64, record: &Record) {
        let bytes = record.bytes() - BATCH_HEADER_BYTES;
        if record.bytes() > self.request.batch_bytes_max {
            // Give the record its own chunk, so that the records before it can be sent without it.
            self.flush(building, offset);
            building.builder.push(record);
            let single = building.builder.build(0, -1);
            if single.bytes().len() <= self.request.batch_bytes_max {
                return self.push(offset + 1, vec![(offset, 1)], Some(single));
            }
            self.push(offset + 1, Vec::new(), None);
            return self.packed.oversized.push((offset, bytes));
        }
        let builder = &building.builder;
        let full = builder.bytes_estimate() + bytes > self.request.chunk_bytes_max
            || builder.len() >= self.request.chunk_records_max as usize;
        if full && !builder.is_empty() {
            self.flush(building, offset);
        }
        building.builder.push(record);
        extend_runs(&mut building.runs, offset, 1);
    }

    /// Turns the records built so far into a chunk that ends before `next`.
    fn flush(&mut self, building: &mut Building, next: i64) {
        let builder = &mut building.builder;
        let built = (!builder.is_empty()).then(|| builder.build(0, -1));
        self.push(next, std::mem::take(&mut building.runs), built);
    }

    /// Skips the rest of a batch without sending it.
    fn leave_out(&mut self, batch: &RecordBatch, error: &BatchError) {
        let (from, next) = (self.pos.max(batch.base_offset()), batch.next_offset());
        self.push(next, Vec::new(), None);
        let skipped = self.request.skip.range(from..next).count() as i64;
        // A batch may cover more offsets than it has records.
        let records = i64::from(batch.record_count()).min(next - from - skipped);
        if let Some(chunk) = self.packed.chunks.last_mut() {
            chunk.unreadable = records.max(0) as u64;
        }
        let reason = error.to_string();
        self.packed
            .unreadable
            .push(Unreadable { from, next, reason });
    }

    /// Corrects a record's timestamp, and adds the headers that it needs at central.
    fn as_sent(&self, batch: &RecordBatch, offset: i64, mut record: Record) -> Record {
        let (withheld, source) = (self.packing.withheld.as_ref(), self.packing.source.as_ref());
        let withheld = withheld.and_then(|it| it.header(batch, &record));
        let source = source.map(|it| source_headers(&record, it, self.request.tp, offset));
        record.headers.extend(withheld);
        record.headers.extend(source.into_iter().flatten());
        let corrections = corrections_of(batch, &self.packing.corrections);
        record.timestamp_ms = corrected_ms(corrections, offset, record.timestamp_ms);
        record
    }

    fn push(&mut self, next: i64, runs: Vec<(i64, u32)>, batch: Option<RecordBatch>) {
        let next = next.max(self.pos);
        if next == self.pos {
            return;
        }
        let chunk = Chunk {
            from: self.pos,
            next,
            runs,
            batch,
            unreadable: 0,
        };
        self.packed.records += u64::from(chunk.records());
        self.packed_bytes += chunk.bytes();
        self.packed.chunks.push(chunk);
        self.pos = next;
    }
}

/// Returns the corrections that apply to a batch. They concern the gateway's clock, so none apply
/// to timestamps that a Kafka client set.
pub(crate) fn corrections_of<'m>(
    batch: &RecordBatch,
    corrections: &'m [Correction],
) -> &'m [Correction] {
    match batch.is_of_client() && !batch.header().is_log_append_time() {
        true => &[],
        false => corrections,
    }
}

/// Takes the source batches of a merged batch from `sources`, and returns them with the runs of
/// their offsets.
fn sources_of<'a>(
    batch: &RecordBatch,
    sources: &mut impl Iterator<Item = &'a RecordBatch>,
) -> (Vec<RecordBatch>, Vec<(i64, u32)>) {
    let (mut inputs, mut runs) = (Vec::new(), Vec::new());
    let mut left = batch.record_count();
    while left > 0 {
        let Some(source) = sources.next() else { break };
        left = left.saturating_sub(source.record_count());
        extend_runs(&mut runs, source.base_offset(), source.record_count());
        inputs.push(source.clone());
    }
    (inputs, runs)
}

fn extend_runs(runs: &mut Vec<(i64, u32)>, first: i64, count: u32) {
    match runs.last_mut() {
        Some((start, length)) if *start + i64::from(*length) == first => *length += count,
        _ => runs.push((first, count)),
    }
}

#[cfg(test)]
mod tests;
