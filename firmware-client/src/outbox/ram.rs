//! An outbox in `BYTES` bytes of RAM. Each message has 16 bytes of overhead.

use super::{Entry, Full, Kept, Outbox, TOPIC_BYTES, TOPIC_FOLLOWS, word};
use crate::wire::Level;

/// The size of a message's header: length, number, time, `TOPIC_FOLLOWS` and flags. The length
/// includes the topic.
const HEAD: usize = 2 + 4 + 4 + 1 + 1;
const KEY_FLAG: u8 = 4;

/// An outbox that stores messages contiguously in RAM. Freeing any message reclaims its space
/// immediately.
///
/// A device that retains its memory during sleep can reuse the outbox. `start` then resumes with
/// its messages and boot value.
#[derive(Clone)]
#[repr(C)]
pub struct Ram<const BYTES: usize> {
    used: usize,
    next: u32,
    /// The first message number since the last `start`. The clock may have been reset since earlier
    /// messages were queued.
    run_from: u32,
    keeps_ages: bool,
    stored: Option<Kept>,
    bytes: [u8; BYTES],
}

impl<const BYTES: usize> Ram<BYTES> {
    /// An empty outbox.
    pub const fn new() -> Self {
        Self {
            bytes: [0; BYTES],
            used: 0,
            next: 0,
            run_from: 0,
            keeps_ages: false,
            stored: None,
        }
    }

    /// Preserves the ages of messages across a reset. Use this only if `now_ms` keeps running
    /// during a reset, as with a battery-backed clock, and messages wait for less than 49 days.
    #[must_use]
    pub const fn keep_ages(mut self, is_on: bool) -> Self {
        self.keeps_ages = is_on;
        self
    }

    /// Returns the header of the message at offset `at`, if there is one.
    fn head(&self, at: usize) -> Option<&[u8; HEAD]> {
        self.bytes.get(at..self.used)?.first_chunk()
    }

    /// Returns the start and end offsets of the lowest message from `number` on.
    fn search(&self, number: u32) -> Option<(usize, usize)> {
        let mut at = 0;
        loop {
            let [l0, l1, n0, n1, n2, n3, ..] = *self.head(at)?;
            let end = at + HEAD + usize::from(u16::from_le_bytes([l0, l1]));
            if u32::from_le_bytes([n0, n1, n2, n3]) >= number {
                return Some((at, end));
            }
            at = end;
        }
    }
}

impl<const BYTES: usize> Default for Ram<BYTES> {
    fn default() -> Self {
        Self::new()
    }
}

impl<const BYTES: usize> Outbox for Ram<BYTES> {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        self.run_from = self.next;
        let fresh = Kept {
            boot: random,
            received: 0,
            is_known: false,
        };
        *self.stored.get_or_insert(fresh)
    }

    fn next_number(&self) -> u32 {
        self.next
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        let len = TOPIC_BYTES + pieces.iter().map(|piece| piece.len()).sum::<usize>();
        let [l0, l1] = (len as u16).to_le_bytes();
        let [n0, n1, n2, n3] = entry.number.to_le_bytes();
        let [t0, t1, t2, t3] = entry.queued_ms.unwrap_or_default().to_le_bytes();
        let flags = entry.level.bits() | if entry.has_key { KEY_FLAG } else { 0 };
        let (place, [c0, c1, c2, c3]) = (TOPIC_FOLLOWS, entry.topic.to_le_bytes());
        let head = [
            l0, l1, n0, n1, n2, n3, t0, t1, t2, t3, place, flags, c0, c1, c2, c3,
        ];
        let end = self.used + HEAD + len;
        let slot = self.bytes.get_mut(self.used..end).ok_or(Full)?;
        let bytes = head.iter().chain(pieces.iter().copied().flatten());
        slot.iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to = *from);
        self.used = end;
        self.next += 1;
        Ok(())
    }

    fn find(&mut self, from: u32) -> Option<Entry> {
        let (at, _) = self.search(from)?;
        let [_, _, n0, n1, n2, n3, t0, t1, t2, t3, place, flags] = *self.head(at)?;
        let number = u32::from_le_bytes([n0, n1, n2, n3]);
        let time = u32::from_le_bytes([t0, t1, t2, t3]);
        Some(Entry {
            number,
            topic: match place {
                TOPIC_FOLLOWS => word(&self.bytes, at + HEAD),
                _ => place.into(),
            },
            level: Level::from_bits(flags),
            has_key: flags & KEY_FLAG != 0,
            queued_ms: (self.keeps_ages || number >= self.run_from).then_some(time),
        })
    }

    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize> {
        let (at, end) = self.search(number)?;
        let has_topic = self.bytes.get(at + HEAD - 2) == Some(&TOPIC_FOLLOWS);
        let bytes = self
            .bytes
            .get(at + HEAD + usize::from(has_topic) * TOPIC_BYTES..end)?;
        let into = into.get_mut(..bytes.len())?;
        into.iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to = *from);
        Some(bytes.len())
    }

    fn free(&mut self, number: u32) {
        if let Some((at, end)) = self.search(number) {
            crate::wire::shift(
                self.bytes.get_mut(at..self.used).unwrap_or_default(),
                end - at,
            );
            self.used -= end - at;
        }
    }

    fn renumber(&mut self, from: u32, by: u32) {
        let mut at = 0;
        while let Some([l0, l1, n0, n1, n2, n3, ..]) = self.head(at).copied() {
            let number = u32::from_le_bytes([n0, n1, n2, n3]);
            let field = self
                .bytes
                .get_mut(at + 2..)
                .and_then(<[u8]>::first_chunk_mut::<4>);
            if let Some(field) = field.filter(|_| number >= from) {
                *field = (number + by).to_le_bytes();
            }
            at += HEAD + usize::from(u16::from_le_bytes([l0, l1]));
        }
        self.next += by;
        self.run_from += by;
    }

    fn note_known(&mut self) {
        if let Some(stored) = &mut self.stored {
            stored.is_known = true;
        }
    }

    fn note_received(&mut self, id: u32) {
        if let Some(stored) = &mut self.stored {
            stored.received = id;
        }
    }
}
