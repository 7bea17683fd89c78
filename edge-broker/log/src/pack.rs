//! Packs: many small frames, compressed together into one value.
//!
//! ```text
//! head     as that of any value: the first write, and as its part 2³¹ + (last write − first write)
//! payload  zstd of: frame | frame | …
//! frame    distance to the write before 4 | length 2 | the payload of the value it would have had
//! ```
//! A lone message has several times its size in headers, which differ little from those of its
//! neighbours. Readers ask for a packed frame as for any other, and get the same payload. A damaged
//! pack loses all its frames, so it holds at most [`PLAIN_BYTES_MAX`].
//!
//! A slice counts as full by the uncompressed size of its frames, so that its index stays small.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Mutex;

use bytes::{Buf, BufMut, Bytes};
use zstd::bulk::{Compressor, Decompressor};

use crate::hold::lock;
use crate::secret::Secret;
use crate::value::{self, ENVELOPE_BYTES, PACK, PAYLOAD_BYTES_MAX, VALUE_HEAD_BYTES};
use crate::value::{Envelope, Value, ValueHead};
use crate::{DiskError, Entry, Slice, VALUE_BYTES_MAX};

/// The maximum size of a pack before compression.
const PLAIN_BYTES_MAX: usize = 32 << 10;

const ZSTD_LEVEL: i32 = 1;

/// This many packs of a slice stay decompressed, for readers at different positions.
const CACHED_MAX: usize = 4;

/// The first and the last write of a pack.
pub type Writes = RangeInclusive<u64>;

/// Puts frames into a slice, in write order.
pub struct Packer {
    secret: Secret,
    is_enabled: bool,
    /// The small frames that are not yet in the slice, as write sequence and encoded value.
    waiting: VecDeque<(u64, Vec<u8>)>,
    waiting_bytes: usize,
    /// How many uncompressed bytes should fit into a pack, estimated from the last compression
    /// ratio.
    target_bytes: usize,
    packs: Vec<Writes>,
    /// Created only when the first pack is built, because most large commits need none.
    compressor: Option<Compressor<'static>>,
}

impl Packer {
    /// Creates a packer. Unless `is_enabled` is set, it writes every frame unchanged.
    pub fn new(secret: Secret, is_enabled: bool) -> Packer {
        Packer {
            secret,
            is_enabled,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            target_bytes: PLAIN_BYTES_MAX,
            packs: Vec::new(),
            compressor: None,
        }
    }

    /// Adds the encoded values of the next frame. Small frames are buffered for packing.
    pub fn add(&mut self, to: &dyn Slice, sequence: u64, values: &[u8]) -> Result<(), DiskError> {
        if !self.is_enabled {
            return to.put(sequence, values);
        }
        if values.len() > VALUE_BYTES_MAX {
            self.flush_down_to(0, to)?;
            return to.put_in_pairs(sequence, values);
        }
        self.waiting.push_back((sequence, values.to_vec()));
        self.waiting_bytes += values.len();
        self.flush_down_to(PLAIN_BYTES_MAX, to)
    }

    /// Writes the frames that are still buffered, and returns the write ranges of all packs made.
    pub fn finish(mut self, to: &dyn Slice) -> Result<Vec<Writes>, DiskError> {
        self.flush_down_to(0, to)?;
        Ok(self.packs)
    }

    /// Writes buffered frames until at most `bytes` remain buffered.
    fn flush_down_to(&mut self, bytes: usize, to: &dyn Slice) -> Result<(), DiskError> {
        while self.waiting_bytes > bytes {
            let pack = self.next_pack();
            let (first, unpacked) = &self.waiting[0];
            let (count, value) = pack.as_ref().map_or((1, unpacked), |it| (it.0, &it.1));
            to.put(*first, value)?;
            if count > 1 {
                self.packs.push(*first..=self.waiting[count - 1].0);
            }
            for (_, value) in self.waiting.drain(..count) {
                self.waiting_bytes -= value.len();
            }
        }
        Ok(())
    }

    /// Builds the next pack, and returns its frame count and its value. Returns `None` if fewer
    /// than two frames fit.
    fn next_pack(&mut self) -> Option<(usize, Vec<u8>)> {
        let first = self.waiting.front()?.0;
        loop {
            let mut plain = Vec::with_capacity(self.target_bytes.min(self.waiting_bytes));
            let mut last = first;
            let mut count = 0;
            for (sequence, value) in &self.waiting {
                // This is an overestimate, because a value's header is longer than a packed
                // frame's.
                let fits = plain.len() + value.len() <= self.target_bytes;
                if !fits || sequence - first >= u64::from(PACK) {
                    break;
                }
                plain.put_u32_le((sequence - last) as u32);
                plain.put_u16_le((value.len() - VALUE_HEAD_BYTES) as u16);
                plain.put_slice(&value[VALUE_HEAD_BYTES..]);
                last = *sequence;
                count += 1;
            }
            if count < 2 {
                return None;
            }
            if self.compressor.is_none() {
                self.compressor = Compressor::new(ZSTD_LEVEL).ok();
            }
            let payload = self.compressor.as_mut()?.compress(&plain).ok()?;
            let fitting_bytes = plain.len() * PAYLOAD_BYTES_MAX / payload.len();
            self.target_bytes = (fitting_bytes / 16 * 15).min(PLAIN_BYTES_MAX);
            if payload.len() <= PAYLOAD_BYTES_MAX {
                let part = PACK + (last - first) as u32;
                let value = value::encode_single(self.secret, first, part, &payload);
                return Some((count, value));
            }
        }
    }
}

fn decompress(payload: &[u8]) -> Option<Vec<u8>> {
    thread_local! {
        static CONTEXT: RefCell<Decompressor<'static>> = RefCell::default();
    }
    CONTEXT.with_borrow_mut(|context| context.decompress(payload, PLAIN_BYTES_MAX).ok())
}

/// A pack that was read.
#[derive(Debug)]
pub struct Pack {
    plain: Vec<u8>,
    /// Each write, and the location of its payload.
    frames: Vec<(u64, Range<usize>)>,
}

impl Pack {
    /// Decompresses the checked value at the start of `bytes`.
    pub fn decode(head: &ValueHead, bytes: &[u8]) -> Option<Pack> {
        let payload = bytes.get(VALUE_HEAD_BYTES..head.value_bytes())?;
        let plain = decompress(payload)?;
        let mut frames = Vec::new();
        let mut sequence = head.sequence;
        let mut rest = &plain[..];
        while !rest.is_empty() {
            sequence += u64::from(rest.try_get_u32_le().ok()?);
            let len = usize::from(rest.try_get_u16_le().ok()?);
            let start = plain.len() - rest.len();
            rest = rest.get(len..)?;
            frames.push((sequence, start..start + len));
        }
        (sequence == head.last_sequence()).then_some(Pack { plain, frames })
    }

    /// The write sequences of the frames in this pack.
    pub fn sequences(&self) -> impl Iterator<Item = u64> {
        self.frames.iter().map(|(sequence, _)| *sequence)
    }

    /// The frames as entries, which share the pack's memory.
    pub fn into_entries(self) -> Option<Vec<Entry>> {
        let plain = Bytes::from(self.plain);
        let entry = |(sequence, payload): (u64, Range<usize>)| {
            let envelope = Envelope::decode(sequence, &plain[payload.clone()]).ok()?;
            Some(Entry {
                index: envelope.index,
                term: envelope.term,
                kind: envelope.kind,
                data: plain.slice(payload.start + ENVELOPE_BYTES..payload.end),
            })
        };
        self.frames.into_iter().map(entry).collect()
    }

    fn get(&self, sequence: u64, part: u32) -> Option<Value> {
        let at = self
            .frames
            .binary_search_by_key(&(sequence, part), |it| (it.0, 0));
        Some(Value::of(&self.plain[self.frames[at.ok()?].1.clone()]))
    }
}

/// The packs of one slice that were read last, the newest first.
#[derive(Debug, Default)]
pub struct PackCache(Mutex<VecDeque<Pack>>);

impl PackCache {
    /// A value, if one of these packs has it.
    pub fn get(&self, sequence: u64, part: u32) -> Option<Value> {
        let packs = lock(&self.0);
        packs.iter().find_map(|pack| pack.get(sequence, part))
    }

    /// Checks that `bytes` begin with the wanted value or with a pack that has it, and returns it.
    pub fn check(
        &self,
        secret: Secret,
        bytes: Vec<u8>,
        sequence: u64,
        part: u32,
    ) -> Result<Value, DiskError> {
        if !value::check_head(secret, &bytes).is_some_and(|head| head.is_pack()) {
            return value::check(secret, bytes, sequence, part);
        }
        let pack = value::check_prefix(secret, &bytes).and_then(|it| Pack::decode(&it, &bytes));
        let found = pack.and_then(|pack| Some((pack.get(sequence, part)?, pack)));
        let (value, pack) =
            found.ok_or_else(|| DiskError::Damaged(format!("the pack of write {sequence}")))?;
        let mut packs = lock(&self.0);
        packs.truncate(CACHED_MAX - 1);
        packs.push_front(pack);
        Ok(value)
    }
}
