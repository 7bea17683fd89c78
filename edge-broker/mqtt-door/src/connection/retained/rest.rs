//! Carries the retained messages of a persistent session from one connection to the next.
//!
//! ```text
//!             acknowledged   sent        left of the page   not searched yet
//! topics      a b c d e      f g h i j   k l m              n …
//! the rest                   f g h i j   k l m              all after m
//! ```
//! The rest names only topics, at most those of one page and one window. Their messages are looked
//! up again, so one that was replaced meanwhile is not sent.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use super::{Lookup, RetainedStream};
use crate::codec::packet::QoS;
use crate::message::Delivery;
use crate::protocol::{RetainedRest, Session, Subscription};
use crate::retained::Moment;

/// The retained messages that were sent at QoS 1 or 2, in order. Acknowledged ones are removed only
/// now and then.
#[derive(Default)]
pub(super) struct Sent {
    messages: Vec<SentMessage>,
    topic_bytes: usize,
    /// The number of messages that were left by the last removal.
    kept: usize,
}

struct SentMessage {
    subscription: Subscription,
    since: u64,
    topic: Bytes,
    offset: i64,
}

/// Acknowledged messages are removed when the list has doubled, and has grown by this many more.
const REMOVAL_AFTER: usize = 64;

impl Sent {
    pub(super) fn held_bytes(&self) -> usize {
        self.messages.capacity() * size_of::<SentMessage>() + self.topic_bytes
    }

    /// Keeps the last entry for each of the `open` offsets.
    fn keep_only(&mut self, mut open: BTreeSet<i64>) {
        self.messages.reverse();
        self.messages.retain(|sent| open.remove(&sent.offset));
        self.messages.reverse();
        self.topic_bytes = self.messages.iter().map(|sent| sent.topic.len()).sum();
        self.kept = self.messages.len();
    }

    /// Groups consecutive messages of one lookup.
    fn into_rests(self) -> Vec<RetainedRest> {
        let is_same_lookup = |one: &SentMessage, next: &SentMessage| {
            (&one.subscription, one.since) == (&next.subscription, next.since)
        };
        let entry = |sent: &SentMessage| (sent.topic.clone(), Some(sent.offset));
        let rest = |run: &[SentMessage]| RetainedRest {
            subscription: run[0].subscription.clone(),
            since: run[0].since,
            found: run.iter().map(entry).collect(),
            after: None,
        };
        self.messages.chunk_by(is_same_lookup).map(rest).collect()
    }
}

impl RetainedStream {
    /// Creates the stream of a session that a new connection has resumed. `moment_of` returns the
    /// moment of a subscription that was made after a frame.
    pub(crate) fn resume(
        session: &Session,
        rests: Vec<RetainedRest>,
        moment_of: impl Fn(u64) -> Moment,
    ) -> RetainedStream {
        let mut stream = RetainedStream::default();
        let client_id = &session.client_id;
        for wanted in session.wants_retained.iter().filter(|it| !it.is_begun) {
            stream.add(&wanted.subscription, client_id, moment_of(wanted.since));
        }
        let lookup = |rest: RetainedRest| Lookup {
            subscription: rest.subscription,
            client_id: client_id.clone(),
            moment: moment_of(rest.since),
            known_at: None,
            is_last: rest.after.is_none(),
            after: rest.after,
            found: rest.found,
        };
        stream.resumed = rests.into_iter().map(lookup).collect();
        stream
    }

    /// Records that the message which `poll_next` has just returned is about to be sent.
    pub(crate) fn note_sent(&mut self, mail: &Delivery, session: &Session) {
        let (Some(lookup), Some(position)) = (&self.current, mail.position) else {
            return;
        };
        if mail.qos == QoS::AtMostOnce || !session.is_persistent() {
            return;
        }
        if session.outbox.is_in_flight(position) {
            // Another lookup has sent it, so it keeps its place in the order.
            return;
        }
        let sent = &mut self.sent;
        if sent.messages.len() >= 2 * sent.kept + REMOVAL_AFTER {
            sent.keep_only(session.outbox.open_retained());
        }
        let topic = &mail.message.publish.topic;
        sent.topic_bytes += topic.len();
        sent.messages.push(SentMessage {
            subscription: lookup.subscription.clone(),
            since: lookup.moment.frame,
            topic: Bytes::copy_from_slice(topic),
            offset: position.offset,
        });
    }

    /// Forgets the messages that were sent, because the client has acknowledged them all.
    pub(crate) fn forget_sent(&mut self) {
        self.sent = Sent::default();
    }

    /// Leaves what the client lacks in its session, when the connection ends.
    pub(crate) fn park(mut self, session: &mut Session) {
        if let Some(mut lookup) = self.current.take() {
            let page = self.wanted.drain(..).map(|it| (it.topic, it.offset));
            lookup.found.extend(page);
            if lookup.is_last || lookup.after.is_some() {
                self.resumed.push_front(lookup);
            } else {
                // It has not had its first page, so the next connection begins it again.
                let filter = lookup.subscription.filter.filter.clone();
                self.subscriptions.insert(filter, lookup);
            }
        }
        let mut filters = HashSet::new();
        for wanted in &mut session.wants_retained {
            let filter = &wanted.subscription.filter.filter;
            wanted.is_begun = !self.subscriptions.contains_key(filter);
            filters.insert(filter);
        }
        self.sent.keep_only(session.outbox.open_retained());
        let mut rests = self.sent.into_rests();
        let unfinished = self.resumed.into_iter().filter(Lookup::has_pages);
        rests.extend(unfinished.map(|lookup| RetainedRest {
            subscription: lookup.subscription,
            since: lookup.moment.frame,
            found: lookup.found,
            after: lookup.after,
        }));
        // The client may have unsubscribed since.
        rests.retain(|rest| filters.contains(&rest.subscription.filter.filter));
        session.retained_rests = rests;
    }
}
