//! Reads a single batch from its pack, without the index of its slice.
//!
//! Retained messages are read one by one, from slices all over the log. Only a few indexes fit into
//! memory, and loading one takes a hundred times as long as the read. So this keeps, for a
//! partition in a sealed slice, one address for each pack. A start reads all retained messages in
//! order, and notes their addresses on the way.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use kafka_wire::RecordBatch;

use super::Reader;
use super::runs::{Run, runs_in};
use crate::catalog::{Lookup, Part, SliceEntry};
use crate::hold::lock;
use crate::slice_index::{FrameLocation, SliceIndex};
use crate::{Disk, Entry, TopicPartition};

/// All addresses are forgotten when there are more than this, which is about 1.5 MB.
const ADDRESSES_MAX: usize = 1 << 15;

/// The runs of a slice that have batches of one partition, each with its first offset.
type Addresses = Arc<[(i64, Run)]>;

type BySliceAndPartition = HashMap<(u64, TopicPartition), Addresses>;

#[derive(Default)]
pub(super) struct AddressCache {
    /// The addresses, and their number.
    known: Mutex<(BySliceAndPartition, usize)>,
    /// The partition whose addresses every read notes.
    pub expected: Mutex<Option<TopicPartition>>,
}

impl<D: Disk> Reader<D> {
    /// Returns the batch with an offset, if it is in a pack of a sealed slice and can be read.
    pub(super) fn read_lone(&self, partition: TopicPartition, offset: i64) -> Option<RecordBatch> {
        let catalog = self.shared.catalog();
        let reaches = |part: &Part| part.next_offset() > offset;
        let lookup = catalog.lookup(partition, 0, reaches).next()?;
        drop(catalog);
        let addresses = self.addresses(&lookup, partition)?;
        let after = addresses.partition_point(|(first, _)| *first <= offset);
        let entries = self.read_pack(&addresses[after.checked_sub(1)?].1)?;
        let index = index_of(&entries);
        let found = (index.batches_from(partition, offset, lookup.void_from)).first()?;
        let (start, len) = (found.start as usize, found.len as usize);
        // A copy, so that the batch does not hold the whole pack in memory.
        let bytes = entries[found.frame as usize].data[start..start + len].to_vec();
        RecordBatch::parse_stored(bytes.into()).ok()
    }

    /// Notes the addresses of the expected partition, while the slice's index is in memory anyway.
    pub(super) fn note_addresses(&self, lookup: &Lookup, partition: TopicPartition) {
        if *lock(&self.addresses.expected) == Some(partition) {
            self.addresses(lookup, partition);
        }
    }

    fn addresses(&self, lookup: &Lookup, partition: TopicPartition) -> Option<Addresses> {
        let is_sealed = (self.shared.catalog().get(lookup.number)).is_some_and(SliceEntry::sealed);
        if !is_sealed {
            return None;
        }
        let (cache, key) = (&self.addresses.known, (lookup.number, partition));
        if let Some(known) = lock(cache).0.get(&key) {
            return Some(known.clone());
        }
        let index = self.shared.index(lookup.number).ok()?;
        let batches = index.partitions.get(&partition)?;
        let with_first_offset = |run: Run| {
            let at =
                batches.partition_point(|it| index.frames[it.frame as usize].index < run.first);
            Some((batches.get(at)?.base_offset, run))
        };
        let all = 0..index.frames.len();
        let runs = runs_in(lookup.number, &index, all, &|it| it == partition);
        let addresses: Addresses = runs.into_iter().filter_map(with_first_offset).collect();
        let (known, count) = &mut *lock(cache);
        if *count > ADDRESSES_MAX {
            (*known, *count) = Default::default();
        }
        *count += addresses.len() + 1;
        known.insert(key, addresses.clone());
        Some(addresses)
    }
}

fn index_of(entries: &[Entry]) -> SliceIndex {
    let mut index = SliceIndex::default();
    for entry in entries {
        let frame = FrameLocation {
            sequence: 0,
            index: entry.index,
            term: entry.term,
            data_bytes: entry.data.len() as u32,
        };
        index.push(frame, entry.kind, &entry.data, |_, _| {});
    }
    index
}
