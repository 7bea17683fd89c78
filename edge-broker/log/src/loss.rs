//! Works out which frames and records a damaged slice has lost, as precisely as possible.
//!
//! With an index, the loss is reported frame by frame, with the records in each. Without one, it is
//! derived from the offsets that the slice is known to span. Rescue and recovery use this module.
//! It does no I/O.

use crate::slice_index::{BatchLocation, FrameLocation, SliceIndex, Summary};
use crate::{LostRange, TopicPartition};

/// No slice holds this many records, so a larger gap is a jump in the offsets rather than a loss.
const RECORDS_MAX: i64 = 1 << 31;

/// Returns the lost frames of an indexed slice and the records in them, or `None` if nothing is
/// lost.
pub fn lost_frames(
    number: u64,
    index: &SliceIndex,
    is_lost: impl Fn(&FrameLocation) -> bool,
) -> Option<LostRange> {
    let is_missing: Vec<bool> = index.frames.iter().map(is_lost).collect();
    let lost = index
        .frames
        .iter()
        .zip(&is_missing)
        .filter(|(_, is_missing)| **is_missing);
    let indexes: Vec<u64> = lost.map(|(frame, _)| frame.index).collect();
    let mut partitions = Vec::new();
    for (partition, batches) in &index.partitions {
        let lost = batches
            .iter()
            .filter(|batch| is_missing[batch.frame as usize]);
        for batch in lost {
            let last = batch.next_offset() - 1;
            join(&mut partitions, *partition, batch.base_offset, last);
        }
    }
    Some(LostRange {
        first_index: *indexes.first()?,
        last_index: *indexes.last()?,
        partitions,
        cause: format!("{} damaged frames in slice {number}", indexes.len()),
    })
}

/// Returns the loss of a slice without an index: the offsets that its summary spans but `found`
/// lacks.
pub fn lost_offsets(
    number: u64,
    summary: &Summary,
    found: Option<&SliceIndex>,
) -> Option<LostRange> {
    let mut partitions = Vec::new();
    for span in &summary.partitions {
        let batches = found
            .and_then(|found| found.partitions.get(&span.partition))
            .map_or(&[][..], Vec::as_slice);
        let mut next = span.first_offset;
        for batch in batches {
            if batch.base_offset > next {
                join(&mut partitions, span.partition, next, batch.base_offset - 1);
            }
            next = batch.next_offset();
        }
        if next < span.next_offset {
            join(&mut partitions, span.partition, next, span.next_offset - 1);
        }
    }
    (!partitions.is_empty()).then(|| LostRange {
        first_index: summary.first_index,
        last_index: summary.last_index,
        partitions,
        cause: format!("damaged frames in slice {number}, whose index is gone"),
    })
}

/// Adds the offsets of the lost records to `lost`, inferred from the gaps between the surrounding
/// batches.
pub fn infer_offsets(lost: &mut LostRange, around: &SliceIndex) {
    for (partition, batches) in &around.partitions {
        let index = |batch: &BatchLocation| around.frames[batch.frame as usize].index;
        let (before, after) =
            batches.split_at(batches.partition_point(|it| index(it) < lost.first_index));
        if let Some((before, after)) = before.last().zip(after.first())
            && (1..RECORDS_MAX).contains(&(after.base_offset - before.next_offset()))
        {
            lost.partitions
                .push((*partition, before.next_offset(), after.base_offset - 1));
        }
    }
}

/// Appends an inclusive offset range, merging it with the last range if they are adjacent.
fn join(
    ranges: &mut Vec<(TopicPartition, i64, i64)>,
    partition: TopicPartition,
    first: i64,
    last: i64,
) {
    match ranges.last_mut() {
        Some((same, _, end)) if *same == partition && *end + 1 == first => *end = last,
        _ => ranges.push((partition, first, last)),
    }
}
