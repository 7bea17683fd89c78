//! Tracks how much of their storage share the compacted topics use, and which keys they contain.
//! This module does no I/O.
//!
//! A full store never deletes records of a compacted topic, so such topics must not be able to fill
//! it. Writes are refused depending on how many bytes they keep:
//!
//! | their size | refused |
//! |---|---|
//! | less than the share | nothing |
//! | the share | values of new keys |
//! | 1.5 times the share | all values, and tombstones of keys that they do not have |
//!
//! The bytes that they *keep* are those that compaction cannot free: the newest record of each key,
//! and older ones that wait for central, for a transaction or for `min.compaction.lag.ms`. The size
//! on disk is a poor measure of that, because a few busy keys leave many superseded records. So
//! once that size reaches an eighth of the share, each gateway reads these topics and tracks their
//! new records.
//!
//! Millions of keys have to fit into little memory. The keys are held in a Bloom filter, which
//! never mistakes a known key for a new one, and only rarely admits a new one. The size is
//! estimated to about 2 % from a sample. The hash of a record's key decides whether it is sampled,
//! with a probability that grows with the record's size.
//!
//! Wills, changes of users, groups and devices, and a retained message that replaces one at least
//! as large are always accepted. A Kafka batch with one refused record is refused as a whole.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use edge_log::{CompactTo, TopicPartition, Usage};
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch};

use crate::model::State;

/// The number of records in the sample when the share is used up.
const SAMPLES: u64 = 4096;

/// The Bloom filter has one 64-bit word per this many bytes of the share, up to 4 MiB in total.
const SHARE_BYTES_PER_WORD: u64 = 256;
const WORDS_MAX: u64 = 1 << 19;

/// A read ends with the batch that reaches this many records.
const READ_RECORDS_MAX: usize = 1 << 16;

/// How full the share of the compacted topics is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompactedFill {
    /// New keys are accepted.
    #[default]
    Room,
    /// New keys are refused.
    Full,
    /// New values of known keys are refused, too.
    Overfull,
}

impl CompactedFill {
    /// Returns the fill level for `live_bytes` that compaction cannot free.
    pub(crate) fn of(live_bytes: u64, share_bytes: u64) -> CompactedFill {
        match live_bytes {
            bytes if bytes >= share_bytes + share_bytes / 2 => CompactedFill::Overfull,
            bytes if bytes >= share_bytes => CompactedFill::Full,
            _ => CompactedFill::Room,
        }
    }

    /// Whether a record may be written at this fill level.
    pub(crate) fn admits(self, is_known: bool, is_tombstone: bool) -> bool {
        match self {
            CompactedFill::Room => true,
            CompactedFill::Full => is_known || is_tombstone,
            CompactedFill::Overfull => is_known && is_tombstone,
        }
    }
}

/// The parameters for hashing and sampling keys. A copy is passed to the thread that reads the
/// keys.
#[derive(Clone, Copy)]
pub(crate) struct Sampler {
    seed: u128,
    /// A record of at least this size is always sampled. A smaller record that is sampled
    /// represents this many bytes.
    unit_bytes: u64,
}

/// The newest record of a key that is in the sample.
struct Sample {
    tp: TopicPartition,
    offset: i64,
    /// The number of bytes that this sample represents.
    bytes: u64,
    /// The record's timestamp, if it is a tombstone.
    deleted_ms: Option<i64>,
}

/// The key hashes and samples from one read of a partition.
#[derive(Default)]
pub(crate) struct ReadKeys {
    /// The offset after the last batch, or `None` if there was no batch.
    pub next_offset: Option<i64>,
    hashes: Vec<u64>,
    samples: HashMap<u64, Sample>,
}

impl Sampler {
    fn hash(self, tp: TopicPartition, key: Result<&[u8], i64>) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one((self.seed, tp, key))
    }

    /// Collects the keys of a partition's batches, stopping after about `READ_RECORDS_MAX` records.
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
            // A record without a key is never superseded, so its offset serves as a unique key.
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
    /// Creates an empty set of keys.
    pub fn new(seed: u128, share_bytes: u64) -> Keys {
        let unit_bytes = (share_bytes / SAMPLES).max(1);
        let words = (share_bytes / SHARE_BYTES_PER_WORD).clamp(1, WORDS_MAX);
        Keys {
            sampler: Sampler { seed, unit_bytes },
            filter: vec![0; words as usize],
            samples: HashMap::new(),
        }
    }

    /// Adds the keys of a read, which must follow all earlier reads of its partition.
    pub fn add(&mut self, read: ReadKeys) {
        for hash in read.hashes {
            let (word, bits) = self.filter_bits(hash);
            self.filter[word] |= bits;
            self.samples.remove(&hash);
        }
        self.samples.extend(read.samples);
    }

    /// Whether a partition has or once had this key. False positives are possible.
    pub fn has(&self, tp: TopicPartition, key: &[u8]) -> bool {
        let (word, bits) = self.filter_bits(self.sampler.hash(tp, Ok(key)));
        self.filter[word] & bits == bits
    }

    /// Returns the index of the filter word for a hash, and the mask of its bits in that word.
    fn filter_bits(&self, hash: u64) -> (usize, u64) {
        let bits = (0..5).fold(0, |bits, at| bits | (1 << ((hash >> (6 * at)) & 63)));
        (((hash >> 30) % self.filter.len() as u64) as usize, bits)
    }

    /// Estimates the bytes that compaction cannot free under the given limits.
    pub fn live_bytes(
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
            let is_expired = sample.deleted_ms.is_some_and(|ms| ms < to.delete_before_ms);
            let is_live = sample.offset >= marks.start && !is_expired;
            match waits {
                true => newest_waiting_bytes += u64::from(is_live) * sample.bytes,
                false => settled_bytes += u64::from(is_live) * sample.bytes,
            }
            is_live
        });
        // The store's usage figures may be a second older than the sample.
        let waiting_bytes = waiting.values().map(|(_, bytes)| bytes).sum();
        settled_bytes + newest_waiting_bytes.max(waiting_bytes)
    }
}

/// Returns for each partition the offset from which nothing may be compacted yet, and the bytes
/// from there on.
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
