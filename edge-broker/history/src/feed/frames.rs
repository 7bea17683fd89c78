//! Reads the frames that are committed after a feed has begun, and converts their messages.

use std::hash::BuildHasher;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use edge_site::{CommittedFrame, FrameReadError, FrameReader, LogPosition, Recency};
use rustc_hash::FxBuildHasher;

use super::merge::{Digest, LARGE, SENDER_BITS, Stored};
use crate::early::value::is_spoolable;
use crate::selection::{Tally, batch_bytes, everywhere};
use crate::{Direction, Early, Filter, Found, History, Selection, Stopping, go_on_if};

/// How much of the new frames is read at once.
const READ_BYTES: usize = 64 << 10;
/// A chunk of new messages ends at this size, even within a frame.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Less than this is not worth the way to another thread.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The wait before a disk that fails is read again.
const RETRY: Duration = Duration::from_secs(1);

/// Makes a message of a record.
pub(super) type Convert<T> = fn(&Found<'_>) -> Option<T>;

/// A new message of the log, with what a feed of last values has to know about it.
pub(super) struct New<T> {
    /// This is `None` if it cannot be sent.
    pub message: Option<T>,
    pub position: LogPosition,
    /// This gateway's proposal, if the message can have been in its spool, and otherwise 0.
    pub proposal: u64,
    pub topic: Bytes,
    pub recency: Recency,
    pub clears: bool,
    pub stored: Stored,
}

pub(super) fn digest(found: &Found<'_>) -> Digest {
    if found.mqtt_topic().len() + found.payload().len() > Early::MESSAGE_BYTES_MAX {
        return LARGE;
    }
    let sender = FxBuildHasher.hash_one(found.view.sender());
    sender & SENDER_BITS | FxBuildHasher.hash_one(found.payload()) & !SENDER_BITS
}

pub(super) fn stored(found: &Found<'_>) -> Stored {
    Stored {
        digest: digest(found),
        was_live: found.view.qos() == 0,
        is_outdated: false,
    }
}

pub(super) struct Frames {
    history: History,
    filter: Filter,
    reader: FrameReader,
    /// It is away while a step runs.
    unread: Option<Box<Unread>>,
    /// The last proposal of this gateway whose frame was visited.
    pub own_proposal: u64,
}

/// The frames that are being visited.
struct Unread {
    selection: Selection,
    /// The newest first, each with its proposal if it is of this gateway.
    frames: Vec<(CommittedFrame, u64)>,
    /// The position at which the oldest goes on.
    from: LogPosition,
    own_proposal: u64,
}

impl Frames {
    pub fn new(history: &History, filter: Filter, from_frame: u64) -> Frames {
        let reader = history.site().frames(Some(from_frame));
        Frames {
            history: history.clone(),
            filter,
            reader: reader.reading(READ_BYTES).read_committed(),
            unread: None,
            own_proposal: 0,
        }
    }

    fn frames(&self) -> &[(CommittedFrame, u64)] {
        self.unread.as_ref().map_or(&[], |it| &it.frames)
    }

    fn unread_bytes(&self) -> usize {
        self.frames().iter().map(|it| batch_bytes(&it.0)).sum()
    }

    pub fn held_bytes(&self) -> usize {
        self.reader.held_bytes() + self.unread_bytes()
    }

    /// The first frame that has not been visited to its end.
    pub fn next_frame(&self) -> u64 {
        (self.frames().last()).map_or(self.reader.next_index(), |it| it.0.index)
    }

    /// Reads what is committed, and returns whether there is something to visit. With `waits`, it
    /// waits until there is. This method is cancel-safe.
    pub async fn read(&mut self, waits: bool) -> Result<bool, Stopping> {
        while self.frames().is_empty() {
            let next = match waits {
                true => self.reader.next().await.map(Some),
                false => self.reader.next_committed().await,
            };
            match next {
                Ok(Some(frame)) => self.take_from(frame),
                Ok(None) => return Ok(false),
                Err(FrameReadError::Stopping) => return Err(Stopping),
                Err(FrameReadError::Gone { .. }) => {}
                Err(_) => drop(smol::Timer::after(RETRY).await),
            }
        }
        Ok(true)
    }

    fn take_from(&mut self, first: Arc<CommittedFrame>) {
        let (mut frames, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some(frame) = next.take() {
            let mut frame = CommittedFrame::clone(&frame);
            frame.batches.sort_by_key(|(tp, _)| *tp);
            bytes += batch_bytes(&frame);
            frames.push((frame, self.reader.own_proposal()));
            if bytes < READ_BYTES {
                next = self.reader.try_next();
            }
        }
        frames.reverse();
        let selection = self.unread.take().map(|it| it.selection);
        let selection = selection.filter(|it| it.snapshot.is_current());
        let selection = selection.unwrap_or_else(|| {
            let messages = self.history.following().messages();
            messages.matching(Some(self.filter.clone()))
        });
        self.unread = Some(Box::new(Unread {
            selection,
            frames,
            from: everywhere().start,
            own_proposal: self.own_proposal,
        }));
    }

    /// The next messages of a history. A late one from before `since_ms` is left out.
    pub async fn history<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
        since_ms: i64,
    ) -> Vec<T> {
        let is_wanted = move |found: &Found<'_>| !found.is_late() || found.time_ms >= since_ms;
        (self.visit(move |found, _| is_wanted(found).then(|| convert(found))?)).await
    }

    /// The next messages that can be last values.
    pub async fn values<T: Send + 'static>(&mut self, convert: Convert<T>) -> Vec<New<T>> {
        let site = self.history.site().clone();
        let new = move |found: &Found<'_>, proposal| {
            found.view.can_be_last_value().then(|| New {
                message: convert(found),
                position: found.position,
                proposal: if is_spoolable(found.view) {
                    proposal
                } else {
                    0
                },
                topic: Bytes::copy_from_slice(found.mqtt_topic()),
                recency: found.recency(&site),
                clears: found.clears(),
                stored: stored(found),
            })
        };
        self.visit(new).await
    }

    async fn visit<T: Send + 'static>(
        &mut self,
        convert: impl Fn(&Found<'_>, u64) -> Option<T> + Send + 'static,
    ) -> Vec<T> {
        let is_small = self.unread_bytes() <= INLINE_BYTES_MAX;
        let Some(mut unread) = self.unread.take() else {
            return Vec::new();
        };
        let step = move || (unread.visit(convert), unread);
        let (converted, unread) = if is_small {
            smol::future::yield_now().await;
            step()
        } else {
            self.history.work(step).await
        };
        self.own_proposal = unread.own_proposal;
        self.unread = Some(unread);
        converted
    }
}

impl Unread {
    fn visit<T>(&mut self, convert: impl Fn(&Found<'_>, u64) -> Option<T>) -> Vec<T> {
        let (mut converted, mut bytes) = (Vec::new(), 0);
        while let Some((frame, proposal)) = self.frames.last() {
            let mut take = |found: &Found<'_>| {
                converted.extend(convert(found, *proposal));
                bytes += size_of::<T>() + found.mqtt_topic().len() + found.payload().len();
                go_on_if(bytes < CHUNK_BYTES_MAX)
            };
            let how = (&(self.from..everywhere().end), Direction::Forwards);
            let flow = (self.selection).visit_frame(frame, how, &mut Tally::default(), &mut take);
            if let ControlFlow::Break(at) = flow {
                let offset = at.offset + 1;
                self.from = LogPosition { offset, ..at };
                break;
            }
            self.own_proposal = self.own_proposal.max(*proposal);
            self.from = everywhere().start;
            self.frames.pop();
        }
        converted
    }
}
