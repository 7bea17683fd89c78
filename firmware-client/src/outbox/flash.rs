//! An outbox in flash, whose messages survive a reset or a power cut.
//!
//! The sectors form a ring and are written in order, so that they wear evenly. Each begins with a
//! START record, which repeats the metadata that must survive when older sectors are erased:
//!
//! ```text
//!  | START 7, message 40, message 41, META | START 8, message 42, erased … | START 6, … |
//!                                                             end ┘          └ tail
//! ```
//!
//! A META record updates that metadata, which includes the lowest pending message number. It is
//! written when the outbox first becomes empty after a start, which is when a device goes to sleep,
//! and otherwise only occasionally. Some acknowledged messages can therefore reappear after a
//! reset, until the gateway's WELCOME frees them. A record torn by a power cut fails its checksum,
//! and the rest of its sector is not used until it is erased.
//!
//! A start counter makes the nonces of each start unique. START and META store it in their `time`
//! field, and each message after them implicitly adds one.
//!
//! Messages are marked as unsent until a gateway has responded in their start. That response is
//! recorded before anything is sent: by a META, or in half the space by an empty message that
//! repeats the last number. A search finds the real message first. So the messages behind the last
//! META or unmarked message have never been sent.
//!
//! The `sequential-storage` crate is unsuitable, because its queue is async and frees messages only
//! in order. This outbox is synchronous and frees them in any order.

use embedded_storage::nor_flash::NorFlash;

use super::{Entry, Full, Kept, Outbox, TOPIC_BYTES, TOPIC_FOLLOWS, topic_len, word};
use crate::wire::Level;
use crate::wire::crc::crc32c;

/// The size of a record's header: length, flags, `TOPIC_FOLLOWS`, number, time and checksum.
const HEAD: usize = 2 + 1 + 1 + 4 + 4 + 4;
/// The smallest unit for reads and writes.
const CHUNK_MIN: usize = 32;
/// The largest supported unit for reads and writes.
const CHUNK_MAX: usize = 512;
/// The payload size of START and META: boot value, last command, `shift`, `first`, `is_known` and
/// `next`. `next` is stored inverted, so that the `0xff` padding in a record from version 0.5 reads
/// as 0.
const META_BYTES: usize = 8 + 4 + 4 + 4 + 1 + 4;

const KEY_FLAG: u8 = 4;
const UNSENT_FLAG: u8 = 8;
const META: u8 = 0x40;
const START: u8 = 0x80;

/// An outbox that stores messages through an `embedded-storage` flash driver.
///
/// The outbox uses all of `F`, which must have at least two sectors. It holds up to `WORDS * 32`
/// messages, and each word takes 4 bytes of RAM. One sector is reserved for metadata, so that a
/// full outbox can still record completed commands: 60 with 4 KiB sectors. Any further commands
/// would be repeated after a reset.
///
/// The outbox also counts starts, so that nonces differ even if `random` repeats. When it is full,
/// it uses up to half of the reserved sector for that, which is 62 starts with 4 KiB sectors. After
/// that, the nonces depend on `random` alone until messages are acknowledged.
///
/// The driver gets buffers in RAM that are aligned to 32 bytes, and its read and write units may be
/// up to 512 bytes. Each record takes whole units, so with a unit above 32 bytes the counts above
/// are lower. A sector then consists of as many erase blocks as are needed to hold eight units.
pub struct Flash<F, const WORDS: usize = 8> {
    flash: F,
    stored: Kept,
    /// Difference between the numbers that the gateway sees and those in the flash.
    shift: u32,
    /// The sequence number of the newest sector.
    sequence: u32,
    /// The address of the newest sector.
    newest: u32,
    /// The address for the next record, in the newest sector or at its end.
    end: u32,
    /// The address at which the pending messages begin.
    tail: u32,
    /// The lowest pending message number, as stored in flash (without `shift`).
    first: u32,
    /// The next message number, as stored in flash.
    next: u32,
    /// The first message number since the last reset. The timestamps of earlier messages are
    /// invalid unless `keeps_ages` is set.
    run_from: u32,
    keeps_ages: bool,
    /// The value of the start counter that the next start would read.
    starts: u32,
    /// Whether the flash says that a gateway has responded since this start.
    start_recorded: bool,
    /// The number, as stored in flash, from which on no message was sent before this start.
    unsent_from: u32,
    /// Whether to write META when the outbox becomes empty.
    owes_meta: bool,
    /// A bitmap of freed messages, indexed by `number % (WORDS * 32)`.
    freed: [u32; WORDS],
    /// The numbers and addresses of the most recently found messages, to speed up searches.
    hints: [(u32, u32); 2],
}

#[derive(Clone, Copy)]
struct Record {
    at: u32,
    flags: u8,
    topic: u32,
    number: u32,
    time: u32,
    len: usize,
}

impl Record {
    fn is_message(&self) -> bool {
        self.flags & (START | META) == 0
    }

    /// The bytes of `len` that the topic takes.
    fn topic_len(&self) -> usize {
        topic_len(self.topic)
    }
}

/// A buffer for the driver. DMA needs whole words, or whole lines of a Cortex-M7's cache.
#[repr(align(32))]
struct Aligned<const N: usize>([u8; N]);

impl<F: NorFlash, const WORDS: usize> Flash<F, WORDS> {
    /// The unit for reads and writes. Records are aligned to it.
    const CHUNK: usize = CHUNK_MIN
        .next_multiple_of(F::WRITE_SIZE)
        .next_multiple_of(F::READ_SIZE);

    /// The size of a sector, which is the unit for erasing.
    const SECTOR: u32 = match Self::CHUNK {
        CHUNK_MIN => F::ERASE_SIZE as u32,
        chunk => (8 * chunk).next_multiple_of(F::ERASE_SIZE) as u32,
    };

    /// Creates an outbox that resumes from the contents of `flash`. Nothing is read before the
    /// first use.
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
            stored: Kept {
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
            start_recorded: false,
            unsent_from: 0,
            owes_meta: true,
            freed: [0; WORDS],
            hints: [(u32::MAX, 0); 2],
        }
    }

    /// Preserves the ages of messages across a reset. Use this only if `now_ms` keeps running
    /// during a reset, as with a battery-backed clock, and messages wait for less than 49 days.
    #[must_use]
    pub const fn keep_ages(mut self, is_on: bool) -> Self {
        self.keeps_ages = is_on;
        self
    }

    /// Consumes the outbox and returns the driver.
    pub fn into_inner(self) -> F {
        self.flash
    }

    fn sectors(&self) -> u32 {
        (self.flash.capacity() / Self::SECTOR as usize) as u32
    }

    /// Returns the start of the sector that contains `at`.
    fn sector(at: u32) -> u32 {
        at - at % Self::SECTOR
    }

    fn sector_after(&self, at: u32) -> u32 {
        let after = Self::sector(at) + Self::SECTOR;
        if after / Self::SECTOR >= self.sectors() {
            0
        } else {
            after
        }
    }

    /// Returns the size in flash of a record with `len` bytes of payload.
    fn size(len: usize) -> u32 {
        (HEAD + len).next_multiple_of(Self::CHUNK) as u32
    }

    /// Calls `work` with an aligned buffer of one chunk. The large stack buffer is used only for
    /// drivers with large units.
    fn with_chunk(work: impl FnOnce(&mut [u8]) -> Option<()>) -> Option<()> {
        if const { Self::CHUNK == CHUNK_MIN } {
            work(&mut Aligned([0; CHUNK_MIN]).0)
        } else {
            work(Aligned([0; CHUNK_MAX]).0.get_mut(..Self::CHUNK)?)
        }
    }

    /// Reads `len` bytes at `at`, and passes them to `take` one chunk at a time.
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

    /// Fills `into` from the record at `at`, skipping its first `skip` bytes.
    fn read_into(&mut self, at: u32, mut skip: usize, into: &mut [u8]) -> Option<()> {
        let len = skip + into.len();
        let mut slots = into.iter_mut();
        self.read_all(at, len, |bytes| {
            let bytes = bytes.iter().skip(core::mem::take(&mut skip));
            bytes.zip(&mut slots).for_each(|(from, to)| *to = *from);
        })
    }

    /// Reads the record at `at`, if it is intact.
    fn record(&mut self, at: u32) -> Option<Record> {
        let mut head = [0; HEAD + TOPIC_BYTES];
        self.read_into(at, 0, &mut head)?;
        let [l0, l1, flags, place, ..] = head;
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
        let topic = match place {
            TOPIC_FOLLOWS => word(&head, HEAD),
            _ => place.into(),
        };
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

    /// Returns the first intact record at or after `at`.
    fn record_from(&mut self, mut at: u32) -> Option<Record> {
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

    /// Returns the first intact record after `record`.
    fn record_after(&mut self, record: &Record) -> Option<Record> {
        let after = record.at + Self::size(record.len);
        if after < Self::sector(record.at) + Self::SECTOR {
            return self.record_from(after);
        }
        let is_newest = Self::sector(record.at) == self.newest;
        if is_newest {
            None
        } else {
            self.record_from(self.sector_after(record.at))
        }
    }

    /// Writes a record to `end`.
    fn write(&mut self, head: &Record, pieces: &[&[u8]]) -> Result<(), Full> {
        let [l0, l1] = (head.len as u16).to_le_bytes();
        let [n0, n1, n2, n3] = head.number.to_le_bytes();
        let [t0, t1, t2, t3] = head.time.to_le_bytes();
        let place = head.topic.min(TOPIC_FOLLOWS.into()) as u8;
        let front = [l0, l1, head.flags, place, n0, n1, n2, n3, t0, t1, t2, t3];
        let topic = head.topic.to_le_bytes();
        let crc = crc32c(crc32c(0, &front), &topic[..head.topic_len()]);
        let crc = pieces.iter().fold(crc, |crc, piece| crc32c(crc, piece));
        let crc_and_topic = (u64::from(head.topic) << 32 | u64::from(crc)).to_le_bytes();
        let mut bytes = front
            .iter()
            .chain(&crc_and_topic[..4 + head.topic_len()])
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
        let (received, shift) = (self.stored.received.to_le_bytes(), self.shift.to_le_bytes());
        let (boot, first) = (self.stored.boot, self.first.to_le_bytes());
        let record = Record {
            at: 0,
            flags,
            topic: 0,
            number,
            time: self.starts,
            len: META_BYTES,
        };
        let is_known = [self.stored.is_known.into()];
        let next = (!self.next).to_le_bytes();
        self.write(
            &record,
            &[&boot, &received, &shift, &first, &is_known, &next],
        )
    }

    /// Writes that a gateway has responded, which also stores the start counter.
    fn write_response(&mut self) -> Result<(), Full> {
        if self.first == self.next {
            return self.write_meta(META, 0);
        }
        let repeat = Record {
            at: 0,
            flags: 0,
            topic: u32::MAX,
            number: self.next - 1,
            time: 0,
            len: TOPIC_BYTES,
        };
        self.write(&repeat, &[])
    }

    /// Appends a META record if there is space. Errors are ignored.
    fn store_meta(&mut self) {
        if self.make_room(META_BYTES, 0).is_ok() {
            let _ = self.write_meta(META, 0);
        }
    }

    /// Persists that messages were freed, so that few of them reappear after a reset. META is
    /// written when `tail` enters another sector, when `first` passes another eighth of the
    /// capacity, or when the outbox becomes empty with `owes_meta` set. The arguments are the
    /// previous values.
    fn store_progress(&mut self, first: u32, tail: u32) {
        let step = Self::messages_max() / 8;
        let crossed_step =
            first / step != self.first / step || Self::sector(tail) != Self::sector(self.tail);
        let is_empty = self.first == self.next;
        if crossed_step || is_empty && self.owes_meta {
            self.owes_meta = !is_empty;
            self.store_meta();
        }
    }

    /// Loads the metadata from a START or META record.
    fn read_meta(&mut self, record: &Record) {
        self.starts = record.time;
        let bytes = &mut [0; META_BYTES];
        let read = self.read_into(record.at, HEAD, bytes);
        let (Some(()), Some(boot)) = (read, bytes.first_chunk()) else {
            return;
        };
        let (received, is_known) = (word(bytes, 8), bytes[20] != 0);
        self.stored = Kept {
            boot: *boot,
            received,
            is_known,
        };
        self.shift = word(bytes, 12);
        self.first = self.first.max(word(bytes, 16));
        self.next = self.next.max(!word(bytes, 21));
    }

    /// Ensures that there is space for a record, starting a new sector if necessary. The given
    /// number of further sectors must remain free.
    fn make_room(&mut self, len: usize, spare_sectors: u32) -> Result<(), Full> {
        let size = Self::SECTOR;
        let fits = self.end + Self::size(len) <= self.newest + size;
        if fits && spare_sectors == 0 {
            return Ok(());
        }
        let is_empty = self.first == self.next;
        let tail = Self::sector(self.tail);
        let free = if is_empty {
            // If the record starts a new sector, the current one is free too.
            self.sectors() - u32::from(fits)
        } else if tail == self.newest {
            self.sectors() - 1
        } else if tail > self.newest {
            (tail - self.newest) / size - 1
        } else {
            self.sectors() - 1 - (self.newest - tail) / size
        };
        let is_too_large = Self::size(len) + Self::size(META_BYTES) > size;
        if is_too_large || free < spare_sectors + u32::from(!fits) {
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

    /// Ensures that there is space to record a start. Half of the reserved sector is left for
    /// commands.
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
            // Retry the same sector next time, because the one after it may hold the only START.
            Err(Full) => (self.newest, self.end) = (before, before + Self::SECTOR),
        }
        begun
    }

    /// Moves `first` and `tail` to the first pending message.
    fn move_tail(&mut self) {
        (self.first, self.tail) = match self.search(self.first) {
            Some(record) => (record.number, record.at),
            None => (self.next, self.newest),
        };
    }

    /// Finds and loads the newest sector. Returns the address of the oldest one in an unbroken
    /// sequence with it, or `None` if there is no valid sector.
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

    /// Restores the state by reading all records, starting at the oldest sector.
    fn replay(&mut self, oldest: u32) {
        let mut end = self.newest;
        let mut record = self.record_from(oldest);
        while let Some(found) = record {
            if found.is_message() {
                self.next = found.number + 1;
                self.starts = self.starts.wrapping_add(1);
            } else {
                self.read_meta(&found);
            }
            if found.flags & (START | UNSENT_FLAG) == 0 {
                self.unsent_from = self.next;
            }
            end = found.at + Self::size(found.len);
            record = self.record_after(&found);
        }
        self.next = self.next.max(self.first);
        self.run_from = self.next;
        // If a torn record follows the last intact one, the sector is treated as full.
        let (mut is_erased, left) = (true, self.end.saturating_sub(end) as usize);
        let read = self.read_all(end, left, |bytes| {
            is_erased &= bytes.iter().all(|b| *b == 0xff)
        });
        if read.is_some() && is_erased {
            self.end = end;
        }
        self.first = self
            .first
            .max(self.next.saturating_sub(Self::messages_max()));
        self.tail = oldest;
        self.move_tail();
    }

    /// The maximum number of messages in the outbox.
    fn messages_max() -> u32 {
        WORDS as u32 * 32
    }

    fn freed_word(&mut self, number: u32) -> Option<&mut u32> {
        self.freed
            .get_mut((number % Self::messages_max() / 32) as usize)
    }

    fn is_freed(&mut self, number: u32) -> bool {
        self.freed_word(number)
            .is_some_and(|word| *word >> (number & 31) & 1 != 0)
    }

    /// Returns the lowest pending message from `number` on.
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
        let mut record = self.record_from(at);
        while let Some(found) = record {
            let is_wanted = found.is_message() && found.number >= number;
            if is_wanted && !self.is_freed(found.number) {
                let [newer, _] = self.hints;
                if newer.0 != found.number {
                    self.hints = [(found.number, found.at), newer];
                }
                return Some(found);
            }
            record = self.record_after(&found);
        }
        None
    }
}

impl<F: NorFlash, const WORDS: usize> Outbox for Flash<F, WORDS> {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        self.start_recorded = false;
        match self.find_ends() {
            Some(oldest) => self.replay(oldest),
            None => {
                self.stored.boot = random;
                // If this fails, the first `push` retries and reports the error.
                let _ = self.begin_sector(0);
            }
        }
        self.stored
    }

    fn next_number(&self) -> u32 {
        self.next.wrapping_add(self.shift)
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        let len = topic_len(entry.topic) + pieces.iter().map(|piece| piece.len()).sum::<usize>();
        if self.next - self.first >= Self::messages_max() {
            return Err(Full);
        }
        // Reserve one sector for META records.
        self.make_room(len, 1)?;
        let flags = entry.level.bits() | if entry.has_key { KEY_FLAG } else { 0 };
        let flags = flags | if self.start_recorded { 0 } else { UNSENT_FLAG };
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
        let len = record.len.checked_sub(record.topic_len())?;
        self.read_into(record.at, HEAD + record.topic_len(), into.get_mut(..len)?)?;
        Some(len)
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
        for number in first..self.first.min(first + Self::messages_max()) {
            if let Some(word) = self.freed_word(number) {
                *word &= !(1 << (number & 31));
            }
        }
        self.store_progress(first, tail);
        // The outbox may have been too full to record this start earlier.
        self.note_start();
    }

    fn renumber(&mut self, _from: u32, by: u32) {
        // The client has removed the messages below `from`.
        self.shift = self.shift.wrapping_add(by);
        self.store_meta();
    }

    fn starts(&self) -> Option<u32> {
        Some(self.starts)
    }

    fn note_start(&mut self) {
        if !self.start_recorded && self.make_room_for_start() {
            self.starts = self.starts.wrapping_add(1);
            self.start_recorded = self.write_response().is_ok();
        }
    }

    fn unsent_from(&self) -> u32 {
        self.unsent_from.wrapping_add(self.shift)
    }

    fn note_known(&mut self) {
        if !self.stored.is_known {
            self.stored.is_known = true;
            self.store_meta();
        }
    }

    fn note_received(&mut self, id: u32) {
        self.stored.received = id;
        self.store_meta();
    }
}

#[cfg(test)]
mod tests;
