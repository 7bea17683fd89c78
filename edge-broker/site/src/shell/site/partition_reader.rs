//! Reads a partition piece by piece. Each read returns either batches or a gap with its cause.
//!
//! ```text
//! offsets   0 … 99      100 … 185   186 … 188   189 …
//! piece     gap:        batches     gap:        batches
//!           retention               damage
//! ```
//! Offsets that compaction or a restore has left empty do not count as a gap. The caller tracks its
//! own offset, so a read is cancel-safe.

use std::ops::Range;
use std::pin::Pin;

use edge_log::TopicPartition;
use kafka_wire::{RecordBatch, RecordView};

use super::Site;
use crate::model::ReadError;
use crate::model::committed_frame::Unpacked;
use crate::model::read_committed::Committed;
use crate::shell::damaged_read::{Reading, next_readable, read_up_to_damage};

/// How a reader handles records that cannot be read from this disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// The damaged records are reported as a gap.
    Skip,
    /// The read fails until the store has salvaged what is left of the records.
    Fail,
    /// Like `Fail`, but the read keeps failing while another gateway may have the records. This is
    /// for cursors, which never return to an offset.
    AwaitCopy,
}

#[derive(Clone, Copy)]
enum Isolation<'r> {
    Committed,
    AsOf(&'r Committed),
    Uncommitted,
}

/// Reads one partition, by default as Kafka's `read_committed` does.
#[derive(Clone, Copy)]
pub struct PartitionReader<'r> {
    site: &'r Site,
    tp: TopicPartition,
    on_damage: OnDamage,
    isolation: Isolation<'r>,
}

/// The outcome of one read.
#[derive(Debug, Default)]
pub struct Piece {
    /// The offsets that this piece covers. The range is empty only if nothing more can be read for
    /// now.
    pub offsets: Range<i64>,
    /// Whole batches, so the first and the last may have records outside of the offsets.
    pub batches: Vec<RecordBatch>,
    /// The bytes that were read, including batches that were filtered out.
    pub read_bytes: usize,
    /// Why the records in `offsets` are missing: [`ReadError::OffsetOutOfRange`] for retention, and
    /// [`ReadError::Storage`] for damage.
    pub gap: Option<ReadError>,
}

impl Site {
    /// A reader of a partition.
    pub fn partition_reader(&self, tp: TopicPartition, on_damage: OnDamage) -> PartitionReader<'_> {
        PartitionReader {
            site: self,
            tp,
            on_damage,
            isolation: Isolation::Committed,
        }
    }

    /// Reads the next piece of several partitions in one pass, if the first one shares its packs
    /// with others. A partition gets no piece where its own reader is needed, as at a gap.
    pub async fn read_together(
        &self,
        starts: Vec<(TopicPartition, i64)>,
        bytes_max: usize,
    ) -> Vec<(TopicPartition, Piece)> {
        let view = |&(tp, from): &_| (tp, from, self.committed(tp, from));
        let views = Vec::from_iter(starts.iter().map(view));
        let _permit = self.inner.reads.acquire().await;
        let reader = self.shared().reader();
        let read = smol::unblock(move || reader?.read_together(&starts, bytes_max).ok()).await;
        let piece =
            |((tp, from, committed), mut batches): ((_, _, Committed), Vec<RecordBatch>)| {
                let read_bytes = batches.iter().map(|it| it.bytes().len()).sum();
                let next = committed.sift(&mut batches).filter(|next| *next > from)?;
                let piece = Piece {
                    offsets: from..next,
                    batches,
                    read_bytes,
                    gap: None,
                };
                Some((tp, piece))
            };
        let all = views.into_iter().zip(read.unwrap_or_default());
        all.filter_map(piece).collect()
    }
}

impl<'r> PartitionReader<'r> {
    /// Makes the reader use the aborted transactions and the stable end of an earlier moment.
    pub fn as_of(mut self, committed: &'r Committed) -> Self {
        self.isolation = Isolation::AsOf(committed);
        self
    }

    /// Makes the reader also return markers and the batches of open and aborted transactions.
    pub fn uncommitted(mut self) -> Self {
        self.isolation = Isolation::Uncommitted;
        self
    }

    /// Reads the first piece of `offsets`, with about `bytes_max` bytes but at least one batch.
    pub fn read(
        self,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Pin<Box<dyn Future<Output = Result<Piece, ReadError>> + Send + 'r>> {
        Box::pin(self.read_piece(offsets, bytes_max))
    }

    async fn read_piece(self, offsets: Range<i64>, bytes_max: usize) -> Result<Piece, ReadError> {
        let PartitionReader {
            site,
            tp,
            on_damage,
            ..
        } = self;
        let marks = site.marks(tp).ok_or(ReadError::UnknownTopic)?;
        let current;
        let committed = match self.isolation {
            Isolation::Committed => {
                current = site.committed(tp, offsets.start);
                Some(&current)
            }
            Isolation::AsOf(committed) => Some(committed),
            Isolation::Uncommitted => None,
        };
        let end = committed.map_or(marks.committed_end, |it| it.end);
        let offsets = offsets.start..offsets.end.min(end.max(marks.start));
        let read = move |at, bytes_max| async move {
            match on_damage {
                OnDamage::AwaitCopy => site.read_to_hole(tp, at, bytes_max).await,
                _ => site.read_settled(tp, at, bytes_max).await,
            }
        };
        let mut piece = Piece::read_by(&read, offsets, bytes_max, on_damage).await?;
        if let Some(committed) = committed {
            committed.sift(&mut piece.batches);
        }
        Ok(piece)
    }
}

impl Piece {
    /// Reads the first piece of `offsets` from any source of batches.
    pub async fn read_by<R: Reading>(
        read: &impl Fn(i64, usize) -> R,
        offsets: Range<i64>,
        bytes_max: usize,
        on_damage: OnDamage,
    ) -> Result<Piece, ReadError> {
        let Range { start: from, end } = offsets;
        let found = match on_damage {
            OnDamage::AwaitCopy => read(from, bytes_max).await,
            _ => read_up_to_damage(read, from, bytes_max).await,
        };
        let next = match &found {
            Ok(batches) => batches.last().map_or(end, RecordBatch::next_offset),
            Err(ReadError::OffsetOutOfRange { start, .. }) if *start > from => *start,
            Err(ReadError::Storage(_)) if on_damage == OnDamage::Skip => {
                next_readable(read, from, end).await
            }
            Err(error) => return Err(error.clone()),
        };
        let mut piece = Piece {
            offsets: from..next.min(end).max(from),
            ..Piece::default()
        };
        match found {
            Ok(batches) => piece.batches = batches,
            Err(cause) => piece.gap = Some(cause),
        }
        piece.read_bytes = piece.batches.iter().map(|it| it.bytes().len()).sum();
        piece.batches.retain(|batch| batch.base_offset() < end);
        Ok(piece)
    }

    /// Returns the piece, or its cause as an error if it is a gap.
    pub fn whole(mut self) -> Result<Piece, ReadError> {
        self.gap.take().map_or(Ok(self), Err)
    }

    /// Whether the piece is a gap of records that cannot be read.
    pub fn is_damaged(&self) -> bool {
        matches!(self.gap, Some(ReadError::Storage(_)))
    }

    /// Calls `visit` for each record within `offsets` that can be decoded.
    pub fn each_record(&self, visit: &mut dyn FnMut(RecordView<'_>)) {
        for batch in &self.batches {
            for (offset, record) in Unpacked::new(batch, self.offsets.start).records() {
                match record {
                    Ok(record) if offset < self.offsets.end => visit(record),
                    _ => break,
                }
            }
        }
    }
}
