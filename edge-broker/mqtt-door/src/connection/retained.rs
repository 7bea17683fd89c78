//! Streams the retained messages of a new subscription from the log, at the client's pace.
//!
//! The messages are looked up a page at a time, so a client that subscribes to everything and reads
//! nothing holds only one page of topics and the result of one read. A filter that matches nothing
//! scans the whole index, so the scan yields periodically to other connections.

mod large;
mod rest;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use edge_site::{LogPosition, ReadError, RecordBatch};
use kafka_wire::DECOMPRESSED_BYTES_MAX;

use self::rest::Sent;
use crate::codec::packet::QoS;
use crate::delivery::admission::Admission;
use crate::hub::Hub;
use crate::message::{Delivery, Message, MqttRecord};
use crate::position::retained_position;
use crate::protocol::Subscription;
use crate::retained::{Moment, PageLimits, Source};
use crate::subscription::StaleRetained;

type Reading = Pin<Box<dyn Future<Output = Read> + Send>>;

/// The outcome of a read.
enum Read {
    /// The dispatcher has caught up.
    CaughtUp,
    /// Batches of the log, and the admission that the read was given.
    Log(Result<Vec<RecordBatch>, ReadError>, Admission),
    /// The large message for the first topic in `wanted`, or `None` if it has to wait for memory.
    Large(Option<Arc<Message>>, Admission),
    /// The number of a spooled proposal, and its message for the first topic in `wanted`.
    Spool(u64, Option<Arc<Message>>),
}

/// Retained messages on their way to one client.
#[derive(Default)]
pub(crate) struct RetainedStream {
    /// The pending lookups, keyed by filter so that there is at most one per subscription.
    subscriptions: BTreeMap<Bytes, Lookup>,
    /// The lookups that an earlier connection began, which come first.
    resumed: VecDeque<Lookup>,
    current: Option<Lookup>,
    /// The undelivered entries of the current lookup's page.
    wanted: VecDeque<Wanted>,
    /// The memory of the topics in `wanted`.
    topic_bytes: usize,
    /// The memory of the messages in `wanted` that have been read.
    message_bytes: usize,
    /// A read for the first entry in `wanted`, or a wait for the dispatcher to catch up.
    reading: Option<Reading>,
    admission: Admission,
    /// The messages that the client of a persistent session may not have acknowledged yet.
    sent: Sent,
}

/// A subscription whose retained messages are not all found yet.
struct Lookup {
    subscription: Subscription,
    client_id: Bytes,
    /// When the subscription was made.
    moment: Moment,
    /// If the client has the values as of an earlier frame, only those that missed frames have set
    /// or cleared since then are sent.
    known_at: Option<u64>,
    /// The topic after which the next page starts.
    after: Option<Bytes>,
    /// Whether the current page is the last.
    is_last: bool,
    /// The topics that an earlier connection found and did not deliver. They are the first page.
    found: Vec<(Bytes, Option<i64>)>,
}

/// A retained message that is still to be delivered.
struct Wanted {
    topic: Bytes,
    /// The message's offset at the time of the lookup. A QoS 0 message that was only in memory has
    /// none, and is fetched from the index when its turn comes.
    offset: Option<i64>,
    /// The message, once it has been read.
    message: Option<Arc<Message>>,
}

/// One read of the log fetches about this much.
const READ_BYTES_MAX: usize = 64 << 10;
/// A read goes beyond one batch if so many wanted messages follow, with at most as many others.
const CLOSE_COUNT: usize = 16;
/// The size of one lookup. The messages of a page are read in log order.
const PAGE: PageLimits = PageLimits {
    count_max: 512,
    topic_bytes_max: 64 << 10,
    scanned_max: 4096,
};
/// The memory limit for the extra messages that a read returns besides the requested one. A small
/// batch may decompress to a large size.
const MESSAGES_BYTES_MAX: usize = 256 << 10;

impl RetainedStream {
    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_none() && !self.has_more_lookups()
    }

    fn has_more_lookups(&self) -> bool {
        !self.resumed.is_empty() || !self.subscriptions.is_empty()
    }

    /// Whether the stream waits for the dispatcher or for memory, which can take long.
    pub(crate) fn is_stalled(&self) -> bool {
        let awaits_dispatcher = self.reading.is_some() && self.wanted.is_empty();
        awaits_dispatcher || self.admission.is_waiting()
    }

    /// The maximum QoS of the next message, or `None` if no lookup is pending.
    pub(crate) fn next_qos(&self) -> Option<QoS> {
        let next = self.current.as_ref().or(self.resumed.front());
        let next = next.or_else(|| self.subscriptions.values().next());
        next.map(|lookup| lookup.subscription.filter.qos)
    }

    /// Adds the retained messages of a subscription that was made at this moment.
    pub(crate) fn add(&mut self, subscription: &Subscription, client_id: &Bytes, moment: Moment) {
        let filter = subscription.filter.filter.clone();
        let lookup = Lookup {
            subscription: subscription.clone(),
            client_id: client_id.clone(),
            moment,
            known_at: None,
            after: None,
            is_last: false,
            found: Vec::new(),
        };
        self.subscriptions.insert(filter, lookup);
    }

    /// Adds the retained messages of a subscription that missed frames have set or cleared.
    pub(crate) fn add_changes(&mut self, stale: &StaleRetained, client_id: &Bytes) {
        let filter = &stale.subscription.filter.filter;
        let has_none = self.subscriptions.contains_key(filter);
        self.add(&stale.subscription, client_id, stale.moment);
        if let Some(lookup) = self.subscriptions.get_mut(filter).filter(|_| !has_none) {
            lookup.known_at = Some(stale.known_at);
        }
    }

    /// Forgets the retained messages of a subscription.
    pub(crate) fn remove(&mut self, filter: &Bytes) {
        self.subscriptions.remove(filter);
        let is_removed = |lookup: &Lookup| lookup.subscription.filter.filter == *filter;
        self.resumed.retain(|lookup| !is_removed(lookup));
        if self.current.as_ref().is_some_and(is_removed) {
            *self = RetainedStream {
                subscriptions: std::mem::take(&mut self.subscriptions),
                resumed: std::mem::take(&mut self.resumed),
                sent: std::mem::take(&mut self.sent),
                ..Default::default()
            };
        }
    }

    /// The memory that the stream holds.
    pub(crate) fn held_bytes(&self) -> usize {
        let reading = self.reading.as_ref().map_or(0, |_| READ_BYTES_MAX);
        let lookups = self.subscriptions.len() * size_of::<(Bytes, Lookup)>();
        let wanted = self.wanted.len() * size_of::<Wanted>();
        let resumed: usize = self.resumed.iter().map(Lookup::held_bytes).sum();
        let rest = resumed + self.sent.held_bytes();
        lookups + wanted + self.topic_bytes + self.message_bytes + reading + rest
    }

    /// Returns the next retained message, or `None` if there are no more.
    pub(crate) fn poll_next(
        &mut self,
        hub: &Hub,
        session: u64,
        cx: &mut Context,
    ) -> Poll<Option<Delivery>> {
        loop {
            if let Some(reading) = &mut self.reading {
                let read = ready!(reading.as_mut().poll(cx));
                self.reading = None;
                match read {
                    Read::CaughtUp => {}
                    Read::Large(message, admission) => {
                        self.admission = admission;
                        if let Some(message) = message {
                            self.fill_in_large(hub, message);
                        }
                    }
                    Read::Log(read, admission) => {
                        self.admission = admission;
                        self.fill_in(read.as_deref().unwrap_or_default());
                        self.skip_unreadable(hub, read.err());
                    }
                    Read::Spool(proposal, message) => self.fill_in_spooled(hub, proposal, message),
                }
            }
            if !self.wanted.is_empty() {
                ready!(self.admission.poll_ready(hub, session, cx));
                if let Some(delivery) = self.take_first(hub, session) {
                    return Poll::Ready(Some(delivery));
                }
            } else if self.next_page(hub, session) {
                if self.reading.is_none() && !self.is_on_last_page() {
                    // Looking up a page is slow, so yield to other connections.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            } else {
                // An emptied map keeps a node of more than a kilobyte.
                *self = RetainedStream {
                    sent: std::mem::take(&mut self.sent),
                    ..Default::default()
                };
                return Poll::Ready(None);
            }
        }
    }

    fn is_on_last_page(&self) -> bool {
        !self.has_more_lookups() && self.current.as_ref().is_some_and(|lookup| lookup.is_last)
    }

    /// Looks up the next page, or starts waiting for the dispatcher if the index lags. Returns
    /// false if there are no more pages.
    fn next_page(&mut self, hub: &Hub, session: u64) -> bool {
        let current = self.current.take().filter(Lookup::has_pages);
        let current = current.or_else(|| self.resumed.pop_front());
        let next = || self.subscriptions.pop_first().map(|(_, lookup)| lookup);
        let Some(mut lookup) = current.or_else(next) else {
            return false;
        };
        if hub.retained.index().frame < lookup.moment.frame {
            let (retained, moment) = (hub.retained.clone(), lookup.moment);
            self.reading = Some(Box::pin(async move {
                retained.caught_up(moment).await;
                Read::CaughtUp
            }));
        } else {
            let start = hub.subscriptions.start_of(session, &lookup.subscription);
            lookup.moment = start.map_or(lookup.moment, |start| start.min(lookup.moment));
            let found = lookup.next_page(hub);
            self.topic_bytes = found.iter().map(|(topic, _)| topic.len()).sum();
            self.wanted = found.into_iter().map(Wanted::new).collect();
            let by_offset = |wanted: &Wanted| wanted.offset.unwrap_or(i64::MAX);
            self.wanted.make_contiguous().sort_by_key(by_offset);
        }
        self.current = Some(lookup);
        true
    }

    /// Returns the first message in `wanted`, or starts reading it. The message is skipped if its
    /// topic has a newer one by now, because that is delivered live and must not be followed by an
    /// older state.
    fn take_first(&mut self, hub: &Hub, session: u64) -> Option<Delivery> {
        let (lookup, first) = (self.current.as_ref()?, self.wanted.front_mut()?);
        let location = lookup.find(hub, &first.topic);
        let message = match (location, first.message.clone()) {
            (Some(_), Some(message)) | (Some(Source::Memory(message)), None) => Some(message),
            (Some(Source::Logged(offset)), None) => {
                first.offset = Some(offset);
                let admission = std::mem::take(&mut self.admission);
                let wanted = (offset, self.bytes_to_read(offset));
                self.reading = Some(large::read(hub, session, wanted, admission));
                return None;
            }
            (Some(Source::Spooled(proposal)), None) => {
                self.reading = Some(read_spooled(hub, proposal, first.topic.clone()));
                return None;
            }
            (None, _) => None,
        };
        let location = first.offset.zip(hub.retained.index().log);
        let location = location.map(|(offset, topic)| retained_position(topic, offset));
        let mut delivery = message.and_then(|message| lookup.delivery(message, location));
        if let Some(delivery) = &mut delivery
            && !self.admission.admit(hub, session, delivery)
        {
            self.message_bytes -= first.message.take().map_or(0, |message| message.bytes());
            return None;
        }
        self.pop();
        delivery
    }

    /// Asks for a single batch unless the next messages follow closely. In a log with a commit for
    /// each message, every further batch has to be taken out of a pack of its own.
    fn bytes_to_read(&self, offset: i64) -> usize {
        let ahead = self.wanted.get(CLOSE_COUNT).and_then(|it| it.offset);
        if ahead.is_some_and(|ahead| ahead - offset <= 2 * CLOSE_COUNT as i64) {
            READ_BYTES_MAX
        } else {
            1
        }
    }

    fn pop(&mut self) {
        self.admission.cancel();
        if let Some(wanted) = self.wanted.pop_front() {
            self.topic_bytes -= wanted.topic.len();
            self.message_bytes -= wanted.message.map_or(0, |message| message.bytes());
        }
    }

    /// Skips the first entry in `wanted` if the read did not return its message, unless the message
    /// has been replaced meanwhile.
    fn skip_unreadable(&mut self, hub: &Hub, error: Option<ReadError>) {
        let (Some(lookup), Some(first)) = (&self.current, self.wanted.front()) else {
            return;
        };
        let location = lookup.find(hub, &first.topic);
        if first.message.is_some() || location != first.offset.map(Source::Logged) {
            return;
        }
        if hub.monitor.should_log(b"", "retained unreadable") {
            let offset = first.offset.unwrap_or_default();
            let why = error.map_or("its batch is damaged".to_owned(), |e| e.to_string());
            log::warn!("a retained message (_retained@{offset}) cannot be read: {why}");
        }
        self.pop();
    }

    /// Stores a large message in the first entry of `wanted`, or skips that entry if the message is
    /// of another MQTT topic, because the offset is from a log topic that was deleted.
    fn fill_in_large(&mut self, hub: &Hub, message: Arc<Message>) {
        match self.wanted.front_mut() {
            Some(first) if first.topic == message.publish.topic => {
                self.message_bytes += message.bytes();
                first.message = Some(message);
            }
            _ => self.skip_unreadable(hub, None),
        }
    }

    /// Stores a message from the spool in the first entry of `wanted`, or skips that entry if the
    /// message cannot be read.
    fn fill_in_spooled(&mut self, hub: &Hub, proposal: u64, message: Option<Arc<Message>>) {
        let (Some(lookup), Some(first)) = (&self.current, self.wanted.front_mut()) else {
            return;
        };
        let location = lookup.find(hub, &first.topic);
        if let Some(message) = message {
            self.message_bytes += message.bytes();
            (first.message, first.offset) = (Some(message), None);
        } else if location == Some(Source::Spooled(proposal)) {
            if hub.monitor.should_log(b"", "retained unreadable") {
                log::warn!("a retained message cannot be read from the spool");
            }
            self.pop();
        }
    }

    /// Stores the messages of a read in the entries of `wanted` with matching offsets. The first
    /// entry is filled even if it exceeds `MESSAGES_BYTES_MAX`.
    fn fill_in(&mut self, batches: &[RecordBatch]) {
        let first = self.wanted.front().and_then(|first| first.offset);
        let mut wanted = self.wanted.iter_mut().peekable();
        for batch in batches {
            let Ok(records) = batch.decompress(DECOMPRESSED_BYTES_MAX) else {
                continue;
            };
            for record in records.views().flatten() {
                let offset = record.offset;
                let is_before = |wanted: &&mut Wanted| wanted.offset.is_some_and(|at| at < offset);
                while wanted.next_if(is_before).is_some() {}
                let Some(entry) = wanted.next_if(|wanted| wanted.offset == Some(offset)) else {
                    continue;
                };
                // Check the MQTT topic, since the offset may be from a log topic that was deleted.
                let Some(message) = MqttRecord::new(record)
                    .and_then(|record| record.message())
                    .filter(|message| message.publish.topic == entry.topic)
                else {
                    continue;
                };
                let bytes = self.message_bytes + message.bytes();
                if first != Some(offset) && bytes > MESSAGES_BYTES_MAX {
                    return;
                }
                self.message_bytes = bytes;
                entry.message = Some(Arc::new(message));
            }
        }
    }
}

impl Lookup {
    /// Returns where the message is that the client gets for a topic, if it gets one.
    fn find(&self, hub: &Hub, topic: &[u8]) -> Option<Source> {
        let index = hub.retained.index();
        match self.known_at {
            None => index.find(topic, self.moment),
            Some(frame) => index.find_change(topic, (frame, self.moment)),
        }
    }

    fn has_pages(&self) -> bool {
        !self.is_last || !self.found.is_empty()
    }

    /// Returns the topics of the next page, each with the offset of its message.
    fn next_page(&mut self, hub: &Hub) -> Vec<(Bytes, Option<i64>)> {
        if !self.found.is_empty() {
            return std::mem::take(&mut self.found);
        }
        let (index, filter) = (hub.retained.index(), &self.subscription.filter.filter);
        let after = self.after.as_ref();
        let page = match self.known_at {
            None => index.page(filter, self.moment, after, &PAGE),
            Some(frame) => index.page_of_changes(filter, (frame, self.moment), after, &PAGE),
        };
        self.is_last = page.rest_after.is_none();
        self.after = page.rest_after;
        page.found
    }

    fn held_bytes(&self) -> usize {
        let topics: usize = self.found.iter().map(|(topic, _)| topic.len()).sum();
        size_of::<Lookup>() + self.found.len() * size_of::<Wanted>() + topics
    }

    /// Builds the delivery, or returns `None` if No Local excludes the client's own message.
    fn delivery(&self, message: Arc<Message>, position: Option<LogPosition>) -> Option<Delivery> {
        let filter = &self.subscription.filter;
        let is_own = message.client_id == self.client_id;
        (!filter.no_local || !is_own).then(|| Delivery {
            qos: filter.qos.min(message.publish.qos),
            message,
            retain: true,
            subscription_ids: self.subscription.subscription_id.into_iter().collect(),
            position,
            ..Delivery::default()
        })
    }
}

fn read_spooled(hub: &Hub, proposal: u64, topic: Bytes) -> Reading {
    let retained = hub.retained.clone();
    let read = async move { Read::Spool(proposal, retained.read_spooled(proposal, &topic).await) };
    Box::pin(hub.read_in_turn(read))
}

impl Wanted {
    fn new((topic, offset): (Bytes, Option<i64>)) -> Wanted {
        Wanted {
            topic,
            offset,
            message: None,
        }
    }
}

#[cfg(test)]
mod tests;
