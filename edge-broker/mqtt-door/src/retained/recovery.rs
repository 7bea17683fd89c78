//! Rebuilds the index of retained messages from the log at the start, and retries damaged parts.
//!
//! Unreadable records are reported and skipped, and the others are served. The store salvages a
//! damaged slice within seconds, so the skipped records are retried later. The store itself counts
//! permanently lost records in the ledger.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use base::lock;
use edge_site::state::RetainedBy;
use edge_site::{OnDamage, Piece, ReadError, RecordBatch};

use super::index::RetainedIndex;
use super::{Retained, decode_records};

const READ_BYTES_MAX: usize = 1 << 20;
/// The interval between attempts to read missing records.
const RETRY: Duration = Duration::from_secs(10);
/// The maximum number of missing ranges. Further gaps are merged into the last one.
const MISSING_COUNT_MAX: usize = 64;

impl Retained {
    /// Fills the index from the frames up to `committed`, before the first connection is accepted.
    /// `awaiting` has the moments of the subscriptions that still await their retained messages.
    pub(crate) async fn load(&self, committed: u64, awaiting: Vec<RetainedBy>) {
        self.index().pass(committed, 0);
        self.check_site().await;
        self.index().set_awaiting(awaiting);
        let Some(partition) = self.topic().map(|topic| topic.partition(0)) else {
            return;
        };
        let Some(marks) = self.site.marks(partition) else {
            return;
        };
        self.index().follow(partition.topic);
        if let Some(log) = self.site.stored_log() {
            log.expect_lone_reads(partition);
        }
        let all = marks.start..marks.committed_end;
        self.index().set_missing(vec![all]);
        self.read_missing().await;
        while self.expire() {}
        for Range { start, end } in &self.index().missing {
            log::error!(
                "the retained messages at _retained@{start}..{end} cannot be read, and are missing \
                 until the disk returns them"
            );
        }
    }

    /// Retries the missing records until none are left.
    pub(super) async fn retry_missing(&self) {
        while !self.index().missing.is_empty() {
            smol::Timer::after(RETRY).await;
            self.read_missing().await;
            if self.index().missing.is_empty() {
                log::info!("all retained messages that the disk still has can be read again");
            }
        }
    }

    async fn read_missing(&self) {
        let log = self.index().log;
        let partition = self.topic().map(|topic| topic.partition(0));
        if let Some(partition) = partition.filter(|partition| Some(partition.topic) == log) {
            let reader = self.site.partition_reader(partition, OnDamage::Skip);
            let read = |offsets| {
                // The log may have more expired messages than fit in the index.
                while self.index().bytes > self.bytes_max().0 && self.expire() {}
                reader.read(offsets, READ_BYTES_MAX)
            };
            read_missing(&self.index, &read).await;
            self.notify_presence(&self.index());
        }
    }
}

/// Reads what is missing into the index; the offsets that cannot be read stay missing.
async fn read_missing<R: Future<Output = Result<Piece, ReadError>>>(
    index: &Mutex<RetainedIndex>,
    read: &impl Fn(Range<i64>) -> R,
) {
    let missing = lock(index).missing.to_vec();
    let mut still_missing = Vec::new();
    for (number, Range { start, end }) in missing.into_iter().enumerate() {
        let (mut at, is_first) = (start, number == 0);
        while at < end {
            let piece = match read(at..end).await {
                Ok(piece) if !piece.offsets.is_empty() => piece,
                _ => {
                    add(&mut still_missing, at..end);
                    break;
                }
            };
            at = piece.offsets.end;
            if piece.is_damaged() {
                add(&mut still_missing, piece.offsets);
            } else if is_first && still_missing.is_empty() {
                lock(index).pass_missing(at);
            }
            apply(index, &piece.batches, end);
        }
    }
    lock(index).set_missing(still_missing);
}

fn apply(index: &Mutex<RetainedIndex>, batches: &[RecordBatch], end: i64) {
    let found: Vec<_> = batches
        .iter()
        .flat_map(|it| decode_records(it, None))
        .collect();
    let mut index = lock(index);
    // The dispatcher applies the records from `end` on.
    for found in found.iter().filter(|found| found.offset < end) {
        let frame = index.frame_of(found.offset);
        index.apply(found, frame);
    }
}

fn add(missing: &mut Vec<Range<i64>>, offsets: Range<i64>) {
    let is_full = missing.len() >= MISSING_COUNT_MAX;
    match missing.last_mut() {
        Some(last) if last.end == offsets.start || is_full => last.end = offsets.end,
        _ => missing.push(offsets),
    }
}

#[cfg(test)]
mod tests;
