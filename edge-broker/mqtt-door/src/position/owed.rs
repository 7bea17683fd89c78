//! The topics on which a session may be owed the newest message, because it may have been sent an
//! older one last.
//!
//! ```text
//! the log    CLOSE, accepted at 12:01    OPEN, accepted at 12:00, from a spool
//! the gate   CLOSE                       OPEN                       CLOSE
//!                                        ^ a doubt begins           ^ it is settled
//! ```
//! A *doubt* begins when a message of a late frame is sent, or when one is skipped because the
//! client has had it on a *detour*, outside the order of the log. A later message of the topic ends
//! it. Otherwise `newest` looks it up in the log.
//!
//! A doubt holds the session's position at its frame. So a gateway that loads the session reads
//! that frame again, and comes to the same doubt.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use edge_site::heap::table_bytes;
use edge_site::state::Resent;

use crate::digest::Digest;

/// With this many doubts, delivery pauses until they are settled.
pub(crate) const TOPICS_MAX: usize = 28_000;

/// Messages that a client has had outside the order of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Strays {
    /// It has acknowledged these proposals while they were in this gateway's spool.
    Spooled {
        gateway: u64,
        proposals: RangeInclusive<u64>,
    },
    /// It was sent any number of these.
    Resent(Resent),
}

impl Strays {
    /// Whether the client has acknowledged this proposal from a gateway's spool.
    pub(crate) fn has_spooled(&self, of_gateway: u64, proposal: u64) -> bool {
        matches!(self, Strays::Spooled { gateway, proposals }
            if *gateway == of_gateway && proposals.contains(&proposal))
    }

    /// Whether both are from one stay at a spool, of which more may have become known.
    fn is_like(&self, other: &Strays) -> bool {
        match self {
            Strays::Spooled { gateway, proposals } => {
                other.has_spooled(*gateway, *proposals.start())
            }
            Strays::Resent(_) => self == other,
        }
    }

    /// The payload of the will on this topic that the client was sent from a spool.
    pub(crate) fn will_on(&self, topic: Digest) -> Option<Digest> {
        match self {
            Strays::Resent(resent) => resent.wills.get(&topic.0).copied().map(Digest),
            Strays::Spooled { .. } => None,
        }
    }
}

/// Stray messages, and which others the client has had after them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Detour {
    pub(crate) strays: Strays,
    /// The messages before this frame came before the strays.
    pub(crate) unsure_from: u64,
    /// The messages from this frame on come after them.
    pub(crate) sure_from: u64,
    /// So do those that were accepted after this site time.
    pub(crate) sure_after_ms: i64,
    /// The frame with the receipt for the strays, if this gateway knows of them only from the log.
    pub(crate) receipt_in: Option<u64>,
    /// The client may have subscribed again at a gateway that lacked the strays, and have got an
    /// older retained message there.
    pub(crate) may_be_replaced: bool,
}

/// What a client was sent last on a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LastSent {
    Payload(Digest),
    /// Only the log can tell which messages it may be.
    Around(Arc<Detour>),
    /// The client has been on several detours, and nothing tells their order.
    Unknown,
}

impl LastSent {
    /// Whether this and a `later` finding about the same topic leave the order open.
    fn conflicts_with(&self, later: &LastSent) -> bool {
        match (self, later) {
            (LastSent::Around(one), LastSent::Around(other)) => !one.strays.is_like(&other.strays),
            (LastSent::Unknown, LastSent::Around(_)) => true,
            _ => false,
        }
    }
}

/// A topic on which the client may be owed the newest message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The frames in which the newest message is.
    pub(crate) frames: RangeInclusive<u64>,
    pub(crate) last: LastSent,
    /// Tells this doubt from earlier ones of its topic.
    pub(crate) number: u64,
    /// The frame in which it began. A message of a later one ends it.
    began_in: u64,
    holds_position: bool,
    /// The newest message was sent, and is not acknowledged.
    is_answered: bool,
}

/// The message with which a doubt begins.
pub(crate) struct Cause {
    pub(crate) frame: u64,
    /// The frames with the messages that the client may have had, and that may be newer.
    pub(crate) frames: RangeInclusive<u64>,
    /// Whether a session that is loaded reads this message again.
    pub(crate) is_in_log: bool,
}

/// Resent messages that the log has reported, while their topics are found and settled.
struct Resending {
    detour: Arc<Detour>,
    noted_in: u64,
    /// The first frame whose topics have not been found yet.
    unread_from: Option<u64>,
}

/// The doubts of one session.
#[derive(Default)]
pub(crate) struct Owed {
    topics: HashMap<Digest, Doubt>,
    /// The number of the last doubt.
    number: u64,
    /// No doubt holds the position before this frame.
    first_frame: Option<u64>,
    /// Most doubts of a session share their detour.
    last_detour: Option<Arc<Detour>>,
    resending: Option<Resending>,
}

impl Owed {
    /// Records that the client was sent a message of a late frame.
    pub(crate) fn handle_late(&mut self, topic: Digest, payload: Digest, cause: Cause) {
        self.begin(topic, LastSent::Payload(payload), cause);
    }

    /// Records that a message is skipped, because the client has had it on a detour.
    pub(crate) fn handle_skipped(&mut self, topic: Digest, detour: Detour, mut cause: Cause) {
        let first = detour.unsure_from.min(*cause.frames.start());
        cause.frames = first..=*cause.frames.end();
        let shared = self.last_detour.take().filter(|last| **last == detour);
        let shared = shared.unwrap_or_else(|| Arc::new(detour));
        self.last_detour = Some(shared.clone());
        self.begin(topic, LastSent::Around(shared), cause);
    }

    /// Records that the client was sent any other message. Only one from the log has a frame.
    pub(crate) fn handle_in_order(&mut self, topic: Digest, frame: Option<u64>) {
        let is_earlier = |doubt: &Doubt| frame.is_none_or(|frame| doubt.began_in < frame);
        if self.topics.get(&topic).is_some_and(is_earlier) {
            self.topics.remove(&topic);
        }
    }

    fn begin(&mut self, topic: Digest, mut last: LastSent, cause: Cause) {
        let (mut first, last_frame) = cause.frames.into_inner();
        if let Some(earlier) = self.topics.get(&topic) {
            // An ordinary retransmission owes nothing of its own.
            if cause.frame < earlier.began_in && earlier.holds_position {
                return;
            }
            first = first.min(*earlier.frames.start());
            if earlier.last.conflicts_with(&last) {
                last = LastSent::Unknown;
            }
        }
        if cause.is_in_log {
            self.first_frame = self.first_frame.into_iter().chain([cause.frame]).min();
        }
        self.number += 1;
        let doubt = Doubt {
            frames: first..=last_frame,
            last,
            number: self.number,
            began_in: cause.frame,
            holds_position: cause.is_in_log,
            is_answered: false,
        };
        self.topics.insert(topic, doubt);
    }

    /// Takes up resent messages. The session has been sent nothing from the frame `sure_from` on.
    pub(crate) fn handle_resent(&mut self, resent: Resent, sure_from: u64) {
        self.resending = Some(Resending {
            noted_in: resent.noted_in,
            unread_from: Some(*resent.frames.start()),
            detour: Arc::new(Detour {
                unsure_from: 0,
                sure_from,
                sure_after_ms: resent.connected_ms,
                receipt_in: None,
                may_be_replaced: false,
                strays: Strays::Resent(resent),
            }),
        });
    }

    /// The resent messages whose topics have to be found, and the frame at which to begin.
    pub(crate) fn unread_resent(&self) -> Option<(&Resent, u64)> {
        let resending = self.resending.as_ref().filter(|_| !self.is_full())?;
        match &resending.detour.strays {
            Strays::Resent(resent) => Some((resent, resending.unread_from?)),
            Strays::Spooled { .. } => None,
        }
    }

    /// Begins a doubt for each topic of the resent messages that were noted in the frame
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
        let detour = resending.detour.clone();
        let last = sent_to.max(noted_in).max(detour.sure_from - 1);
        for (topic, first) in topics {
            let earlier = self.topics.get(&topic);
            if !earlier.is_some_and(|it| matches!(it.last, LastSent::Payload(_))) {
                let held_at = earlier.filter(|it| it.holds_position).map(|it| it.began_in);
                let cause = Cause {
                    frame: held_at.unwrap_or(sent_to),
                    frames: first..=last,
                    is_in_log: held_at.is_some(),
                };
                self.begin(topic, LastSent::Around(detour.clone()), cause);
            }
        }
    }

    /// Once the client is owed nothing for the resent messages, returns the frame of their note.
    pub(crate) fn poll_corrected(&mut self) -> Option<u64> {
        let is_open = |detour: &Arc<Detour>| {
            let is_its = |doubt: &Doubt| match &doubt.last {
                LastSent::Around(it) => it == detour,
                other => *other == LastSent::Unknown,
            };
            self.topics.values().any(is_its)
        };
        let is_done = |it: &mut Resending| it.unread_from.is_none() && !is_open(&it.detour);
        self.resending.take_if(is_done).map(|it| it.noted_in)
    }

    /// The doubts whose newest messages have to be looked up.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Digest, &Doubt)> {
        let open = self.topics.iter().filter(|(_, doubt)| !doubt.is_answered);
        open.map(|(topic, doubt)| (*topic, doubt))
    }

    /// Whether no message of the topic was sent since the doubt with this number began.
    pub(crate) fn is_current(&self, topic: Digest, number: u64) -> bool {
        self.topics
            .get(&topic)
            .is_some_and(|it| it.number == number)
    }

    /// Records that the newest message was sent.
    pub(crate) fn handle_answered(&mut self, topic: Digest) {
        self.topics
            .entry(topic)
            .and_modify(|it| it.is_answered = true);
    }

    /// Records that the client has acknowledged the newest message, or is not owed it.
    pub(crate) fn handle_settled(&mut self, topic: Digest, number: u64) {
        if self.is_current(topic, number) {
            self.topics.remove(&topic);
        }
    }

    /// Records that the connection has ended. The next one looks the newest messages up again.
    pub(crate) fn handle_disconnect(&mut self) {
        self.topics
            .values_mut()
            .for_each(|it| it.is_answered = false);
    }

    /// Lets the position go on to the first doubt that is left.
    pub(crate) fn advance(&mut self) {
        let holding = self.topics.values().filter(|it| it.holds_position);
        self.first_frame = holding.map(|it| it.began_in).min();
    }

    /// The frame that the session's position must not pass.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        self.first_frame
    }

    /// A number that changes with each new doubt.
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
        size_of::<(Owed, Detour)>() + table_bytes::<(Digest, Doubt)>(self.topics.capacity())
    }
}

impl std::fmt::Debug for Owed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} doubts", self.topics.len())
    }
}

#[cfg(test)]
mod tests;
