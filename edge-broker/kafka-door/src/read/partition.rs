//! Reads one partition for a Fetch response: its offsets, batches and aborted transactions.
//!
//! A producer's batch is served unchanged. A batch that the gateway compressed itself is served
//! uncompressed, because no client chose that codec and many cannot read it without an extra
//! package. The request's limits apply to the sizes as served.
//!
//! Offsets before the start of the log are read from the archive, if one serves reads. So are the
//! offsets that a restore skips (a jump), because the lost gateway may have archived records there.

use std::ops::Range;
use std::sync::Arc;

use edge_site::{Aborted, Marks, TopicPartition};
use kafka_wire::protocol::{AbortedTransaction, ErrorCode, PartitionData};
use kafka_wire::{ClientMarks, Compression, DECOMPRESSED_BYTES_MAX, RecordBatch};
use sinks::archive::{Fetched, Reader, is_jump};

use crate::Door;
use crate::error::unreadable;

/// The first version whose clients read zstd.
const ZSTD_VERSION: i16 = 10;

/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_VERSION: i16 = 6;

/// The size limit of a partition's first read. That read shows how much the batches grow when
/// decompressed, so that the next one reads only what fits into the response.
const FIRST_READ_BYTES_MAX: usize = 128 << 10;

/// The options of a Fetch that apply to all of its partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    pub version: i16,
    /// Whether the isolation level is `read_committed`, which stops at the first open transaction.
    pub read_committed: bool,
    /// The size limit for the records of all partitions together.
    pub bytes_max: usize,
    /// Whether the user is over its quota, in which case the response has offsets but no records.
    pub is_throttled: bool,
}

/// One partition of an answer.
pub(crate) struct PartitionRead {
    /// All response fields except the records.
    pub data: PartitionData,
    pub batches: Vec<RecordBatch>,
}

impl PartitionRead {
    /// The total size of the batches.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes().len()).sum()
    }

    /// Updates an earlier read from `offset` with the partition's current watermarks. Returns false
    /// if the read has to be repeated.
    pub(super) fn renew(&mut self, door: &Door, tp: TopicPartition, offset: i64) -> bool {
        let marks = door.marks(tp).ok();
        let Some(marks) = marks.filter(|it| self.data.error_code == 0 && it.start <= offset) else {
            return false;
        };
        let start = match door.history.reader() {
            Some(_) => self.data.log_start_offset,
            None => marks.start,
        };
        self.data = PartitionData {
            partition_index: self.data.partition_index,
            aborted_transactions: self.data.aborted_transactions.take(),
            ..with_watermarks(marks, start)
        };
        true
    }
}

/// The bytes that a partition may have, and whether its first batch may be larger.
type Limit = (usize, bool);

/// The batches of one partition, as they are served.
#[derive(Default)]
struct Served {
    batches: Vec<RecordBatch>,
    bytes: usize,
    /// The records' size in the log.
    stored_bytes: usize,
}

impl Served {
    /// Adds a stored batch. Returns false if it does not fit.
    fn add(&mut self, stored: RecordBatch, (bytes_max, may_exceed): Limit) -> bool {
        let stored_bytes = stored.bytes().len();
        let batch = match stored.is_of_client() {
            true => stored.with_marks(ClientMarks::default()),
            // A damaged batch is served as it is, and the consumer reports it.
            false => stored
                .uncompressed(DECOMPRESSED_BYTES_MAX)
                .unwrap_or(stored),
        };
        let bytes = self.bytes + batch.bytes().len();
        if bytes > bytes_max && !(may_exceed && self.batches.is_empty()) {
            return false;
        }
        (self.bytes, self.stored_bytes) = (bytes, self.stored_bytes + stored_bytes);
        self.batches.push(batch);
        true
    }

    /// The offset and the stored bytes of the next read, if another batch is likely to fit.
    fn next_read(&self, end: i64, bytes_max: usize) -> Option<(i64, usize)> {
        let (last, left) = (self.batches.last()?, bytes_max.saturating_sub(self.bytes));
        let stored_bytes = left as u64 * self.stored_bytes as u64 / self.bytes as u64;
        let has_more = last.next_offset() < end && left >= last.bytes().len();
        has_more.then_some((last.next_offset(), stored_bytes as usize))
    }
}

impl ReadOptions {
    /// Whether there is something to read at an offset.
    pub fn has_records(&self, door: &Door, tp: TopicPartition, offset: i64) -> bool {
        let marks = door.site.marks(tp);
        let is_served = |marks: Marks| offset >= marks.start || door.history.reader().is_some();
        marks.is_some_and(|marks| offset < self.end(marks) && is_served(marks))
    }

    /// Reads one partition, leaving `partition_index` unset. Also returns whether more records are
    /// available than the limit allowed.
    pub async fn partition(
        &self,
        door: &Door,
        topic_partition: Result<TopicPartition, ErrorCode>,
        offset: i64,
        limit: Limit,
    ) -> (PartitionRead, bool) {
        let read = async {
            let tp = topic_partition?;
            let local = self.read(door, tp, offset, limit).await;
            let Some(reader) = door.history.reader() else {
                return local;
            };
            let archived = |below| self.read_archive(door, &reader, (tp, offset..below), limit);
            // Retention may have passed the offset during the read.
            let start = door.marks(tp)?.start;
            if offset < start {
                return archived(start).await;
            }
            let (mut found, has_more) = local?;
            let is_after_jump = |it: &RecordBatch| is_jump(offset, it.base_offset());
            match found.batches.iter().position(is_after_jump) {
                Some(0) => match archived(found.batches[0].base_offset()).await {
                    Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {}
                    other => return other,
                },
                Some(count) => found.batches.truncate(count),
                None => {}
            }
            Ok((found, has_more))
        };
        let for_version = |code| match self.version < STORAGE_ERROR_VERSION {
            true if code == ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            _ => code,
        };
        (read.await).unwrap_or_else(|code| (failed(for_version(code)), false))
    }

    /// Reads offsets from the archive. A failure is never reported as out of range, because clients
    /// would then skip to the end.
    async fn read_archive(
        &self,
        door: &Door,
        reader: &Arc<Reader>,
        (tp, offsets): (TopicPartition, Range<i64>),
        limit: Limit,
    ) -> Result<(PartitionRead, bool), ErrorCode> {
        let (marks, mut served) = (door.marks(tp)?, Served::default());
        let mut take = |batch| served.add(batch, limit);
        let fetched = reader
            .read((tp, offsets.start), offsets.end, &mut take)
            .await;
        // The archive does not record who wrote a batch, so treat it as a client's, for which the
        // access checks are stricter.
        let batches = served.batches.into_iter().map(RecordBatch::of_client);
        let batches = match fetched {
            Fetched::Batches | Fetched::Pending => batches.collect(),
            Fetched::Gap(next) => vec![placeholder(next - 1, -1, -1)],
            Fetched::Failed => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Fetched::OutOfRange => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        };
        let data = PartitionData {
            aborted_transactions: self.read_committed.then(Vec::new),
            ..with_watermarks(marks, door.start(tp, marks).await?.min(offsets.start))
        };
        Ok((PartitionRead { data, batches }, fetched != Fetched::Pending))
    }

    async fn read(
        &self,
        door: &Door,
        tp: TopicPartition,
        offset: i64,
        limit: Limit,
    ) -> Result<(PartitionRead, bool), ErrorCode> {
        let marks = checked_marks(door, tp, offset).await?;
        let end = self.end(marks);
        let should_read = offset < end && (limit.0 > 0 || limit.1);
        // Look up the aborted transactions before reading the records, because retention removes
        // both together.
        let mut aborted = match should_read && self.read_committed {
            true => door.site.aborted(tp, offset, end),
            false => Vec::new(),
        };
        let batches = match should_read {
            true => self.batches(door, tp, (offset, end), limit).await?,
            false => Vec::new(),
        };
        let next = batches.last().map_or(i64::MIN, RecordBatch::next_offset);
        aborted.retain(|one| one.first_offset < next);
        let aborted = aborted.iter().map(aborted_entry);
        let data = PartitionData {
            aborted_transactions: self.read_committed.then(|| aborted.collect()),
            ..with_watermarks(marks, door.start(tp, marks).await.unwrap_or(marks.start))
        };
        Ok((PartitionRead { data, batches }, next.max(offset) < end))
    }

    async fn batches(
        &self,
        door: &Door,
        tp: TopicPartition,
        (offset, end): (i64, i64),
        limit: Limit,
    ) -> Result<Vec<RecordBatch>, ErrorCode> {
        let mut served = Served::default();
        let mut next = Some((offset, limit.0.min(FIRST_READ_BYTES_MAX)));
        while let Some((from, bytes)) = next {
            let mut stored = match door.site.read_to_hole(tp, from, bytes).await {
                Ok(stored) => stored,
                Err(error) if served.batches.is_empty() => return Err(unreadable(&error)),
                // Return what has been read. The next request will run into the error.
                Err(_) => break,
            };
            stored.retain(|batch| batch.base_offset() < end);
            if stored.is_empty() && served.batches.is_empty() {
                // These offsets have no records, for example after disk damage. A placeholder moves
                // the consumer past them.
                return Ok(vec![placeholder(end - 1, -1, -1)]);
            }
            let has_more =
                !stored.is_empty() && stored.into_iter().all(|one| served.add(one, limit));
            next = served.next_read(end, limit.0).filter(|_| has_more);
        }
        self.check_codecs(served.batches)
    }

    /// Refuses batches in a codec that this version of the request cannot carry.
    fn check_codecs(&self, batches: Vec<RecordBatch>) -> Result<Vec<RecordBatch>, ErrorCode> {
        let is_zstd = |batch: &RecordBatch| batch.compression() == Compression::Zstd;
        match self.version < ZSTD_VERSION && batches.iter().any(is_zstd) {
            true => Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
            false => Ok(batches),
        }
    }

    /// The first offset that this consumer may not see.
    fn end(&self, marks: Marks) -> i64 {
        match self.read_committed {
            true => marks.stable_end,
            false => marks.committed_end,
        }
    }
}

/// Returns a partition's watermarks, or an error if `offset` is out of range. An offset beyond the
/// end may come from a gateway that is ahead of this one, so the consumer keeps its position and
/// waits until this gateway has caught up.
async fn checked_marks(door: &Door, tp: TopicPartition, offset: i64) -> Result<Marks, ErrorCode> {
    let current = door.marks(tp)?;
    let is_beyond = |marks: Marks| offset > marks.committed_end;
    if offset < current.start
        || is_beyond(current) && door.is_caught_up().await && is_beyond(door.marks(tp)?)
    {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok(current)
}

/// A commit marker without a producer, which moves any client past an offset that has no record. An
/// empty batch would not do, because KafkaJS would fetch it again and again.
pub(crate) fn placeholder(offset: i64, leader_epoch: i32, timestamp_ms: i64) -> RecordBatch {
    RecordBatch::marker(-1, -1, true, timestamp_ms).with_base_offset(offset, leader_epoch)
}

fn aborted_entry(aborted: &Aborted) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
    }
}

fn failed(code: ErrorCode) -> PartitionRead {
    let data = PartitionData {
        error_code: code.0,
        high_watermark: -1,
        ..PartitionData::default()
    };
    PartitionRead {
        data,
        batches: Vec::new(),
    }
}

fn with_watermarks(marks: Marks, start: i64) -> PartitionData {
    PartitionData {
        high_watermark: marks.committed_end,
        last_stable_offset: marks.stable_end,
        log_start_offset: start,
        ..PartitionData::default()
    }
}
