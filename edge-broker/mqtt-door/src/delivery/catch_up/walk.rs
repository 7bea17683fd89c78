//! Reads the log in one shared pass, or walk, for all sessions that catch up at the same time.
//!
//! A frame may hold a thousand messages for a thousand sessions. If each of them decoded it, the
//! cost would grow with the square of their number. So a session requests (orders) the next frames
//! of its backlog, and one task reads each frame once for all pending requests. Each session then
//! gets its own messages, called its share.
//!
//! ```text
//! a requests  7     12       40          a walk reads 7, 8, 12 and 13, and is full then
//! b requests  7  8      13               a and b get their shares up to 13, and ask again
//! c requests                 40   41     c waits for the next walk
//! ```
//! A share is only a read-ahead. The session's position moves when it takes messages from the
//! share. A walk ends at a frame with an error, a gap, a transaction commit or more messages than
//! fit in memory, and the sessions read that frame themselves.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use base::lock;
use bytes::Bytes;
use door::Trie;
use edge_site::{CommittedFrame, FrameReader, Held, LogPosition, TopicPartition};
use smol::future::{Boxed, yield_now};

use super::{PIECE_BYTES_MAX, READ_BYTES, SPARSE_BYTES};
use crate::hub::Hub;
use crate::message::MqttRecord;
use crate::read_ahead::{ReadRequest, Share};
use crate::router::DecodedBatch;

/// A walk ends once it has read or found this many bytes. It abandons a frame midway if it has
/// found twice as many.
const WALK_BYTES_MAX: usize = 4 << 20;
/// A walk is also limited to the doors' memory budget divided by this number.
const BUDGET_DIVISOR: usize = 16;
/// The bytes counted for each frame in addition to its batches.
const FRAME_BYTES: usize = 256;
/// The log is read in large pieces if at least this many consecutive frames are wanted.
const DENSE_FRAMES: u64 = 16;

/// Requests the messages that match `filters` in `spans` of frames, which must already have been
/// dispatched.
pub(super) fn request(
    hub: &Arc<Hub>,
    session: u64,
    filters: Vec<Bytes>,
    spans: Vec<(u64, u64)>,
) -> Boxed<Option<Share>> {
    let (answer, share) = smol::channel::bounded(1);
    let mut waiting = lock(&hub.requests.0);
    waiting.requests.push(ReadRequest {
        session,
        filters,
        spans,
        answer,
    });
    if !std::mem::replace(&mut waiting.is_walking, true) {
        hub.spawn("reading for sessions", serve(hub.clone()))
            .detach();
    }
    Box::pin(async move { share.recv().await.ok() })
}

/// Walks until no request is left. The walks begin alternately at the earliest frame, so that
/// latecomers catch up with the others, and at the oldest request, so that none waits for ever.
async fn serve(hub: Arc<Hub>) {
    for is_oldest_first in [false, true].into_iter().cycle() {
        let mut requests = {
            let mut waiting = lock(&hub.requests.0);
            waiting
                .requests
                .retain(|request| !request.answer.is_closed());
            waiting.is_walking = !waiting.requests.is_empty();
            std::mem::take(&mut waiting.requests)
        };
        let Some(oldest) = requests.first() else {
            return;
        };
        let from = if is_oldest_first { oldest.first() } else { 0 };
        let mut walk = Walk::new(&hub, &requests, from);
        let end = walk.run().await;
        let mut shares = walk.shares.into_iter();
        requests.retain(|request| {
            let is_reached = (from..=end.reached).contains(&request.first());
            // Each request has a share, so one is taken even for a request that waits.
            let share = shares.next();
            if is_reached && let Some(mut share) = share {
                share.end_before(end.unread);
                let _ = request.answer.try_send(share);
            }
            !is_reached
        });
        lock(&hub.requests.0).requests.splice(..0, requests);
        // The sessions take their shares and send their next requests.
        yield_now().await;
    }
}

/// The end of a walk.
struct End {
    /// Requests that begin after this frame have to wait for the next walk.
    reached: u64,
    /// The first frame that was not read to its end.
    unread: u64,
}

struct Walk<'a> {
    hub: &'a Hub,
    requests: &'a [ReadRequest],
    /// One for each request.
    shares: Vec<Share>,
    /// The spans that have not begun, each with the number of its request. The next one is last.
    ahead: Vec<(u64, u64, usize)>,
    /// The last frame of each span that has begun, with the number of its request.
    begun: BinaryHeap<(u64, usize)>,
    /// The filters of the requests that have begun, mapped to their request numbers.
    filters: Trie<()>,
    read_bytes: usize,
    found_bytes: usize,
    bytes_max: usize,
}

impl<'a> Walk<'a> {
    /// Creates a walk for the requests that begin at frame `from` or later.
    fn new(hub: &'a Hub, requests: &'a [ReadRequest], from: u64) -> Walk<'a> {
        let doors = hub.site.memory().doors();
        let mut shares = Vec::new();
        let mut ahead = Vec::new();
        for (number, request) in requests.iter().enumerate() {
            shares.push(Share {
                until: request.spans.last().map_or(0, |(_, to)| *to),
                found: VecDeque::new(),
                held: Held::of(doors),
            });
            if request.first() >= from {
                ahead.extend(request.spans.iter().map(|(from, to)| (*from, *to, number)));
            }
        }
        ahead.sort_unstable_by(|one, other| other.cmp(one));
        Walk {
            hub,
            requests,
            shares,
            ahead,
            begun: BinaryHeap::new(),
            filters: Trie::default(),
            read_bytes: 0,
            found_bytes: 0,
            bytes_max: WALK_BYTES_MAX
                .min(doors.bytes_max() / BUDGET_DIVISOR)
                .max(1),
        }
    }

    async fn run(&mut self) -> End {
        let mut unread = 0;
        let mut reader = None::<FrameReader>;
        while self.read_bytes.max(self.found_bytes) < self.bytes_max {
            let Some((next, last)) = self.wanted_from(unread) else {
                return End::before(u64::MAX);
            };
            let is_dense = last >= next + DENSE_FRAMES;
            let frames = reader.take().filter(|frames| frames.next_index() >= next);
            let frames =
                frames.unwrap_or_else(|| self.hub.site.frames(Some(next)).read_committed());
            let frames = frames.reading(if is_dense { READ_BYTES } else { SPARSE_BYTES });
            let frames = reader.insert(frames);
            let frame = match frames.next_committed().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return End::before(u64::MAX),
                Err(_) => return End::at(next),
            };
            if frames.is_midway() || !self.take(&frame, frames.own_proposal()) {
                return End::at(frame.index);
            }
            unread = frame.index + 1;
            yield_now().await;
        }
        End::before(unread)
    }

    /// The first and last frame of the next consecutive range that any request wants.
    fn wanted_from(&mut self, frame: u64) -> Option<(u64, u64)> {
        self.begin_until(frame);
        while let Some(&(last, number)) = self.begun.peek() {
            if last.min(self.shares[number].until) >= frame {
                return Some((frame, last));
            }
            self.begun.pop();
        }
        while let Some(&(first, last, number)) = self.ahead.last() {
            if self.shares[number].until >= first {
                return Some((first, last));
            }
            self.ahead.pop();
        }
        None
    }

    fn begin_until(&mut self, frame: u64) {
        while let Some((first, last, number)) = self.ahead.pop_if(|span| span.0 <= frame) {
            self.begun.push((last, number));
            let request = &self.requests[number];
            // The filters of a request are added once, with its first span.
            if first == request.first() {
                for filter in &request.filters {
                    self.filters.insert(filter, number as u64, ());
                }
            }
        }
    }

    /// Adds the messages of a frame to the shares. Returns false if they exceed the memory limit.
    fn take(&mut self, frame: &CommittedFrame, proposal: u64) -> bool {
        self.begin_until(frame.index);
        let hub = self.hub;
        let start = LogPosition::start_of(frame.index);
        let table = hub.site.topics();
        let routes = hub.router.routes_at(frame.index);
        let is_public =
            |tp: TopicPartition| !table.by_id(tp.topic).is_some_and(|it| it.is_internal());
        let batches = frame.batches.iter().map(|(_, batch)| batch.bytes().len());
        self.read_bytes += FRAME_BYTES + batches.sum::<usize>();
        let mut numbers = Vec::new();
        for (first, batch) in frame.batches_from(start, is_public) {
            let decoded = DecodedBatch::committed(&routes, &table, frame, first, batch);
            for (at, record) in decoded.of_proposal(proposal, &hub.spool).messages(false) {
                let found = |number, _: &()| numbers.push(number as usize);
                self.filters.matches(&record.topic, found);
                numbers.drain(..).for_each(|it| self.add(it, at, &record));
                if self.found_bytes > 2 * self.bytes_max {
                    return false;
                }
            }
        }
        true
    }

    fn add(&mut self, number: usize, at: LogPosition, record: &MqttRecord) {
        let share = &mut self.shares[number];
        let session = self.requests[number].session;
        let last = share.found.back().and_then(|last| last.position);
        // Two filters of a session may match.
        if at.frame > share.until || last == Some(at) {
            return;
        }
        // The limit is halved at a frame boundary, because ending the share there wastes no work.
        let is_new_frame = last.is_none_or(|last| last.frame < at.frame);
        if share.held.bytes() >= PIECE_BYTES_MAX >> u8::from(is_new_frame) {
            return share.end_before(at.frame);
        }
        // The session reads a large message itself, because it may have to wait for memory.
        if record.has_large_payload() {
            return share.end_before(at.frame);
        }
        if let Some(delivery) = self.hub.subscriptions.delivery_for(session, at, record) {
            self.found_bytes += delivery.bytes();
            share.held.set(share.held.bytes() + delivery.bytes());
            share.found.push_back(delivery);
        }
    }
}

impl End {
    /// An end after all frames before `unread` have been read.
    fn before(unread: u64) -> End {
        let reached = unread.saturating_sub(1);
        End { reached, unread }
    }

    /// An end at a frame that the sessions have to read themselves.
    fn at(unread: u64) -> End {
        let reached = unread;
        End { reached, unread }
    }
}
