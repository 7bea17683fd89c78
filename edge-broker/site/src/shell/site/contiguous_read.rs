//! Reads without gaps for the forwarder, which never returns to an offset that it has passed.
//!
//! Records that this disk lost may still be on another gateway, so a read stops before them until
//! the ledger counts them as lost. The gap is reported to the core, which transfers leadership to a
//! gateway that has the records.

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use super::Site;
use crate::model::read_committed::Committed;
use crate::model::state::holes::{self, Span};
use crate::model::{ReadError, State};
use crate::shell::inbox::Event;

impl Site {
    /// The `read_committed` view of a partition from an offset on. Call this before reading the
    /// batches, because retention removes an aborted transaction from the list together with its
    /// records.
    pub fn committed(&self, tp: TopicPartition, from: i64) -> Committed {
        let end = self.marks(tp).map_or(from, |marks| marks.stable_end);
        let aborted = self.aborted(tp, from, end);
        Committed { end, aborted }
    }

    /// Like `read`, but the result is empty only if no record is left up to the partition's end at
    /// the time of the call.
    pub(super) async fn read_settled(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        let end = self.marks(tp).map_or(from, |marks| marks.committed_end);
        let batches = self.read(tp, from, bytes_max).await?;
        if !batches.is_empty() || from >= end {
            return Ok(batches);
        }
        // The site thread can publish an end offset a moment before the frames that lead up to it.
        // Once the thread has answered a query, an empty read means that these records are gone.
        self.ask(|_| ()).await.map_err(|_| ReadError::Stopping)?;
        self.read(tp, from, bytes_max).await
    }

    /// Like [`read`](Site::read), but it stops before records that another gateway may have. If it
    /// is empty, no record is left between `from` and the end that the partition had at the call.
    pub async fn read_to_hole(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        let end = self.marks(tp).map_or(from, |marks| marks.committed_end);
        let mut batches = self.read_settled(tp, from, bytes_max).await?;
        let Some(hole) = self.first_hole(skipped((tp, from, end), &batches)).await? else {
            return Ok(batches);
        };
        self.shared().inbox.post(Event::Missing(hole));
        let (_, first, next) = hole;
        batches.retain(|batch| batch.next_offset() <= first);
        if batches.is_empty() {
            let text = format!("{first} to {} have to come from another gateway", next - 1);
            return Err(ReadError::Storage(text));
        }
        Ok(batches)
    }

    /// The first of these offsets that should have records, if the site has other gateways.
    async fn first_hole(&self, skipped: Vec<Span>) -> Result<Option<Span>, ReadError> {
        if skipped.is_empty() || self.members().list.len() < 2 {
            return Ok(None);
        }
        let first = move |state: &State| {
            let expected = |span| holes::expected(state, span);
            skipped.into_iter().flat_map(expected).next()
        };
        self.ask(first).await.map_err(|_| ReadError::Stopping)
    }
}

/// The offset ranges that a read skipped. If it returned no batch, that is the whole requested
/// range.
fn skipped((tp, from, end): Span, batches: &[RecordBatch]) -> Vec<Span> {
    let nexts = std::iter::once(from).chain(batches.iter().map(RecordBatch::next_offset));
    let bases = batches.iter().map(RecordBatch::base_offset);
    let between = nexts.zip(bases.chain(batches.is_empty().then_some(end)));
    let between = between.filter(|(next, base)| next < base);
    between.map(|(next, base)| (tp, next, base)).collect()
}
