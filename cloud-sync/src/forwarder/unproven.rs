//! Counts possible duplicates, which are records sent without proof that central lacks them.
//!
//! A record is never skipped for lack of proof. It is sent, counted once, and reported with its
//! offset and the cause.
//!
//! A duplicate goes uncounted if Kafka forgets the producer in the ten seconds between the query
//! and the resend, or before the arrival of a late request that the resend has overtaken. If Kafka
//! forgets the producer between a refused batch and the next one, records can be reordered.

use std::ops::Range;

use edge_site::TopicPartition;

use super::{
    Forwarder,
    types::{Cause, PartitionNote, PerhapsTwice},
};

/// The offsets of one partition that have been counted as possible duplicates.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The disjoint counted ranges that the forwarded offset has not passed yet.
    counted: Vec<Range<i64>>,
    /// The end offset and the cause of the most recently counted range.
    last: Option<(i64, Cause)>,
    /// The counts that have not been reported yet.
    unreported: Vec<PerhapsTwice>,
    /// Offsets that are about to be resent without a check, and have not been logged yet.
    unchecked: Option<Range<i64>>,
}

impl Tally {
    /// Records a batch that will be counted unless its response proves that it is the only copy.
    /// Its offsets are logged before it is sent, because a crash may come before that response.
    pub fn note_unchecked(&mut self, offsets: Range<i64>) {
        let end = offsets.end;
        self.unchecked.get_or_insert(offsets).end = end;
    }

    /// Counts the records of a batch that have not been counted before.
    pub fn count(&mut self, offsets: Range<i64>, records: u32, cause: Cause) {
        let overlap =
            |counted: &Range<i64>| counted.end.min(offsets.end) - counted.start.max(offsets.start);
        let counted: i64 = self
            .counted
            .iter()
            .map(|counted| overlap(counted).max(0))
            .sum();
        let records = i64::from(records).min(offsets.end - offsets.start - counted) as u64;
        if records == 0 {
            return;
        }
        let touching = self.counted.extract_if(.., |counted| overlap(counted) >= 0);
        let join =
            |one: Range<i64>, other: Range<i64>| one.start.min(other.start)..one.end.max(other.end);
        let joined = touching.fold(offsets.clone(), join);
        self.counted.push(joined);
        let continues = self.last.replace((offsets.end, cause)) == Some((offsets.start, cause));
        match self.unreported.last_mut().filter(|_| continues) {
            Some(last) => (last.offsets.end, last.records) = (offsets.end, last.records + records),
            None => self.unreported.push(PerhapsTwice {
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
    pub(super) fn report_perhaps_twice(&mut self, tp: TopicPartition) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let forwarded = partition.forwarded;
        let tally = &mut partition.tally;
        tally.counted.retain(|range| range.end > forwarded);
        let (unchecked, counted) = (
            tally.unchecked.take(),
            std::mem::take(&mut tally.unreported),
        );
        if let Some(offsets) = unchecked {
            self.emit_note(tp, PartitionNote::Unchecked(offsets));
        }
        for records in counted {
            self.emit_note(tp, PartitionNote::PerhapsTwice(records));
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
        let told = tally
            .unreported
            .iter()
            .map(|t| (t.offsets.clone(), t.records));
        assert_eq!(told.collect::<Vec<_>>(), [(20..40, 20), (15..22, 5)]);
    }
}
