//! The topics on which a session may have to get the newest message again, because it may have been
//! sent an older one last.
//!
//! ```text
//! the log    CLOSE, accepted at 12:01    OPEN, accepted at 12:00, from a spool
//! the gate   CLOSE                       OPEN                       CLOSE
//!                                        ^ a repeat is pending      ^ it is settled
//! ```
//! A repeat is *pending* once a message of a late frame is sent, or one is skipped because the
//! client has had it `early`. A later message of the topic ends that. Otherwise a `search` decides.
//!
//! A pending repeat holds the session's position at its frame. So a gateway that loads the session
//! reads that frame again, and comes to the same result.

mod early;
pub(crate) mod search;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use edge_site::heap::table_bytes;
use edge_site::state::Resent;

pub(crate) use self::early::{EarlyDelivery, EarlyMessages, Receipts, TakenAt};
use crate::digest::Digest;
use crate::message::LateMessage;

/// With this many pending repeats, delivery pauses until they are settled.
pub(crate) const TOPICS_MAX: usize = 28_000;

/// What a client was sent last on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LastSent {
    Payload(Digest),
    /// Only the log can tell which messages it may be.
    Around(Arc<EarlyDelivery>),
    /// The client has been on several early deliveries, and nothing tells their order.
    Unknown,
}

impl LastSent {
    /// Whether this and a `later` finding about the same topic leave the order open.
    fn conflicts_with(&self, later: &LastSent) -> bool {
        match (self, later) {
            (LastSent::Around(one), LastSent::Around(other)) => {
                !one.messages.is_like(&other.messages)
            }
            (LastSent::Unknown, LastSent::Around(_)) => true,
            _ => false,
        }
    }
}

/// A topic on which the client may be owed the newest message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingRepeat {
    /// The frames in which the newest message is.
    pub(crate) frames: RangeInclusive<u64>,
    last: LastSent,
    /// Whether more than a slow commit has upset the order. Otherwise only a retained message is
    /// repeated, because a command in a healthy site must run once.
    is_after_separation: bool,
    /// Tells this pending repeat from earlier ones of its topic.
    pub(crate) number: u64,
    /// The frame in which it began. A message of a later one ends it.
    began_in: u64,
    holds_position: bool,
    /// The newest message was sent, and is not acknowledged.
    is_answered: bool,
}

/// The message after which a repeat is pending.
pub(crate) struct Cause {
    frame: u64,
    /// The frames with the messages that the client may have had, and that may be newer.
    frames: RangeInclusive<u64>,
    /// Whether a session that is loaded reads this message again. One at QoS 0 it does not.
    pub(crate) is_in_log: bool,
    is_after_separation: bool,
}

impl Cause {
    /// A session that reads a frame again has had later ones, too, up to `last_frame`.
    pub(crate) fn new(frame: u64, late: Option<&LateMessage>, last_frame: u64) -> Cause {
        Cause {
            frame,
            frames: late.map_or(frame, |late| late.seen + 1)..=frame.max(last_frame),
            is_in_log: true,
            is_after_separation: late.is_some_and(|late| late.is_after_separation),
        }
    }
}

/// Resent messages that the log has reported, while their topics are found and settled.
#[derive(Debug)]
struct Resending {
    early: Arc<EarlyDelivery>,
    noted_in: u64,
    /// The first frame whose topics have not been found yet.
    unread_from: Option<u64>,
}

/// The pending repeats of one session.
#[derive(Debug, Default)]
pub(crate) struct PendingRepeats {
    topics: HashMap<Digest, PendingRepeat>,
    /// The number of the last pending repeat.
    number: u64,
    /// No pending repeat holds the position before this frame.
    first_frame: Option<u64>,
    /// Most pending repeats of a session share their early delivery.
    last_early: Option<Arc<EarlyDelivery>>,
    resending: Option<Resending>,
}

impl PendingRepeats {
    /// Records that the client was sent a message of a late frame.
    pub(crate) fn handle_late(&mut self, topic: Digest, payload: Digest, cause: Cause) {
        self.begin(topic, LastSent::Payload(payload), cause);
    }

    /// Records that a message is skipped, because the client has had it early.
    pub(crate) fn handle_skipped(&mut self, topic: Digest, early: EarlyDelivery, mut cause: Cause) {
        let first = early.unsure_from.min(*cause.frames.start());
        cause.frames = first..=*cause.frames.end();
        cause.is_after_separation = true;
        let shared = self.last_early.take().filter(|last| **last == early);
        let shared = shared.unwrap_or_else(|| Arc::new(early));
        self.last_early = Some(shared.clone());
        self.begin(topic, LastSent::Around(shared), cause);
    }

    /// Records that the client was sent any other message. Only one from the log has a frame.
    pub(crate) fn handle_in_order(&mut self, topic: Digest, frame: Option<u64>) {
        let is_earlier = |repeat: &PendingRepeat| frame.is_none_or(|frame| repeat.began_in < frame);
        if self.topics.get(&topic).is_some_and(is_earlier) {
            self.topics.remove(&topic);
        }
    }

    fn begin(&mut self, topic: Digest, mut last: LastSent, mut cause: Cause) {
        let (mut first, last_frame) = cause.frames.into_inner();
        if let Some(earlier) = self.topics.get(&topic) {
            // An ordinary retransmission owes nothing of its own.
            if cause.frame < earlier.began_in && earlier.holds_position {
                return;
            }
            first = first.min(*earlier.frames.start());
            cause.is_after_separation |= earlier.is_after_separation;
            if earlier.last.conflicts_with(&last) {
                last = LastSent::Unknown;
            }
        }
        if cause.is_in_log {
            self.first_frame = self.first_frame.into_iter().chain([cause.frame]).min();
        }
        self.number += 1;
        let repeat = PendingRepeat {
            frames: first..=last_frame,
            last,
            is_after_separation: cause.is_after_separation,
            number: self.number,
            began_in: cause.frame,
            holds_position: cause.is_in_log,
            is_answered: false,
        };
        self.topics.insert(topic, repeat);
    }

    /// Takes up resent messages. The session has been sent nothing from the frame `sure_from` on.
    pub(crate) fn handle_resent(&mut self, resent: Resent, sure_from: u64) {
        self.resending = Some(Resending {
            noted_in: resent.noted_in,
            unread_from: Some(*resent.frames.start()),
            early: Arc::new(EarlyDelivery {
                sure_after_ms: resent.connected_ms,
                ..EarlyDelivery::between(EarlyMessages::Resent(resent), 0, sure_from)
            }),
        });
    }

    /// The resent messages whose topics have to be found, and the frame at which to begin.
    pub(crate) fn unread_resent(&self) -> Option<(&Resent, u64)> {
        let resending = self.resending.as_ref().filter(|_| !self.is_full())?;
        match &resending.early.messages {
            EarlyMessages::Resent(resent) => Some((resent, resending.unread_from?)),
            EarlyMessages::Spooled { .. } => None,
        }
    }

    /// Begins a pending repeat for each topic of the resent messages that were noted in the frame
    /// `noted_in`. Each comes with the first frame that can have its newest message. The client has
    /// had nothing after the frame `sent_to`.
    pub(crate) fn handle_resent_topics(
        &mut self,
        noted_in: u64,
        topics: HashMap<Digest, u64>,
        unread_from: Option<u64>,
        sent_to: u64,
    ) {
        let Some(resending) = self.resending.as_mut().filter(|it| it.noted_in == noted_in) else {
            return;
        };
        resending.unread_from = unread_from;
        let early = resending.early.clone();
        let last = sent_to.max(noted_in).max(early.sure_from - 1);
        for (topic, first) in topics {
            let earlier = self.topics.get(&topic);
            if let Some(LastSent::Payload(_)) = earlier.map(|it| &it.last) {
                (self.topics.entry(topic)).and_modify(|it| it.is_after_separation = true);
            } else {
                let held_at = earlier.filter(|it| it.holds_position).map(|it| it.began_in);
                let cause = Cause {
                    frame: held_at.unwrap_or(sent_to),
                    frames: first..=last,
                    is_in_log: held_at.is_some(),
                    is_after_separation: true,
                };
                self.begin(topic, LastSent::Around(early.clone()), cause);
            }
        }
    }

    /// Once the client is owed nothing for the resent messages, returns the frame of their note.
    pub(crate) fn poll_corrected(&mut self) -> Option<u64> {
        let is_open = |early: &Arc<EarlyDelivery>| {
            let is_its = |repeat: &PendingRepeat| match &repeat.last {
                LastSent::Around(it) => it == early,
                other => *other == LastSent::Unknown,
            };
            self.topics.values().any(is_its)
        };
        let is_done = |it: &mut Resending| it.unread_from.is_none() && !is_open(&it.early);
        self.resending.take_if(is_done).map(|it| it.noted_in)
    }

    /// The pending repeats whose newest messages have to be looked up.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Digest, &PendingRepeat)> {
        let open = self.topics.iter().filter(|(_, repeat)| !repeat.is_answered);
        open.map(|(topic, repeat)| (*topic, repeat))
    }

    /// Whether no message of the topic was sent since the pending repeat with this number began.
    pub(crate) fn is_current(&self, topic: Digest, number: u64) -> bool {
        (self.topics.get(&topic)).is_some_and(|it| it.number == number)
    }

    /// Records that the newest message was sent.
    pub(crate) fn handle_answered(&mut self, topic: Digest) {
        (self.topics.entry(topic)).and_modify(|it| it.is_answered = true);
    }

    /// Records that the client has acknowledged the newest message, or is not owed it.
    pub(crate) fn handle_settled(&mut self, topic: Digest, number: u64) {
        if self.is_current(topic, number) {
            self.topics.remove(&topic);
        }
    }

    /// Records that the connection has ended. The next one looks the newest messages up again.
    pub(crate) fn handle_disconnect(&mut self) {
        (self.topics.values_mut()).for_each(|it| it.is_answered = false);
    }

    /// Lets the position go on to the first pending repeat that is left.
    pub(crate) fn advance(&mut self) {
        let holding = self.topics.values().filter(|it| it.holds_position);
        self.first_frame = holding.map(|it| it.began_in).min();
    }

    /// The frame that the session's position must not pass.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        self.first_frame
    }

    /// A number that changes with each new pending repeat.
    pub(crate) fn version(&self) -> u64 {
        self.number
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.resending.is_none()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.topics.len() >= TOPICS_MAX
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<(PendingRepeats, EarlyDelivery)>()
            + table_bytes::<(Digest, PendingRepeat)>(self.topics.capacity())
    }
}

#[cfg(test)]
mod tests;
