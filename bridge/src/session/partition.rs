//! The position of the uplink in one partition: what was read, and what is not settled yet.
//!
//! ```text
//!  mark                                 position                end
//!   │ in flight, held, letters │ waiting │ only in the log       │
//! ```
//! A message is *settled* once the broker has it, or it has expired or become a dead letter. The
//! *mark* is the first unsettled offset, so it advances with the contiguous run of PUBACKs. It also
//! stays at the first record of an open transaction while later records are sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use edge_site::Marks;
use uplink::Ms;

use super::types::{Outgoing, Read};
use crate::position::ReadPosition;

/// The next read is made when fewer bytes than this wait in memory.
const WAITING_BYTES_LOW: usize = 256 << 10;
/// Nothing is read while this many dead letters wait to be written.
const LETTERS_MAX: usize = 1024;
/// The maximum number of offsets remembered in `ahead`. Messages beyond that may be sent twice.
const AHEAD_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Partition {
    pub(super) position: ReadPosition,
    /// The offset up to which the partition can be read.
    pub(super) end: i64,
    /// The value of `end` when the connection was made.
    pub(super) backlog_end: i64,
    /// The last mark that was reported to the cursor.
    pub(super) recorded: i64,
    waiting: VecDeque<Outgoing>,
    pub(super) waiting_bytes: usize,
    /// The offsets of all messages that were read and are not settled.
    open: BTreeSet<i64>,
    /// Messages that were taken for sending, and whose outcome is not known.
    pub(super) taken: usize,
    /// The first offset that a `search` has skipped.
    first_skipped: Option<i64>,
    /// Messages that reached the broker before an earlier one. They are sent again only if the
    /// earlier one is accepted.
    ahead: BTreeSet<i64>,
    /// Messages before this offset were overtaken by a later one that was accepted, so a denial of
    /// them is final.
    pub(super) overtaken_before: i64,
    /// The operator has asked to give up any message before this offset that the broker refuses.
    pub(super) skip_before: i64,
    /// The unsettled offsets that are to become dead letters, with their reasons.
    letters: BTreeMap<i64, String>,
    /// The offsets of the dead letters that are being written.
    writing: Vec<i64>,
    /// The number of the read that is in flight.
    pub(super) reading: Option<u64>,
    /// A read or a write has failed for this reason.
    pub(super) last_error: Option<String>,
    /// The partition is not tried again before this time.
    pub(super) paused_until: Option<Ms>,
}

impl Partition {
    /// Applies the partition's current offsets. Returns true if retention has removed records that
    /// the broker may lack.
    pub(super) fn handle_marks(&mut self, marks: &Marks) -> bool {
        let forwarded = marks.forwarded.unwrap_or(0).max(marks.start);
        let has_gap = self.mark() < marks.start.min(self.end);
        if forwarded > self.position.first_unread() {
            self.position.skip_to(forwarded);
            self.reading = None;
        }
        self.recorded = self.recorded.max(forwarded);
        self.end = self.end.max(marks.committed_end);
        has_gap
    }

    /// The first offset that the broker may lack.
    pub(super) fn mark(&self) -> i64 {
        let first = self.first_unsent().min(self.position.first_unread());
        first.max(self.recorded)
    }

    /// Like `mark`, but without the records of open transactions.
    pub(super) fn first_unsent(&self) -> i64 {
        self.first_open()
            .min(self.position.reads_from())
            .max(self.recorded)
    }

    fn first_open(&self) -> i64 {
        let first = self.open.first().copied().unwrap_or(i64::MAX);
        first.min(self.first_skipped.unwrap_or(i64::MAX))
    }

    pub(super) fn first_untaken(&self) -> i64 {
        self.waiting
            .front()
            .map_or(self.position.reads_from(), |it| it.offset)
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the partition has more to send, in memory or in the log.
    pub(super) fn has_more(&self) -> bool {
        let can_read = self.last_error.is_none() && self.letters.len() < LETTERS_MAX;
        self.has_waiting() || self.position.reads_from() < self.end && can_read
    }

    pub(super) fn wants_read(&self) -> bool {
        self.position.reads_from() < self.end
            && self.reading.is_none()
            && self.paused_until.is_none()
            && self.waiting_bytes < WAITING_BYTES_LOW
            && self.letters.len() < LETTERS_MAX
    }

    pub(super) fn push(&mut self, message: Outgoing) {
        self.open.insert(message.offset);
        self.waiting_bytes += message.bytes();
        self.waiting.push_back(message);
    }

    pub(super) fn add(&mut self, read: Read) {
        read.messages.into_iter().for_each(|it| self.push(it));
        for (offset, reason) in read.unreadable {
            self.open.insert(offset);
            self.add_letter(offset, format!("it cannot be decoded: {reason}"));
        }
        self.position = read.position;
    }

    /// Takes the next message that the broker lacks. The size of every dequeued message is
    /// subtracted from `all_bytes`.
    pub(super) fn take(&mut self, all_bytes: &mut usize) -> Option<Outgoing> {
        loop {
            let has_arrived = self.ahead.contains(&self.waiting.front()?.offset);
            let message = self
                .waiting
                .pop_front_if(|_| !has_arrived || self.taken == 0)?;
            let bytes = message.bytes();
            self.waiting_bytes -= bytes;
            *all_bytes -= bytes;
            if self.waiting.is_empty() {
                // Thousands of idle partitions must not each keep the allocation of their last
                // backlog.
                self.waiting.shrink_to(4);
            }
            if !has_arrived {
                return Some(message);
            }
            self.settle(message.offset);
        }
    }

    /// Skips a message until the next rewind.
    pub(super) fn pass_over(&mut self, offset: i64) {
        self.open.remove(&offset);
        self.first_skipped = Some(self.first_skipped.map_or(offset, |first| first.min(offset)));
    }

    /// Whether the broker has received messages after this one, and few enough of them to send them
    /// again.
    pub(super) fn can_repeat_after(&self, offset: i64) -> bool {
        self.ahead.len() < AHEAD_MAX && self.ahead.last().is_some_and(|last| *last > offset)
    }

    /// Records that the broker has accepted a message.
    pub(super) fn handle_pass(&mut self, offset: i64) {
        if self.first_open() < offset {
            self.ahead.split_off(&offset);
            if self.ahead.len() >= AHEAD_MAX {
                self.ahead.pop_first();
            }
            self.ahead.insert(offset);
        } else if !self.ahead.is_empty() {
            self.ahead.clear();
        }
        self.settle(offset);
    }

    pub(super) fn settle(&mut self, offset: i64) {
        self.open.remove(&offset);
    }

    pub(super) fn add_letter(&mut self, offset: i64, reason: String) {
        self.letters.insert(offset, reason);
    }

    /// Takes the run of dead letters at the mark, to be written. Later ones wait, so that a restart
    /// or a rewind does not write them twice.
    pub(super) fn take_letters(&mut self) -> Option<Vec<(i64, String)>> {
        if self.letters.is_empty() || !self.writing.is_empty() || self.paused_until.is_some() {
            return None;
        }
        let letter = |offset: &i64| Some((*offset, self.letters.get(offset)?.clone()));
        let is_at_mark = |offset: &&i64| self.first_skipped.is_none_or(|first| **offset < first);
        let letters: Vec<_> = self
            .open
            .iter()
            .take_while(is_at_mark)
            .map_while(letter)
            .collect();
        self.writing = letters.iter().map(|(offset, _)| *offset).collect();
        (!letters.is_empty()).then_some(letters)
    }

    /// Completes a write of dead letters, and returns how many messages it settled.
    pub(super) fn finish_letters(&mut self, are_written: bool) -> u64 {
        let mut written = std::mem::take(&mut self.writing);
        written.retain(|offset| are_written && self.letters.remove(offset).is_some());
        written.iter().for_each(|offset| self.settle(*offset));
        written.len() as u64
    }

    /// Rewinds to the first unsettled message that is not a dead letter. Everything from there on
    /// is read again.
    pub(super) fn rewind(&mut self) {
        self.open.extend(self.first_skipped.take());
        self.taken = 0;
        let mut open = self.open.iter().copied();
        if let Some(first) = open.find(|offset| !self.letters.contains_key(offset)) {
            let first = first.min(self.position.reads_from());
            self.open.split_off(&first);
            self.letters.split_off(&first);
            self.position.rewind_to(first);
            self.position.skip_to(self.recorded);
        }
        (self.waiting, self.waiting_bytes, self.reading) = (VecDeque::new(), 0, None);
    }
}
