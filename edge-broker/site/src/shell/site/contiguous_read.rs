//! Reading for the forwarder, which never comes back to an offset that it has passed.
//!
//! Records that this disk lost may be on another gateway. So a read stops before them until they
//! are in the ledger. The core hears of the hole, and gives the lead to a gateway that has them.

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use super::{OnDamage, Site};
use crate::model::read_committed::Committed;
use crate::model::state::holes::{self, Span};
use crate::model::{ReadError, State};
use crate::shell::inbox::Event;

impl Site {
    /// The batches that count from an offset on. Ask before reading them: retention takes an
    /// aborted transaction off the list together with its records.
    pub fn committed(&self, tp: TopicPartition, from: i64) -> Committed {
        let end = self.marks(tp).map_or(from, |marks| marks.stable_end);
        let aborted = self.aborted(tp, from, end);
        Committed { end, aborted }
    }

    /// Committed batches of producers, and the offset to read on from. It passes no record that
    /// another gateway may have: it is a partition reader for which every gap is an error.
    ///
    /// [`ReadError::Storage`] says that the next record is such a one. Safe to drop.
    pub async fn read_unbroken(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<(Vec<RecordBatch>, i64), ReadError> {
        let reader = self.partition_reader(tp, OnDamage::AwaitCopy);
        let piece = reader.read(from..i64::MAX, bytes_max).await?.whole()?;
        Ok((piece.batches, piece.offsets.end))
    }

    /// A read that is empty only if no record is left up to the end that the partition had.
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
        // The site thread can publish an end a moment before the frames that lead up to it.
        // Once it has answered, an empty read means that these records are gone.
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

/// Offsets that a read passed over; without a batch that is all that was wanted.
fn skipped((tp, from, end): Span, batches: &[RecordBatch]) -> Vec<Span> {
    let nexts = std::iter::once(from).chain(batches.iter().map(RecordBatch::next_offset));
    let bases = batches.iter().map(RecordBatch::base_offset);
    let between = nexts.zip(bases.chain(batches.is_empty().then_some(end)));
    let between = between.filter(|(next, base)| next < base);
    between.map(|(next, base)| (tp, next, base)).collect()
}
