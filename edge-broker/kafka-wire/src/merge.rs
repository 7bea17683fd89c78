//! Merges many small adjacent batches into a few large ones, because a Produce request can carry
//! only one batch per partition.
//!
//! Records keep their timestamp, key, value, headers and order. Only their offset and timestamp
//! deltas are rewritten. A source batch is never split across two outputs.
//!
//! ```text
//! bytes_max 1 MB:  [10..11][12..12][13..14] [15..900, 400 KB] [901..901][902..903]
//!                  └──── one batch ───────┘  as it is          └─── one batch ───┘
//! base offset       10                       15                 901
//! ```

use std::fmt;

use crate::compression;
use crate::records::RecordViews;
use crate::{BATCH_HEADER_BYTES, BatchBuilder, BatchError, BatchHeader, Compression, RecordBatch};

/// Merges neighbouring batches of one partition; see [`Merger::merge`].
#[must_use]
pub fn merge(
    batches: &[RecordBatch],
    compression: Compression,
    bytes_max: usize,
    decompressed_bytes_max: usize,
) -> Vec<RecordBatch> {
    Merger::new(compression).merge(batches, bytes_max, decompressed_bytes_max)
}

/// A merger that reuses its buffers and codec state between calls.
pub struct Merger {
    builder: BatchBuilder,
    compression: Compression,
    decompressed: Vec<u8>,
    /// The run of source batches whose records are in the builder, as its first batch and its
    /// length.
    run: Option<(RecordBatch, usize)>,
}

impl fmt::Debug for Merger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Merger")
            .field("builder", &self.builder)
            .finish_non_exhaustive()
    }
}

impl Merger {
    /// Creates a merger. Its outputs are compressed only if that makes them smaller.
    #[must_use]
    pub fn new(compression: Compression) -> Self {
        Self {
            builder: BatchBuilder::new(compression),
            compression,
            decompressed: Vec::new(),
            run: None,
        }
    }

    /// Merges neighbouring batches of one partition, given in offset order.
    ///
    /// An output has at most `bytes_max` bytes before compression, unless a single source is
    /// already larger. Its base offset is that of its first source, and it ends where the next
    /// output begins, so progress can be tracked per output. Its producer fields are unset.
    /// Encoding a `Produce` request sets the offsets and the producer as central expects them.
    ///
    /// A source that already has the merger's codec is passed through if it is large or has no
    /// neighbour. So is a source that is damaged or exceeds `decompressed_bytes_max`, so that
    /// central can reject it without rejecting its neighbours. CRCs are not checked, because the
    /// log did that when it read the sources. Control batches are passed through too, and the
    /// caller has to filter them out.
    #[must_use]
    pub fn merge(
        &mut self,
        batches: &[RecordBatch],
        bytes_max: usize,
        decompressed_bytes_max: usize,
    ) -> Vec<RecordBatch> {
        self.merge_within(batches, bytes_max, decompressed_bytes_max, usize::MAX)
    }

    /// Like `merge`, but stops soon after the outputs reach `total_bytes_max`. The outputs' records
    /// show how much of the input was consumed.
    #[must_use]
    pub fn merge_within(
        &mut self,
        batches: &[RecordBatch],
        bytes_max: usize,
        decompressed_bytes_max: usize,
        total_bytes_max: usize,
    ) -> Vec<RecordBatch> {
        let mut merged: Vec<RecordBatch> = Vec::new();
        let (mut counted, mut total_bytes) = (0, 0);
        for batch in batches {
            total_bytes += bytes_of(&merged[counted..]);
            counted = merged.len();
            if total_bytes >= total_bytes_max {
                break;
            }
            let header = batch.header();
            if self.passes_through(batch, &header, bytes_max)
                || !self.take(
                    batch,
                    &header,
                    bytes_max,
                    decompressed_bytes_max,
                    &mut merged,
                )
            {
                self.finish_run(&mut merged);
                merged.push(batch.clone());
            }
        }
        self.finish_run(&mut merged);
        merged
    }

    /// Moves the records of `batch` into the run. If they cannot be read, returns false and leaves
    /// the run unchanged.
    fn take(
        &mut self,
        batch: &RecordBatch,
        header: &BatchHeader,
        bytes_max: usize,
        decompressed_bytes_max: usize,
        merged: &mut Vec<RecordBatch>,
    ) -> bool {
        let payload = payload(
            batch,
            header,
            &mut self.decompressed,
            decompressed_bytes_max,
        );
        let Ok(payload) = payload else {
            return false;
        };
        if !push_all(&mut self.builder, header, payload) {
            return false;
        }
        if self.builder.bytes_estimate() > bytes_max && self.run.is_some() {
            self.builder.undo();
            finish_run(&mut self.builder, &mut self.run, self.compression, merged);
            push_all(&mut self.builder, header, payload);
        }
        match &mut self.run {
            Some((_, sources)) => *sources += 1,
            None => self.run = Some((batch.clone(), 1)),
        }
        true
    }

    fn finish_run(&mut self, merged: &mut Vec<RecordBatch>) {
        finish_run(&mut self.builder, &mut self.run, self.compression, merged);
    }

    /// Whether a source is passed through unchanged.
    fn passes_through(&self, batch: &RecordBatch, header: &BatchHeader, bytes_max: usize) -> bool {
        let is_large = batch.bytes().len() >= bytes_max / LARGE_SHARE;
        header.is_control() || is_large && is_sendable(header, self.compression)
    }
}

fn bytes_of(batches: &[RecordBatch]) -> usize {
    batches.iter().map(|batch| batch.bytes().len()).sum()
}

/// Whether a producer may send the batch as it is, and it has the codec that is wanted.
fn is_sendable(header: &BatchHeader, compression: Compression) -> bool {
    let has_gaps = i64::from(header.record_count) != i64::from(header.last_offset_delta) + 1;
    !has_gaps
        && !header.is_log_append_time()
        && !header.is_transactional()
        && header.compression().is_ok_and(|codec| codec == compression)
}

/// Builds the output of the run, if there is one.
fn finish_run(
    builder: &mut BatchBuilder,
    run: &mut Option<(RecordBatch, usize)>,
    compression: Compression,
    merged: &mut Vec<RecordBatch>,
) {
    let Some((first, sources)) = run.take() else {
        return;
    };
    if sources == 1 && is_sendable(&first.header(), compression) {
        builder.clear();
        merged.push(first);
    } else if !builder.is_empty() {
        merged.push(builder.build(first.base_offset(), -1));
    }
}

/// Pushes every record of a payload, or none when one is damaged.
fn push_all(builder: &mut BatchBuilder, header: &BatchHeader, payload: &[u8]) -> bool {
    builder.mark();
    for view in RecordViews::new(*header, payload) {
        let Ok(view) = view else {
            builder.undo();
            return false;
        };
        builder.push_written(view.timestamp_ms, view.body);
    }
    true
}

/// The records of `batch` as they are, or decompressed into `buffer`.
fn payload<'a>(
    batch: &'a RecordBatch,
    header: &BatchHeader,
    buffer: &'a mut Vec<u8>,
    bytes_max: usize,
) -> Result<&'a [u8], BatchError> {
    let payload = &batch.bytes()[BATCH_HEADER_BYTES..];
    let codec = header.compression()?;
    if codec == Compression::None {
        return Ok(payload);
    }
    buffer.clear();
    buffer.shrink_to(BUFFER_BYTES_RETAINED);
    compression::decompress(codec, payload, buffer, bytes_max)?;
    Ok(buffer)
}

/// A batch of at least `bytes_max / LARGE_SHARE` counts as large. Merging it would cost more than
/// it saves.
const LARGE_SHARE: usize = 4;
/// The buffer capacity that a merger retains between batches.
const BUFFER_BYTES_RETAINED: usize = 2 << 20;

#[cfg(test)]
mod tests;
