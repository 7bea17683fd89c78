//! Delivers QoS 0 messages from memory, as soon as `order` says that nothing is ahead of them.
//!
//! Lock order: the queue of messages that wait, the subscriptions, the index of retained messages.

mod copying;
pub(crate) mod early;
pub(crate) mod relay;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::{lock, wall_ms};
use bytes::Bytes;
use edge_site::Site;
use smol::channel::{Receiver, Sender};

use crate::codec::packet::{Publish, QoS};
use crate::message::{Message, unpinned};
use crate::metrics::Monitor;
use crate::order::{
    AppendNumber, Held, Next, ORDER_TIMEOUT_MS, OrderGuard, Storage, TopicOrder, TopicSlot, Waiting,
};
use crate::qos0::early::EarlyValues;
use crate::qos0::relay::Relay;
use crate::retained::{Moment, Retained};
use crate::subscription::Subscriptions;
use crate::subscription::mailbox::PauseEnd;

/// How often the held messages are checked, in case no frame arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Holds back messages until the earlier ones of their topic have been delivered.
pub(crate) struct Sequencer {
    site: Site,
    monitor: Arc<Monitor>,
    subscriptions: Arc<Subscriptions>,
    retained: Arc<Retained>,
    relay: Arc<Relay>,
    early: EarlyValues,
    pub(crate) order: Arc<TopicOrder>,
    held: Mutex<Held<Sender<OrderGuard>>>,
    /// The size of `held`, so that nobody takes its lock while it is empty.
    count: AtomicUsize,
    /// Signals when `held` is not empty.
    wakeup: (Sender<()>, Receiver<()>),
    /// The frame that was delivered last.
    delivered: AtomicU64,
}

impl Sequencer {
    pub(crate) fn new(
        site: &Site,
        monitor: &Arc<Monitor>,
        subscriptions: &Arc<Subscriptions>,
        retained: &Arc<Retained>,
        relay: &Arc<Relay>,
        early: EarlyValues,
    ) -> Sequencer {
        Sequencer {
            site: site.clone(),
            monitor: monitor.clone(),
            subscriptions: subscriptions.clone(),
            retained: retained.clone(),
            relay: relay.clone(),
            early,
            order: Arc::default(),
            held: Mutex::default(),
            count: AtomicUsize::new(0),
            wakeup: smol::channel::bounded(1),
            delivered: AtomicU64::new(0),
        }
    }

    /// Delivers a QoS 0 message: at once, or when earlier ones of its topic are delivered.
    /// Returns the pause that its publisher should make for a subscriber.
    pub(crate) fn deliver(&self, publish: &Publish, client_id: &Bytes) -> Option<PauseEnd> {
        let topic = &publish.topic;
        let slot = self.order.slot(topic);
        let now_ms = wall_ms();
        let make = || Arc::new(unpinned(publish, client_id, now_ms));
        if self.is_free(slot) && !self.holds(topic) {
            let last = self.order.last_append(slot);
            self.relay.forward(publish, client_id, last);
            self.early.note(publish, client_id, now_ms);
            let all = Moment::MAX;
            return self.subscriptions.deliver_live(topic, client_id, all, make);
        }
        self.deliver_in_turn(make(), None)
    }

    /// Like `deliver`, but for messages of one topic that other gateways cannot get from the log.
    pub(crate) fn deliver_unstored(&self, run: &[Publish], client_id: &Bytes) -> Option<PauseEnd> {
        let (topic, now_ms) = (&run.first()?.topic, wall_ms());
        let slot = self.order.slot(topic);
        let messages = run
            .iter()
            .map(|it| Arc::new(unpinned(it, client_id, now_ms)));
        if !self.is_free(slot) || self.holds(topic) {
            let hold = |it: Arc<Message>| {
                self.proceed_or_hold(it.publish.topic.clone(), Next::Unstored(it))
            };
            return messages.map(hold).fold(None, Option::or);
        }
        if self.site.has_peers() {
            let last = self.order.last_append(slot);
            run.iter()
                .for_each(|it| self.relay.send(it, client_id, last));
        }
        self.subscriptions
            .deliver_all_live(topic, client_id, messages)
    }

    /// Registers a retained publish that is about to be appended. At QoS 0, it is also delivered as
    /// soon as its topic's order allows.
    pub(crate) fn begin_retained(
        &self,
        publish: &Publish,
        client_id: &Bytes,
        append: AppendNumber,
    ) {
        self.retained.index().expect(&publish.topic, append.clone());
        if publish.qos == QoS::AtMostOnce {
            let message = Arc::new(unpinned(publish, client_id, wall_ms()));
            self.deliver_in_turn(message, Some(append));
        }
    }

    /// Delivers a message from memory as soon as its topic's order allows. With `retained`, it
    /// becomes the topic's retained message at that moment.
    pub(crate) fn deliver_in_turn(
        &self,
        message: Arc<Message>,
        retained: Option<AppendNumber>,
    ) -> Option<PauseEnd> {
        let topic = message.publish.topic.clone();
        self.proceed_or_hold(topic, Next::Message { message, retained })
    }

    /// Like `deliver_in_turn`, for a message that those held for its topic are waiting for.
    pub(crate) fn deliver_at_once(&self, message: Arc<Message>, retained: Option<AppendNumber>) {
        let topic = message.publish.topic.clone();
        self.proceed(Waiting {
            slot: self.order.slot(&topic),
            topic,
            since_ms: 0,
            next: Next::Message { message, retained },
        });
    }

    /// Queues a QoS 1 or 2 publish after any held QoS 0 message of its topic. Returns a channel
    /// that signals its turn, or `None` if it need not wait.
    pub(crate) fn turn_after(&self, topic: &Bytes) -> Option<Receiver<OrderGuard>> {
        if !self.holds(topic) {
            return None;
        }
        let (turn, receiver) = smol::channel::bounded(1);
        let topic = Bytes::copy_from_slice(topic);
        self.proceed_or_hold(topic, Next::Publish(turn));
        Some(receiver)
    }

    /// Waits for the turn of a QoS 1 or 2 publish, and marks its topic as in flight.
    pub(crate) async fn reserve_order(&self, topic: &Bytes) -> OrderGuard {
        if let Some(turn) = self.turn_after(topic)
            && let Ok(guard) = turn.recv().await
        {
            return guard;
        }
        self.guard(self.order.slot(topic))
    }

    /// Whether any message is held, which is rare.
    pub(crate) fn is_holding(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    fn guard(&self, slot: TopicSlot) -> OrderGuard {
        let mut guard = OrderGuard::new(&self.order, self.monitor.now_ms());
        guard.add(slot);
        guard
    }

    fn holds(&self, topic: &Bytes) -> bool {
        self.is_holding() && lock(&self.held).has(topic, self.order.slot(topic))
    }

    /// Whether a topic has no message in flight. A message that is not stored in time is ignored,
    /// unless the dispatcher is lagging and may be about to deliver it.
    fn is_free(&self, slot: TopicSlot) -> bool {
        match self.order.busy_until_ms(slot) {
            None => true,
            Some(until_ms) => until_ms <= self.monitor.now_ms() && !self.is_delivery_behind(),
        }
    }

    /// Whether the dispatcher is about to deliver some committed frames.
    pub(crate) fn is_delivery_behind(&self) -> bool {
        self.delivered.load(Ordering::Acquire) < self.site.deliverable_index()
    }

    fn proceed_or_hold(&self, topic: Bytes, next: Next<Sender<OrderGuard>>) -> Option<PauseEnd> {
        let slot = self.order.slot(&topic);
        let waiting = Waiting {
            topic,
            slot,
            since_ms: self.monitor.now_ms(),
            next,
        };
        let mut held = lock(&self.held);
        let is_publish = matches!(waiting.next, Next::Publish(_));
        if (is_publish || self.is_free(slot)) && !held.has(&waiting.topic, slot) {
            return self.proceed(waiting);
        }
        held.push(waiting);
        let mut relief = None;
        while let Some(oldest) = held.take_excess() {
            relief = self.proceed(oldest).or(relief);
        }
        self.count.store(held.len(), Ordering::Release);
        // If the channel is full, a wake-up is already pending.
        let _ = self.wakeup.0.try_send(());
        relief
    }

    /// Delivers a QoS 0 message, or lets a waiting publish proceed.
    fn proceed(&self, waiting: Waiting<Sender<OrderGuard>>) -> Option<PauseEnd> {
        let (relay, last) = (&self.relay, self.order.last_append(waiting.slot));
        match waiting.next {
            Next::Message { message, retained } => {
                match retained.as_ref().map(AppendNumber::storage) {
                    None | Some(Storage::Appended) => {
                        relay.forward(&message.publish, &message.client_id, last);
                    }
                    // Other gateways cannot get it from the log.
                    Some(_) => relay.send(&message.publish, &message.client_id, last),
                }
                let make_visible = |append| self.retained.make_visible(&message, append);
                let since = retained.map_or(Moment::MAX, make_visible);
                let client_id = message.client_id.clone();
                (self.early).note(&message.publish, &client_id, message.stored_ms);
                self.subscriptions
                    .deliver_live(&waiting.topic, &client_id, since, || at_qos_0(message))
            }
            Next::Unstored(it) => {
                relay.send(&it.publish, &it.client_id, last);
                self.subscriptions
                    .deliver_live(&waiting.topic, &it.client_id, Moment::MAX, || it.clone())
            }
            // If the publisher has given up, dropping the unsent `OrderGuard` unmarks the topic.
            Next::Publish(turn) => {
                drop(turn.try_send(self.guard(waiting.slot)));
                None
            }
        }
    }

    /// Releases the messages that waited for a frame, once all of it is delivered.
    pub(crate) fn frame_delivered(&self, index: u64, last_append: u64) {
        self.order.delivered(last_append);
        self.delivered.store(index, Ordering::Release);
        self.release();
    }

    /// Records that subscribers can get all appends up to this one from the spool.
    pub(crate) fn spool_delivered(&self, last_append: u64) {
        self.order.delivered(last_append);
        self.release();
    }

    /// Releases the messages that have waited too long, or that wait for a refused append. Never
    /// returns.
    pub(crate) async fn release_overdue(&self) {
        loop {
            if !self.is_holding() {
                let _ = self.wakeup.1.recv().await;
            }
            smol::Timer::after(POLL_INTERVAL).await;
            self.release();
        }
    }

    /// Releases the messages that need not wait any longer. The lock is held throughout, so that no
    /// new message overtakes them.
    fn release(&self) {
        if !self.is_holding() {
            return;
        }
        let mut held = lock(&self.held);
        let overdue_ms = match self.is_delivery_behind() {
            true => 0,
            false => (self.monitor.now_ms() + 1).saturating_sub(ORDER_TIMEOUT_MS),
        };
        for waiting in held.take_unblocked(overdue_ms, |slot| self.is_free(slot)) {
            self.proceed(waiting);
        }
        self.count.store(held.len(), Ordering::Release);
    }
}

/// A message from memory cannot be sent again, so its subscribers get it at QoS 0.
fn at_qos_0(mut message: Arc<Message>) -> Arc<Message> {
    if message.publish.qos > QoS::AtMostOnce {
        Arc::make_mut(&mut message).publish.qos = QoS::AtMostOnce;
    }
    message
}
