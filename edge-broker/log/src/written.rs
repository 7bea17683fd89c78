//! A slice that is open with its engine, together with the frames that only its journal has.
//!
//! The storage thread adds to it, and any thread reads it. Readers find a frame in memory until
//! the engine has synced it, so nothing is missing after a sync that failed.

use std::sync::Mutex;

use crate::hold::lock;
use crate::pack::{PackCache, Packer, Writes};
use crate::secret::Secret;
use crate::value::{self, Value, Values};
use crate::{DiskError, Slice, VALUE_BYTES_MAX};

/// The newest slice, or one that was given up and is not copied yet.
pub struct Written<S> {
    pub engine: S,
    secret: Secret,
    contents: Mutex<Contents>,
    cache: PackCache,
}

/// The slice's packs and journalled frames, both in write order.
struct Contents {
    /// The write ranges of the packs. The engine stores each pack under its first write sequence.
    packs: Vec<Writes>,
    /// The values of each frame that only the journal has.
    journaled: Vec<(u64, Vec<u8>)>,
}

impl<S: Slice> Written<S> {
    /// Wraps an engine that already holds `packs`.
    pub fn new(engine: S, secret: Secret, packs: Vec<Writes>) -> Written<S> {
        let journaled = Vec::new();
        Written {
            engine,
            secret,
            contents: Mutex::new(Contents { packs, journaled }),
            cache: PackCache::default(),
        }
    }

    /// Keeps the values of a frame that goes to the journal.
    pub fn add_journaled(&self, sequence: u64, values: &[u8]) {
        lock(&self.contents)
            .journaled
            .push((sequence, values.to_vec()));
    }

    /// Puts all journalled frames into the engine, through `packer`.
    pub fn put_journaled(&self, packer: &mut Packer) -> Result<(), DiskError> {
        let contents = lock(&self.contents);
        let mut frames = contents.journaled.iter();
        frames.try_for_each(|(sequence, values)| packer.add(&self.engine, *sequence, values))
    }

    /// Records that the engine has synced the journalled frames, and now also holds `packs`.
    pub fn note_synced(&self, packs: Vec<Writes>) {
        let mut contents = lock(&self.contents);
        contents.packs.extend(packs);
        contents.journaled.clear();
    }
}

impl<S: Slice> Values for Written<S> {
    fn get(&self, sequence: u64, part: u32) -> Result<Option<Value>, DiskError> {
        if let Some(value) = self.cache.get(sequence, part) {
            return Ok(Some(value));
        }
        let contents = lock(&self.contents);
        let Contents { packs, journaled } = &*contents;
        if let Ok(at) = journaled.binary_search_by_key(&sequence, |frame| frame.0) {
            let found = journaled[at].1.chunks(VALUE_BYTES_MAX).nth(part as usize);
            let check = |bytes: &[u8]| value::check(self.secret, bytes.to_vec(), sequence, part);
            return found.map(check).transpose();
        }
        let next_pack = packs.get(packs.partition_point(|pack| *pack.end() < sequence));
        let key = next_pack.map_or(sequence, |pack| sequence.min(*pack.start()));
        drop(contents);
        let read = self.engine.get(key, part)?;
        read.map(|bytes| self.cache.check(self.secret, bytes, sequence, part))
            .transpose()
    }

    fn bytes(&self) -> u64 {
        self.engine.bytes()
    }
}
