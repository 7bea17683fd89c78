//! Packs the offsets of a planned batch again, into exactly one batch. A batch is planned once its
//! offsets and sequence numbers are fixed, so central may already have it.
//!
//! The batch's bytes may differ from the first time, for example because of another codec, but its
//! records must be the same. The forwarder checks this by their count, which is enough because
//! records can only disappear from a range.

use edge_site::RecordBatch;
use kafka_wire::{BatchBuilder, BatchError, DECOMPRESSED_BYTES_MAX};

use super::{Packer, extend_runs};
use crate::forwarder::types::Packed;

impl Packer<'_> {
    /// Packs one chunk from the requested offset up to `next`. The result has no chunk if that is
    /// impossible.
    pub(super) fn pack_planned(mut self, batches: &[RecordBatch], next: i64) -> Packed {
        let from = self.request.from;
        let inside =
            |batch: &&RecordBatch| batch.next_offset() > from && batch.base_offset() < next;
        let batches: Vec<RecordBatch> = batches.iter().filter(inside).cloned().collect();
        let is_in_doubt =
            |batch| self.has_correction(batch, |correction| correction.add_ms.is_none());
        self.packed.waits_for_clock = batches.iter().any(is_in_doubt);
        match &batches[..] {
            // The batch was first sent as it is stored, and may not be decodable here.
            [batch] if batch.next_offset() <= next && self.is_plain(batch) => {
                self.merge_to(&batches, self.request.chunk_bytes_max);
                self.skip_to(next);
            }
            _ => {
                if let Ok((builder, runs)) = &mut self.collect(&batches, next) {
                    let batch = (!builder.is_empty()).then(|| builder.build(0, -1));
                    self.push(next, std::mem::take(runs), batch);
                }
            }
        }
        self.packed
    }

    /// The records of the range, and the runs of their offsets.
    fn collect(
        &self,
        batches: &[RecordBatch],
        next: i64,
    ) -> Result<(BatchBuilder, Vec<(i64, u32)>), BatchError> {
        let (mut builder, mut runs) = (BatchBuilder::new(self.packing.compression), Vec::new());
        for batch in batches {
            for item in batch.records(DECOMPRESSED_BYTES_MAX)? {
                let (offset, record) = item?;
                if offset >= self.request.from
                    && offset < next
                    && !self.request.skip.contains(&offset)
                {
                    builder.push(&self.as_sent(batch, offset, record));
                    extend_runs(&mut runs, offset, 1);
                }
                // The rest of a stored batch may be the part that cannot be decoded.
                if offset + 1 >= next {
                    break;
                }
            }
        }
        Ok((builder, runs))
    }
}
