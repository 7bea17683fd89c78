//! Finds the newest message of a topic in the log, and decides whether a session gets it again.

use edge_site::{LogPosition, Recency};

use super::{EarlyDelivery, EarlyMessages, LastSent, PendingRepeat};
use crate::codec::packet::QoS;
use crate::digest::Digest;

/// A message of the topic in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) position: LogPosition,
    pub(crate) payload: Digest,
    pub(crate) qos: QoS,
    pub(crate) is_retained: bool,
    pub(crate) recency: Recency,
    /// The number of its proposal, or 0 if no client can have had it before its commit.
    pub(crate) proposal: u64,
    /// Whether this gateway has dispatched it from its spool.
    pub(crate) was_spooled_here: bool,
    /// The site time of its frame.
    pub(crate) logged_ms: i64,
}

impl Candidate {
    /// Whether the client has had it by this early delivery.
    fn is_part_of(&self, early: &EarlyDelivery) -> bool {
        if let EarlyMessages::Spooled { gateway, proposals } = &early.messages
            && self.qos == QoS::AtMostOnce
        {
            // Subscribers get it at once, and take no proposal for it. So it can lie beyond the
            // last one.
            let is_here = early.receipt_in.is_none() && self.proposal >= *proposals.start();
            return *gateway == self.recency.gateway
                && (is_here || proposals.contains(&self.proposal));
        }
        let was_spooled = match early.receipt_in {
            Some(_) => self.recency.is_late,
            None => self.was_spooled_here,
        };
        was_spooled && (early.messages).has_spooled(self.recency.gateway, self.proposal)
    }
}

/// The payloads of the early messages that the client may have had last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Payloads {
    None,
    One(Digest),
    Several,
}

impl Payloads {
    fn add(&mut self, payload: Digest) {
        *self = match self.has_other_than(payload) {
            true => Payloads::Several,
            false => Payloads::One(payload),
        };
    }

    fn has_other_than(self, payload: Digest) -> bool {
        self != Payloads::None && self != Payloads::One(payload)
    }
}

/// The search for the newest message of one pending repeat.
pub(crate) struct Search {
    repeat: PendingRepeat,
    newest: Option<Candidate>,
    /// The last message that the session gets in the order of the log.
    in_order: Option<Candidate>,
    early: Payloads,
    /// Those after `in_order` that may have been sent again, as a repeat or ahead of their receipt.
    unskipped: Payloads,
}

impl Search {
    pub(crate) fn new(topic: Digest, repeat: PendingRepeat) -> Search {
        let will = match &repeat.last {
            LastSent::Around(early) => early.messages.will_on(topic),
            LastSent::Payload(_) | LastSent::Unknown => None,
        };
        Search {
            repeat,
            newest: None,
            in_order: None,
            early: will.map_or(Payloads::None, Payloads::One),
            unskipped: Payloads::None,
        }
    }

    pub(crate) fn repeat(&self) -> &PendingRepeat {
        &self.repeat
    }

    /// Takes the topic's next message in the order of the log. `is_for_session` tells whether a
    /// subscription of the session takes it.
    pub(crate) fn handle_message(&mut self, message: Candidate, is_for_session: impl Fn() -> bool) {
        if !self.repeat.frames.contains(&message.position.frame) {
            return;
        }
        let is_newest = (self.newest).is_none_or(|it| !message.recency.is_older_than(it.recency));
        if is_newest {
            self.newest = Some(message);
        }
        let LastSent::Around(early) = &self.repeat.last else {
            return;
        };
        if !is_for_session() {
            return;
        }
        if message.is_part_of(early) {
            self.early = Payloads::One(message.payload);
            let may_be_repeated = is_newest && self.last_after(early).is_some();
            if may_be_repeated || early.receipt_in > Some(message.position.frame) {
                self.unskipped.add(message.payload);
            }
            return;
        }
        let (frame, gateway) = (message.position.frame, message.recency.gateway);
        if let EarlyMessages::Resent(resent) = &early.messages
            && resent.includes(frame, gateway, message.logged_ms)
        {
            // The connection may have ended after any of these.
            self.early.add(message.payload);
        }
        self.in_order = Some(message);
        self.unskipped = Payloads::None;
    }

    /// The position of the newest message, unless it must not be repeated, or the last one that the
    /// client was sent is known to have the same payload.
    pub(crate) fn owed(&self) -> Option<LogPosition> {
        let newest = self.newest?;
        let is_repeatable = self.repeat.is_after_separation && newest.qos == QoS::AtLeastOnce;
        if !is_repeatable && !newest.is_retained {
            return None;
        }
        let is_owed = match &self.repeat.last {
            LastSent::Payload(payload) => *payload != newest.payload,
            LastSent::Around(early) => {
                let may_be_replaced = early.may_be_replaced && newest.is_part_of(early);
                let may_be_last = self.unskipped.has_other_than(newest.payload);
                may_be_replaced || may_be_last || self.may_differ(early, newest.payload)
            }
            LastSent::Unknown => true,
        };
        is_owed.then_some(newest.position)
    }

    /// The last message in the order of the log, if the client may have had it after the early
    /// ones.
    fn last_after(&self, early: &EarlyDelivery) -> Option<Candidate> {
        (self.in_order).filter(|it| it.position.frame >= early.unsure_from)
    }

    /// Whether the client's last message may have had another payload.
    fn may_differ(&self, early: &EarlyDelivery, payload: Digest) -> bool {
        let early_differs = self.early.has_other_than(payload);
        let Some(last) = self.last_after(early) else {
            return early_differs;
        };
        // The client may have had a late message early, too, and then it is skipped.
        let is_sent_later = last.position.frame >= early.sure_from && !last.recency.is_late;
        let follows = is_sent_later || last.recency.site_ms > early.sure_after_ms;
        last.payload != payload || (early_differs && !follows)
    }
}
