//! Reads committed frames in log order, from memory while the reader keeps up and from disk when it
//! lags.

mod transactions;

use std::collections::VecDeque;
use std::sync::Arc;

use edge_log::{Entry, Frame, Item};
use kafka_wire::RecordBatch;

use self::transactions::ReadCommitted;
use crate::model::arrival::Late;
use crate::model::commits::Commits;
use crate::model::committed_frame::CommittedFrame;
use crate::model::{Control, FrameReadError};
use crate::shell::frame_cache::{Found, WithProposal};
use crate::shell::notify::Listener;
use crate::shell::shared::Shared;

/// How many bytes are read from the log at once by default.
const READ_BYTES: usize = 1 << 20;

/// Reads committed frames in log order. For old frames it returns whatever is left of them, even if
/// their files have been rewritten.
///
/// A frame may include records that are now below their partition's start offset.
pub struct FrameReader {
    shared: Arc<Shared>,
    committed: Listener,
    next_index: u64,
    read_bytes: usize,
    read_ahead: VecDeque<WithProposal>,
    own_proposal: u64,
    /// `None` if transactional batches are returned in the frames that wrote them.
    read_committed: Option<Box<ReadCommitted>>,
}

impl FrameReader {
    pub(crate) fn new(shared: Arc<Shared>, from_index: Option<u64>) -> Self {
        let committed = shared.committed.listen();
        let next_index = from_index.unwrap_or_else(|| shared.recent().committed() + 1);
        FrameReader {
            shared,
            committed,
            next_index,
            read_bytes: READ_BYTES,
            read_ahead: VecDeque::new(),
            own_proposal: 0,
            read_committed: None,
        }
    }

    /// Makes the reader read about `bytes` of the log at once. A frame comes whole, however large.
    pub fn reading(mut self, bytes: usize) -> Self {
        self.read_bytes = bytes;
        self
    }

    /// Bytes that were read ahead.
    pub fn held_bytes(&self) -> usize {
        let batches = self.read_ahead.iter().flat_map(|one| &one.0.batches);
        batches.map(|(_, batch)| batch.bytes().len()).sum()
    }

    /// Waits for the next frame that holds batches. This method is cancel-safe.
    pub async fn next(&mut self) -> Result<Arc<CommittedFrame>, FrameReadError> {
        loop {
            if let Some(frame) = self.next_committed().await? {
                return Ok(frame);
            }
            if self.shared.is_over() {
                return Err(FrameReadError::Stopping);
            }
            self.committed.heard().await;
        }
    }

    /// Returns the next frame that holds batches, or `None` if all committed frames were read.
    pub async fn next_committed(&mut self) -> Result<Option<Arc<CommittedFrame>>, FrameReadError> {
        loop {
            if let Some(frame) = self.try_next() {
                return Ok(Some(frame));
            }
            if let Some(piece) = self.next_piece().await? {
                return Ok(Some(Arc::new(piece)));
            }
            // Bind the result first, so that the lock is not held across an await.
            let found = self.shared.recent().find(self.next_index);
            match found {
                Found::Here(_) => {}
                Found::OnDisk { to } => self.read_log(to).await?,
                Found::Nothing { .. } => return Ok(None),
            }
        }
    }

    /// Returns the next frame if it is already committed and in memory.
    pub fn try_next(&mut self) -> Option<Arc<CommittedFrame>> {
        if self.is_midway() {
            return None;
        }
        let (frame, own_proposal) = match self.read_ahead.pop_front() {
            Some(frame) => frame,
            None => match self.shared.recent().find(self.next_index) {
                Found::Here(frame) => frame,
                Found::Nothing { committed } => {
                    self.next_index = self.next_index.max(committed + 1);
                    return None;
                }
                Found::OnDisk { .. } => return None,
            },
        };
        self.next_index = self.next_index.max(frame.index + 1);
        self.own_proposal = own_proposal;
        Some(self.first_piece(frame))
    }

    /// The proposal number of the last frame returned, or 0 if another gateway received its
    /// records. The same proposal may have been read from the spool before.
    pub fn own_proposal(&self) -> u64 {
        self.own_proposal
    }

    /// The index that `next` looks for first.
    pub fn next_index(&self) -> u64 {
        let read_ahead = self.read_ahead.front();
        let next = read_ahead.map_or(self.next_index, |(frame, _)| frame.index);
        self.commits().map_or(next, Commits::index)
    }

    async fn read_log(&mut self, to: u64) -> Result<(), FrameReadError> {
        let reader = self.shared.reader().ok_or(FrameReadError::Stopping)?;
        let (from, bytes_max) = (self.next_index, self.read_bytes);
        let read = smol::unblock(move || reader.frames_left(from, to, bytes_max)).await;
        let left = read.map_err(|error| FrameReadError::Storage(error.to_string()))?;
        self.next_index = left.next_index;
        let (entries, store_id) = (left.entries.iter(), self.shared.open.store_id);
        self.read_ahead
            .extend(entries.filter_map(|entry| frame_of(entry, store_id)));
        match left.taken {
            partitions if partitions.is_empty() => Ok(()),
            partitions => Err(FrameReadError::Gone { partitions }),
        }
    }
}

/// Decodes the frame in a log entry. Returns `None` if it holds no batches or was proposed in
/// another term.
fn frame_of(entry: &Entry, own_store_id: u64) -> Option<WithProposal> {
    let (frame, proposal) = decode(entry.clone())?;
    let is_own = frame.gateway == own_store_id;
    Some((Arc::new(frame), if is_own { proposal } else { 0 }))
}

/// Returns an entry's frame and the number of its proposal.
fn decode(entry: Entry) -> Option<(CommittedFrame, u64)> {
    let frame = Frame::decode(entry.data).ok()?;
    let header = frame.header();
    if header.proposer_term != entry.term {
        return None;
    }
    let (mut batches, mut late) = (Vec::with_capacity(1), None);
    for item in frame.items() {
        late = late.or_else(|| late_of(&item));
        if let Item::Batch { partition, batch } = item {
            batches.extend(RecordBatch::parse_stored(batch).map(|batch| (partition, batch)));
        }
    }
    let frame = CommittedFrame {
        index: entry.index,
        term: entry.term,
        gateway: header.store_id,
        site_time_ms: header.site_time_ms,
        last_append: 0,
        late,
        batches,
    };
    // `first_intake` is the number of the frame's proposal.
    (!frame.batches.is_empty()).then_some((frame, header.first_intake))
}

impl CommittedFrame {
    /// The frame in a committed entry, unless it has no records.
    pub fn of_entry(entry: Entry) -> Option<CommittedFrame> {
        Some(decode(entry)?.0)
    }
}

/// The mark of a late frame, if this item is that. Other entries are not decoded.
fn late_of(item: &Item) -> Option<Late> {
    match item {
        Item::Control(bytes) if bytes.starts_with(&edge_log::DATE_PREFIX) => {
            match Control::decode(bytes) {
                Ok(Control::Late(late)) => Some(late),
                _ => None,
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
