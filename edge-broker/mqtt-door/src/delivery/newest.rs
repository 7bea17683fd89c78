//! Looks up the newest messages for the sessions that may be owed them (`separation::session`).
//!
//! One pass over the log serves all sessions that wait. It reads the frames since the separation,
//! which can take long, so the sessions go on with their other messages meanwhile.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::lock;
use edge_site::state::Resent;
use edge_site::{CommittedFrame, FrameReadError, Held, LogPosition, Recency, TopicPartition};
use smol::channel::bounded;
use smol::future::{Boxed, yield_now};

use crate::digest::Digest;
use crate::hub::Hub;
use crate::message::{Delivery, MqttRecord};
use crate::repeats::{Findings, RepeatId, ResentTopics, SearchRequest};
use crate::router::DecodedBatch;
use crate::separation::session::search::{Candidate, Search};
use crate::separation::session::{PendingRepeats, TOPICS_MAX};

/// The approximate size of one read for a pass, and for a single frame.
const PASS_READ_BYTES: usize = 256 << 10;
const FRAME_READ_BYTES: usize = 4 << 10;

/// A pass yields to the connections after this many frames and records.
const READ_AT_ONCE: usize = 256;

/// The delay after the log could not be read.
const RETRY: Duration = Duration::from_secs(1);

/// Requests a search for the open pending repeats of a session. It gives `None` if the log cannot
/// be read.
pub(crate) fn request(
    hub: &Arc<Hub>,
    session: u64,
    repeats: &PendingRepeats,
) -> Boxed<Option<Findings>> {
    let (answer, findings) = bounded(1);
    let pending = repeats.open().map(|(topic, it)| (topic, it.clone()));
    let request = SearchRequest {
        session,
        pending: pending.collect(),
        resent: (repeats.unread_resent()).map(|(resent, from)| (resent.clone(), from)),
        answer,
    };
    let mut waiting = lock(&hub.searches);
    waiting.requests.retain(|other| other.session != session);
    waiting.requests.push(request);
    if !std::mem::replace(&mut waiting.is_searching, true) {
        let work = serve(hub.clone());
        hub.spawn("search for the newest messages", work).detach();
    }
    Box::pin(async move { findings.recv().await.ok() })
}

/// Makes passes until no request is left.
async fn serve(hub: Arc<Hub>) {
    while let Some(requests) = take_requests(&hub) {
        let began = Instant::now();
        let mut pass = Pass::new(&hub, requests);
        let pause = match pass.run().await {
            Ok(()) => {
                pass.answer();
                // While a long spool enters the log, new requests keep coming.
                began.elapsed()
            }
            Err(error) => {
                log::warn!("the newest messages cannot be looked up, trying again: {error}");
                RETRY
            }
        };
        smol::Timer::after(pause).await;
    }
}

/// Takes the oldest requests, with about as many pending repeats as one session can have.
fn take_requests(hub: &Hub) -> Option<Vec<SearchRequest>> {
    let mut waiting = lock(&hub.searches);
    waiting.requests.retain(|it| !it.answer.is_closed());
    waiting.is_searching = !waiting.requests.is_empty();
    let mut pending = 0;
    let fits = |request: &mut SearchRequest| {
        let has_room = pending < TOPICS_MAX;
        pending += request.pending.len();
        has_room
    };
    let requests: Vec<_> = waiting.requests.extract_if(.., fits).collect();
    waiting.is_searching.then_some(requests)
}

/// Frames to read, unless they were written after a site time.
struct Span {
    frames: RangeInclusive<u64>,
    until_ms: i64,
}

struct Pass<'h> {
    hub: &'h Hub,
    requests: Vec<SearchRequest>,
    spans: Vec<Span>,
    /// The searches of each topic, with the numbers of their requests.
    searches: HashMap<Digest, Vec<(usize, Search)>>,
    /// The requests for the topics of resent messages, by session.
    resent: HashMap<u64, (Resent, u64, ResentTopics)>,
    resent_count: usize,
    _held: Held,
}

impl<'h> Pass<'h> {
    fn new(hub: &'h Hub, mut requests: Vec<SearchRequest>) -> Pass<'h> {
        let (mut spans, mut resent) = (Vec::new(), HashMap::new());
        let mut searches: HashMap<Digest, Vec<_>> = HashMap::new();
        let mut add_span = |frames, until_ms| spans.push(Span { frames, until_ms });
        let mut count = 0;
        for (number, request) in requests.iter_mut().enumerate() {
            for (topic, repeat) in std::mem::take(&mut request.pending) {
                add_span(repeat.frames.clone(), i64::MAX);
                let of_topic = (searches.entry(topic)).or_insert_with(|| Vec::with_capacity(1));
                of_topic.push((number, Search::new(topic, repeat)));
                count += 1;
            }
            if let Some((messages, from)) = request.resent.take() {
                add_span(from..=*messages.frames.end(), i64::MAX);
                add_span(from..=messages.noted_in, messages.connected_ms);
                let first = *messages.frames.start();
                let wills = messages.wills.keys().filter(|_| from == first);
                let topics = ResentTopics {
                    noted_in: messages.noted_in,
                    topics: wills.map(|topic| (Digest(*topic), first)).collect(),
                    unread_from: None,
                };
                resent.insert(request.session, (messages, from, topics));
            }
        }
        spans.sort_unstable_by_key(|span| *span.frames.start());
        let mut held = Held::of(hub.site.memory().doors());
        held.set(count * size_of::<(Digest, Span, Vec<()>, usize, Search)>());
        Pass {
            hub,
            requests,
            spans,
            searches,
            resent,
            resent_count: 0,
            _held: held,
        }
    }

    /// Reads each frame of the spans once.
    async fn run(&mut self) -> Result<(), FrameReadError> {
        let site = &self.hub.site;
        let mut frames = site.frames(Some(0));
        let (mut read_ms, mut work) = (i64::MIN, 0);
        for span in std::mem::take(&mut self.spans) {
            let (from, to) = span.frames.into_inner();
            if frames.next_index() < from {
                let from_there = site.frames(Some(from));
                frames = from_there.reading(PASS_READ_BYTES).read_committed();
                read_ms = i64::MIN;
            }
            while frames.next_index() <= to && read_ms <= span.until_ms {
                match frames.next_committed().await {
                    Ok(Some(frame)) => {
                        read_ms = site.set_back().ordering_ms(frame.index, frame.site_time_ms);
                        work += 1 + self.take(&frame, frames.own_proposal(), read_ms);
                    }
                    Ok(None) => return Ok(()),
                    Err(FrameReadError::Gone { .. }) => {}
                    Err(error) => return Err(error),
                }
                if work >= READ_AT_ONCE {
                    work = 0;
                    yield_now().await;
                }
            }
        }
        Ok(())
    }

    /// Shows the messages of a frame to the searches, and returns their number.
    fn take(&mut self, frame: &CommittedFrame, own_proposal: u64, logged_ms: i64) -> usize {
        let hub = self.hub;
        let has_resent = self.prepare_resent(frame, logged_ms);
        let late_proposal = frame.late.map(|late| late.proposal);
        let recency = Recency::of_frame(frame, &hub.site.set_back());
        let mut count = 0;
        for_each_message(hub, frame, own_proposal, |position, record| {
            count += 1;
            let topic = Digest::of(&record.topic);
            if let Some(searches) = self.searches.get_mut(&topic) {
                let is_early = record.is_spoolable() || record.was_live;
                let message = Candidate {
                    position,
                    payload: Digest::of(record.payload()),
                    qos: record.qos(),
                    is_retained: record.is_retained(),
                    recency,
                    proposal: u64::from(is_early) * late_proposal.unwrap_or(own_proposal),
                    was_spooled_here: record.proposal > 0,
                    logged_ms,
                };
                for (request, search) in searches {
                    let only = Some(self.requests[*request].session);
                    let receivers = || hub.subscriptions.subscribers_of(frame.index, record, only);
                    search.handle_message(message, || !receivers().is_empty());
                }
            }
            if has_resent && !record.was_live {
                self.note_resent(frame, logged_ms, topic, record);
            }
        });
        count
    }

    /// Whether a frame has resent messages of any session. Once a pass has found too many topics,
    /// it leaves the frames to the next one.
    fn prepare_resent(&mut self, frame: &CommittedFrame, logged_ms: i64) -> bool {
        let is_full = self.resent_count >= TOPICS_MAX;
        let mut has_resent = false;
        for (resent, from, found) in self.resent.values_mut() {
            if frame.index >= *from && resent.includes(frame.index, frame.gateway, logged_ms) {
                has_resent = true;
                found.unread_from = found.unread_from.or(is_full.then_some(frame.index));
            }
        }
        has_resent && !is_full
    }

    fn note_resent(
        &mut self,
        frame: &CommittedFrame,
        logged_ms: i64,
        topic: Digest,
        record: &MqttRecord,
    ) {
        let first = frame.late.map_or(frame.index, |late| late.seen + 1);
        for receiver in (self.hub.subscriptions).subscribers_of(frame.index, record, None) {
            if let Some((resent, from, found)) = self.resent.get_mut(&receiver.mailbox.id)
                && frame.index >= *from
                && resent.includes(frame.index, frame.gateway, logged_ms)
            {
                self.resent_count += usize::from(!found.topics.contains_key(&topic));
                let earliest = found.topics.entry(topic).or_insert(first);
                *earliest = first.min(*earliest);
            }
        }
    }

    fn answer(mut self) {
        let mut all: Vec<Findings> = self.requests.iter().map(|_| Findings::default()).collect();
        for (topic, searches) in self.searches {
            for (request, search) in searches {
                let number = search.repeat().number;
                (all[request].pending).push((RepeatId { topic, number }, search.owed()));
            }
        }
        for (request, mut findings) in self.requests.into_iter().zip(all) {
            let resent = self.resent.remove(&request.session);
            findings.resent = resent.map(|(.., topics)| topics);
            let _ = request.answer.try_send(findings);
        }
    }
}

/// Calls `take` for each MQTT message of a frame, whatever its QoS.
fn for_each_message(
    hub: &Hub,
    frame: &CommittedFrame,
    own_proposal: u64,
    mut take: impl FnMut(LogPosition, &MqttRecord),
) {
    let (table, routes) = (hub.site.topics(), hub.router.routes_at(frame.index));
    let is_ordinary = |partition: TopicPartition| table.is_ordinary(partition.topic);
    for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_ordinary) {
        let decoded = DecodedBatch::committed(&routes, &table, frame, first, batch);
        let decoded = decoded.of_proposal(own_proposal, &hub.spool);
        for (position, record) in decoded.all_messages() {
            take(position, &record);
        }
    }
}

/// Reads the messages at these positions of one frame, as a session would get them once more. Those
/// that are gone, or must not be repeated, are missing from the result.
pub(crate) async fn read(
    hub: Arc<Hub>,
    session: u64,
    mut wanted: HashMap<LogPosition, RepeatId>,
) -> Result<Vec<(RepeatId, Delivery)>, FrameReadError> {
    let mut found = Vec::new();
    let Some(index) = wanted.keys().next().map(|position| position.frame) else {
        return Ok(found);
    };
    let frames = hub.site.frames(Some(index));
    let mut frames = frames.reading(FRAME_READ_BYTES).read_committed();
    while frames.next_index() <= index {
        let frame = match frames.next_committed().await {
            Ok(Some(frame)) if frame.index == index => frame,
            Ok(_) => break,
            Err(FrameReadError::Gone { .. }) => continue,
            Err(error) => return Err(error),
        };
        for_each_message(&hub, &frame, frames.own_proposal(), |position, record| {
            if let Some(repeat) = wanted.remove(&position) {
                let delivery = hub.subscriptions.repeat_for(session, position, record);
                found.extend(delivery.map(|delivery| (repeat, delivery)));
            }
        });
    }
    Ok(found)
}
