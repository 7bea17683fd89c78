//! A map of bounded size from record keys to their newest offsets. Does no I/O.
//!
//! Keys are identified by a 128-bit hash. Two keys with the same hash would be treated as one, but
//! that is less likely than a memory fault. When the map is full, it drops half of its keys, chosen
//! by hash, and records that half for a later round. Each round therefore has complete information
//! about its share of the keys, however many keys there are.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use siphasher::sip128::{Hasher128, SipHasher13};

use crate::TopicPartition;

/// A subset of the keys: those whose hash ends in certain bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    bits: u32,
    ending: u64,
}

impl Share {
    fn has(self, hash: KeyHash) -> bool {
        hash.0 & ((1 << self.bits) - 1) == self.ending
    }

    /// Halves this share, and returns the other half.
    fn halve(&mut self) -> Share {
        let bits = self.bits + 1;
        let ending = self.ending | 1 << self.bits;
        self.bits = bits;
        Share { bits, ending }
    }

    /// Returns how many shares of this size make up the whole.
    pub fn of(self) -> u64 {
        1 << self.bits
    }
}

type KeyHash = (u64, u64);

/// A hasher that passes on the second half of a [`KeyHash`]. That half is already salted, and does
/// not contain the bits that select the share.
#[derive(Default)]
struct SecondHalf(u64);

impl Hasher for SecondHalf {
    fn write(&mut self, half: &[u8]) {
        self.0 = u64::from_ne_bytes(half.try_into().unwrap_or_default());
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The offset of a key's newest record, with the `has_older` flag in the lowest bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest(i64);

impl Newest {
    fn new(offset: i64) -> Newest {
        Newest(offset << 1)
    }

    /// The record's offset.
    pub fn offset(self) -> i64 {
        self.0 >> 1
    }

    /// Whether an older record with the same key was seen.
    pub fn has_older(self) -> bool {
        self.0 & 1 == 1
    }
}

/// Key hash → newest offset. A key takes 29 bytes, and half as much again while the table grows.
#[derive(Clone, Debug)]
pub struct OffsetMap {
    keys_max: usize,
    salt: u64,
    share: Share,
    left_out: Vec<Share>,
    newest: HashMap<KeyHash, Newest, BuildHasherDefault<SecondHalf>>,
}

impl OffsetMap {
    /// An empty map for a share of the keys.
    pub fn new(share: Share, keys_max: usize, salt: u64) -> OffsetMap {
        OffsetMap {
            keys_max: keys_max.max(1),
            salt,
            share,
            left_out: Vec::new(),
            newest: HashMap::default(),
        }
    }

    /// Empties the map for another share. The salt stays, because it decides which keys a share
    /// has.
    pub fn begin(&mut self, share: Share) {
        self.share = share;
        self.left_out.clear();
        self.newest.clear();
    }

    /// The share of the keys that the map still covers.
    pub fn share(&self) -> Share {
        self.share
    }

    /// The shares that the map had to drop, which are left to later rounds.
    pub fn left_out(&self) -> &[Share] {
        &self.left_out
    }

    /// Notes that `key` has a record at `offset`. If the map is full, its share is halved first.
    pub fn note(&mut self, partition: TopicPartition, key: &[u8], offset: i64) {
        let hash = self.hash(partition, key);
        if !self.share.has(hash) {
            return;
        }
        if let Some(newest) = self.newest.get_mut(&hash) {
            *newest = Newest::new(offset.max(newest.offset()));
            return;
        }
        while self.newest.len() >= self.keys_max && self.share.bits < SHARE_BITS_MAX {
            self.left_out.push(self.share.halve());
            let share = self.share;
            self.newest.retain(|hash, _| share.has(*hash));
        }
        if self.share.has(hash) {
            self.newest.insert(hash, Newest::new(offset));
        }
    }

    /// Returns the newest record of a key, or `None` if the key belongs to another round.
    pub fn get(&self, partition: TopicPartition, key: &[u8]) -> Option<Newest> {
        let hash = self.hash(partition, key);
        self.share
            .has(hash)
            .then(|| self.newest.get(&hash).copied())?
    }

    /// Like `get`, but also sets the key's `has_older` flag if `offset` is below its newest offset.
    pub fn get_noting_older(
        &mut self,
        partition: TopicPartition,
        key: &[u8],
        offset: i64,
    ) -> Option<Newest> {
        let hash = self.hash(partition, key);
        let newest = self.share.has(hash).then(|| self.newest.get_mut(&hash))??;
        newest.0 |= i64::from(offset < newest.offset());
        Some(*newest)
    }

    fn hash(&self, partition: TopicPartition, key: &[u8]) -> KeyHash {
        let mut hasher = SipHasher13::new_with_keys(self.salt, partition.partition.into());
        hasher.write(partition.topic.as_bytes());
        hasher.write(key);
        hasher.finish128().as_u64()
    }
}

/// The limit on halving a share. A billionth of the keys fits into any map.
const SHARE_BITS_MAX: u32 = 30;

#[cfg(test)]
mod tests;
