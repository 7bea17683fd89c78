//! Reads several partitions in one pass, if their batches share packs.
//!
//! ```text
//! packs    │ a b c d a b c d │ a b c d a b c d │
//! ```
//! Where each message has a commit of its own, a pack has only a few batches of any one partition.
//! A reader that takes the partitions in turn would unpack each pack once for every one of them.

use kafka_wire::RecordBatch;

use super::{LocatedBatch, Reader};
use crate::catalog::Part;
use crate::slice_index::{BatchLocation, SliceIndex};
use crate::{Disk, ReadError, TopicPartition};

/// So many batches are looked at to tell whether a partition is scattered.
const SAMPLE: usize = 16;
/// A scattered partition has at most one batch in so many frames.
const SCATTERED_FRAMES: usize = 4;
/// Larger batches are few in a pack, or in none.
const SCATTERED_BYTES_MAX: u32 = 2 << 10;

/// How far one partition has been read.
struct Progress {
    partition: TopicPartition,
    next_offset: i64,
    bytes_left: usize,
    batches: Vec<RecordBatch>,
}

impl<D: Disk> Reader<D> {
    /// Reads about `bytes_max` of the first partition from its offset on, and up to as much of each
    /// other one from the same slices. The batches of a partition have no gap between their
    /// offsets. Nothing is read unless the first partition is scattered among other frames.
    ///
    /// All durable batches are visible, committed or not.
    pub fn read_together(
        &self,
        starts: &[(TopicPartition, i64)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<RecordBatch>>, ReadError> {
        let begin = |&(partition, next_offset): &_| Progress {
            partition,
            next_offset,
            bytes_left: bytes_max,
            batches: Vec::new(),
        };
        let mut all = Vec::from_iter(starts.iter().map(begin));
        while self.read_next_slice(&mut all)? {}
        Ok(all.into_iter().map(|one| one.batches).collect())
    }

    /// Reads the slice in which the first partition goes on. Returns whether that had anything.
    fn read_next_slice(&self, all: &mut [Progress]) -> Result<bool, ReadError> {
        let Some(first) = all.first().filter(|first| first.bytes_left > 0) else {
            return Ok(false);
        };
        let reaches = |part: &Part| part.next_offset() > first.next_offset;
        let lookup = (self.shared.catalog())
            .lookup(first.partition, 0, reaches)
            .next();
        let Some(lookup) = lookup else {
            return Ok(false);
        };
        let mut located =
            self.with_index(&lookup, |index, void_from| locate(index, void_from, all))?;
        located.sort_by_key(|(_, (sequence, _))| *sequence);
        let (owners, located): (Vec<_>, Vec<_>) = located.into_iter().unzip();
        for (owner, batch) in owners.iter().zip(self.batches(lookup.number, &located)?) {
            all[*owner].batches.push(batch);
        }
        Ok(!owners.is_empty())
    }
}

/// Moves each partition past its next batches in a slice, and returns them with its place in `all`.
fn locate(index: &SliceIndex, void_from: u64, all: &mut [Progress]) -> Vec<(usize, LocatedBatch)> {
    let mut located = Vec::new();
    for (owner, one) in all.iter_mut().enumerate() {
        let batches = index.batches_from(one.partition, one.next_offset, void_from);
        let is_worth = !one.batches.is_empty() || is_scattered(batches);
        for batch in batches.iter().filter(|_| is_worth) {
            if one.bytes_left == 0 || batch.base_offset > one.next_offset {
                break;
            }
            one.next_offset = batch.next_offset();
            one.bytes_left = one.bytes_left.saturating_sub(batch.len as usize);
            located.push((owner, (index.frames[batch.frame as usize].sequence, *batch)));
        }
        if located.is_empty() {
            break;
        }
    }
    located
}

fn is_scattered(batches: &[BatchLocation]) -> bool {
    let sample = &batches[..batches.len().min(SAMPLE)];
    let frames = (sample.first().zip(sample.last())).map_or(0, |(a, b)| b.frame - a.frame);
    frames as usize >= SCATTERED_FRAMES * sample.len().saturating_sub(1)
        && sample.iter().all(|batch| batch.len <= SCATTERED_BYTES_MAX)
}
