//! A persistent session at the follower, which subscribes to both topics and acknowledges at once.

use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use edge_site::LogPosition;
use edge_site::state::{DeliveryChange, SpooledWills};

use super::pair::{FOLLOWER, Frame, Live, Pair, Record, STATUS, VALVE};
use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::position::moment::Moment;
use crate::separation::session::search::{Candidate, Search};
use crate::separation::session::{Cause, EarlyDelivery, PendingRepeats, Receipts, TakenAt};

/// A lookup of the retained messages, or of those that have changed since a frame.
struct Lookup {
    moment: Moment,
    known_at: Option<u64>,
}

/// A message at QoS 0 that waits for its turn.
struct Queued {
    live: Live,
    after_frame: u64,
    after_proposal: u64,
}

#[derive(Default)]
pub(super) struct Subscriber {
    name: String,
    /// The payload that it got last on each topic.
    pub(super) last: BTreeMap<&'static str, Bytes>,
    is_connected: bool,
    /// Whether it was away when a message at QoS 0 came.
    pub(super) has_missed_live: bool,
    start: Option<Moment>,
    /// The last proposal that was dispatched before the subscription.
    start_proposal: u64,
    /// When it subscribed, and as of which frame it got the retained messages.
    unsettled: Option<(i64, u64)>,
    lookups: VecDeque<Lookup>,
    /// The last frame that it has read.
    read: u64,
    taken: Vec<u64>,
    taken_at: Option<TakenAt>,
    queue: VecDeque<Queued>,
    repeats: PendingRepeats,
    receipts: Receipts,
}

fn digest(topic: &str) -> Digest {
    Digest::of(topic.as_bytes())
}

fn stored(frame: &Frame) -> Option<&Record> {
    frame.message().filter(|it| it.qos != QoS::AtMostOnce)
}

/// The proposal of a frame that the follower has dispatched from its spool, or else 0.
fn spooled_as(pair: &Pair, frame: &Frame) -> u64 {
    let is_spooled = frame.gateway == FOLLOWER && pair.from_spool.contains(&frame.proposal);
    u64::from(is_spooled) * frame.proposal
}

impl Subscriber {
    pub(super) fn new(number: usize) -> Subscriber {
        Subscriber {
            name: number.to_string(),
            ..Subscriber::default()
        }
    }

    pub(super) fn connect(&mut self, pair: &mut Pair) {
        self.is_connected = true;
        if self.start.is_some() {
            return;
        }
        pair.keep_session(&self.name);
        let now = pair.follower_index().now(pair.committed);
        (self.start, self.read) = (Some(now), pair.dispatched);
        self.start_proposal = pair.from_spool.last().copied().unwrap_or(0);
        self.unsettled = Some((pair.now_ms, pair.deliverable()));
        self.lookups.push_back(Lookup {
            moment: now.at_frame(pair.deliverable()),
            known_at: None,
        });
    }

    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.has_missed_live |= !std::mem::take(&mut self.queue).is_empty();
        self.repeats.handle_disconnect();
        (self.taken_at.iter_mut()).for_each(|it| it.is_same_connection = false);
    }

    /// Moves the start behind the missed frames that are older than the subscription.
    pub(super) fn settle_start(&mut self, pair: &Pair) {
        let Some((start, (made_ms, known_at))) = self.start.as_mut().zip(self.unsettled.take())
        else {
            return;
        };
        let older = pair.log.partition_point(|it| it.logged_ms <= made_ms) as u64;
        if older > pair.dispatched {
            start.frame = start.frame.max(older);
        }
        if known_at < start.frame {
            let (moment, known_at) = (*start, Some(known_at));
            self.lookups.push_back(Lookup { moment, known_at });
        }
    }

    pub(super) fn read_retained(&mut self, pair: &Pair) {
        let is_due = |it: &mut Lookup| self.is_connected && it.moment.frame <= pair.dispatched;
        let Some(Lookup { moment, known_at }) = self.lookups.pop_front_if(is_due) else {
            return;
        };
        // Older messages that wait come first.
        while let Some(Queued { live, .. }) =
            (self.queue).pop_front_if(|it| it.after_frame < moment.frame)
        {
            self.receive(
                live.topic,
                live.payload,
                live.frame.map(|it| pair.frame(it)),
            );
        }
        let index = pair.follower_index();
        for topic in [VALVE, STATUS] {
            let source = match known_at {
                None => index.find(topic.as_bytes(), moment),
                Some(frame) => index.find_change(topic.as_bytes(), (frame, moment)),
            };
            if let Some(source) = source {
                self.receive(topic, pair.payload_in(source), None);
            }
        }
    }

    /// Retained messages come before all others.
    fn may_read(&self) -> bool {
        self.is_connected && self.lookups.is_empty()
    }

    fn receive(&mut self, topic: &'static str, payload: Bytes, frame: Option<&Frame>) {
        let is_stored = frame.and_then(stored).is_some();
        match frame.and_then(Frame::late) {
            Some(late) => {
                let mut cause = Cause::new(late.frame, Some(&late), self.read);
                cause.is_in_log = is_stored;
                (self.repeats).handle_late(digest(topic), Digest::of(&payload), cause);
            }
            None => {
                let index = frame.filter(|_| is_stored).map(|it| it.index);
                self.repeats.handle_in_order(digest(topic), index);
            }
        }
        self.last.insert(topic, payload);
    }

    pub(super) fn queue_live(&mut self, pair: &Pair, live: &Live) {
        let is_wanted = self.start.is_some_and(|start| match live.frame {
            Some(frame) => start.frame < frame,
            None => !start.includes(live.moment),
        });
        self.has_missed_live |= is_wanted && !self.is_connected;
        if self.is_connected && is_wanted {
            self.queue.push_back(Queued {
                live: live.clone(),
                after_frame: pair.dispatched,
                after_proposal: pair.from_spool.last().copied().unwrap_or(0),
            });
        }
    }

    pub(super) fn read_log(&mut self, pair: &Pair) {
        let Some(start) = self.start.filter(|_| self.may_read()) else {
            return;
        };
        let next = self
            .next_spooled(pair)
            .filter(|_| self.read == pair.dispatched);
        let next = next.unwrap_or(u64::MAX);
        let is_due = |it: &mut Queued| it.after_frame <= self.read && it.after_proposal < next;
        if let Some(Queued { live, .. }) = self.queue.pop_front_if(is_due) {
            return self.receive(
                live.topic,
                live.payload,
                live.frame.map(|it| pair.frame(it)),
            );
        }
        if self.read == pair.dispatched {
            return;
        }
        self.read += 1;
        let frame = pair.frame(self.read);
        let Some(record) = stored(frame).filter(|_| start.frame < frame.index) else {
            return;
        };
        let proposal = spooled_as(pair, frame);
        let early = if (1..=self.start_proposal).contains(&proposal) {
            EarlyDelivery::of_retained(FOLLOWER, proposal, start.frame + 1)
        } else if self.taken.contains(&proposal) {
            let taken = self.taken[0]..=self.taken[self.taken.len() - 1];
            EarlyDelivery::of_spool(FOLLOWER, taken, self.taken_at)
        } else {
            return self.receive(record.topic, record.payload.clone(), Some(frame));
        };
        if (pair.follower_index()).has_value_after(record.topic.as_bytes(), frame.index) {
            return;
        }
        let cause = Cause::new(frame.index, frame.late().as_ref(), self.read);
        (self.repeats).handle_skipped(digest(record.topic), early, cause);
    }

    /// The next proposal with a message for it that is not known to be in the log.
    fn next_spooled(&self, pair: &Pair) -> Option<u64> {
        let last = self.taken.last().copied().unwrap_or(self.start_proposal);
        let mut numbers = pair.from_spool.iter().copied();
        numbers
            .find(|it| *it > last.max(pair.logged_proposal) && stored(pair.proposal(*it)).is_some())
    }

    pub(super) fn read_spool(&mut self, pair: &mut Pair) {
        let seen = pair.deliverable();
        let Some(number) = self.next_spooled(pair).filter(|number| {
            let is_first = self
                .queue
                .front()
                .is_none_or(|it| it.after_proposal >= *number);
            self.may_read() && self.read == seen && is_first && *number > pair.confirmed_proposal()
        }) else {
            return;
        };
        self.taken.push(number);
        let now_ms = pair.now_ms as u64;
        self.taken_at = Some(TakenAt::handle_taken(self.taken_at, seen + 1, now_ms));
        let Record { topic, payload, .. } = stored(pair.proposal(number)).unwrap().clone();
        let index = pair.follower_index();
        if let Some(first) = index.spooled_will(topic.as_bytes(), number, seen + 1) {
            let wills = SpooledWills::from([(digest(topic).0, Digest::of(&payload).0)]);
            let frames = first..=seen;
            pair.note(
                &self.name,
                DeliveryChange::Resending {
                    frames,
                    seen,
                    wills,
                },
            );
        }
        self.receive(topic, payload, None);
    }

    pub(super) fn follow_notes(&mut self, pair: &Pair) {
        let stored = pair
            .clients
            .get(&self.name)
            .and_then(|it| it.deliveries.as_deref());
        let noted_in = stored
            .and_then(|it| it.resent.as_ref())
            .map(|it| it.noted_in);
        if let Some(stored) = stored.filter(|_| noted_in <= Some(pair.committed)) {
            (self.receipts).handle_stored(stored, Some(FOLLOWER), self.read + 1);
        }
        if self.is_connected
            && let Some((resent, next_frame)) = self.receipts.poll_resent()
        {
            self.repeats.handle_resent(resent, next_frame);
        }
    }

    /// Looks up the newest messages, and sends those that are owed.
    pub(super) fn repeat(&mut self, pair: &mut Pair) {
        if !self.may_read() {
            return;
        }
        let frames = || pair.log[..pair.committed as usize].iter();
        let open = self.repeats.open().map(|(topic, it)| (topic, it.clone()));
        for (topic, repeat) in open.collect::<Vec<_>>() {
            let (number, mut search) = (repeat.number, Search::new(topic, repeat));
            for (frame, record) in frames().filter_map(|it| Some((it, it.message()?))) {
                if digest(record.topic) == topic {
                    search.handle_message(candidate(pair, frame, record), || true);
                }
            }
            if let Some(newest) = search.owed().and_then(|it| pair.frame(it.frame).message()) {
                self.last.insert(newest.topic, newest.payload.clone());
            }
            self.repeats.handle_settled(topic, number);
        }
        if let Some((resent, from)) = self.repeats.unread_resent() {
            let wills = resent.wills.keys().map(|topic| (Digest(*topic), from));
            let mut topics: HashMap<_, _> = wills.collect();
            for frame in frames().filter(|it| resent.includes(it.index, it.gateway, it.logged_ms)) {
                let first = frame.late().map_or(frame.index, |late| late.seen + 1);
                if let Some(record) = stored(frame) {
                    let earliest = topics.entry(digest(record.topic)).or_insert(first);
                    *earliest = first.min(*earliest);
                }
            }
            (self.repeats).handle_resent_topics(resent.noted_in, topics, None, pair.dispatched);
        }
        if let Some(noted_in) = self.repeats.poll_corrected() {
            pair.note(&self.name, DeliveryChange::Corrected(noted_in));
        }
    }

    pub(super) fn has_work(&self, pair: &Pair) -> bool {
        let is_done = self.lookups.is_empty() && self.queue.is_empty() && self.repeats.is_empty();
        self.is_connected && !(is_done && self.read == pair.dispatched)
    }
}

fn candidate(pair: &Pair, frame: &Frame, record: &Record) -> Candidate {
    let is_known = frame.gateway == FOLLOWER || frame.late().is_some();
    Candidate {
        position: LogPosition::start_of(frame.index),
        payload: Digest::of(&record.payload),
        qos: record.qos,
        is_retained: true,
        recency: frame.recency(),
        proposal: u64::from(is_known) * frame.proposal,
        was_spooled_here: spooled_as(pair, frame) > 0 && record.qos != QoS::AtMostOnce,
        logged_ms: frame.logged_ms,
    }
}
