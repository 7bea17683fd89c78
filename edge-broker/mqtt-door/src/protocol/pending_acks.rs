//! Acknowledgements that are pending until a change of a persistent session is in the log.
//!
//! ```text
//! client   SUBSCRIBE   UNSUBSCRIBE   PUBREL: it releases    PUBREC: it has    PUBCOMP
//! log      subscribed  unsubscribed  the packet id is free  it has a message  the id is free
//! answer   SUBACK      UNSUBACK      PUBCOMP                PUBREL
//! ```
//! Every acknowledged change therefore survives a power cut. A session that ends with its
//! connection has no such changes, and is answered at once.

use bytes::Bytes;
use edge_site::state::{ClientChange, DeliveryChange, RetainedBy, Subscribed};

use super::timers::SPACE_CHECK_MS;
use super::{Close, Protocol, Step};
use crate::codec::packet::{QoS, Reason, Reply, SubscribeFilter};
use crate::message::Outcome;
use crate::protocol::{Mark, Receipt, Subscription, WantedRetained};

/// An acknowledgement that waits for its session change to be stored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PendingAck {
    SubAck(u16, Vec<Reason>, Vec<Subscription>),
    UnsubAck(u16, Vec<Reason>, Vec<Bytes>),
    PubComp(u16),
    PubRel(u16),
    /// No packet is sent, but this packet id becomes free for another message.
    Free(u16),
}

/// Encodes the subscription options as in SUBSCRIBE (MQTT 5 §3.8.3.1).
fn options(filter: &SubscribeFilter) -> u8 {
    filter.qos as u8
        | (u8::from(filter.no_local) << 2)
        | (u8::from(filter.retain_as_published) << 3)
        | (u8::from(filter.is_live_replay()) << 5)
}

/// The session change that stores a subscription.
fn subscribed(subscription: &Subscription) -> ClientChange {
    let filter = String::from_utf8_lossy(&subscription.filter.filter);
    let subscribed = Subscribed {
        options: options(&subscription.filter),
        id: subscription.subscription_id,
        since: 0,
        wants_retained: subscription.wants_retained().then(RetainedBy::default),
    };
    ClientChange::Subscribed(filter.into_owned(), subscribed)
}

/// The session changes that end a subscription.
fn unsubscribed(filter: &Bytes) -> Vec<ClientChange> {
    let filter = String::from_utf8_lossy(filter).into_owned();
    let mut changes = Vec::new();
    if !filter.starts_with("$share/") {
        let ending = DeliveryChange::Ending(filter.clone());
        changes.push(ClientChange::Delivery(ending));
    }
    changes.push(ClientChange::Unsubscribed(filter));
    changes
}

impl PendingAck {
    /// Whether it answers a SUBSCRIBE or an UNSUBSCRIBE.
    pub(crate) fn changes_subscriptions(&self) -> bool {
        matches!(self, PendingAck::SubAck(..) | PendingAck::UnsubAck(..))
    }

    /// The changes of a SUBSCRIBE or an UNSUBSCRIBE, without those that `is_same` finds needless.
    pub(crate) fn changes_except(
        &self,
        is_same: impl Fn(&Subscription) -> bool,
    ) -> Vec<ClientChange> {
        match self {
            PendingAck::SubAck(_, _, granted) => granted
                .iter()
                .filter(|it| !is_same(it))
                .map(subscribed)
                .collect(),
            PendingAck::UnsubAck(_, _, removed) => removed.iter().flat_map(unsubscribed).collect(),
            _ => Vec::new(),
        }
    }

    /// The total length of the filters of a SUBSCRIBE or an UNSUBSCRIBE.
    pub(crate) fn filter_bytes(&self) -> usize {
        match self {
            PendingAck::SubAck(_, _, granted) => {
                granted.iter().map(|it| it.filter.filter.len()).sum()
            }
            PendingAck::UnsubAck(_, _, removed) => removed.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }
}

fn not_stored() -> Close {
    let what = "a change of its session cannot be stored now";
    Close::gateway(Reason::QUOTA_EXCEEDED, what)
}

impl Protocol {
    /// Whether a subscription must be stored in the log. In a site, that includes every member of a
    /// shared subscription, because the group ends when its last member leaves.
    fn is_logged(&self, filter: &[u8]) -> bool {
        self.session.is_persistent() || self.session.is_fenced && filter.starts_with(b"$share/")
    }

    pub(super) fn answer_subscribe(
        &mut self,
        pkid: u16,
        reasons: Vec<Reason>,
        granted: Vec<Subscription>,
    ) -> Step {
        let logged = granted
            .iter()
            .filter(|one| self.is_logged(&one.filter.filter));
        let changes: Vec<_> = logged.map(subscribed).collect();
        if changes.is_empty() {
            self.reply(&Reply::SubAck(pkid, reasons));
            return Step::Subscribe(granted);
        }
        Step::Change(changes, PendingAck::SubAck(pkid, reasons, granted))
    }

    pub(super) fn answer_unsubscribe(
        &mut self,
        pkid: u16,
        reasons: Vec<Reason>,
        removed: Vec<Bytes>,
    ) -> Step {
        let logged = removed.iter().filter(|one| self.is_logged(one));
        let mut changes: Vec<_> = logged.flat_map(unsubscribed).collect();
        if changes.is_empty() {
            self.reply(&Reply::UnsubAck(pkid, reasons));
            return Step::Unsubscribe(removed);
        }
        // Without its filter, only this tells that an unacknowledged message has to be sent again.
        let acknowledged = self.session.outbox.acknowledged();
        if let Some(acknowledged) = acknowledged.filter(|it| !it.open.is_empty()) {
            let change = DeliveryChange::Acknowledged(acknowledged);
            changes.push(ClientChange::Delivery(change));
        }
        Step::Change(changes, PendingAck::UnsubAck(pkid, reasons, removed))
    }

    /// PUBREL: the client will not send this message again.
    pub(super) fn handle_pubrel(&mut self, pkid: u16) -> Step {
        let is_persistent = self.session.is_persistent();
        if is_persistent && self.session.is_fenced {
            self.session.marks.entry(pkid).or_insert(Mark::Stored);
        }
        match self.session.marks.get_mut(&pkid) {
            None => self.reply(&Reply::PubComp(pkid, Reason::PACKET_ID_NOT_FOUND)),
            // Ignore a PUBREL that precedes its PUBREC, or that is already being handled.
            Some(Mark::Storing | Mark::Releasing) => {}
            Some(mark) if is_persistent => {
                *mark = Mark::Releasing;
                let released = ClientChange::Released(pkid);
                return Step::Change(vec![released], PendingAck::PubComp(pkid));
            }
            Some(_) => self.complete(pkid),
        }
        Step::Idle
    }

    fn complete(&mut self, pkid: u16) {
        self.session.marks.remove(&pkid);
        self.reply(&Reply::PubComp(pkid, Reason::SUCCESS));
    }

    /// PUBREC: the client has a message at QoS 2, or refuses it.
    pub(super) fn handle_pubrec(&mut self, pkid: u16, reason: Reason) -> Step {
        if reason.is_error() {
            return self.complete_delivery(pkid);
        }
        match self.session.outbox.receive(pkid) {
            Receipt::Note(position) if self.session.is_persistent() => {
                let delivered = ClientChange::Delivered(position, pkid);
                return Step::Change(vec![delivered], PendingAck::PubRel(pkid));
            }
            Receipt::Note(_) | Receipt::Release => self.release(pkid),
            Receipt::Wait => {}
            Receipt::Unknown => self.reply(&Reply::PubRel(pkid, Reason::PACKET_ID_NOT_FOUND)),
        }
        Step::Idle
    }

    /// PUBCOMP: the client has forgotten the packet id.
    pub(super) fn handle_pubcomp(&mut self, pkid: u16) -> Step {
        if self.session.outbox.finish(pkid) {
            if self.session.is_persistent() {
                return Step::Change(vec![ClientChange::Finished(pkid)], PendingAck::Free(pkid));
            }
            self.session.outbox.free(pkid);
        }
        self.deliver_held_back();
        Step::Idle
    }

    fn release(&mut self, pkid: u16) {
        self.session.outbox.release(pkid);
        self.reply(&Reply::PubRel(pkid, Reason::SUCCESS));
    }

    /// Queues an acknowledgement whose session change is about to be submitted in `append`.
    pub(crate) fn handle_pending_ack(&mut self, append: u64, pending: PendingAck) {
        self.count_pending(&pending);
        self.pending_acks.push_back((append, pending));
    }

    /// Sends or fails the acknowledgements that waited for a completed append.
    pub(super) fn settle_pending_acks(&mut self, append: u64, outcome: &Outcome) -> Option<Close> {
        let mut close = None;
        while let Some((_, pending)) = self.pending_acks.pop_front_if(|it| it.0 == append) {
            match outcome {
                Ok(_) => self.send_pending_ack(pending),
                Err(_) => close = close.or(self.fail_pending_ack(pending)),
            }
        }
        close
    }

    /// Takes the next SUBACK or UNSUBACK that waits for an append.
    pub(crate) fn take_subscription_ack(&mut self, append: u64) -> Option<PendingAck> {
        let mut all = self.pending_acks.iter();
        let at = all.position(|(number, it)| *number == append && it.changes_subscriptions())?;
        self.pending_acks.remove(at).map(|(_, pending)| pending)
    }

    /// Refuses the new filters of a SUBSCRIBE that the disk has not taken, and grants those for
    /// which `is_same` is true. `is_noted` means that the log gets the change once it can.
    ///
    /// Few clients try again by themselves, so the connection ends once there is space. Many
    /// subscribe only if they are told of no session, which is untrue of one that has other
    /// filters. Such a session therefore gets the refused filters when the connection ends.
    pub(crate) fn refuse_for_disk(
        &mut self,
        now_ms: u64,
        pending: PendingAck,
        is_noted: bool,
        is_same: impl Fn(&Subscription) -> bool,
    ) -> Result<(), Close> {
        let PendingAck::SubAck(pkid, mut reasons, granted) = pending else {
            // The session has lost these filters, so a second attempt would not find them.
            if let PendingAck::UnsubAck(_, _, removed) = pending {
                self.ready.push(Step::Unsubscribe(removed));
            }
            return Err(not_stored());
        };
        let (mut kept, mut removed, mut is_changed) = (Vec::new(), Vec::new(), false);
        let of_granted = reasons.iter_mut().filter(|reason| !reason.is_error());
        for (reason, subscription) in of_granted.zip(granted) {
            let filter = subscription.filter.filter.clone();
            if subscription.is_new || !self.session.has_filter(&filter) {
                *reason = Reason::QUOTA_EXCEEDED;
                self.session.unsubscribe(&filter);
                removed.push(filter);
            } else if is_same(&subscription) {
                kept.push(subscription);
                continue;
            } else {
                is_changed = true;
            }
            if !is_noted || !self.postpone(subscription) {
                self.session.lacks_subscriptions = true;
            }
        }
        self.ready.push(Step::Unsubscribe(removed));
        if self.session.filters().len() == 0 && self.session.marks.is_empty() {
            self.postponed.clear();
            self.session.lacks_subscriptions = true;
        }
        // The old subscription would go on delivering after a refusal of its new options.
        if is_changed {
            return Err(not_stored());
        }
        self.space_check_at_ms = Some(now_ms + SPACE_CHECK_MS);
        self.send_pending_ack(PendingAck::SubAck(pkid, reasons, kept));
        Ok(())
    }

    /// Keeps a refused subscription until the connection ends. False if the limits forbid it.
    fn postpone(&mut self, subscription: Subscription) -> bool {
        let filter = &subscription.filter.filter;
        self.forget_postponed(filter);
        let (mut count, mut bytes) = self.session.filters_with(filter);
        for one in self.postponed.iter().filter(|one| one.is_new) {
            (count, bytes) = (count + 1, bytes + one.filter.filter.len());
        }
        let fits = self.limits.check_filter(filter, count, bytes).is_ok();
        self.postponed.extend(fits.then_some(subscription));
        fits
    }

    /// Forgets a postponed subscription, and returns whether there was one.
    pub(super) fn forget_postponed(&mut self, filter: &Bytes) -> bool {
        let count = self.postponed.len();
        self.postponed.retain(|one| one.filter.filter != *filter);
        self.postponed.len() < count
    }

    /// Takes the subscriptions that begin now that the connection has ended.
    pub(crate) fn take_postponed(&mut self) -> Vec<Subscription> {
        std::mem::take(&mut self.postponed)
    }

    pub(crate) fn send_pending_ack(&mut self, pending: PendingAck) {
        match pending {
            PendingAck::SubAck(pkid, reasons, granted) => {
                self.reply(&Reply::SubAck(pkid, reasons));
                self.ready.push(Step::Subscribe(granted));
            }
            PendingAck::UnsubAck(pkid, reasons, removed) => {
                self.reply(&Reply::UnsubAck(pkid, reasons));
                self.ready.push(Step::Unsubscribe(removed));
            }
            PendingAck::PubComp(pkid) => self.complete(pkid),
            PendingAck::PubRel(pkid) => self.release(pkid),
            PendingAck::Free(pkid) => {
                self.session.outbox.free(pkid);
                self.deliver_held_back();
            }
        }
    }

    /// Handles a change that the log refused. A SUBACK can report the failure. In all other cases
    /// the connection is closed, so that the client retries.
    fn fail_pending_ack(&mut self, pending: PendingAck) -> Option<Close> {
        let PendingAck::SubAck(pkid, mut reasons, granted) = pending else {
            return Some(not_stored());
        };
        let is_new = |one: &&Subscription| one.is_new;
        for subscription in granted.iter().filter(is_new) {
            let filter = subscription.filter.filter.clone();
            self.session.unsubscribe(&filter);
            self.ready.push(Step::Unsubscribe(vec![filter]));
        }
        let granted = reasons.iter_mut().filter(|reason| !reason.is_error());
        granted.for_each(|reason| *reason = Reason::QUOTA_EXCEEDED);
        self.reply(&Reply::SubAck(pkid, reasons));
        None
    }

    /// Takes the unsent acknowledgements of a closed connection, each with the number of its
    /// append.
    pub(crate) fn take_pending_acks(&mut self) -> Vec<(u64, PendingAck)> {
        std::mem::take(&mut self.pending_acks).into()
    }

    /// Takes the subscription changes that the connection must apply now that they have been
    /// answered.
    pub(crate) fn take_ready(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.ready)
    }

    /// Whether a publish at this QoS is stored together with its packet id, which is the case for
    /// QoS 2 in a persistent session.
    pub(crate) fn marks(&self, qos: QoS) -> bool {
        qos == QoS::ExactlyOnce && self.session.is_persistent()
    }

    /// Resumes a persistent session on a new connection.
    pub(super) fn resume(&mut self) {
        self.session.outbox.resume();
        if !self.session.wants_retained.is_empty() {
            self.session.outbox.expect_retained_repeats();
        }
        if !self.session.outbox.is_on_hold() {
            self.handle_confirmed();
        }
    }

    /// Resends unanswered PUBRELs, once the session is known to be up to date.
    pub(crate) fn handle_confirmed(&mut self) {
        self.session.outbox.set_on_hold(false);
        for pkid in self.session.outbox.released().collect::<Vec<_>>() {
            self.reply(&Reply::PubRel(pkid, Reason::SUCCESS));
        }
        self.deliver_held_back();
    }

    /// Records that a subscription's retained messages are being sent. A persistent session
    /// remembers that until the client has them.
    pub(crate) fn begin_retained(&mut self, subscription: &Subscription, since: u64) {
        if self.session.is_persistent() {
            let wanting = &mut self.session.wants_retained;
            wanting.retain(|one| one.subscription.filter.filter != subscription.filter.filter);
            wanting.push(WantedRetained::new(subscription.clone(), since));
        }
    }

    /// Once no retained message is in flight, takes the subscriptions that were waiting for theirs.
    pub(crate) fn take_retained_done(&mut self) -> Vec<WantedRetained> {
        if self.session.wants_retained.is_empty() || self.session.outbox.has_retained_in_flight() {
            return Vec::new();
        }
        self.session.outbox.forget_retained();
        std::mem::take(&mut self.session.wants_retained)
    }
}
