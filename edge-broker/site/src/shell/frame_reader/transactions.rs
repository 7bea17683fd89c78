//! Reads the records of a transaction when the frame with its commit markers is reached (see
//! `model::commits`).

use std::ops::Range;
use std::sync::Arc;

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;

use super::FrameReader;
use crate::model::FrameReadError;
use crate::model::commits::Commits;
use crate::model::committed_frame::{CommittedFrame, LogPosition};
use crate::shell::shared::Shared;

/// The state of a reader that gets transactions at their commit.
pub(super) struct ReadCommitted {
    /// The records before this position are not read again.
    from: LogPosition,
    /// The commits of the last frame, until its last piece was returned.
    commits: Option<Commits>,
}

impl FrameReader {
    /// Makes the reader see the log as subscribers do: the records of a transaction are in the
    /// frame that commits it, and in none if it aborts. No other record waits for them.
    ///
    /// Such a frame is returned in pieces of the size of one read, in position order, and each
    /// piece has the frame's index. A frame or a piece may have no batches.
    pub fn read_committed(self) -> Self {
        self.read_committed_from(LogPosition::start_of(0))
    }

    /// Like `read_committed`, for a reader that begins inside its first frame and needs nothing
    /// before `from`.
    pub fn read_committed_from(mut self, from: LogPosition) -> Self {
        let commits = None;
        self.read_committed = Some(Box::new(ReadCommitted { from, commits }));
        self
    }

    /// Whether the last frame that was returned has further pieces.
    pub fn is_midway(&self) -> bool {
        self.commits().is_some()
    }

    /// Skips the remaining pieces of the last frame.
    pub fn skip_pieces(&mut self) {
        if let Some(reading) = &mut self.read_committed {
            reading.commits = None;
        }
    }

    pub(super) fn commits(&self) -> Option<&Commits> {
        self.read_committed.as_ref()?.commits.as_ref()
    }

    /// The part of a frame that is available without another read.
    pub(super) fn first_piece(&mut self, frame: Arc<CommittedFrame>) -> Arc<CommittedFrame> {
        let mut batches = frame.batches.iter();
        let Some(reading) = &mut self.read_committed else {
            return frame;
        };
        if !batches.any(|(_, batch)| batch.header().is_transactional()) {
            return frame;
        }
        let (plain, commits) = Commits::split(&frame);
        for commit in commits.iter().flat_map(|commits| &commits.left) {
            let mut lags = self.shared.commit_lags.lock();
            lags.entry(commit.tp.topic)
                .or_default()
                .note(commit, frame.index);
        }
        reading.commits = commits;
        Arc::new(plain)
    }

    /// The next piece of the last frame, if it has one. This method is cancel-safe.
    pub(super) async fn next_piece(&mut self) -> Result<Option<CommittedFrame>, FrameReadError> {
        let Some(reading) = self.read_committed.as_deref_mut() else {
            return Ok(None);
        };
        let Some(commits) = &mut reading.commits else {
            return Ok(None);
        };
        search_spans(&self.shared, commits, self.read_bytes).await?;
        commits.skip_to(reading.from);
        let Some(from) = commits.next() else {
            return Ok(reading.commits.take().map(Commits::finish));
        };
        let offsets = from.offset..commits.end_in(from.partition);
        let batches = read(&self.shared, from.partition, offsets, self.read_bytes).await?;
        check_start(&self.shared, commits, from, &batches)?;
        let piece = commits.take(from, batches);
        reading.commits.take_if(|commits| commits.next().is_none());
        Ok(Some(piece))
    }
}

/// Searches the log for the transactions whose markers do not store a span.
async fn search_spans(
    shared: &Arc<Shared>,
    commits: &mut Commits,
    bytes_max: usize,
) -> Result<(), FrameReadError> {
    for commit in commits.left.iter_mut().filter(|one| one.span.is_none()) {
        let (shared, wanted) = (shared.clone(), commit.clone());
        let (tp, end) = (commit.tp, commit.marker_offset);
        let search = move || wanted.search(|at| read_stored(&shared, tp, at..end, bytes_max));
        commit.span = Some(smol::unblock(search).await?);
    }
    Ok(())
}

/// Reads batches of a partition. Like frames, they may lie below the partition's current start
/// offset.
async fn read(
    shared: &Arc<Shared>,
    tp: TopicPartition,
    offsets: Range<i64>,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, FrameReadError> {
    let recent = shared.recent().read(tp, offsets.start, bytes_max);
    if let Some(batches) = recent {
        return Ok(batches);
    }
    let shared = shared.clone();
    smol::unblock(move || read_stored(&shared, tp, offsets, bytes_max)).await
}

/// Reads batches from disk, stopping at the end of `offsets` so that a small transaction in a
/// backlog needs only a small read.
fn read_stored(
    shared: &Shared,
    tp: TopicPartition,
    offsets: Range<i64>,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, FrameReadError> {
    let reader = shared.reader().ok_or(FrameReadError::Stopping)?;
    let read = reader.read_within(tp, offsets, bytes_max);
    read.map_err(|error| FrameReadError::Storage(error.to_string()))
}

/// Fails if a read begins later than requested, unless compaction is the reason. Records that
/// retention deleted are skipped on the next read.
fn check_start(
    shared: &Shared,
    commits: &mut Commits,
    from: LogPosition,
    batches: &[RecordBatch],
) -> Result<(), FrameReadError> {
    let start = shared.marks(from.partition).map_or(i64::MAX, |it| it.start);
    let offset = batches.first().map_or(start, RecordBatch::base_offset);
    if from.offset < start.min(offset) {
        commits.skip_to(LogPosition { offset, ..from });
        let partitions = vec![from.partition];
        return Err(FrameReadError::Gone { partitions });
    }
    if batches.is_empty() {
        // Even the marker is missing, so the end of the log is not readable from the store yet.
        let text = format!("offset {} of a transaction is not there yet", from.offset);
        return Err(FrameReadError::Storage(text));
    }
    Ok(())
}
