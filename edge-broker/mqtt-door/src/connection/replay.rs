//! Serves the subscriptions under `$history` and `$last`, each from a reader of its own.
//!
//! ```text
//! plant/oven/temp in the log ─▶ Feed ─▶ one chunk ─▶ $history/1h/plant/oven/temp, at QoS 0
//! ```
//! The next chunk is read when the last one has gone into the transmit buffer, so the socket sets
//! the pace and nothing is dropped. It uses no mailbox, and the session stores no position.
//! A reader that gets no place, as that of a returning session may, begins once one is free.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use base::background::{self, BoxFuture};
use bytes::Bytes;
use door::rights::is_history_name;
use edge_site::LogPosition;
use history::{Chunk, Feed, Found, Replay, Stopping};
use smol::Task;

use super::{Connection, Transport};
use crate::codec::packet::{QoS, Subscribe, Version};
use crate::hub::Hub;
use crate::message::{Delivery, ENTRY_BYTES, Message, MqttRecord};
use crate::places::{Claim, Holder};
use crate::protocol::Subscription;

/// The user property with a message's time, in milliseconds since 1970.
const TIME: Bytes = Bytes::from_static(b"edge-time-ms");
/// The user property that says `stored` or `live`.
const SOURCE: Bytes = Bytes::from_static(b"edge-source");

/// The memory of a feed besides its frames.
const FEED_BYTES: usize = 32 << 10;

type Read = Result<(Box<Feed>, Chunk<Replayed>), Stopping>;

/// The readers of one connection, in the order of their next turns.
#[derive(Default)]
pub(super) struct Replays(VecDeque<Reader>);

struct Reader {
    subscription: Subscription,
    prefix: Bytes,
    /// Whether it has begun with the connection, and the client has not subscribed again since.
    is_resumed: bool,
    state: State,
    /// Its place among the gateway's readers.
    claim: Claim,
}

struct Replayed {
    message: Message,
    /// The time of its reading, which is otherwise that of its arrival.
    time_ms: i64,
    position: LogPosition,
}

enum State {
    /// It has no place yet for its first read.
    Waiting(BoxFuture<'static, Read>),
    Reading(Task<Read>),
    Sending {
        feed: Box<Feed>,
        messages: VecDeque<Replayed>,
        is_live: bool,
        bytes: usize,
    },
    Stopped,
}

impl Replays {
    pub(super) fn held_bytes(&self) -> usize {
        let bytes = |reader: &Reader| match &reader.state {
            State::Sending { bytes, .. } => FEED_BYTES + bytes,
            State::Waiting(_) | State::Reading(_) | State::Stopped => FEED_BYTES,
        };
        self.0.iter().map(bytes).sum()
    }
}

fn message_of(found: &Found<'_>) -> Option<Replayed> {
    Some(Replayed {
        message: MqttRecord::of(found.view.clone())?.message()?,
        time_ms: found.time_ms,
        position: found.position,
    })
}

async fn read(mut feed: Box<Feed>) -> Read {
    loop {
        let chunk = feed.next(message_of).await?;
        if !chunk.messages.is_empty() {
            return Ok((feed, chunk));
        }
    }
}

impl Reader {
    fn open(
        hub: &Hub,
        subscription: &Subscription,
        is_resumed: bool,
        claim: Claim,
    ) -> Option<Reader> {
        let replay = Replay::parse(&subscription.filter.filter, base::wall_ms()).ok()?;
        let (history, prefix) = (hub.history.clone(), replay.prefix.clone());
        let wants_stored = subscription.wants_earlier();
        let first =
            async move { read(Box::new(Feed::open(&history, &replay, wants_stored).await?)).await };
        let state = if claim.has_place() {
            State::Reading(background::spawn(first))
        } else {
            State::Waiting(Box::pin(first))
        };
        Some(Reader {
            subscription: subscription.clone(),
            prefix,
            is_resumed,
            state,
            claim,
        })
    }

    /// Returns the next message, and whether it is a live one.
    fn poll_next(&mut self, cx: &mut Context) -> Option<(Replayed, bool)> {
        loop {
            match &mut self.state {
                State::Waiting(_) if self.claim.poll_place(cx).is_pending() => return None,
                State::Reading(task) => {
                    let Poll::Ready(outcome) = Pin::new(task).poll(cx) else {
                        return None;
                    };
                    self.state = outcome.map_or(State::Stopped, State::sending);
                }
                State::Sending {
                    messages, is_live, ..
                } if !messages.is_empty() => return Some((messages.pop_front()?, *is_live)),
                State::Waiting(_) | State::Sending { .. } => {
                    let task = match std::mem::replace(&mut self.state, State::Stopped) {
                        State::Waiting(first) => background::spawn(first),
                        State::Sending { feed, .. } => background::spawn(read(feed)),
                        State::Reading(_) | State::Stopped => return None,
                    };
                    self.state = State::Reading(task);
                }
                State::Stopped => return None,
            }
        }
    }
}

impl State {
    fn sending((feed, chunk): (Box<Feed>, Chunk<Replayed>)) -> State {
        let sizes = chunk
            .messages
            .iter()
            .map(|it| ENTRY_BYTES + it.message.bytes());
        State::Sending {
            bytes: feed.held_bytes() + sizes.sum::<usize>(),
            feed,
            messages: chunk.messages.into(),
            is_live: chunk.is_live,
        }
    }
}

impl<S: Transport> Connection<S> {
    /// Begins anew with the filters that the session has kept.
    pub(super) fn resume_replays(&mut self) {
        let is_local = self.origin.as_ref().is_some_and(|it| it.is_local);
        self.protocol.session_mut().is_local = is_local;
        let session = self.protocol.session();
        let filters = session.filters().filter(|it| is_history_name(it));
        for filter in Vec::from_iter(filters.cloned()) {
            if let Some(subscription) = self.hub.subscriptions.get(self.mailbox.id, &filter) {
                self.begin_replay(&subscription, true);
            }
        }
    }

    fn holder(&self) -> Holder {
        let access = self.protocol.session().access.as_ref();
        Holder::of(access, self.protocol.client_id())
    }

    /// Tells the protocol how many of a packet's filters may get a reader.
    pub(super) fn count_free_replays(&mut self, subscribe: &Subscribe) {
        let mut wanted = subscribe.filters.iter();
        if !wanted.any(|it| is_history_name(&it.filter)) {
            return;
        }
        let readers = || self.replays.iter().flat_map(|it| &it.0);
        // A filter that was granted claims its place only once the log has it.
        let filters = self.protocol.session().filters();
        let granted = filters.filter(|it| is_history_name(it)).count();
        let unclaimed = granted.saturating_sub(readers().count());
        let free = self.hub.replays.free_for(&self.holder());
        let waiting = readers().filter(|it| !it.claim.has_place());
        let waiting = waiting
            .map(|it| it.subscription.filter.filter.clone())
            .collect();
        self.protocol
            .set_free_replays(free.saturating_sub(unclaimed), waiting);
    }

    /// Handles a SUBSCRIBE. One that the client repeats begins again, unless Retain Handling says
    /// otherwise. Most clients subscribe after each connect, so that one only confirms the replay.
    pub(super) fn subscribe_to_replay(&mut self, subscription: &Subscription) {
        let mut readers = self.replays.iter_mut().flat_map(|it| &mut it.0);
        match readers.find(|it| it.subscription.filter.filter == subscription.filter.filter) {
            Some(reader) if reader.is_resumed || !subscription.wants_earlier() => {
                let had_stored = !reader.subscription.filter.is_live_replay();
                (reader.subscription, reader.is_resumed) = (subscription.clone(), false);
                if !had_stored && subscription.wants_earlier() {
                    self.begin_replay(subscription, false);
                }
            }
            _ => self.begin_replay(subscription, false),
        }
    }

    fn begin_replay(&mut self, subscription: &Subscription, is_resumed: bool) {
        let (holder, filter) = (self.holder(), &subscription.filter.filter);
        let readers = &mut self.replays.get_or_insert_default().0;
        let at = readers
            .iter()
            .position(|it| it.subscription.filter.filter == filter);
        let claim = match at.and_then(|at| readers.remove(at)) {
            Some(earlier) => earlier.claim,
            None => self.hub.replays.claim(holder),
        };
        let has_place = claim.has_place();
        readers.extend(Reader::open(&self.hub, subscription, is_resumed, claim));
        if !has_place && self.should_log("replays") {
            log::warn!(
                "client {} gets no history or last values until a place is free, because its user \
                 has its share of such subscriptions already; use fewer, with wildcards",
                self.name()
            );
        }
    }

    pub(super) fn end_replays(&mut self, filters: &[Bytes]) {
        if let Some(replays) = &mut self.replays {
            replays
                .0
                .retain(|reader| !filters.contains(&reader.subscription.filter.filter));
        }
        self.replays.take_if(|replays| replays.0.is_empty());
    }

    /// Writes messages while the transmit buffer takes them. The readers take turns.
    #[inline]
    pub(super) fn poll_replays(&mut self, cx: &mut Context) -> bool {
        let Some(mut replays) = self.replays.take() else {
            return false;
        };
        let mut progress = false;
        for _ in 0..replays.0.len() {
            if !self.protocol.has_capacity() {
                break;
            }
            while self.protocol.has_capacity()
                && let Some((message, is_live)) = replays.0[0].poll_next(cx)
            {
                self.send_replayed(&replays.0[0], message, is_live);
                progress = true;
            }
            replays.0.rotate_left(1);
        }
        self.replays = Some(replays);
        progress
    }

    /// Sends a message under the reader's prefix, if the client may read it and it has not expired.
    fn send_replayed(&mut self, reader: &Reader, replayed: Replayed, is_live: bool) {
        let (session, mut message) = (self.protocol.session(), replayed.message);
        if reader.subscription.filter.no_local && message.client_id == self.mailbox.client_id {
            return;
        }
        let topic = [&reader.prefix[..], &message.publish.topic].concat();
        let fits = topic.len() <= usize::from(u16::MAX);
        if !fits || !session.may_read(&message) || !session.may_replay(&topic) {
            return;
        }
        message.publish.topic = topic.into();
        if self.protocol.version() == Version::V5 {
            let source = Bytes::from_static(if is_live { b"live" } else { b"stored" });
            let time = replayed.time_ms.to_string().into();
            let properties = message.publish.properties.get_or_insert_default();
            // The publisher must not be able to forge these two.
            (properties.user).retain(|(name, _)| *name != TIME && *name != SOURCE);
            properties.user.extend([(TIME, time), (SOURCE, source)]);
        }
        let mut delivery = Delivery {
            message: Arc::new(message),
            qos: QoS::AtMostOnce,
            subscription_ids: reader.subscription.subscription_id.into_iter().collect(),
            position: Some(replayed.position),
            ..Delivery::default()
        };
        if (self.hub.expiry).apply(&self.hub.site, &self.hub.monitor, &mut delivery) {
            delivery.position = None;
            // The message stays in the log, so one that this client cannot take is not lost.
            let _ = self.send(&mut delivery);
        }
    }
}
