//! Tracks a session's position in the spool: which proposals are pending for it, and which it has
//! already received. A proposal is a numbered batch of messages on its way into the log.
//!
//! ```text
//! proposals  17   18   19   20   21
//!            taken     │    waiting
//! log        skipped   │    delivered, if their frames come before the owner takes them
//! ```
//! The owner of the mailbox takes proposals only after it has delivered all its messages from the
//! log. Delivery from the log then pauses until the client has acknowledged the spooled messages.
//! The session's position in the log therefore never passes a message that the client lacks, and a
//! crash can repeat messages but not lose them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use door::filter_matches;

use super::{Contents, Mailbox, Waiting, wake};
use crate::message::Lease;
use crate::position::backlog::{Backlog, SPANS_MAX};

/// The position of one session in the spool.
#[derive(Default)]
pub(crate) struct SpoolCursor {
    /// The proposals with messages for the mailbox. This backlog holds proposal numbers instead of
    /// frames.
    waiting: Backlog,
    last_noted: u64,
    /// The proposals whose messages the client has received, unless their delivery failed.
    taken: Range<u64>,
    /// Filters that were subscribed later. For each, `taken` applies only after the given proposal.
    late_filters: Vec<(Bytes, u64)>,
    in_flight: Arc<InFlight>,
}

/// The messages from the spool that the client has not acknowledged.
pub(crate) struct InFlight {
    count: AtomicUsize,
    /// The first proposal with a message whose delivery failed, or `u64::MAX` if there is none.
    failed: AtomicU64,
}

impl Default for InFlight {
    fn default() -> InFlight {
        InFlight {
            count: AtomicUsize::new(0),
            failed: AtomicU64::new(u64::MAX),
        }
    }
}

impl InFlight {
    /// Creates a lease that tracks a delivery from `proposal` until it completes or fails.
    pub(crate) fn lease(self: &Arc<Self>, proposal: u64) -> Lease {
        let in_flight = self.clone();
        self.count.fetch_add(1, Ordering::SeqCst);
        Lease::new(true, move |is_done| {
            if !is_done {
                in_flight.failed.fetch_min(proposal, Ordering::SeqCst);
            }
            in_flight.count.fetch_sub(1, Ordering::SeqCst);
        })
    }
}

impl SpoolCursor {
    /// Adds the proposals `from..=to` as possibly having messages for the session.
    fn add_unscanned(&mut self, from: u64, to: u64) {
        let from = self.waiting.first().map_or(from, |first| first.min(from));
        let noted = std::mem::replace(&mut self.waiting, Backlog::unknown(from, to));
        self.waiting.extend(noted);
        self.last_noted = self.last_noted.max(to);
    }

    /// Moves the cursor back so that failed deliveries are pending again.
    pub(super) fn rewind(&mut self) {
        let failed = self.in_flight.failed.swap(u64::MAX, Ordering::SeqCst);
        if failed < self.taken.end {
            self.add_unscanned(failed, self.taken.end - 1);
            self.taken.end = failed.max(self.taken.start);
        }
    }

    fn has_received(&self, proposal: u64, topic: &[u8]) -> bool {
        let is_late =
            |(filter, to): &(Bytes, u64)| proposal <= *to && filter_matches(filter, topic);
        self.taken.contains(&proposal)
            && proposal < self.in_flight.failed.load(Ordering::SeqCst)
            && !self.late_filters.iter().any(is_late)
    }

    /// Adapts the cursor to another copy of its session. `filters` are the new copy's filters, each
    /// with the proposal after which the old copy subscribed to it, if it did.
    pub(crate) fn carry_over(&mut self, filters: impl Iterator<Item = (Bytes, Option<u64>)>) {
        let taken = &self.taken;
        let filters = filters.map(|(filter, since)| (filter, since.unwrap_or(taken.end - 1)));
        self.late_filters
            .extend(filters.filter(|(_, to)| *to >= taken.start));
        self.late_filters
            .sort_unstable_by(|one, other| other.cmp(one));
        self.late_filters.dedup_by(|one, other| one.0 == other.0);
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let late_filters = self.late_filters.capacity() * size_of::<(Bytes, u64)>();
        size_of::<(SpoolCursor, InFlight)>() + self.waiting.held_bytes() + late_filters
    }
}

impl Mailbox {
    /// Records that a proposal has messages for this mailbox.
    pub(crate) fn note_spooled(&self, proposal: u64) {
        self.change_cursor(|cursor| {
            if std::mem::replace(&mut cursor.last_noted, proposal) != proposal {
                cursor.waiting.note(proposal, 0, SPANS_MAX);
            }
        });
    }

    /// Marks the proposals `from..=to` as pending, because they were dispatched before one of the
    /// session's subscriptions was added.
    pub(crate) fn add_unscanned_proposals(&self, from: u64, to: u64) {
        if from <= to {
            self.change_cursor(|cursor| cursor.add_unscanned(from, to));
        }
    }

    /// Removes and returns the spool cursor, if the client has received messages from the spool.
    pub(crate) fn take_cursor(&self) -> Option<Box<SpoolCursor>> {
        let mut contents = self.lock();
        let cursor = contents.spool.take_if(|cursor| !cursor.taken.is_empty());
        contents.count_backlog();
        cursor
    }

    /// Records that the client has already received the messages that an earlier cursor covers.
    pub(crate) fn continue_cursor(&self, earlier: SpoolCursor) {
        self.change_cursor(|cursor| {
            (cursor.taken, cursor.late_filters) = (earlier.taken, earlier.late_filters);
            cursor.in_flight = earlier.in_flight;
        });
    }

    fn change_cursor(&self, change: impl FnOnce(&mut SpoolCursor)) {
        let mut contents = self.lock();
        change(contents.spool.get_or_insert_default());
        contents.count_backlog();
        let waker = contents.waker.take();
        drop(contents);
        wake(waker);
    }
}

impl Contents {
    /// Returns the first proposal that is pending for the mailbox.
    pub(crate) fn first_spooled(&self) -> Option<u64> {
        self.spool.as_ref()?.waiting.first()
    }

    /// Skips the proposals up to `proposal`, which are delivered from the log or have no messages
    /// for the mailbox.
    pub(crate) fn pass_spooled(&mut self, proposal: u64) {
        if let Some(cursor) = &mut self.spool {
            let taken = cursor.taken.end.saturating_sub(1);
            cursor.waiting.pass(proposal.max(taken));
            self.count_backlog();
        }
    }

    /// Returns the next spooled proposal, once all earlier logged and live messages are delivered.
    pub(crate) fn next_spooled(&self) -> Option<u64> {
        let proposal = self.first_spooled().filter(|_| self.is_log_delivered())?;
        let first = self.queue.front();
        let is_next = first.is_none_or(|first| first.after_proposal >= proposal);
        is_next.then_some(proposal)
    }

    fn is_log_delivered(&self) -> bool {
        self.log.is_live() && self.qos_1_bytes + self.logged_qos_0_bytes == 0
    }

    /// Records that the owner is delivering `proposal`. The proposals up to `logged` were delivered
    /// from the log.
    pub(crate) fn take_spooled(&mut self, proposal: u64, logged: u64) -> Arc<InFlight> {
        let cursor = self.spool.get_or_insert_default();
        if cursor.taken.end <= logged + 1 {
            cursor.taken.start = logged + 1;
            cursor.late_filters = Vec::new();
            // Earlier failed deliveries have since been repeated from the log.
            let failed = &cursor.in_flight.failed;
            let forget = |proposal: u64| (proposal <= logged).then_some(u64::MAX);
            let _ = failed.fetch_update(Ordering::SeqCst, Ordering::SeqCst, forget);
        }
        cursor.taken.end = proposal + 1;
        cursor.waiting.pass(proposal);
        cursor.in_flight.clone()
    }

    /// Whether the client has already received this logged message from the spool.
    pub(crate) fn has_received(&self, proposal: u64, topic: &[u8]) -> bool {
        let cursor = self.spool.as_ref();
        cursor.is_some_and(|cursor| cursor.has_received(proposal, topic))
    }

    /// Whether delivery from the log must wait for acknowledgements of spooled messages.
    pub(crate) fn has_spooled_in_flight(&self) -> bool {
        let cursor = self.spool.as_ref();
        cursor.is_some_and(|cursor| cursor.in_flight.count.load(Ordering::SeqCst) > 0)
    }

    /// The last proposal that precedes a message which is added now.
    pub(super) fn last_spooled(&self) -> u64 {
        self.spool.as_ref().map_or(0, |cursor| cursor.last_noted)
    }

    /// Whether the first message of the queue has to wait for the spool.
    pub(super) fn waits_for_spool(&self, first: &Waiting) -> bool {
        self.spool.is_some()
            && match first.delivery.position {
                Some(_) => self.has_spooled_in_flight(),
                None => self.next_spooled().is_some(),
            }
    }
}

#[cfg(test)]
mod tests {
    use edge_site::{Gauge, LogPosition};

    use super::*;
    use crate::codec::packet::QoS;
    use crate::message::Delivery;
    use crate::payloads::Payloads;
    use crate::subscription::mailbox::Source;

    /// A mailbox for which these proposals wait.
    fn noted(proposals: &[u64]) -> Mailbox {
        let payloads = Payloads::new(&Arc::new(Gauge::new(32 << 20)));
        let mailbox = Mailbox::new(1, Bytes::new(), payloads);
        proposals.iter().for_each(|one| mailbox.note_spooled(*one));
        mailbox
    }

    fn put(mailbox: &Mailbox, source: Source, qos: QoS) {
        let delivery = Delivery {
            qos,
            position: source.position(),
            ..Delivery::default()
        };
        let _ = mailbox.push_all([(source, delivery)].into_iter());
    }

    /// Takes the next proposal. Proposals up to 16 are already in the log.
    fn take(mailbox: &Mailbox) -> Lease {
        let mut contents = mailbox.lock();
        let proposal = contents.next_spooled().unwrap();
        contents.take_spooled(proposal, 16).lease(proposal)
    }

    fn had(mailbox: &Mailbox, topic: &str) -> Vec<u64> {
        let has_received =
            |proposal: &u64| mailbox.lock().has_received(*proposal, topic.as_bytes());
        (0..30).filter(has_received).collect()
    }

    #[test]
    fn live_messages_keep_their_places_between_the_proposals() {
        let mailbox = noted(&[17]);
        put(&mailbox, Source::Live { after_frame: 0 }, QoS::AtMostOnce);
        mailbox.note_spooled(18);
        assert_eq!(mailbox.lock().next_qos(None), None);
        let _lease = take(&mailbox);
        assert_eq!(mailbox.lock().next_spooled(), None);
        assert_eq!(mailbox.lock().next_qos(None), Some(QoS::AtMostOnce));
        mailbox.lock().pop();
        assert_eq!(mailbox.lock().next_spooled(), Some(18));
    }

    #[test]
    fn the_log_waits_for_acknowledgements_and_the_spool_for_the_log() {
        let mailbox = noted(&[17, 18]);
        let lease = take(&mailbox);
        let logged = Source::Log(LogPosition::start_of(5));
        put(&mailbox, logged, QoS::AtLeastOnce);
        assert_eq!(mailbox.lock().next_qos(None), None);
        lease.done();
        drop(lease);
        assert_eq!(mailbox.lock().next_spooled(), None);
        assert_eq!(mailbox.lock().next_qos(None), Some(QoS::AtLeastOnce));
        assert_eq!(had(&mailbox, "a"), [17]);
    }

    #[test]
    fn an_unacknowledged_proposal_is_redelivered_with_all_later_ones() {
        let mailbox = noted(&[17, 19, 20]);
        take(&mailbox).done();
        drop(take(&mailbox));
        take(&mailbox).done();
        assert_eq!(had(&mailbox, "a"), [17, 18]);
        mailbox.attach();
        assert_eq!(mailbox.lock().next_spooled(), Some(19));
        assert_eq!(had(&mailbox, "a"), [17, 18]);
    }

    #[test]
    fn a_carried_over_cursor_covers_only_the_old_subscriptions() {
        let (first, second) = (noted(&[17, 18]), noted(&[17, 18, 19]));
        take(&first).done();
        take(&first).done();
        let mut cursor = first.take_cursor().unwrap();
        let filters = [("old", Some(0)), ("later", Some(17)), ("unknown", None)];
        cursor.carry_over(filters.into_iter().map(|(one, since)| (one.into(), since)));
        second.continue_cursor(*cursor);
        let all = ["old", "later", "unknown"].map(|topic| had(&second, topic));
        assert_eq!(all, [vec![17, 18], vec![18], vec![]]);
        second.lock().pass_spooled(16);
        assert_eq!(second.lock().next_spooled(), Some(19));
    }
}
