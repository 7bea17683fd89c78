//! Read-ahead for a consumer that is catching up. Its next response is read while it processes the
//! current one.
//!
//! The Java client sends no Fetch until it has consumed the previous response, so it would
//! otherwise wait for every read. The fetch session makes its next request predictable. Records are
//! read ahead only if the last prediction was right, so a client that behaves differently causes no
//! wasted reads.

use std::sync::Arc;
use std::time::Duration;

use base::{Signal, background, within};
use kafka_wire::RecordBatch;
use smol::Task;

use super::{PartitionRead, Position, Query, Read};
use crate::Door;

/// A consumer whose response has at least this size is assumed to be catching up.
const BYTES_MIN: usize = 512 << 10;

/// Prefetched records are dropped if they are not requested within this time.
const UNCLAIMED_TIMEOUT: Duration = Duration::from_millis(250);

/// The prediction of a consumer's next query, and its prefetched result.
#[derive(Default)]
pub(crate) struct ReadAhead {
    expected: Option<Query>,
    was_predicted: bool,
    pending: Option<Pending>,
}

struct Pending {
    claimed: Arc<Signal>,
    task: Task<Option<Read>>,
}

impl ReadAhead {
    /// Returns the result of `query`, if it was read ahead and is still valid.
    pub async fn take(&mut self, door: &Door, query: &Query) -> Option<Read> {
        self.was_predicted = self.expected.take().as_ref() == Some(query);
        let pending = self.pending.take().filter(|_| self.was_predicted)?;
        pending.claimed.give();
        let mut read = pending.task.await?;
        let has_records = read.found.iter().any(|one| !one.batches.is_empty());
        let mut all = query.positions.iter().zip(&mut read.found);
        let is_valid = all.all(|(at, found)| {
            at.topic_partition
                .is_ok_and(|tp| found.renew(door, tp, at.offset))
        });
        (has_records && is_valid).then_some(read)
    }

    /// Records the response to a session's query, predicts the next query, and may start to read
    /// it.
    pub fn note_answer(&mut self, door: &Arc<Door>, query: Query, found: &[PartitionRead]) {
        if found.iter().map(PartitionRead::bytes).sum::<usize>() < BYTES_MIN {
            return;
        }
        let next = predict_next(query, found);
        // Offsets before the log start are served from the archive's cache, and need no prefetch.
        let is_in_log = |at: &Position| {
            let marks = at.topic_partition.and_then(|tp| door.marks(tp));
            marks.is_ok_and(|marks| marks.start <= at.offset)
        };
        let may_prefetch = !door.answers.is_tight() && next.positions.iter().all(is_in_log);
        self.pending =
            (self.was_predicted && may_prefetch).then(|| start(door.clone(), next.clone()));
        self.expected = Some(next);
    }
}

/// Predicts the next query: advances each offset past the records in `found`, and rotates the
/// partitions so that the last one that returned records comes last.
fn predict_next(mut query: Query, found: &[PartitionRead]) -> Query {
    let mut served = 0;
    for (at, (position, found)) in query.positions.iter_mut().zip(found).enumerate() {
        if let Some(offset) = found.batches.last().map(RecordBatch::next_offset) {
            position.offset = offset;
            served = at + 1;
        }
    }
    query.positions.rotate_left(served);
    query
}

fn start(door: Arc<Door>, query: Query) -> Pending {
    let claimed = Arc::new(Signal::default());
    let signal = claimed.clone();
    let task = background::spawn(async move {
        let read = query.read(&door).await;
        within(UNCLAIMED_TIMEOUT, signal.given())
            .await
            .map(|()| read)
    });
    Pending { claimed, task }
}
