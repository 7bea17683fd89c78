//! Puts the retained messages of a subscription between the messages from before it and after it.
//!
//! ```text
//! published   Offline (QoS 1)   Online (QoS 0, retained)   SUBSCRIBE   Busy
//! sent        Offline, from the backlog     Online, retained           Busy
//! ```
//! A session may have missed the message that is retained, because QoS 0 is not queued for an
//! absent client. If that message overtook the backlog, the client would end on an older state. So
//! it waits for the messages that waited at the SUBSCRIBE, and then goes ahead of later ones.
//!
//! If nothing waits, or nothing that the new filter can match, neither kind has precedence, and
//! retained and live messages take turns.

use bytes::Bytes;
use door::filters_overlap;

use super::{Connection, Transport};
use crate::delivery::catch_up::{CatchUp, SpoolReader};
use crate::message::Delivery;
use crate::protocol::Subscription;
use crate::subscription::mailbox::Contents;

/// At most this many retained messages go ahead of later ones. The rest take turns with them, so
/// that a subscription to a large index does not make the mailbox shed QoS 0 messages.
const RETAINED_FIRST_MAX: usize = 512;

/// The messages that are sent before all others.
pub(super) enum Precedence {
    /// Those that waited when the subscription was made.
    Older(Older),
    /// The next retained messages, up to this number.
    Retained(usize),
}

/// The end of the older messages in each place where they can wait. 0 means that none is left.
pub(super) struct Older {
    /// The last frame of the log.
    frame: u64,
    /// The last proposal of the spool.
    proposal: u64,
    /// The number of messages at the front of the mailbox's queue.
    queued: usize,
}

impl<S: Transport> Connection<S> {
    /// Gives precedence to the waiting messages, if a subscription that was made after `frame` can
    /// match any of them.
    pub(super) fn send_older_first(&mut self, subscription: &Subscription, frame: u64) {
        let mailbox = self.mailbox.clone();
        let contents = mailbox.lock();
        let older = self.older_until(frame, &contents);
        let are_sent = older.proposal == 0 && self.are_sent(&older, &contents);
        drop(contents);
        if !are_sent && self.may_match_waiting(subscription) {
            self.precedence = Some(Box::new(Precedence::Older(older)));
        }
    }

    /// Orders the retained messages that a resumed session lacks. The last of their subscriptions
    /// was made after `frame`.
    pub(super) fn resume_precedence(&mut self, frame: u64) {
        let mailbox = self.mailbox.clone();
        let contents = mailbox.lock();
        let older = self.older_until(frame, &contents);
        self.precedence = Some(Box::new(Precedence::Older(older)));
        self.check_older(&contents);
    }

    fn older_until(&self, frame: u64, contents: &Contents) -> Older {
        let last = self.hub.spool.dispatched();
        let has_spooled = self.has_spooled_until(last, contents);
        Older {
            frame,
            proposal: if has_spooled { last } else { 0 },
            queued: contents.queued(),
        }
    }

    /// Whether an earlier subscription may have brought messages that this one matches.
    fn may_match_waiting(&self, subscription: &Subscription) -> bool {
        let own = &subscription.filter.filter;
        let mut filters = self.protocol.session().filters();
        let overlaps = |other: &Bytes| other != own && filters_overlap(other, own);
        let has_ended = self.ended.is_some() || !self.ending.is_empty();
        !subscription.is_new || has_ended || filters.any(overlaps)
    }

    /// Whether the session has yet to get messages from the spool's proposals up to `last`.
    fn has_spooled_until(&self, last: u64, contents: &Contents) -> bool {
        let is_listed = contents.first_spooled().is_some_and(|first| first <= last);
        let current = self.spool.as_deref().and_then(SpoolReader::proposal);
        let is_begun = current.is_some_and(|current| current <= last);
        is_begun || (is_listed && self.hub.spool.logged() < last)
    }

    /// Whether the older messages of the log and the queue have been sent.
    fn are_sent(&self, older: &Older, contents: &Contents) -> bool {
        let read = self.catch_up.as_deref().map(CatchUp::delivered);
        // The queue can lose messages that it sheds.
        let queued = older.queued.min(contents.queued());
        queued == 0 && contents.log.delivered(read) >= older.frame
    }

    /// Gives precedence to the retained messages once the older ones have been sent.
    pub(super) fn check_older(&mut self, contents: &Contents) {
        let Some(mut precedence) = self.precedence.take() else {
            return;
        };
        if let Precedence::Older(older) = &mut *precedence {
            if older.proposal > 0 {
                // Spooled messages may have entered the log meanwhile, and then come from there.
                older.frame = self.hub.subscriptions.dispatching();
                older.queued = contents.queued();
                if !self.has_spooled_until(older.proposal, contents) {
                    older.proposal = 0;
                }
            }
            if older.proposal == 0 && self.are_sent(older, contents) {
                *precedence = Precedence::Retained(RETAINED_FIRST_MAX);
            }
        }
        self.precedence = Some(precedence);
    }

    /// Like `check_older`, for a caller that has not locked the mailbox.
    pub(super) fn lock_and_check_older(&mut self) {
        if self.has_older_first() {
            let mailbox = self.mailbox.clone();
            self.check_older(&mailbox.lock());
        }
    }

    /// Records that a message has left the mailbox's queue.
    #[inline]
    pub(super) fn note_dequeued(&mut self, contents: &Contents) {
        if let Some(Precedence::Older(older)) = self.precedence.as_deref_mut() {
            older.queued = older.queued.saturating_sub(1);
            self.check_older(contents);
        }
    }

    /// Records that the catch-up has found a message. Returns true if it is the first one after the
    /// older messages, so that it may have to wait for the retained ones.
    pub(super) fn note_found(&mut self, mail: &Delivery) -> bool {
        let Some(Precedence::Older(older)) = self.precedence.as_deref_mut() else {
            return false;
        };
        let is_later = mail.position.is_some_and(|at| at.frame > older.frame);
        if !is_later || older.frame == 0 || older.proposal > 0 {
            return false;
        }
        older.frame = 0;
        self.lock_and_check_older();
        true
    }

    /// Records that a retained message was sent.
    pub(super) fn note_retained_sent(&mut self) {
        match self.precedence.as_deref_mut() {
            Some(Precedence::Retained(left @ 2..)) => *left -= 1,
            _ => self.precedence = None,
        }
    }

    /// Whether retained messages have to wait for older ones.
    pub(super) fn has_older_first(&self) -> bool {
        matches!(self.precedence.as_deref(), Some(Precedence::Older(_)))
    }

    /// Whether all other messages have to wait for retained ones.
    #[inline]
    pub(super) fn has_retained_first(&self) -> bool {
        matches!(self.precedence.as_deref(), Some(Precedence::Retained(_)))
            && !self.retained.is_stalled()
    }
}
