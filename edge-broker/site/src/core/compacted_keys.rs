//! The share of compacted topics: how much of the store they keep, and which keys they have. Pure.
//!
//! A full store takes nothing from a compacted topic, so such topics must not fill it.
//!
//! | they keep | refused |
//! |---|---|
//! | less than the share | nothing |
//! | the share | values of new keys |
//! | half as much again | all values, and tombstones of keys that they do not have |
//!
//! They *keep* what compaction cannot free: the newest record of each key, and older ones that wait
//! for central, for a transaction or for `min.compaction.lag.ms`. The size on disk says little
//! about that, because a few busy keys leave many dead records. So once that size is an eighth of
//! the share, each gateway reads these topics and follows them.
//!
//! Millions of keys have to fit into little memory. A Bloom filter knows the keys: it never takes a
//! known key for a new one, and seldom lets a new one in. A sample gives the size, to about 2 %: a
//! record is in it with a probability that grows with its size, decided by the hash of its key.
//!
//! Wills, changes of users, groups and devices, and a retained message that replaces one at least
//! as large are always accepted. A Kafka batch with one refused record is refused as a whole.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use edge_log::{CompactTo, TopicPartition, Usage};
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch};

use crate::model::State;

/// Records in the sample when the share is used up.
const SAMPLES: u64 = 4096;

/// The filter has one word of 64 bits for so many bytes of the share, and 4 MiB at most.
const SHARE_BYTES_PER_WORD: u64 = 256;
const WORDS_MAX: u64 = 1 << 19;

/// One read ends with the batch that reaches so many records.
const READ_RECORDS_MAX: usize = 1 << 16;

/// How much of their share the compacted topics keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum CompactedFill {
    /// There is room for new keys.
    #[default]
    Room,
    /// New keys are refused.
    Full,
    /// New values of known keys are refused, too.
    Overfull,
}

impl CompactedFill {
    /// The step at which so many bytes are kept.
    pub(crate) fn of(kept_bytes: u64, share_bytes: u64) -> CompactedFill {
        match kept_bytes {
            bytes if bytes >= share_bytes + share_bytes / 2 => CompactedFill::Overfull,
            bytes if bytes >= share_bytes => CompactedFill::Full,
            _ => CompactedFill::Room,
        }
    }

    /// Whether a record may be written at this step.
    pub(crate) fn admits(self, is_known: bool, is_tombstone: bool) -> bool {
        match self {
            CompactedFill::Room => true,
            CompactedFill::Full => is_known || is_tombstone,
            CompactedFill::Overfull => is_known && is_tombstone,
        }
    }
}

/// How keys are hashed and sampled. It is handed to the thread that reads them.
#[derive(Clone, Copy)]
pub(crate) struct Sampler {
    seed: u128,
    /// A record of this size is always in the sample, and a smaller one there stands for as much.
    unit_bytes: u64,
}

/// The newest record of a key that is in the sample.
struct Sample {
    tp: TopicPartition,
    offset: i64,
    /// The bytes that it stands for.
    bytes: u64,
    /// The timestamp of a tombstone.
    deleted_ms: Option<i64>,
}

/// The keys of some batches.
#[derive(Default)]
pub(crate) struct ReadKeys {
    /// The offset after the last batch; none if there was no batch.
    pub next_offset: Option<i64>,
    hashes: Vec<u64>,
    samples: HashMap<u64, Sample>,
}

impl Sampler {
    fn hash(self, tp: TopicPartition, key: Result<&[u8], i64>) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one((self.seed, tp, key))
    }

    /// The keys in the first of these batches of a partition.
    pub fn read(self, tp: TopicPartition, batches: &[RecordBatch]) -> ReadKeys {
        let mut keys = ReadKeys::default();
        for batch in batches {
            if !batch.header().is_control()
                && let Err(error) = self.read_batch(tp, batch, &mut keys)
            {
                log::debug!(
                    "keys at offset {} are not counted: {error}",
                    batch.base_offset()
                );
            }
            keys.next_offset = Some(batch.next_offset());
            if keys.hashes.len() >= READ_RECORDS_MAX {
                break;
            }
        }
        keys
    }

    fn read_batch(
        self,
        tp: TopicPartition,
        batch: &RecordBatch,
        keys: &mut ReadKeys,
    ) -> Result<(), BatchError> {
        let plain = batch.decompress(DECOMPRESSED_BYTES_MAX)?;
        let parts = plain
            .views()
            .flatten()
            .map(|record| record.parts().bytes() as u64);
        let (stored_bytes, parts_bytes) = (batch.bytes().len() as u64, parts.sum::<u64>());
        for record in plain.views() {
            let record = record?;
            // Nothing replaces a record without a key.
            let hash = self.hash(tp, record.key.ok_or(record.offset));
            let bytes = (stored_bytes * record.parts().bytes() as u64).div_ceil(parts_bytes);
            keys.hashes.push(hash);
            keys.samples.remove(&hash);
            if (u128::from(hash) * u128::from(self.unit_bytes)) >> 64 < u128::from(bytes) {
                let sample = Sample {
                    tp,
                    offset: record.offset,
                    bytes: bytes.max(self.unit_bytes),
                    deleted_ms: record.value.is_none().then_some(record.timestamp_ms),
                };
                keys.samples.insert(hash, sample);
            }
        }
        Ok(())
    }
}

/// The keys of all compacted partitions, as far as they were read.
pub(crate) struct Keys {
    pub sampler: Sampler,
    filter: Vec<u64>,
    samples: HashMap<u64, Sample>,
}

impl Keys {
    /// Knows no key yet.
    pub fn new(seed: u128, share_bytes: u64) -> Keys {
        let unit_bytes = (share_bytes / SAMPLES).max(1);
        let words = (share_bytes / SHARE_BYTES_PER_WORD).clamp(1, WORDS_MAX);
        Keys {
            sampler: Sampler { seed, unit_bytes },
            filter: vec![0; words as usize],
            samples: HashMap::new(),
        }
    }

    /// Takes keys that are newer than all others of their partition.
    pub fn add(&mut self, read: ReadKeys) {
        for hash in read.hashes {
            let (word, bits) = self.place(hash);
            self.filter[word] |= bits;
            self.samples.remove(&hash);
        }
        self.samples.extend(read.samples);
    }

    /// Whether a partition has this key, or had it.
    pub fn has(&self, tp: TopicPartition, key: &[u8]) -> bool {
        let (word, bits) = self.place(self.sampler.hash(tp, Ok(key)));
        self.filter[word] & bits == bits
    }

    /// The word of the filter for a hash, and its bits there.
    fn place(&self, hash: u64) -> (usize, u64) {
        let bits = (0..5).fold(0, |bits, at| bits | (1 << ((hash >> (6 * at)) & 63)));
        (((hash >> 30) % self.filter.len() as u64) as usize, bits)
    }

    /// Bytes that compaction cannot free, by the limits that it has now.
    pub fn kept_bytes(
        &mut self,
        state: &State,
        usage: &Usage,
        limits: &BTreeMap<TopicPartition, CompactTo>,
    ) -> u64 {
        let waiting = waiting(usage, limits);
        let (mut settled_bytes, mut newest_waiting_bytes) = (0, 0);
        self.samples.retain(|_, sample| {
            let Some((marks, to)) = state.partition(sample.tp).zip(limits.get(&sample.tp)) else {
                return false;
            };
            let waits = waiting
                .get(&sample.tp)
                .is_some_and(|(from, _)| sample.offset >= *from);
            let is_over = sample.deleted_ms.is_some_and(|ms| ms < to.delete_before_ms);
            let stays = sample.offset >= marks.start && !is_over;
            match waits {
                true => newest_waiting_bytes += u64::from(stays) * sample.bytes,
                false => settled_bytes += u64::from(stays) * sample.bytes,
            }
            stays
        });
        // The figures of the store may be a second older than the sample.
        let waiting_bytes = waiting.values().map(|(_, bytes)| bytes).sum();
        settled_bytes + newest_waiting_bytes.max(waiting_bytes)
    }
}

/// Of each partition, the offset from which compaction may free nothing yet, and the bytes there.
fn waiting(
    usage: &Usage,
    limits: &BTreeMap<TopicPartition, CompactTo>,
) -> HashMap<TopicPartition, (i64, u64)> {
    let mut waiting = HashMap::new();
    for span in usage.slices.iter().flat_map(|slice| &slice.partitions) {
        let Some(to) = limits.get(&span.partition) else {
            continue;
        };
        let (from, bytes) = waiting.entry(span.partition).or_insert((to.below, 0));
        if span.max_timestamp_ms > to.young_after_ms {
            *from = span.first_offset.min(*from);
        }
        let count = (span.next_offset - span.first_offset).max(1);
        let waits = (span.next_offset - *from).clamp(0, count);
        *bytes += (u128::from(span.bytes) * waits as u128 / count as u128) as u64;
    }
    waiting
}

#[cfg(test)]
mod tests;
