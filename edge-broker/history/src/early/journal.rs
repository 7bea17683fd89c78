//! The messages that subscribers have had from memory in the last seconds. This module does no I/O.
//!
//! Every message at QoS 0 passes here, so noting one only appends its bytes. Readers sort them out.

use std::collections::VecDeque;
use std::sync::Arc;

/// The most memory for the journal. A commit is due long before so much waits for it.
const BYTES_MAX: usize = 2 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// The memory of a chunk without entries.
const EMPTY_BYTES: usize = 128;
/// After so many seconds, a message is in the log or in the spool if it ever gets there.
pub(crate) const KEPT_S: u64 = 8;

/// How far the log and the spool were when subscribers got a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The last committed frame.
    pub frame: u64,
    /// The last proposal that was delivered from the spool.
    pub proposal: u64,
}

/// A message in the journal.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'c> {
    pub number: u64,
    pub after: Mark,
    pub timestamp_ms: i64,
    pub topic: &'c [u8],
    /// The encoded key, value and headers of its record. They are empty for a large message.
    pub parts: &'c [u8],
}

struct Head {
    after: Mark,
    timestamp_ms: i64,
    topic_bytes: u32,
    parts_bytes: u32,
}

/// Consecutive entries.
#[derive(Default)]
pub(crate) struct Chunk {
    first: u64,
    /// The second in which it was closed.
    second: u64,
    heads: Vec<Head>,
    bytes: Vec<u8>,
}

impl Chunk {
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = &self.bytes[..];
        (self.first..).zip(&self.heads).map(move |(number, head)| {
            let (topic, parts);
            (topic, rest) = rest.split_at(head.topic_bytes as usize);
            (parts, rest) = rest.split_at(head.parts_bytes as usize);
            Entry {
                number,
                after: head.after,
                timestamp_ms: head.timestamp_ms,
                topic,
                parts,
            }
        })
    }

    fn end(&self) -> u64 {
        self.first + self.heads.len() as u64
    }

    fn held_bytes(&self) -> usize {
        EMPTY_BYTES + self.heads.capacity() * size_of::<Head>() + self.bytes.capacity()
    }
}

#[derive(Default)]
pub(crate) struct Journal {
    closed: VecDeque<Arc<Chunk>>,
    closed_bytes: usize,
    open: Chunk,
    second: u64,
    /// The disk may have refused the messages of the chunks that were closed before this second.
    unstored_before: u64,
}

impl Journal {
    /// Adds a message, whose record `write` appends. Returns whether a chunk was closed.
    #[inline]
    pub fn push(
        &mut self,
        (after, timestamp_ms): (Mark, i64),
        topic: &[u8],
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let bytes = &mut self.open.bytes;
        bytes.extend_from_slice(topic);
        let parts_at = bytes.len();
        write(bytes);
        self.open.heads.push(Head {
            after,
            timestamp_ms,
            topic_bytes: topic.len() as u32,
            parts_bytes: (bytes.len() - parts_at) as u32,
        });
        let is_full = bytes.len() >= CHUNK_BYTES;
        if is_full {
            let count = self.open.heads.len();
            self.close();
            self.open.heads.reserve_exact(count + count / 8);
            self.open.bytes.reserve_exact(CHUNK_BYTES + CHUNK_BYTES / 8);
        }
        is_full
    }

    fn close(&mut self) {
        let next = Chunk {
            first: self.open.end(),
            ..Chunk::default()
        };
        let mut chunk = std::mem::replace(&mut self.open, next);
        if !chunk.heads.is_empty() {
            chunk.second = self.second;
            self.closed_bytes += chunk.held_bytes();
            self.closed.push_back(Arc::new(chunk));
        }
    }

    /// Counts a second.
    pub fn handle_tick(&mut self, is_disk_failing: bool) {
        self.close();
        self.second += 1;
        if is_disk_failing {
            self.unstored_before = self.second + 1;
        }
    }

    /// Whether the disk may refuse the messages that come now.
    pub fn is_disk_failing(&self) -> bool {
        self.second < self.unstored_before
    }

    /// Takes a chunk that is too old or too much, and says whether the disk may have refused it.
    pub fn poll_dropped(&mut self) -> Option<(Arc<Chunk>, bool)> {
        let (is_full, second) = (self.closed_bytes > BYTES_MAX, self.second);
        let chunk = (self.closed).pop_front_if(|it| is_full || it.second + KEPT_S < second)?;
        self.closed_bytes -= chunk.held_bytes();
        let is_unstored = chunk.second < self.unstored_before;
        Some((chunk, is_unstored))
    }

    /// The chunks with the entries from this number on, as far as the journal still has them.
    pub fn chunks_from(&mut self, number: u64) -> Vec<Arc<Chunk>> {
        if !self.open.heads.is_empty() {
            self.close();
        }
        let passed = self.closed.partition_point(|it| it.end() <= number);
        self.closed.range(passed..).cloned().collect()
    }

    /// The numbers of the entries that it has.
    pub fn numbers(&self) -> std::ops::Range<u64> {
        self.closed.front().map_or(self.open.first, |it| it.first)..self.open.end()
    }

    pub fn held_bytes(&self) -> usize {
        self.closed_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(journal: &mut Journal, topic: &str, bytes: usize) {
        let write = |to: &mut Vec<u8>| to.resize(to.len() + bytes, 7);
        journal.push((Mark::default(), 0), topic.as_bytes(), write);
    }

    fn dropped(journal: &mut Journal) -> Vec<(String, bool)> {
        let chunks = std::iter::from_fn(|| journal.poll_dropped());
        let first = |(chunk, is_unstored): (Arc<Chunk>, bool)| {
            let topic = chunk.entries().next().unwrap().topic.to_vec();
            (String::from_utf8(topic).unwrap(), is_unstored)
        };
        chunks.map(first).collect()
    }

    #[test]
    fn only_messages_from_around_a_failure_count_as_unstored() {
        let (mut journal, mut all) = (Journal::default(), Vec::new());
        for second in 0..40 {
            if [0, 14, 16, 20].contains(&second) {
                push(&mut journal, &second.to_string(), 10);
            }
            journal.handle_tick(second == 15);
            all.extend(dropped(&mut journal));
        }
        let expected = [("0", false), ("14", true), ("16", true), ("20", false)];
        assert_eq!(all, expected.map(|(it, flag)| (it.to_owned(), flag)));
        assert_eq!((journal.held_bytes(), journal.numbers()), (0, 4..4));
    }

    #[test]
    fn a_flood_stays_within_the_limit_and_a_reader_can_tell_what_it_has_missed() {
        let mut journal = Journal::default();
        for _ in 0..50_000 {
            push(&mut journal, "flood", 100);
            dropped(&mut journal);
            assert!(journal.held_bytes() <= BYTES_MAX);
        }
        let numbers = journal.numbers();
        assert!(numbers.start > 0 && numbers.end == 50_000);
        let chunks = journal.chunks_from(0);
        let entries = chunks.iter().flat_map(|it| it.entries());
        assert!(entries.map(|it| it.number).eq(numbers));
    }
}
