//! Delivers from the spool and from the log in turns, and tracks the spooled messages in flight.
//!
//! The owner of the mailbox takes proposals only after it has delivered all its messages from the
//! log. Delivery from the log then pauses until the client has acknowledged the spooled messages.
//! The session's position in the log therefore never passes a message that the client lacks, and a
//! crash can repeat messages but not lose them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;

use super::{Contents, Mailbox, Waiting, wake};
use crate::digest::Digest;
use crate::message::Lease;
use crate::position::spool_cursor::SpoolCursor;
use crate::separation::session::{EarlyDelivery, TakenAt};

/// The value of [`InFlight::failed`] while no delivery has failed. It is above every proposal.
const NONE_FAILED: u64 = u64::MAX;

/// What a session has had from the spool, and what waits for it there.
#[derive(Default)]
pub(crate) struct Spooled {
    pub(crate) cursor: SpoolCursor,
    in_flight: Arc<InFlight>,
    /// Where the session stood in the log when it took its proposals.
    taken_at: Option<TakenAt>,
    /// A receipt covers no proposal before this one, because an earlier copy has taken it.
    receipt_from: u64,
    /// The last proposal for which the log was given a receipt.
    receipt_to: u64,
}

/// The messages from the spool that the client has not acknowledged.
pub(crate) struct InFlight {
    count: AtomicUsize,
    /// The first proposal with a message whose delivery failed.
    failed: AtomicU64,
}

impl Default for InFlight {
    fn default() -> InFlight {
        InFlight {
            count: AtomicUsize::new(0),
            failed: AtomicU64::new(NONE_FAILED),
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

impl Spooled {
    /// Moves the cursor back for a new connection, so that failed deliveries are pending again.
    pub(super) fn handle_connect(&mut self) {
        (self.taken_at.iter_mut()).for_each(|at| at.is_same_connection = false);
        let failed = self.in_flight.failed.swap(NONE_FAILED, Ordering::SeqCst);
        self.cursor.rewind(failed);
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<(Spooled, InFlight)>() + self.cursor.held_bytes()
    }
}

impl Mailbox {
    /// Records that a proposal has messages for this mailbox.
    pub(crate) fn note_spooled(&self, proposal: u64) {
        self.change_spooled(|spooled| spooled.cursor.note(proposal));
    }

    /// Marks the proposals `from..=to` as pending, because they were dispatched before one of the
    /// session's subscriptions was added.
    pub(crate) fn add_unscanned_proposals(&self, from: u64, to: u64) {
        if from <= to {
            self.change_spooled(|spooled| spooled.cursor.add_unscanned(from, to));
        }
    }

    /// Records that the proposals up to `proposal` were skipped for a filter, and not received.
    pub(crate) fn expect_spooled(&self, filter: Bytes, proposal: u64) {
        let mut contents = self.lock();
        let spooled = contents.spool.as_mut().filter(|_| proposal > 0);
        if let Some(spooled) = spooled.filter(|it| it.cursor.has_taken_any()) {
            let skipped = std::iter::once((filter, Some(proposal)));
            spooled.cursor.carry_over(skipped);
        }
    }

    /// Removes and returns the spool cursor, if the client has received messages from the spool.
    pub(crate) fn take_cursor(&self) -> Option<Box<Spooled>> {
        let mut contents = self.lock();
        let spooled = contents.spool.take_if(|it| it.cursor.has_taken_any());
        contents.count_backlog();
        spooled
    }

    /// Records that the client has already received the messages that an earlier cursor covers.
    pub(crate) fn continue_cursor(&self, earlier: Spooled) {
        self.change_spooled(|spooled| {
            spooled.cursor.continue_from(earlier.cursor);
            spooled.in_flight = earlier.in_flight;
            spooled.taken_at = earlier.taken_at;
            // A new receipt speaks only for this copy and its filters.
            spooled.receipt_from = *spooled.cursor.taken().end() + 1;
        });
    }

    /// Records that a copy which continues an earlier cursor reads the log from this frame on.
    /// Another gateway may have sent the frames from the session's floor on meanwhile.
    pub(crate) fn continue_cursor_at(&self, frame: u64) {
        let mut contents = self.lock();
        if let Some(at) = contents.spool.as_mut().and_then(|it| it.taken_at.as_mut()) {
            at.first = at.first.min(frame).min(self.floor.position());
            at.last = frame;
        }
    }

    /// Records that a filter was added or removed, with effect after this proposal.
    pub(crate) fn toggle_filter(&self, filter: &[u8], proposal: u64) {
        (self.filters).fetch_xor(Digest::of(filter).short(), Ordering::Relaxed);
        self.note_filter_start(proposal);
    }

    /// Records that some filter gets nothing up to this proposal, so that no receipt may cover it.
    pub(crate) fn note_filter_start(&self, proposal: u64) {
        self.filters_after.fetch_max(proposal, Ordering::Relaxed);
    }

    /// A digest of the session's filters.
    pub(crate) fn filters(&self) -> u32 {
        self.filters.load(Ordering::Relaxed)
    }

    /// Returns the proposals that the client has acknowledged if there are new ones, and the time
    /// after which all messages of the site reach it later than those.
    pub(crate) fn poll_receipt(&self) -> Option<(RangeInclusive<u64>, u64)> {
        let mut contents = self.lock();
        let is_settled = !contents.has_spooled_in_flight();
        let spooled = contents.spool.as_mut().filter(|_| is_settled)?;
        let taken = spooled.cursor.taken();
        let filters_from = self.filters_after.load(Ordering::Relaxed) + 1;
        let first = spooled.receipt_from.max(filters_from).max(*taken.start());
        let failed = spooled.in_flight.failed.load(Ordering::SeqCst);
        let last = *taken.end().min(&(failed - 1));
        let since_ms = spooled.taken_at?.since_ms;
        if last < first || last <= spooled.receipt_to {
            return None;
        }
        spooled.receipt_to = last;
        Some((first..=last, since_ms))
    }

    fn change_spooled(&self, change: impl FnOnce(&mut Spooled)) {
        let mut contents = self.lock();
        change(contents.spool.get_or_insert_default());
        contents.count_backlog();
        wake(contents);
    }
}

impl Contents {
    /// Returns the first proposal that is pending for the mailbox.
    pub(crate) fn first_spooled(&self) -> Option<u64> {
        self.spool.as_ref()?.cursor.first()
    }

    /// Skips the proposals up to `proposal`, which are delivered from the log or have no messages
    /// for the mailbox.
    pub(crate) fn pass_spooled(&mut self, proposal: u64) {
        if let Some(spooled) = &mut self.spool {
            spooled.cursor.pass(proposal);
            self.count_backlog();
        }
    }

    /// Returns the next spooled proposal, once all earlier logged and live messages are delivered.
    pub(crate) fn next_spooled(&self) -> Option<u64> {
        let proposal = self.first_spooled()?;
        if !self.is_log_delivered() {
            return None;
        }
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
        let spooled = self.spool.get_or_insert_default();
        if spooled.cursor.take(proposal, logged) {
            spooled.taken_at = None;
            // Earlier failed deliveries have since been repeated from the log.
            let forget = |failed: u64| (failed <= logged).then_some(NONE_FAILED);
            let failed = &spooled.in_flight.failed;
            let _ = failed.try_update(Ordering::SeqCst, Ordering::SeqCst, forget);
        }
        spooled.in_flight.clone()
    }

    /// Records when the owner took a proposal, and that it had sent the frames before `next_frame`.
    pub(crate) fn note_taken(&mut self, next_frame: u64, now_ms: u64) {
        if let Some(spooled) = &mut self.spool {
            spooled.taken_at = Some(TakenAt::handle_taken(spooled.taken_at, next_frame, now_ms));
        }
    }

    /// Whether the client has had a proposal after `logged` from the spool.
    pub(crate) fn has_taken_after(&self, logged: u64) -> bool {
        (self.spool.as_ref()).is_some_and(|it| *it.cursor.taken().end() > logged)
    }

    /// Records that the frames from this one on may have been sent again after the proposals.
    pub(crate) fn note_resent_from(&mut self, frame: u64) {
        if let Some(at) = self.spool.as_mut().and_then(|it| it.taken_at.as_mut()) {
            at.first = at.first.min(frame);
        }
    }

    /// If the client has received this logged message from the spool of this gateway, which has the
    /// store id `own`, returns how that relates to its other messages.
    pub(crate) fn early_from_spool(
        &self,
        proposal: u64,
        topic: &[u8],
        own: u64,
    ) -> Option<EarlyDelivery> {
        let spooled = self.spool.as_ref()?;
        let early = || EarlyDelivery::of_spool(own, spooled.cursor.taken(), spooled.taken_at);
        self.has_received(proposal, topic).then(early)
    }

    /// Whether the client has already received this logged message from the spool.
    pub(crate) fn has_received(&self, proposal: u64, topic: &[u8]) -> bool {
        let Some(spooled) = &self.spool else {
            return false;
        };
        let failed = spooled.in_flight.failed.load(Ordering::SeqCst);
        proposal < failed && spooled.cursor.has_taken(proposal, topic)
    }

    /// Whether delivery from the log must wait for acknowledgements of spooled messages.
    pub(crate) fn has_spooled_in_flight(&self) -> bool {
        let spooled = self.spool.as_ref();
        spooled.is_some_and(|it| it.in_flight.count.load(Ordering::SeqCst) > 0)
    }

    /// The last proposal that precedes a message which is added now.
    pub(super) fn last_spooled(&self) -> u64 {
        self.spool.as_ref().map_or(0, |it| it.cursor.last_noted())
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
    fn a_receipt_covers_no_proposal_from_before_a_subscription() {
        let mailbox = noted(&[]);
        mailbox.toggle_filter(b"heat", 17);
        mailbox.note_spooled(18);
        take(&mailbox).done();
        mailbox.lock().note_taken(1, 0);
        assert_eq!(mailbox.poll_receipt(), Some((18..=18, 0)));
    }

    #[test]
    fn a_carried_over_cursor_covers_only_the_old_subscriptions() {
        let first = noted(&[17, 18]);
        let second = noted(&[17, 18, 19]);
        take(&first).done();
        take(&first).done();
        let mut spooled = first.take_cursor().unwrap();
        let filters = [("old", Some(0)), ("later", Some(17)), ("unknown", None)];
        let filters = filters.into_iter().map(|(one, since)| (one.into(), since));
        spooled.cursor.carry_over(filters);
        second.continue_cursor(*spooled);
        let all = ["old", "later", "unknown"].map(|topic| had(&second, topic));
        assert_eq!(all, [vec![17, 18], vec![18], vec![]]);
        second.lock().pass_spooled(16);
        assert_eq!(second.lock().next_spooled(), Some(19));
    }
}
