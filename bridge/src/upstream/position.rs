//! The order in which the uplink reads a partition: the records of a transaction at its commit.
//!
//! ```text
//! offset   10   11      12   13         14          15
//! batch    A    plain   B    B aborts   A commits   plain       it sends 11, 10, 15
//! ```
//! This is the order that subscribers get. The uplink's cursor is an offset, though, and tells
//! retention what may go. So it stays at the first record of an open transaction, and a read from
//! the cursor on meets all that is still to be sent. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use edge_site::{Committed, Marks, RecordBatch};

/// How far a partition was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadPosition {
    next: i64,
    /// The first offset that was passed over for each open transaction, by its producer id.
    open: BTreeMap<i64, i64>,
    /// The producer of a transaction that has committed, and the offsets to read again for it.
    commit: Option<(i64, Range<i64>)>,
}

/// The result of one read of the log.
pub(super) struct Batches {
    /// There are no other batches at these offsets.
    pub(super) offsets: Range<i64>,
    pub(super) list: Vec<RecordBatch>,
    /// The marks before the read.
    pub(super) marks: Marks,
    /// This state knows the transactions that were aborted by then.
    pub(super) committed: Committed,
}

impl ReadPosition {
    /// The offset at which the next read begins.
    pub(super) fn reads_from(&self) -> i64 {
        self.commit
            .as_ref()
            .map_or(self.next, |(_, left)| left.start)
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
        let firsts = firsts.chain(self.commit.iter_mut().map(|(_, left)| &mut left.start));
        firsts.for_each(|first| *first = offset.max(*first));
        self.commit.take_if(|(_, left)| left.is_empty());
    }

    /// Reads everything from this offset on again. It must not be behind
    /// [`ReadPosition::reads_from`].
    pub(super) fn rewind_to(&mut self, offset: i64) {
        (self.next, self.commit) = (offset, None);
        self.open.retain(|_, first| *first < offset);
    }

    /// Sets the offset of the next read, also back into the batch that was just returned.
    pub(super) fn move_to(&mut self, offset: i64) {
        match &mut self.commit {
            Some((_, left)) => left.start = offset,
            None => self.next = offset,
        }
    }

    /// The next batch to send, and the first offset of it that is wanted. None if it takes another
    /// read to find one.
    pub(super) fn next_in<'b>(&mut self, read: &'b Batches) -> Option<(&'b RecordBatch, i64)> {
        loop {
            self.commit.take_if(|(_, left)| left.is_empty());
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

    /// Goes behind a batch. Returns whether it is sent now.
    fn pass(&mut self, batch: &RecordBatch, committed: &Committed) -> bool {
        let (header, from) = (batch.header(), self.reads_from());
        self.move_to(batch.next_offset());
        if let Some((producer_id, left)) = &self.commit {
            let is_its = header.is_transactional() && header.producer_id == *producer_id;
            return is_its && header.base_offset < left.end && committed.counts(batch);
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

    /// Ends a transaction that is over and whose marker a disk has lost. Otherwise the cursor would
    /// stay for ever.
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
