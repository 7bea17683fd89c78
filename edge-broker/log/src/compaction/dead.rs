//! The set of records that earlier compaction rounds found dead, with one bit per offset. Does no
//! I/O.
//!
//! If a log has more keys than one offset map holds, the keys are split into shares, with one round
//! for each. This set lets the log be rewritten only once, instead of after every round.

use std::collections::HashMap;

use crate::TopicPartition;

/// How many consecutive offsets one block covers.
const BLOCK_OFFSETS: i64 = 256;

/// One block takes about as much memory as this many keys in the offset map.
const KEYS_PER_BLOCK: usize = 4;

type Block = [u64; BLOCK_OFFSETS as usize / 64];

/// A set of offsets that takes no more memory than the map of a round.
#[derive(Clone, Debug)]
pub struct DeadSet {
    blocks: HashMap<(TopicPartition, i64), Block>,
    blocks_max: usize,
    has_overflowed: bool,
}

impl DeadSet {
    /// Creates an empty set, limited to the memory of an offset map with `keys_max` keys.
    pub fn new(keys_max: usize) -> DeadSet {
        DeadSet {
            blocks: HashMap::new(),
            blocks_max: keys_max.div_ceil(KEYS_PER_BLOCK),
            has_overflowed: false,
        }
    }

    /// Adds a record, if there is space.
    pub fn insert(&mut self, partition: TopicPartition, offset: i64) {
        let (block, word, bit) = location(offset);
        let key = (partition, block);
        match self.blocks.len() < self.blocks_max || self.blocks.contains_key(&key) {
            true => self.blocks.entry(key).or_default()[word] |= bit,
            false => self.has_overflowed = true,
        }
    }

    /// Forgets all records.
    pub fn clear(&mut self) {
        self.blocks.clear();
        self.has_overflowed = false;
    }

    /// Whether a record was added.
    pub fn contains(&self, partition: TopicPartition, offset: i64) -> bool {
        let (block, word, bit) = location(offset);
        let found = self.blocks.get(&(partition, block));
        found.is_some_and(|block| block[word] & bit != 0)
    }

    /// Whether a dead record did not fit into the set, so that only this round's offset map can
    /// identify it.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }
}

/// The block of an offset, its word there, and its bit in that word.
fn location(offset: i64) -> (i64, usize, u64) {
    let within = offset.rem_euclid(BLOCK_OFFSETS) as usize;
    let block = offset.div_euclid(BLOCK_OFFSETS);
    (block, within / 64, 1 << (within % 64))
}
