//! Chooses the sled keys of values so that sled writes each value only once.
//!
//! sled 0.34.7 splits a leaf that holds more than 16 entries, and rewrites both halves with their
//! values. Values inserted under ascending keys are thus written 2.9 times on average.
//!
//! To avoid that, each leaf is split off while it holds only nine empty entries, its fences. It
//! then gets seven values, which makes 16 entries, so it is never split again. Nor does it reach
//! the ten linked updates after which sled rewrites a leaf. For each byte stored, the device gets
//! 1.05 to 2.1 bytes instead of 4.5 to 8.8 (`cargo bench -p edge-log --bench engine`).
//!
//! ```text
//! leaf n            | n.0 … n.8 |                     its fences
//! fences of n + 1   | n.0 … n.8   n+1.0 … n+1.7 |     17 entries: split after the ninth
//! values of leaf n  | n.0 … n.8   seven values |  | n+1.0 … n+1.8 |
//!
//! key of a fence = leaf 4 | number below 255
//! key of a value = leaf 4 | 255 | write sequence 8 | part 4
//! ```
//! An entry may hold two values of a frame, which halves the inserts. sled moves a leaf of 128 KiB
//! to a file that it never syncs. Wherever it splits, 17 entries in a row include nine fences, so
//! a leaf has at most eight pairs, or 112 KiB.
//!
//! This module only computes keys, and `slice` makes the calls to sled. Values identify themselves,
//! so code that reads the file without sled does not need the keys.

use std::ops::Range;

/// The number of fences per leaf. sled leaves this many entries in the lower half when it splits
/// 17.
const FENCES: u8 = 9;

/// Together with the fences this makes 16 entries, the most that a leaf holds without being split.
const VALUES_PER_LEAF: u32 = 7;

/// The highest valid leaf number. It is far more than a slice needs, and can be incremented without
/// overflow.
const LEAF_MAX: u32 = 1 << 30;

const FENCE_KEY_BYTES: usize = 5;
const VALUE_KEY_BYTES: usize = 17;
const VALUE_MARK: u8 = 255;

/// The leaves of one slice.
#[derive(Debug, Default)]
pub struct Leaves {
    /// Leaves with values and the first (write sequence, part) in each; ascending in both.
    firsts: Vec<(u32, (u64, u32))>,
    /// How many more values fit into the newest leaf.
    space: u32,
    /// The number of the next leaf to be filled.
    next: u32,
    /// The leaves below this number already have their fences.
    fenced: u32,
}

/// The key of a value in sled, and the fences before it.
#[derive(Debug, PartialEq, Eq)]
pub struct LeafKey {
    /// The leaves whose fences must be inserted before the value.
    pub to_fence: Range<u32>,
    /// The value's own key.
    pub key: [u8; VALUE_KEY_BYTES],
}

impl Leaves {
    /// The location of the next value. Values come in ascending order of (write sequence, part).
    pub fn location(&mut self, sequence: u64, part: u32) -> LeafKey {
        let fenced = self.fenced;
        if self.space == 0 {
            self.firsts.push((self.next, (sequence, part)));
            self.space = VALUES_PER_LEAF;
            self.next += 1;
            // The fences of the next leaf split this one off.
            self.fenced = self.next + 1;
        }
        self.space -= 1;
        LeafKey {
            to_fence: fenced..self.fenced,
            key: value_key(self.next - 1, sequence, part),
        }
    }

    /// The key under which a value was put, if it was.
    pub fn key(&self, sequence: u64, part: u32) -> Option<[u8; VALUE_KEY_BYTES]> {
        let after = self
            .firsts
            .partition_point(|(_, first)| *first <= (sequence, part));
        let (leaf, _) = self.firsts.get(after.checked_sub(1)?)?;
        Some(value_key(*leaf, sequence, part))
    }

    /// Registers a key that is already in the tree. Keys must be passed in ascending order. Later
    /// values go to new leaves, because the last existing one may lack some of its fences. Returns
    /// `false` if the key does not have this module's format.
    pub fn note(&mut self, key: &[u8]) -> bool {
        let Some((leaf, value)) = read_key(key) else {
            return false;
        };
        (self.next, self.fenced) = (leaf + 1, leaf + 1);
        let is_first = self.firsts.last().is_none_or(|(newest, _)| *newest < leaf);
        if let (Some(value), true) = (value, is_first) {
            self.firsts.push((leaf, value));
        }
        true
    }
}

/// The keys of a leaf's fences.
pub fn fence_keys(leaf: u32) -> impl Iterator<Item = [u8; FENCE_KEY_BYTES]> {
    let [a, b, c, d] = leaf.to_be_bytes();
    (0..FENCES).map(move |number| [a, b, c, d, number])
}

fn value_key(leaf: u32, sequence: u64, part: u32) -> [u8; VALUE_KEY_BYTES] {
    let mut key = [VALUE_MARK; VALUE_KEY_BYTES];
    key[..4].copy_from_slice(&leaf.to_be_bytes());
    key[5..13].copy_from_slice(&sequence.to_be_bytes());
    key[13..].copy_from_slice(&part.to_be_bytes());
    key
}

/// Parses a key into its leaf and, unless it is a fence, its write sequence and part.
fn read_key(key: &[u8]) -> Option<(u32, Option<(u64, u32)>)> {
    let (leaf, rest) = key.split_first_chunk()?;
    let leaf = u32::from_be_bytes(*leaf);
    let value = match rest {
        [number] => (*number < FENCES).then_some(None),
        [VALUE_MARK, value @ ..] => {
            let (sequence, part) = value.split_first_chunk()?;
            let part: &[u8; 4] = part.try_into().ok()?;
            Some(Some((
                u64::from_be_bytes(*sequence),
                u32::from_be_bytes(*part),
            )))
        }
        _ => None,
    }?;
    (leaf <= LEAF_MAX).then_some((leaf, value))
}

#[cfg(test)]
mod tests;
