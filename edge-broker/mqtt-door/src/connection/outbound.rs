//! Delivers queued messages to the client, as fast as it takes them.

use std::sync::Arc;
use std::task::{Context, Poll};

use edge_site::LossCause;
use edge_site::state::{Acknowledged, ClientChange};

use super::retained::RetainedStream;
use super::{Connection, Polled, Transport};
use crate::codec::packet::{Heard, Limit, Reason, Version};
use crate::codec::text::is_accepted;
use crate::delivery::catch_up::{CatchUp, CatchUpStep, SpoolReader};
use crate::delivery::shared;
use crate::message::{Delivery, name, string};
use crate::protocol::{Close, Subscription, WantedRetained};
use crate::retained::Moment;
use crate::session::clients::Signal;
use crate::subscription::mailbox::Contents;
use crate::subscription::sys;

/// The maximum number of consecutive live messages while retained messages are waiting.
const LIVE_IN_A_ROW_MAX: u32 = 4;
/// The maximum number of consecutive retained messages.
const RETAINED_IN_A_ROW_MAX: usize = 16;

impl<S: Transport> Connection<S> {
    pub(super) fn subscribe(&mut self, granted: &[Subscription]) {
        for subscription in granted {
            let hub = &self.hub;
            if subscription.is_shared() {
                shared::join(hub, &self.mailbox, subscription, &self.protocol);
                continue;
            }
            let moment = (hub.subscriptions).add(&self.mailbox, subscription, &hub.retained);
            let is_sys = subscription.filter.filter.starts_with(sys::PREFIX);
            if is_sys && hub.config.get().mqtt.sys_interval_s > 0 {
                let now_ms = hub.monitor.now_ms();
                let connected = hub.clients.len() as u64;
                hub.sys.update(now_ms, connected, || hub.stats());
                hub.sys.greet(&self.mailbox, subscription);
            }
            if subscription.is_replay() {
                self.subscribe_to_replay(subscription);
            }
            if subscription.wants_retained() {
                self.send_retained(subscription, moment);
            }
        }
    }

    /// Queues the messages that were retained at `moment` and match a subscription.
    pub(super) fn send_retained(&mut self, subscription: &Subscription, moment: Moment) {
        let client_id = self.protocol.client_id();
        self.retained.add(subscription, client_id, moment);
        self.protocol.begin_retained(subscription, moment.frame);
        self.send_older_first(subscription, moment.frame);
    }

    /// Queues the retained values that have changed in frames which this gateway had missed when
    /// the client subscribed.
    fn refresh_retained(&mut self) {
        for stale in self.hub.subscriptions.take_stale_retained(&self.mailbox) {
            let (subscription, frame) = (&stale.subscription, stale.moment.frame);
            self.retained.add_changes(&stale, self.protocol.client_id());
            self.protocol.begin_retained(subscription, frame);
            self.send_older_first(subscription, frame);
        }
    }

    /// Resumes a session by rejoining its shared subscriptions and queueing the retained messages
    /// that the client has not received yet.
    pub(super) fn resume(&mut self) {
        let rests = std::mem::take(&mut self.protocol.session_mut().retained_rests);
        let session = self.protocol.session();
        for subscription in &session.shared {
            shared::join(&self.hub, &self.mailbox, subscription, &self.protocol);
        }
        for wanted in &session.wants_retained {
            let filter = &wanted.subscription.filter.filter;
            (self.hub.subscriptions).note_retained_resumed(&self.mailbox, filter);
        }
        let moment_of = |since| match self.hub.spool.is_ahead() {
            // It is unknown which spooled messages were already retained at that point.
            true => Moment::before_next(since),
            false => Moment::after(since),
        };
        self.retained = RetainedStream::resume(session, rests, moment_of);
        if let Some(last) = session.wants_retained.iter().map(|one| one.since).max() {
            self.resume_precedence(last);
        }
    }

    /// Records in the log that the client has its retained messages.
    fn note_retained(&mut self) {
        for WantedRetained { subscription, .. } in self.protocol.take_retained_done() {
            self.retained.forget_sent();
            let change = ClientChange::HasRetained(string(&subscription.filter.filter));
            self.hub.sessions.note(self.protocol.client_id(), change);
        }
    }

    /// Fails if another task has signalled this connection to close.
    fn poll_signal(&mut self, cx: &Context) -> Result<(), Close> {
        let signal = self.registered.as_ref().map(|it| it.signal_slot.poll(cx));
        let Some(Poll::Ready(signal)) = signal else {
            return Ok(());
        };
        match signal {
            // The client is connected to another gateway, so its will must not be sent.
            Signal::Elsewhere => drop(self.protocol.take_will()),
            Signal::Outdated => self.defer_will(0),
            Signal::Adopted(at_ms) => self.defer_will(at_ms),
            Signal::Forgotten => self.protocol.forget(),
            _ => {}
        }
        Err(close_for(signal))
    }

    /// Defers the will of a client that is expected to reconnect, if it was heard since this time.
    fn defer_will(&mut self, since_ms: u64) {
        let is_old = |it| matches!(it, Heard::Here { last_ms, .. } if last_ms < since_ms);
        if let Some(will) = (self.protocol.take_will()).filter(|it| !it.heard.is_some_and(is_old)) {
            let wait_s = (self.hub.config.get().mqtt.will_after_s).max(will.delay_s.into());
            let seen = self.hub.site.committed_index();
            (self.hub.wills).defer(self.protocol.client_id(), will, wait_s, seen);
        }
    }

    /// Enables QoS 2 deliveries once the log has confirmed the connection's claim. If another
    /// gateway has published the client's will meanwhile, the connection is closed instead, so that
    /// the client announces itself again.
    fn check_claim(&mut self) -> Result<(), Close> {
        let registered = self.registered.as_ref();
        if !registered.is_some_and(|one| one.signal_slot.take_confirmed()) {
            return Ok(());
        }
        let session = self.protocol.session();
        let will_topic = session.retained_will_topic();
        if will_topic.is_some_and(|topic| self.hub.retained.is_from_other_gateway(topic)) {
            // The retained message may be the client's last status and not its will, so the will is
            // still needed.
            self.defer_will(0);
            return Err(close_for(Signal::Outdated));
        }
        if session.outbox.is_on_hold() {
            self.protocol.handle_confirmed();
        }
        Ok(())
    }

    pub(super) fn poll_mail(&mut self, cx: &mut Context) -> Polled {
        self.poll_signal(cx)?;
        self.follow_config()?;
        self.protocol.renew_rights()?;
        if let Some(mail) = self.protocol.take_denied_held_back() {
            self.withhold(&mail);
        }
        self.check_claim()?;
        let mailbox = self.mailbox.clone();
        let mut contents = mailbox.lock();
        contents.register(cx);
        if mailbox.take_stale_retained() {
            drop(contents);
            self.refresh_retained();
            return Ok(true);
        }
        if let Some((resent, next_frame)) = contents.take_resent() {
            self.protocol.repeats().handle_resent(resent, next_frame);
        }
        SpoolReader::keep_in(&mut self.spool, || contents.first_spooled().is_some());
        let is_in_proposal = SpoolReader::is_delivering(self.spool.as_deref());
        let mut progress = !is_in_proposal && self.deliver_queued(&mut contents);
        if self.protocol.session().was_persistent() {
            // Update the cursor under the lock, so that the session's position accounts for the
            // messages that just left the queue.
            contents.log.handle_in_flight(self.cursor());
            contents.set_acknowledged(self.acknowledged());
        }
        let is_idle = self.catch_up.is_none() && !contents.has_spooled_in_flight();
        if is_idle && contents.next_qos(None).is_none() {
            let from = mailbox.reads_from(&mut contents);
            if from.is_none() && contents.queued() == 0 {
                // This is read under the lock, so that no message of an earlier frame can follow.
                let next_frame = self.hub.subscriptions.next_frame();
                self.protocol.handle_caught_up(next_frame);
            }
            drop(contents);
            self.catch_up = from.map(|from| Box::new(CatchUp::new(&self.hub, from)));
            progress |= self.catch_up.is_some();
            if mailbox.has_ended() {
                self.hub.subscriptions.pass_ended(&mailbox);
            }
        }
        Ok(progress)
    }

    /// The client's progress, if the session's position alone would not tell what it lacks.
    #[inline]
    fn acknowledged(&self) -> Option<Acknowledged> {
        let session = self.protocol.session();
        let is_held = session.outbox.has_gap() || session.repeats_from().is_some();
        (is_held || self.mailbox.has_ended()).then(|| session.outbox.acknowledged())?
    }

    /// Delivers queued messages while the client can accept more. Returns whether any left the
    /// queue.
    fn deliver_queued(&mut self, contents: &mut Contents) -> bool {
        let mut progress = false;
        let delivered = self.catch_up.as_deref().map(CatchUp::delivered);
        self.protocol
            .expect(contents.queued(), contents.queued_bytes());
        while self.is_live_turn()
            && let Some(qos) = contents.next_qos(delivered)
            && self.protocol.can_send(qos)
            && let Some(mail) = contents.pop_uncounted()
        {
            if !self.skip_known(&mail, contents) {
                self.deliver_live_one(mail);
            }
            self.note_dequeued(contents);
            progress = true;
        }
        contents.count_queue();
        progress
    }

    /// The oldest frame with a message that was taken from the mailbox or read from the log, but
    /// that the client has not acknowledged.
    fn cursor(&self) -> Option<u64> {
        let found = self.catch_up.as_deref().map_or_default(CatchUp::frames);
        found.into_iter().chain(self.protocol.cursor()).min()
    }

    /// Whether a live message may be sent next. Unless one kind has precedence, waiting retained
    /// messages get a fair share of the in-flight window and the transmit buffer.
    fn is_live_turn(&self) -> bool {
        let has_share = self.live_in_a_row < LIVE_IN_A_ROW_MAX || !self.may_send_retained();
        has_share && !self.has_retained_first() && !self.has_too_many_repeats()
    }

    fn deliver_live_one(&mut self, mail: Delivery) {
        self.live_in_a_row = self.live_in_a_row.saturating_add(1);
        self.deliver(mail);
    }

    pub(super) fn may_send_retained(&self) -> bool {
        let next = self.retained.next_qos();
        next.is_some_and(|qos| self.protocol.can_send(qos)) && !self.has_older_first()
    }

    fn deliver(&mut self, mut mail: Delivery) {
        let hub = &self.hub;
        if !self.protocol.session().may_read(&mail.message) {
            // A shared subscription's message returns to its group, for a member that may read it.
            if mail.lease.is_none() {
                self.withhold(&mail);
            }
            return;
        }
        if !hub.expiry.apply(&hub.site, &hub.monitor, &mut mail) {
            return self.count_dropped(LossCause::Expired, &mail);
        }
        match self.send(&mut mail) {
            Ok(()) => self.note_sent(&mail),
            Err(cause) => self.count_dropped(cause, &mail),
        }
    }

    /// Writes a message for the client, or returns why the client cannot take it.
    #[inline]
    pub(super) fn send(&mut self, mail: &mut Delivery) -> Result<(), LossCause> {
        if !mail.message.publish.is_accepted() && !self.make_acceptable(mail) {
            return Err(LossCause::ControlCharacters);
        }
        self.protocol.deliver(mail)?;
        self.hub.monitor.counters.publishes_out.add(1);
        self.mailbox.metrics.sent.add_one();
        Ok(())
    }

    /// Counts a message that the client may not read.
    pub(super) fn withhold(&self, mail: &Delivery) {
        let session = self.protocol.session();
        let cause = session.cause_of_denial(&mail.message.publish.topic);
        if cause == LossCause::SessionTaken && self.should_log("dropped") {
            let (name, why) = (self.name(), cause.words());
            log::warn!("client {name}: messages are dropped: {why}");
        }
        self.count_dropped(cause, mail);
    }

    /// Removes the properties whose control characters might make the client disconnect. Returns
    /// false if the topic itself has such characters, so that the message has to be withheld.
    #[cold]
    fn make_acceptable(&self, mail: &mut Delivery) -> bool {
        let topic = &mail.message.publish.topic;
        let is_deliverable = is_accepted(topic);
        if is_deliverable && self.protocol.version() != Version::V5 {
            return true;
        }
        let outcome = match is_deliverable {
            true => "is sent without the properties that have control characters",
            false => "is withheld, because its topic has control characters",
        };
        if self.should_log(outcome) {
            log::warn!(
                "client {}: the message of {} on {} {outcome}; correct the sender, or set \
                 mqtt.refuse_control_characters",
                self.name(),
                name(&mail.message.client_id),
                name(topic)
            );
        }
        if is_deliverable {
            let properties = &mut Arc::make_mut(&mut mail.message).publish.properties;
            properties.iter_mut().for_each(|all| all.keep_accepted());
        }
        is_deliverable
    }

    fn count_dropped(&self, cause: LossCause, mail: &Delivery) {
        // Complete the lease, or a shared subscription would redeliver the message for ever.
        mail.lease.iter().for_each(|lease| lease.done());
        let (publish, client_id) = (&mail.message.publish, &mail.message.client_id);
        self.hub.router.dropped_one(cause, publish, client_id);
    }

    pub(super) fn poll_catch_up(&mut self, cx: &mut Context) -> bool {
        let mut progress = false;
        while self.protocol.has_window()
            && self.is_live_turn()
            && let Some(catch_up) = &mut self.catch_up
        {
            let cursor = self.protocol.cursor();
            let session = self.protocol.session();
            // The session already lacks a filter whose UNSUBSCRIBE waits for the log. Its messages
            // are delivered until then, because only later ones are counted. It can also lack the
            // filter of a message that has to be sent again.
            let lacks_filter = self.protocol.is_unsubscribing()
                || self.mailbox.has_ended() && session.outbox.has_unsent();
            let may_want = |topic: &[u8]| lacks_filter || session.may_want(topic);
            let hub = &self.hub;
            let filters_max = if lacks_filter { 0 } else { usize::MAX };
            let filters = || session.filters().take(filters_max);
            match catch_up.poll_next(hub, &self.mailbox, cursor, may_want, filters, cx) {
                Poll::Pending => break,
                Poll::Ready(CatchUpStep::Delivery(mail)) => self.deliver_found(mail),
                Poll::Ready(CatchUpStep::Live) => {
                    self.protocol.handle_caught_up(catch_up.passed() + 1);
                    self.catch_up = None;
                }
                Poll::Ready(CatchUpStep::MailFirst) => return true,
                Poll::Ready(CatchUpStep::Gap { partitions }) => {
                    let filters = self.protocol.session().filters();
                    if self.hub.router.count_gap(filters, &partitions) {
                        log::warn!(
                            "client {} reads too slowly, so retention has deleted messages before \
                             it got them; raise the topic's retention, or make the client faster",
                            self.name()
                        );
                    }
                }
                Poll::Ready(CatchUpStep::Failed(what)) => {
                    if self.should_log("behind") {
                        log::warn!(
                            "client {} cannot catch up with its stored messages: {what}",
                            self.name()
                        );
                    }
                }
            }
            progress = true;
        }
        progress
    }

    /// Delivers a message of the catch-up, unless retained messages may have to come before it.
    fn deliver_found(&mut self, mail: Delivery) {
        if self.note_found(&mail)
            && let Some(catch_up) = &mut self.catch_up
        {
            return catch_up.put_back(mail);
        }
        if mail.may_be_known() {
            let mailbox = self.mailbox.clone();
            if self.skip_known(&mail, &mailbox.lock()) {
                return;
            }
        }
        self.deliver_live_one(mail);
    }

    /// Advances the spool reader by one step, and delivers the messages it has found.
    pub(super) fn poll_spool(&mut self, cx: &mut Context) -> bool {
        let Some(mut reader) = self.spool.take_if(|_| self.catch_up.is_none()) else {
            return false;
        };
        let session = self.protocol.session();
        let may_want = |topic: &[u8]| session.may_want(topic);
        let step = reader.poll_step(&self.hub, &self.mailbox, may_want, cx);
        let mut progress = step.is_ready();
        while self.is_live_turn()
            && let Some(qos) = reader.next_qos()
            && self.protocol.can_send(qos)
            && let Some(mail) = reader.pop()
        {
            let session = self.protocol.session();
            match session.may_read(&mail.message) {
                true => self.deliver_live_one(mail),
                false => self.withhold(&mail),
            }
            progress = true;
        }
        self.spool = Some(reader);
        progress
    }

    pub(super) fn poll_retained(&mut self, cx: &mut Context) -> bool {
        self.lock_and_check_older();
        let held_back = !self.is_live_turn();
        for _ in 0..RETAINED_IN_A_ROW_MAX {
            if !self.may_send_retained() {
                break;
            }
            self.live_in_a_row = 0;
            match self.retained.poll_next(&self.hub, self.mailbox.id, cx) {
                // Live messages may continue while the retained one is being read.
                Poll::Pending => return held_back && self.is_live_turn(),
                Poll::Ready(Some(mail)) => {
                    self.retained.note_sent(&mail, self.protocol.session());
                    self.note_retained_sent();
                    self.deliver(mail);
                }
                Poll::Ready(None) => {}
            }
        }
        if self.retained.is_empty() {
            self.precedence = None;
            self.note_retained();
        }
        (held_back && self.is_live_turn()) || self.may_send_retained()
    }
}

fn close_for(signal: Signal) -> Close {
    let reason = match signal {
        Signal::TakenOver | Signal::Elsewhere => Reason::TAKEN_OVER,
        Signal::Outdated | Signal::Adopted(_) => Reason::SERVER_BUSY,
        Signal::HoldsMost | Signal::Stalled => Reason::QUOTA_EXCEEDED,
        Signal::Stop => Reason::SERVER_SHUTTING_DOWN,
        Signal::Kicked | Signal::Forgotten => Reason::ADMINISTRATIVE_ACTION,
    };
    let what = match signal {
        Signal::TakenOver => "another connection came with the same client id",
        Signal::Elsewhere => "the client went on at another gateway",
        Signal::Outdated | Signal::Adopted(_) => {
            "the site changed its session while this gateway was cut off"
        }
        Signal::HoldsMost => "the gateway's memory is nearly used, and this client holds the most",
        Signal::Stalled => {
            "it has stopped reading a large message, and others wait for that memory"
        }
        Signal::Stop => "the gateway is stopping",
        Signal::Kicked | Signal::Forgotten => "somebody sent it away by command",
    };
    let close = Close::gateway(reason, what);
    match signal {
        Signal::HoldsMost | Signal::Stalled => close.by(Limit::of("memory.bytes_max")),
        _ => close,
    }
}
