//! Records that are sent without proof that central lacks them, and so may be there twice.
//!
//! Nothing is ever skipped for want of proof. Such records are counted instead, each of them once,
//! and reported with their offsets and the cause.
//!
//! A duplicate goes uncounted if Kafka forgets the producer in the ten seconds between the query
//! and the repetition, or before a late request that the repetition has overtaken. If it forgets
//! between a refused batch and the next one, the order can change.

use std::ops::Range;

use edge_site::TopicPartition;

use super::{
    Forwarder,
    types::{Cause, PartitionNote, PerhapsTwice},
};

/// The counted offsets of one partition.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Ranges at or beyond the mark, which do not overlap.
    counted: Vec<Range<i64>>,
    /// The end and the cause of the newest count.
    last: Option<(i64, Cause)>,
    untold: Vec<PerhapsTwice>,
    /// Offsets that are about to be repeated without a check, and that the log does not name yet.
    unchecked: Option<Range<i64>>,
}

impl Tally {
    /// Notes a batch that is counted only if its answer is no proof. A crash may come before that
    /// answer, so its offsets are logged before it leaves.
    pub fn note_unchecked(&mut self, offsets: Range<i64>) {
        let end = offsets.end;
        self.unchecked.get_or_insert(offsets).end = end;
    }

    /// Counts the records of a batch, as far as they were not counted before.
    pub fn count(&mut self, offsets: Range<i64>, records: u32, cause: Cause) {
        let overlap =
            |known: &Range<i64>| known.end.min(offsets.end) - known.start.max(offsets.start);
        let known: i64 = self.counted.iter().map(|known| overlap(known).max(0)).sum();
        let records = i64::from(records).min(offsets.end - offsets.start - known) as u64;
        if records == 0 {
            return;
        }
        let touching = self.counted.extract_if(.., |known| overlap(known) >= 0);
        let join =
            |one: Range<i64>, other: Range<i64>| one.start.min(other.start)..one.end.max(other.end);
        let joined = touching.fold(offsets.clone(), join);
        self.counted.push(joined);
        let continues = self.last.replace((offsets.end, cause)) == Some((offsets.start, cause));
        match self.untold.last_mut().filter(|_| continues) {
            Some(last) => (last.offsets.end, last.records) = (offsets.end, last.records + records),
            None => self.untold.push(PerhapsTwice {
                offsets,
                records,
                cause,
                continues,
            }),
        }
    }
}

impl Forwarder {
    /// Reports the records that a partition has counted since the last call.
    pub(super) fn tell_perhaps_twice(&mut self, tp: TopicPartition) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let forwarded = partition.forwarded;
        let tally = &mut partition.tally;
        tally.counted.retain(|known| known.end > forwarded);
        let (unchecked, counted) = (tally.unchecked.take(), std::mem::take(&mut tally.untold));
        if let Some(offsets) = unchecked {
            self.tell(tp, PartitionNote::Unchecked(offsets));
        }
        for records in counted {
            self.tell(tp, PartitionNote::PerhapsTwice(records));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Tally};

    #[test]
    fn a_record_is_counted_once_however_its_batches_are_cut() {
        let mut tally = Tally::default();
        tally.count(20..30, 10, Cause::NoWrites);
        tally.count(30..40, 10, Cause::NoWrites);
        tally.count(25..35, 10, Cause::Budget);
        tally.count(15..22, 7, Cause::Budget);
        let told = tally.untold.iter().map(|t| (t.offsets.clone(), t.records));
        assert_eq!(told.collect::<Vec<_>>(), [(20..40, 20), (15..22, 5)]);
    }
}
