//! Finds the newest records that match a query, across several partitions.
//!
//! The search goes back from the end of each partition in growing steps, and remembers only
//! positions. [`Tail`] then reads the records from there.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use edge_site::{OnDamage, Unpacked};

use super::{READ_BYTES_MAX, Tail};

/// For a larger count there is no search, and the tail simply starts that many records before the
/// end of each partition.
const NEWEST_MAX: u64 = 10_000;

/// The number of offsets that the first step searches.
const LOOK_BACK_MIN: i64 = 256;

/// The factor by which each further step extends the search.
const LOOK_BACK_GROWTH: i64 = 8;

/// A record's timestamp and offset.
type Found = (i64, i64);

impl Tail {
    /// Moves the cursors back from the end to the newest `count` matching records.
    pub(super) async fn seek_newest(&mut self, count: u64) {
        if count > NEWEST_MAX {
            return self.step_back(count);
        }
        let count = count as usize;
        let mut newest = BinaryHeap::new();
        for position in 0..self.cursors.len() {
            for (timestamp_ms, offset) in self.newest_of(position, count).await {
                newest.push(Reverse((timestamp_ms, offset, position)));
                if newest.len() > count {
                    newest.pop();
                }
            }
        }
        for Reverse((_, offset, position)) in newest {
            let cursor = &mut self.cursors[position];
            cursor.next = cursor.next.min(offset);
        }
    }

    fn step_back(&mut self, count: u64) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        for cursor in &mut self.cursors {
            let marks = self.site.marks(cursor.partition);
            let start = marks.map_or(cursor.next, |marks| marks.start);
            cursor.next = cursor.next.saturating_sub(count).max(start);
        }
    }

    /// The newest `count` matching records of one partition, oldest first.
    async fn newest_of(&self, position: usize, count: usize) -> VecDeque<Found> {
        let cursor = &self.cursors[position];
        let Some(marks) = self.site.marks(cursor.partition) else {
            return VecDeque::new();
        };
        let mut back = LOOK_BACK_MIN.max(count as i64);
        loop {
            let from = cursor.next.saturating_sub(back).max(marks.start);
            let found = self.last_matches(position, from, count).await;
            if found.len() >= count || from == marks.start {
                return found;
            }
            back = back.saturating_mul(LOOK_BACK_GROWTH);
        }
    }

    /// The last `count` matching records from offset `from` on. Unreadable records are skipped
    /// silently, because the tail reports them when it reaches them.
    async fn last_matches(&self, position: usize, from: i64, count: usize) -> VecDeque<Found> {
        let cursor = &self.cursors[position];
        let (mut next, mut found) = (from, VecDeque::new());
        let reader = self.site.partition_reader(cursor.partition, OnDamage::Skip);
        let routes = (self.routes)();
        while next < cursor.next {
            let Ok(piece) = reader.read(next..cursor.next, READ_BYTES_MAX).await else {
                break;
            };
            next = piece.offsets.end.max(next + 1);
            for batch in &piece.batches {
                let viewer = routes.viewer(&cursor.topic, batch.is_of_client());
                let unpacked = Unpacked::new(batch, from);
                for (offset, record) in unpacked.records() {
                    let record = record.ok().filter(|record| {
                        offset < cursor.next && self.query.fits(&viewer.view(*record))
                    });
                    found.extend(record.map(|record| (record.timestamp_ms, offset)));
                    if found.len() > count {
                        found.pop_front();
                    }
                }
            }
        }
        found
    }
}
