//! Tracks the uplink's read position in a partition. The records of a transaction are read when its
//! commit marker is reached.
//!
//! ```text
//! offset   10   11      12   13         14          15
//! batch    A    plain   B    B aborts   A commits   plain       it sends 11, 10, 15
//! ```
//! Subscribers receive records in the same order. However, the uplink's cursor is a single offset,
//! which tells retention what it may remove. The cursor therefore stays at the first record of an
//! open transaction, so that reading from it finds everything that is still unsent. This module
//! does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use edge_site::{Committed, Marks, RecordBatch};

/// How far a partition was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadPosition {
    next: i64,
    /// The first skipped offset of each open transaction, by producer id.
    open: BTreeMap<i64, i64>,
    /// The producer of a transaction that has committed, and the offsets to read again for it.
    commit: Option<(i64, Range<i64>)>,
}

/// The result of one read of the log.
pub(super) struct Batches {
    /// The offsets that the read covers. `list` has every batch in this range.
    pub(super) offsets: Range<i64>,
    pub(super) list: Vec<RecordBatch>,
    /// The partition's watermarks, taken before the read.
    pub(super) marks: Marks,
    /// The transactions that had been aborted as of `marks`.
    pub(super) committed: Committed,
}

impl ReadPosition {
    /// The offset at which the next read begins.
    pub(super) fn reads_from(&self) -> i64 {
        self.commit
            .as_ref()
            .map_or(self.next, |(_, unread)| unread.start)
    }

    /// The first offset that may still have something to read.
    pub(super) fn first_unread(&self) -> i64 {
        self.open
            .values()
            .copied()
            .fold(self.reads_from(), i64::min)
    }

    /// Records that nothing before this offset is wanted any more.
    pub(super) fn skip_to(&mut self, offset: i64) {
        if offset > self.next {
            self.next = offset;
            self.open.clear();
        }
        let firsts = self.open.values_mut();
        let firsts = firsts.chain(self.commit.iter_mut().map(|(_, unread)| &mut unread.start));
        firsts.for_each(|first| *first = offset.max(*first));
        self.commit.take_if(|(_, unread)| unread.is_empty());
    }

    /// Rewinds so that everything from `offset` on is read again. `offset` must not be greater than
    /// [`ReadPosition::reads_from`].
    pub(super) fn rewind_to(&mut self, offset: i64) {
        (self.next, self.commit) = (offset, None);
        self.open.retain(|_, first| *first < offset);
    }

    /// Sets the offset of the next read, which may lie within the batch that was just returned.
    pub(super) fn move_to(&mut self, offset: i64) {
        match &mut self.commit {
            Some((_, unread)) => unread.start = offset,
            None => self.next = offset,
        }
    }

    /// Returns the next batch to send and the first wanted offset in it, or `None` if another read
    /// is needed.
    pub(super) fn next_in<'b>(&mut self, read: &'b Batches) -> Option<(&'b RecordBatch, i64)> {
        loop {
            self.commit.take_if(|(_, unread)| unread.is_empty());
            self.end_unmarked(&read.marks);
            let from = self.reads_from();
            if !read.offsets.contains(&from) {
                return None;
            }
            let at = read.list.partition_point(|it| it.next_offset() <= from);
            match read.list.get(at) {
                Some(batch) if self.pass(batch, &read.committed) => return Some((batch, from)),
                Some(_) => {}
                None => self.move_to(read.offsets.end),
            }
        }
    }

    /// Advances past a batch. Returns whether the batch is to be sent now.
    fn pass(&mut self, batch: &RecordBatch, committed: &Committed) -> bool {
        let (header, from) = (batch.header(), self.reads_from());
        self.move_to(batch.next_offset());
        if let Some((producer_id, unread)) = &self.commit {
            let is_in_transaction = header.is_transactional() && header.producer_id == *producer_id;
            return is_in_transaction && header.base_offset < unread.end && committed.counts(batch);
        }
        if header.is_control() {
            let first = self.open.remove(&header.producer_id);
            let first = first.filter(|_| batch.marker_commits() == Some(true));
            self.commit = first.map(|first| (header.producer_id, first..header.base_offset));
        } else if header.is_transactional() {
            let first = header.base_offset.max(from);
            self.open.entry(header.producer_id).or_insert(first);
        }
        !header.is_transactional()
    }

    /// Ends a finished transaction whose marker was lost to disk damage. Otherwise the cursor would
    /// never advance.
    fn end_unmarked(&mut self, marks: &Marks) {
        if self.commit.is_some() || self.next < marks.committed_end {
            return;
        }
        let end = marks.stable_end;
        let mut open = self.open.iter_mut();
        if let Some((&producer_id, first)) = open.find(|(_, first)| **first < end) {
            self.commit = Some((producer_id, *first..end));
            // Its producer may have begun another one.
            *first = end;
            if end == self.next {
                self.open.remove(&producer_id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
