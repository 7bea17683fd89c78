//! Collects the records of one frame into batches, and gives them their offsets.

use std::ops::Range;

use edge_log::TopicPartition;
use kafka_wire::{BatchBuilder, Compression, RecordBatch};
use rustc_hash::FxHashMap;

use super::dedup::{Omitted, WriterRows};
use super::fences::FrameFences;
use crate::model::items::Item;
use crate::model::{AppendRequest, Control, Writer};

/// A frame's records are left uncompressed up to this size. The frame takes one disk page either
/// way, and the store later compresses many such frames together, which saves far more.
const PLAIN_BYTES_MAX: usize = 3 << 10;

/// The batch sizes for which an uncompressed copy is made. A smaller batch is not worth it, and a
/// larger one takes too much memory.
const COPY_BYTES: Range<usize> = PLAIN_BYTES_MAX..1 << 20;

/// The batches of a frame that is being built. Records of the same partition share a batch.
pub(super) struct BatchAccumulator {
    open: Vec<OpenBatch>,
    by_partition: FxHashMap<TopicPartition, usize>,
    last: Option<(TopicPartition, usize)>,
    /// The finished batches, in the order in which they were closed.
    pub(super) batches: Vec<(TopicPartition, RecordBatch)>,
    /// Uncompressed copies of some of the finished batches.
    pub(super) copies: Vec<(TopicPartition, RecordBatch)>,
    /// The next offset of each partition that received records.
    pub(super) ends: Vec<(TopicPartition, i64)>,
    /// The size of the records' values as received, by partition.
    pub(super) payload_bytes: Vec<(TopicPartition, u64)>,
    /// The state changes to commit together with the records.
    pub(super) changes: Vec<Control>,
    /// The deduplication state of the producers and devices that number their records, including
    /// this frame.
    pub(super) writers: WriterRows,
    /// The sessions of MQTT clients that this frame changes.
    pub(super) fences: FrameFences,
    /// Spare builders for reuse.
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

impl BatchAccumulator {
    /// Creates an accumulator for the frame at this index, with the builders of earlier frames.
    pub(super) fn new(
        builders: Vec<BatchBuilder>,
        index: u64,
        epoch: i32,
        compression: Compression,
    ) -> Self {
        BatchAccumulator {
            open: Vec::new(),
            by_partition: FxHashMap::default(),
            last: None,
            batches: Vec::new(),
            copies: Vec::new(),
            ends: Vec::new(),
            payload_bytes: Vec::new(),
            changes: Vec::new(),
            writers: WriterRows::new(),
            fences: FrameFences::at(index),
            builders,
            epoch,
            compression,
        }
    }

    /// Adds a request, except for the parts in `omitted`. `end_and_batch_limit` returns a
    /// partition's next offset and maximum batch size.
    pub(super) fn take(
        &mut self,
        request: &AppendRequest,
        omitted: &Omitted,
        end_and_batch_limit: impl Fn(TopicPartition) -> (i64, usize),
    ) {
        for (number, (item, parts)) in request.items.written().enumerate() {
            if !omitted.has(number) {
                let at = self.find(item.partition, &end_and_batch_limit);
                self.push(at, item, parts);
            }
        }
        for (number, (tp, batch)) in (request.items.len()..).zip(&request.batches) {
            if !omitted.has(number) {
                let at = self.find(*tp, &end_and_batch_limit);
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
        // The batch is not decompressed here, so count its size as received.
        open.payload_bytes += batch.bytes().len() as u64;
        let (tp, header) = (open.tp, batch.header());
        let writer = Writer::Producer(header.producer_id, tp);
        if let Some(written) = self.writers.get_mut(&writer) {
            written.note_batch(&header);
        }
        self.batches.push((tp, batch));
    }

    /// Adds state changes. The entries for a device's consecutive records are merged into one.
    pub(super) fn add_changes(&mut self, entries: Vec<Control>) {
        for entry in entries {
            let last = self.changes.last_mut();
            if !last.is_some_and(|last| last.join(&entry)) {
                self.changes.push(entry);
            }
        }
    }

    /// Whether the frame has neither records nor state changes.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.changes.is_empty()
    }

    /// Returns the index of a partition's open batch, creating the batch if necessary.
    fn find(
        &mut self,
        tp: TopicPartition,
        end_and_batch_limit: impl Fn(TopicPartition) -> (i64, usize),
    ) -> usize {
        if let Some((last, at)) = self.last
            && last == tp
        {
            return at;
        }
        // A partition is added to the map only when another one follows it, so most frames need no
        // allocation.
        if let Some((last, at)) = self.last
            && self.by_partition.len() < self.open.len()
        {
            self.by_partition.insert(last, at);
        }
        let at = match self.by_partition.get(&tp) {
            Some(&at) => at,
            None => {
                let (base, bytes_max) = end_and_batch_limit(tp);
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

    /// Closes every batch once all requests are added, and returns the builders for the next frame.
    /// Small frames stay uncompressed, because the stores compress them later.
    pub(super) fn close_all(&mut self, wants_copies: bool) -> Vec<BatchBuilder> {
        let sizes = self.open.iter().map(|open| open.builder.bytes_estimate());
        let is_plain = self.batches.is_empty() && sizes.sum::<usize>() <= PLAIN_BYTES_MAX;
        for mut open in self.open.drain(..) {
            if !open.builder.is_empty() {
                let (builder, base, epoch) = (&mut open.builder, open.base, self.epoch);
                if wants_copies && COPY_BYTES.contains(&builder.bytes_estimate()) {
                    self.copies
                        .push((open.tp, builder.uncompressed(base, epoch)));
                }
                let batch = match is_plain {
                    true => builder.uncompressed(base, epoch),
                    false => builder.build(base, epoch),
                };
                builder.clear();
                self.batches.push((open.tp, batch));
            }
            self.ends.push((open.tp, open.next));
            self.payload_bytes.push((open.tp, open.payload_bytes));
            self.builders.push(open.builder);
        }
        std::mem::take(&mut self.builders)
    }
}
