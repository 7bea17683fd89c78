//! Outbox in flash: messages outlive a reset and a power cut.
//!
//! The sectors are a ring, written in order, so that all of them wear equally. Each begins with
//! START, which repeats everything that has to outlive the others:
//!
//! ```text
//!  | START 7, message 40, message 41, META | START 8, message 42, erased … | START 6, … |
//!                                                             end ┘          └ tail
//! ```
//!
//! META holds the lowest number that waits. It is written when the outbox first runs empty after a
//! start, which is when a device goes to sleep, and otherwise only now and then. After a reset some
//! acknowledged messages can therefore be there again, and the gateway's WELCOME frees them. A
//! record that a power cut tore has a wrong checksum; the rest of its sector is not used until it
//! is erased.
//!
//! The count of starts makes the nonces of each start differ. START and META hold it in the place
//! of a message's time, and each message behind them adds one. So a start that queues a message
//! writes nothing more, and another one writes a META only once a gateway has answered it.
//!
//! The crate `sequential-storage` was looked at: its queue is async and forgets messages only in
//! order, while this outbox answers at once and frees in any order.

use embedded_storage::nor_flash::NorFlash;

use super::{Entry, Full, Kept, Outbox};
use crate::wire::Level;
use crate::wire::crc::crc32c;

/// Bytes in front of each record: length, flags, topic, number, time, checksum.
const HEAD: usize = 2 + 1 + 1 + 4 + 4 + 4;
/// Fewest and most bytes that are read and written at once.
const CHUNK_MIN: usize = 32;
const CHUNK_MAX: usize = 512;
/// Bytes of START and META: boot value, last command, shift, first number, whether it is known,
/// and the next number. That is inverted, so that the padding of a record of 0.5 reads as 0.
const META_BYTES: usize = 8 + 4 + 4 + 4 + 1 + 4;

const KEY_FLAG: u8 = 4;
const META: u8 = 0x40;
const START: u8 = 0x80;

/// Messages in a flash driver of the crate `embedded-storage`.
///
/// The outbox uses the whole of `F`, which has at least two sectors. `WORDS * 32` messages can
/// wait; each word takes 4 bytes of RAM. One sector stays free for notes, so that a full outbox can
/// still note commands: 60 in 4 KiB. Later ones would run again after a reset.
///
/// The outbox also counts starts, so that nonces differ even if `random` repeats. A full outbox
/// uses up to half of the sector for notes for that, 31 starts in 4 KiB; then only `random` makes
/// them differ until messages are acknowledged.
///
/// The driver gets buffers in RAM that are aligned to 32 bytes, and may read and write in units of
/// up to 512 bytes. With a unit above 32 bytes, each record takes whole units, so fewer notes fit
/// than said above, and a sector is as many erase blocks as hold eight units.
pub struct Flash<F, const WORDS: usize = 8> {
    flash: F,
    kept: Kept,
    /// Difference between the numbers that the gateway sees and those in the flash.
    shift: u32,
    /// Number of the newest sector.
    sequence: u32,
    /// Start of the newest sector.
    newest: u32,
    /// Place of the next record, in the newest sector or just after it.
    end: u32,
    /// Place from which on the waiting messages stand.
    tail: u32,
    /// Lowest number that waits, and the next one, as in the flash.
    first: u32,
    next: u32,
    /// First number of this run: the time of those before means nothing.
    run_from: u32,
    keeps_ages: bool,
    /// The count of starts that the next start would find.
    starts: u32,
    /// Whether that is another count than this start found.
    is_counted: bool,
    /// Whether META is due when the outbox runs empty.
    owes_meta: bool,
    /// Bit `number % (WORDS * 32)`: the message is free.
    freed: [u32; WORDS],
    /// Numbers that were found lately, and their places.
    hints: [(u32, u32); 2],
}

#[derive(Clone, Copy)]
struct Record {
    at: u32,
    flags: u8,
    topic: u8,
    number: u32,
    time: u32,
    len: usize,
}

impl Record {
    fn is_message(&self) -> bool {
        self.flags & (START | META) == 0
    }
}

/// A buffer for the driver. DMA needs whole words, or whole lines of a Cortex-M7's cache.
#[repr(align(32))]
struct Aligned<const N: usize>([u8; N]);

impl<F: NorFlash, const WORDS: usize> Flash<F, WORDS> {
    /// Bytes that are read and written at once. Each record begins at a multiple of it.
    const CHUNK: usize = CHUNK_MIN
        .next_multiple_of(F::WRITE_SIZE)
        .next_multiple_of(F::READ_SIZE);

    /// Bytes that are erased at once.
    const SECTOR: u32 = match Self::CHUNK {
        CHUNK_MIN => F::ERASE_SIZE as u32,
        chunk => (8 * chunk).next_multiple_of(F::ERASE_SIZE) as u32,
    };

    /// An outbox that begins with what the flash has. Nothing is read before the first use.
    ///
    /// **The outbox erases all of `flash` in turn, beginning with sector 0.** Most drivers span the
    /// whole chip, your program included, so pass a partition.
    pub const fn new(flash: F) -> Self {
        const {
            assert!(
                Self::CHUNK <= CHUNK_MAX && Self::CHUNK.is_multiple_of(F::WRITE_SIZE),
                "READ_SIZE and WRITE_SIZE of the driver have to be powers of two, up to 512"
            );
            assert!(
                Self::SECTOR.is_multiple_of(Self::CHUNK as u32),
                "ERASE_SIZE of the driver has to be a multiple of 32, READ_SIZE and WRITE_SIZE"
            );
            assert!(WORDS > 0);
        }
        Self {
            flash,
            kept: Kept {
                boot: [0; 8],
                received: 0,
                is_known: false,
            },
            shift: 0,
            sequence: 0,
            newest: 0,
            end: 0,
            tail: 0,
            first: 0,
            next: 0,
            run_from: 0,
            keeps_ages: false,
            starts: 0,
            is_counted: false,
            owes_meta: true,
            freed: [0; WORDS],
            hints: [(u32::MAX, 0); 2],
        }
    }

    /// Keeps the ages of messages over a reset. Only for firmware whose `now_ms` went on meanwhile,
    /// such as that of a clock with a battery, and for less than 49 days.
    #[must_use]
    pub const fn keep_ages(mut self, is_on: bool) -> Self {
        self.keeps_ages = is_on;
        self
    }

    /// Gives the driver back.
    pub fn into_inner(self) -> F {
        self.flash
    }

    fn sectors(&self) -> u32 {
        (self.flash.capacity() / Self::SECTOR as usize) as u32
    }

    /// Start of the sector of this place.
    fn sector(at: u32) -> u32 {
        at - at % Self::SECTOR
    }

    fn sector_after(&self, at: u32) -> u32 {
        let behind = Self::sector(at) + Self::SECTOR;
        if behind / Self::SECTOR >= self.sectors() {
            0
        } else {
            behind
        }
    }

    /// Bytes that a record takes.
    fn size(len: usize) -> u32 {
        (HEAD + len).next_multiple_of(Self::CHUNK) as u32
    }

    /// Lends `work` a chunk. Only a driver with large units pays for a large one on the stack.
    fn with_chunk(work: impl FnOnce(&mut [u8]) -> Option<()>) -> Option<()> {
        if const { Self::CHUNK == CHUNK_MIN } {
            work(&mut Aligned([0; CHUNK_MIN]).0)
        } else {
            work(Aligned([0; CHUNK_MAX]).0.get_mut(..Self::CHUNK)?)
        }
    }

    /// Hands all bytes from `at` on to `take`, in pieces.
    fn read_all(&mut self, at: u32, len: usize, mut take: impl FnMut(&[u8])) -> Option<()> {
        Self::with_chunk(|chunk| {
            let mut done = 0;
            while done < len {
                self.flash.read(at + done as u32, chunk).ok()?;
                take(chunk.get(..len - done).unwrap_or(chunk));
                done += Self::CHUNK;
            }
            Some(())
        })
    }

    /// Fills `into` from the record at this place, without its first `skip` bytes.
    fn read_into(&mut self, at: u32, mut skip: usize, into: &mut [u8]) -> Option<()> {
        let len = skip + into.len();
        let mut places = into.iter_mut();
        self.read_all(at, len, |bytes| {
            let bytes = bytes.iter().skip(core::mem::take(&mut skip));
            bytes.zip(&mut places).for_each(|(from, to)| *to = *from);
        })
    }

    /// The record at this place, if it is whole.
    fn record(&mut self, at: u32) -> Option<Record> {
        let mut head = [0; HEAD];
        self.read_into(at, 0, &mut head)?;
        let [l0, l1, flags, topic, ..] = head;
        let len = usize::from(u16::from_le_bytes([l0, l1]));
        if at + Self::size(len) > Self::sector(at) + Self::SECTOR {
            return None;
        }
        let mut crc = crc32c(0, head.get(..HEAD - 4)?);
        let mut skip = HEAD;
        self.read_all(at, HEAD + len, |bytes| {
            crc = crc32c(crc, bytes.get(skip..).unwrap_or_default());
            skip = 0;
        })?;
        let (number, time) = (word(&head, 4), word(&head, 8));
        let record = Record {
            at,
            flags,
            topic,
            number,
            time,
            len,
        };
        (crc == word(&head, 12)).then_some(record)
    }

    /// The first whole record from this place on.
    fn walk(&mut self, mut at: u32) -> Option<Record> {
        loop {
            let is_newest = Self::sector(at) == self.newest;
            if is_newest && at >= self.end {
                return None;
            }
            let record = self.record(at);
            if record.is_some() || is_newest {
                return record;
            }
            at = self.sector_after(at);
        }
    }

    /// The first whole record after this one.
    fn walk_on(&mut self, record: &Record) -> Option<Record> {
        let behind = record.at + Self::size(record.len);
        if behind < Self::sector(record.at) + Self::SECTOR {
            return self.walk(behind);
        }
        let is_newest = Self::sector(record.at) == self.newest;
        if is_newest {
            None
        } else {
            self.walk(self.sector_after(record.at))
        }
    }

    /// Writes a record to `end`.
    fn write(&mut self, head: &Record, pieces: &[&[u8]]) -> Result<(), Full> {
        let [l0, l1] = (head.len as u16).to_le_bytes();
        let [n0, n1, n2, n3] = head.number.to_le_bytes();
        let [t0, t1, t2, t3] = head.time.to_le_bytes();
        let front = [
            l0, l1, head.flags, head.topic, n0, n1, n2, n3, t0, t1, t2, t3,
        ];
        let crc = pieces
            .iter()
            .fold(crc32c(0, &front), |crc, piece| crc32c(crc, piece));
        let crc = crc.to_le_bytes();
        let mut bytes = front
            .iter()
            .chain(&crc)
            .chain(pieces.iter().copied().flatten());
        let (mut at, end) = (self.end, self.end + Self::size(head.len));
        // If a write fails, nothing more is written to this sector.
        self.end = self.newest + Self::SECTOR;
        let written = Self::with_chunk(|chunk| {
            while at < end {
                chunk.fill_with(|| bytes.next().copied().unwrap_or(0xff));
                self.flash.write(at, chunk).ok()?;
                at += Self::CHUNK as u32;
            }
            Some(())
        });
        written.ok_or(Full)?;
        self.end = end;
        Ok(())
    }

    fn write_meta(&mut self, flags: u8, number: u32) -> Result<(), Full> {
        let (received, shift) = (self.kept.received.to_le_bytes(), self.shift.to_le_bytes());
        let (boot, first) = (self.kept.boot, self.first.to_le_bytes());
        let record = Record {
            at: 0,
            flags,
            topic: 0,
            number,
            time: self.starts,
            len: META_BYTES,
        };
        let is_known = [self.kept.is_known.into()];
        let next = (!self.next).to_le_bytes();
        self.write(
            &record,
            &[&boot, &received, &shift, &first, &is_known, &next],
        )
    }

    /// Appends META, if the flash takes it.
    fn store_meta(&mut self) {
        if self.make_room(META_BYTES, 0).is_ok() {
            let _ = self.write_meta(META, 0);
        }
    }

    /// Stores that messages were freed, if they would take much of the outbox after a reset: a
    /// sector, or an eighth of its numbers. `first` and `tail` are the values from before.
    fn store_progress(&mut self, first: u32, tail: u32) {
        let step = Self::most() / 8;
        let is_much =
            first / step != self.first / step || Self::sector(tail) != Self::sector(self.tail);
        let is_empty = self.first == self.next;
        if is_much || is_empty && self.owes_meta {
            self.owes_meta = !is_empty;
            self.store_meta();
        }
    }

    /// Takes over what START or META says.
    fn read_meta(&mut self, record: &Record) {
        self.starts = record.time;
        let bytes = &mut [0; META_BYTES];
        let read = self.read_into(record.at, HEAD, bytes);
        let (Some(()), Some(boot)) = (read, bytes.first_chunk()) else {
            return;
        };
        let (received, is_known) = (word(bytes, 8), bytes[20] != 0);
        self.kept = Kept {
            boot: *boot,
            received,
            is_known,
        };
        self.shift = word(bytes, 12);
        self.first = self.first.max(word(bytes, 16));
        self.next = self.next.max(!word(bytes, 21));
    }

    /// Makes room for a record, in the next sector if need be. `and_free` more sectors stay free.
    fn make_room(&mut self, len: usize, and_free: u32) -> Result<(), Full> {
        let size = Self::SECTOR;
        let fits = self.end + Self::size(len) <= self.newest + size;
        if fits && and_free == 0 {
            return Ok(());
        }
        let is_empty = self.first == self.next;
        let tail = Self::sector(self.tail);
        let free = if is_empty {
            // The newest one, too, if the record goes to the next.
            self.sectors() - u32::from(fits)
        } else if tail == self.newest {
            self.sectors() - 1
        } else if tail > self.newest {
            (tail - self.newest) / size - 1
        } else {
            self.sectors() - 1 - (self.newest - tail) / size
        };
        let is_too_large = Self::size(len) + Self::size(META_BYTES) > size;
        if is_too_large || free < and_free + u32::from(!fits) {
            return Err(Full);
        }
        if !fits {
            self.begin_sector(self.sector_after(self.newest))?;
        }
        if is_empty {
            self.tail = self.end;
        }
        Ok(())
    }

    /// Makes room to count a start. Half of the sector for notes is left to commands.
    fn make_room_for_start(&mut self) -> bool {
        self.make_room(META_BYTES, 1).is_ok()
            || self.make_room(META_BYTES, 0).is_ok() && self.end - self.newest < Self::SECTOR / 2
    }

    fn begin_sector(&mut self, at: u32) -> Result<(), Full> {
        self.flash.erase(at, at + Self::SECTOR).map_err(|_| Full)?;
        let before = self.newest;
        (self.newest, self.end) = (at, at);
        let begun = self.write_meta(START, self.sequence + 1);
        match begun {
            Ok(()) => self.sequence += 1,
            // The next try takes this sector again: the one behind it may have the only START.
            Err(Full) => (self.newest, self.end) = (before, before + Self::SECTOR),
        }
        begun
    }

    /// Moves `first` and `tail` to the first message that waits.
    fn move_tail(&mut self) {
        (self.first, self.tail) = match self.search(self.first) {
            Some(record) => (record.number, record.at),
            None => (self.next, self.newest),
        };
    }

    /// Finds the newest sector, and the oldest one that belongs to it.
    fn find_ends(&mut self) -> Option<u32> {
        let size = Self::SECTOR;
        let mut newest: Option<Record> = None;
        for sector in 0..self.sectors() {
            let start = self
                .record(sector * size)
                .filter(|record| record.flags == START);
            if start.is_some_and(|start| newest.is_none_or(|newest| start.number > newest.number)) {
                newest = start;
            }
        }
        let newest = newest?;
        self.sequence = newest.number;
        (self.newest, self.end) = (newest.at, newest.at + size);
        self.read_meta(&newest);
        let mut oldest = newest;
        for _ in 1..self.sectors() {
            let before = oldest
                .at
                .checked_sub(size)
                .unwrap_or((self.sectors() - 1) * size);
            let record = self.record(before).filter(|record| record.flags == START);
            match record.filter(|record| record.number + 1 == oldest.number) {
                Some(record) => oldest = record,
                None => break,
            }
        }
        Some(oldest.at)
    }

    /// Reads the log from its oldest sector on.
    fn replay(&mut self, oldest: u32) {
        let mut end = self.newest;
        let mut record = self.walk(oldest);
        while let Some(found) = record {
            if found.is_message() {
                self.next = found.number + 1;
                self.starts = self.starts.wrapping_add(1);
            } else {
                self.read_meta(&found);
            }
            end = found.at + Self::size(found.len);
            record = self.walk_on(&found);
        }
        self.next = self.next.max(self.first);
        self.run_from = self.next;
        // A torn record may stand after the last one; then the sector is full.
        let (mut is_erased, left) = (true, self.end.saturating_sub(end) as usize);
        let read = self.read_all(end, left, |bytes| {
            is_erased &= bytes.iter().all(|b| *b == 0xff)
        });
        if read.is_some() && is_erased {
            self.end = end;
        }
        self.first = self.first.max(self.next.saturating_sub(Self::most()));
        self.tail = oldest;
        self.move_tail();
    }

    fn most() -> u32 {
        WORDS as u32 * 32
    }

    fn freed_word(&mut self, number: u32) -> Option<&mut u32> {
        self.freed.get_mut((number % Self::most() / 32) as usize)
    }

    fn is_freed(&mut self, number: u32) -> bool {
        self.freed_word(number)
            .is_some_and(|word| *word >> (number & 31) & 1 != 0)
    }

    /// Lowest message from `number` on that waits.
    fn search(&mut self, number: u32) -> Option<Record> {
        let number = number.max(self.first);
        if number >= self.next {
            return None;
        }
        let hints = self
            .hints
            .iter()
            .filter(|(known, _)| (self.first..=number).contains(known));
        let at = hints.max().map_or(self.tail, |(_, at)| *at);
        let mut record = self.walk(at);
        while let Some(found) = record {
            let is_wanted = found.is_message() && found.number >= number;
            if is_wanted && !self.is_freed(found.number) {
                let [newer, _] = self.hints;
                if newer.0 != found.number {
                    self.hints = [(found.number, found.at), newer];
                }
                return Some(found);
            }
            record = self.walk_on(&found);
        }
        None
    }
}

/// Four bytes as a number.
fn word(bytes: &[u8], at: usize) -> u32 {
    let word = bytes.get(at..).and_then(<[u8]>::first_chunk);
    word.map_or(0, |word| u32::from_le_bytes(*word))
}

impl<F: NorFlash, const WORDS: usize> Outbox for Flash<F, WORDS> {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        self.is_counted = false;
        match self.find_ends() {
            Some(oldest) => self.replay(oldest),
            None => {
                self.kept.boot = random;
                // If it fails, the first `push` tries again, and says so.
                let _ = self.begin_sector(0);
            }
        }
        self.kept
    }

    fn next_number(&self) -> u32 {
        self.next.wrapping_add(self.shift)
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        let len = pieces.iter().map(|piece| piece.len()).sum();
        if self.next - self.first >= Self::most() {
            return Err(Full);
        }
        // A sector waits for notes about the gateway and about commands.
        self.make_room(len, 1)?;
        let flags = entry.level.bits() | if entry.has_key { KEY_FLAG } else { 0 };
        let time = entry.queued_ms.unwrap_or_default();
        let (topic, number) = (entry.topic, self.next);
        self.write(
            &Record {
                at: 0,
                flags,
                topic,
                number,
                time,
                len,
            },
            pieces,
        )?;
        self.next += 1;
        self.starts = self.starts.wrapping_add(1);
        self.is_counted = true;
        Ok(())
    }

    fn find(&mut self, from: u32) -> Option<Entry> {
        let record = self.search(from.saturating_sub(self.shift))?;
        Some(Entry {
            number: record.number.wrapping_add(self.shift),
            topic: record.topic,
            level: Level::from_bits(record.flags),
            has_key: record.flags & KEY_FLAG != 0,
            queued_ms: (self.keeps_ages || record.number >= self.run_from).then_some(record.time),
        })
    }

    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize> {
        let record = self.search(number.saturating_sub(self.shift))?;
        self.read_into(record.at, HEAD, into.get_mut(..record.len)?)?;
        Some(record.len)
    }

    fn free(&mut self, number: u32) {
        let number = number.saturating_sub(self.shift);
        if !(self.first..self.next).contains(&number) {
            return;
        }
        if let Some(word) = self.freed_word(number) {
            *word |= 1 << (number & 31);
        }
        let (first, tail) = (self.first, self.tail);
        self.move_tail();
        for number in first..self.first.min(first + Self::most()) {
            if let Some(word) = self.freed_word(number) {
                *word &= !(1 << (number & 31));
            }
        }
        self.store_progress(first, tail);
        // A full outbox may have had no room to count this start.
        self.note_start();
    }

    fn renumber(&mut self, from: u32, by: u32) {
        if self.search(from.saturating_sub(self.shift)).is_some() {
            // None of them was ever sent, so all get new numbers.
            self.shift = self.shift.wrapping_add(by);
            self.store_meta();
        } else if self.first == self.next {
            self.next += by;
            self.first = self.next;
        }
    }

    fn starts(&self) -> Option<u32> {
        Some(self.starts)
    }

    fn note_start(&mut self) {
        if !self.is_counted && self.make_room_for_start() {
            self.starts = self.starts.wrapping_add(1);
            self.is_counted = self.write_meta(META, 0).is_ok();
        }
    }

    fn note_known(&mut self) {
        if !self.kept.is_known {
            self.kept.is_known = true;
            self.store_meta();
        }
    }

    fn note_received(&mut self, id: u32) {
        self.kept.received = id;
        self.store_meta();
    }
}

#[cfg(test)]
mod tests;
