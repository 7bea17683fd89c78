//! Decides from the messages of a topic in the log which one is the newest, and whether a session
//! in doubt is owed it.
//!
//! The newest is the one that was accepted last by the site's time. That is the last one in the
//! log, unless its frame is late. The messages of one gateway always keep their order.

use edge_site::LogPosition;

use super::owed::{Detour, Doubt, LastSent, Strays};
use crate::digest::Digest;

/// A message of the topic in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) position: LogPosition,
    pub(crate) payload: Digest,
    /// The store id of the gateway that accepted it.
    pub(crate) gateway: u64,
    /// The number of its proposal there, or 0 if no client can have had it before its commit.
    pub(crate) proposal: u64,
    /// Whether this gateway has dispatched it from its spool.
    pub(crate) was_spooled_here: bool,
    /// It has QoS 0, so the subscribers at its gateway have had it at once.
    pub(crate) was_live: bool,
    /// The site time of its frame.
    pub(crate) logged_ms: i64,
    /// When it was accepted, if its frame is late.
    pub(crate) late_ms: Option<i64>,
}

impl Candidate {
    fn accepted_ms(&self) -> i64 {
        self.late_ms.unwrap_or(self.logged_ms)
    }

    /// Whether the client has had it on this detour, before it was in the log.
    fn was_had_on(&self, detour: &Detour) -> bool {
        if let Strays::Spooled { gateway, proposals } = &detour.strays
            && self.was_live
        {
            // No proposal is taken for such a message, so it can lie beyond the last one.
            let is_here = detour.receipt_in.is_none() && self.proposal >= *proposals.start();
            return *gateway == self.gateway && (is_here || proposals.contains(&self.proposal));
        }
        let was_spooled = match detour.receipt_in {
            Some(_) => self.late_ms.is_some(),
            None => self.was_spooled_here,
        };
        was_spooled && detour.strays.has_spooled(self.gateway, self.proposal)
    }

    /// Whether it was accepted before a message that precedes it in the log.
    fn is_older_than(&self, earlier: &Candidate) -> bool {
        let is_older = self.late_ms.is_some_and(|ms| ms < earlier.accepted_ms());
        is_older && self.gateway != earlier.gateway
    }
}

/// The payloads of the stray messages that the client may have had last.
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

/// The search for the newest message of one doubt.
pub(crate) struct Search {
    doubt: Doubt,
    newest: Option<Candidate>,
    /// The last message that the session gets in the order of the log.
    in_order: Option<Candidate>,
    strays: Payloads,
    /// The strays after `in_order` that came ahead of their receipt, and may have been sent again.
    unskipped: Payloads,
}

impl Search {
    pub(crate) fn new(topic: Digest, doubt: Doubt) -> Search {
        let will = match &doubt.last {
            LastSent::Around(detour) => detour.strays.will_on(topic),
            LastSent::Payload(_) | LastSent::Unknown => None,
        };
        Search {
            doubt,
            newest: None,
            in_order: None,
            strays: will.map_or(Payloads::None, Payloads::One),
            unskipped: Payloads::None,
        }
    }

    pub(crate) fn doubt(&self) -> &Doubt {
        &self.doubt
    }

    /// Takes the topic's next message in the order of the log. `is_for_session` tells whether a
    /// subscription of the session takes it.
    pub(crate) fn handle_message(&mut self, message: Candidate, is_for_session: impl Fn() -> bool) {
        if !self.doubt.frames.contains(&message.position.frame) {
            return;
        }
        if !self.newest.is_some_and(|it| message.is_older_than(&it)) {
            self.newest = Some(message);
        }
        let LastSent::Around(detour) = &self.doubt.last else {
            return;
        };
        if !is_for_session() {
            return;
        }
        if message.was_had_on(detour) {
            self.strays = Payloads::One(message.payload);
            if detour.receipt_in > Some(message.position.frame) {
                self.unskipped.add(message.payload);
            }
            return;
        }
        if let Strays::Resent(resent) = &detour.strays
            && resent.includes(message.position.frame, message.gateway, message.logged_ms)
        {
            // The connection may have ended after any of these.
            self.strays.add(message.payload);
        }
        self.in_order = Some(message);
        self.unskipped = Payloads::None;
    }

    /// The position of the newest message, unless the last one that the client was sent is known to
    /// have the same payload.
    pub(crate) fn owed(&self) -> Option<LogPosition> {
        let newest = self.newest?;
        let is_owed = match &self.doubt.last {
            LastSent::Payload(payload) => *payload != newest.payload,
            LastSent::Around(detour) => {
                let may_be_replaced = detour.may_be_replaced && newest.was_had_on(detour);
                let may_be_last = self.unskipped.has_other_than(newest.payload);
                may_be_replaced || may_be_last || self.may_differ(detour, newest.payload)
            }
            LastSent::Unknown => true,
        };
        is_owed.then_some(newest.position)
    }

    /// Whether the client's last message may have had another payload.
    fn may_differ(&self, detour: &Detour, payload: Digest) -> bool {
        let stray_differs = self.strays.has_other_than(payload);
        let may_follow = |it: &Candidate| it.position.frame >= detour.unsure_from;
        let Some(last) = self.in_order.filter(may_follow) else {
            return stray_differs;
        };
        // The client may have had a late message on another detour, and then it is skipped.
        let is_sent_later = last.position.frame >= detour.sure_from && last.late_ms.is_none();
        let follows = is_sent_later || last.accepted_ms() > detour.sure_after_ms;
        last.payload != payload || (stray_differs && !follows)
    }
}
