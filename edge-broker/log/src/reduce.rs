//! Removes the dead batches from a frame.
//!
//! Control entries are removed too, because the checkpoint has their effects. The frame keeps its
//! index, which determines its age and which sessions use as their position. This is used for
//! rewriting, and when another store copies the log. It does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_wire::{DECOMPRESSED_BYTES_MAX, RecordBatch};

use crate::compaction::filter::Remainder;
use crate::frame::{FRAME_HEADER_BYTES, FrameBuilder, FrameHeader, item_locations};
use crate::{KeptBatches, TopicPartition, slice_index};

/// Whether a batch lies below the start of its partition. A partition without one is gone.
pub fn is_dead(
    partition: TopicPartition,
    batch: &[u8],
    starts: &BTreeMap<TopicPartition, i64>,
) -> bool {
    let start = starts.get(&partition).copied().unwrap_or(i64::MAX);
    slice_index::batch_location(batch).is_none_or(|found| found.next_offset() <= start)
}

/// What stays of a batch, which is all of it unless it lies in the thinned range of its partition.
pub fn thinned(partition: TopicPartition, batch: &[u8], kept: &KeptBatches) -> Remainder {
    let Some((kept, at)) = kept.get(&partition).zip(slice_index::batch_location(batch)) else {
        return Remainder::Whole;
    };
    match kept.bytes_of(at.base_offset..at.next_offset()) {
        Some(0) => return Remainder::Nothing,
        Some(bytes) if bytes < batch.len() as u64 => {}
        _ => return Remainder::Whole,
    }
    let Ok(batch) = RecordBatch::parse_stored(Bytes::copy_from_slice(batch)) else {
        return Remainder::Whole;
    };
    match batch.retain(DECOMPRESSED_BYTES_MAX, |it| !kept.is_dead(it.offset)) {
        Ok(None) => Remainder::Nothing,
        Ok(Some(rest)) if rest.record_count() < batch.record_count() => Remainder::Part(rest),
        Ok(Some(_)) | Err(_) => Remainder::Whole,
    }
}

/// Whether a reader may lack what is thinned out of a batch.
pub fn is_missed(partition: TopicPartition, batch: &[u8], kept: &KeptBatches) -> bool {
    let found = kept.get(&partition).zip(slice_index::batch_location(batch));
    found.is_some_and(|(kept, it)| it.base_offset < kept.missed_below)
}

/// A control entry that begins with these bytes says when the batches of its frame were accepted.
/// So it stays with them.
pub const DATE_PREFIX: [u8; 2] = [11, 33];

/// The data of an entry with only those batches that `keep` adds, and their date; `None` when no
/// batch is left.
pub fn reduced(
    data: &[u8],
    term: u64,
    mut keep: impl FnMut(TopicPartition, &[u8], &mut FrameBuilder),
) -> Option<Vec<u8>> {
    // A frame forwarded from a deposed leader is a no-op.
    let header = FrameHeader::decode(data).ok();
    let header = header.filter(|header| header.proposer_term == term)?;
    let mut builder = FrameBuilder::with_capacity(&header, FRAME_HEADER_BYTES);
    let mut dates = 0;
    for location in item_locations(data).map_while(Result::ok) {
        let item = &data[location.range()];
        if let Some(partition) = location.partition {
            keep(partition, item, &mut builder);
        } else if item.starts_with(&DATE_PREFIX) {
            builder.push_control(item);
            dates += 1;
        }
    }
    (builder.items() > dates).then(|| builder.finish().to_vec())
}
