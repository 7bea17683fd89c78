//! Delivers QoS 0 messages from memory, as soon as `order` says that nothing is ahead of them.
//!
//! Lock order: the queue of messages that wait, the subscriptions, the index of retained messages.

pub(crate) mod relay;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use door::{lock, wall_ms};
use edge_site::Site;
use smol::channel::{Receiver, Sender};

use crate::codec::packet::{Publish, QoS};
use crate::message::{Message, unpinned};
use crate::metrics::Monitor;
use crate::order::{
    AppendNumber, Held, InLine, Next, ORDER_TIMEOUT_MS, TopicOrder, TopicSlot, Waiting,
};
use crate::qos0::relay::Relay;
use crate::retained::{Moment, Retained};
use crate::subscription::Subscriptions;
use crate::subscription::mailbox::Relief;

/// The queue is looked at again after this time, should no frame come.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Messages that wait for earlier ones of their topics.
pub(crate) struct Sequencer {
    site: Site,
    monitor: Arc<Monitor>,
    subscriptions: Arc<Subscriptions>,
    retained: Arc<Retained>,
    relay: Arc<Relay>,
    pub(crate) order: Arc<TopicOrder>,
    held: Mutex<Held<Sender<InLine>>>,
    /// The size of `held`, so that nobody takes its lock while it is empty.
    count: AtomicUsize,
    /// Signals when `held` is not empty.
    bell: (Sender<()>, Receiver<()>),
    /// The frame that was delivered last.
    delivered: AtomicU64,
}

impl Sequencer {
    pub(crate) fn new(
        site: Site,
        monitor: Arc<Monitor>,
        subscriptions: Arc<Subscriptions>,
        retained: Arc<Retained>,
        relay: Arc<Relay>,
    ) -> Sequencer {
        Sequencer {
            site,
            monitor,
            subscriptions,
            retained,
            relay,
            order: Arc::default(),
            held: Mutex::default(),
            count: AtomicUsize::new(0),
            bell: smol::channel::bounded(1),
            delivered: AtomicU64::new(0),
        }
    }

    /// Delivers a QoS 0 message: at once, or when earlier ones of its topic are delivered.
    /// Returns the pause that its publisher should make for a subscriber.
    pub(crate) fn deliver(&self, publish: &Publish, client_id: &Bytes) -> Option<Relief> {
        let topic = &publish.topic;
        let slot = self.order.slot(topic);
        let make = || Arc::new(unpinned(publish, client_id, wall_ms()));
        if self.is_free(slot) && !self.holds(topic) {
            let last = self.order.last_append(slot);
            self.relay.speak(publish, client_id, last);
            let all = Moment::MAX;
            return self.subscriptions.deliver_live(topic, client_id, all, make);
        }
        self.deliver_in_turn(make(), None)
    }

    /// Like `deliver`, but for messages of one topic that other gateways cannot get from the log.
    pub(crate) fn deliver_unstored(&self, run: &[Publish], client_id: &Bytes) -> Option<Relief> {
        let (topic, now_ms) = (&run.first()?.topic, wall_ms());
        let slot = self.order.slot(topic);
        let messages = run
            .iter()
            .map(|it| Arc::new(unpinned(it, client_id, now_ms)));
        if !self.is_free(slot) || self.holds(topic) {
            let hold =
                |it: Arc<Message>| self.take_turn(it.publish.topic.clone(), Next::Unstored(it));
            return messages.map(hold).fold(None, Option::or);
        }
        if self.site.members().list.len() > 1 {
            let last = self.order.last_append(slot);
            run.iter()
                .for_each(|it| self.relay.send(it, client_id, last));
        }
        self.subscriptions
            .deliver_all_live(topic, client_id, messages)
    }

    /// A retained publish is about to be appended: at QoS 0 its subscribers get it now or in its
    /// turn.
    pub(crate) fn begin_retained(
        &self,
        publish: &Publish,
        client_id: &Bytes,
        append: AppendNumber,
    ) {
        self.retained.index().expect(&publish.topic, append.clone());
        if publish.qos == QoS::AtMostOnce {
            self.deliver_in_turn(
                Arc::new(unpinned(publish, client_id, wall_ms())),
                Some(append),
            );
        }
    }

    fn deliver_in_turn(
        &self,
        message: Arc<Message>,
        retained: Option<AppendNumber>,
    ) -> Option<Relief> {
        let topic = message.publish.topic.clone();
        self.take_turn(topic, Next::Message { message, retained })
    }

    /// A publish at QoS 1 or 2 is about to be gathered. Where a QoS 0 message of its topic is held,
    /// it has to wait for its turn, and is in line from then on.
    pub(crate) fn turn_after(&self, topic: &Bytes) -> Option<Receiver<InLine>> {
        if !self.holds(topic) {
            return None;
        }
        let (turn, comes) = smol::channel::bounded(1);
        let topic = Bytes::copy_from_slice(topic);
        self.take_turn(topic, Next::Publish(turn));
        Some(comes)
    }

    /// Waits for the turn of such a publish; in line from here on.
    pub(crate) async fn line_up(&self, topic: &Bytes) -> InLine {
        if let Some(turn) = self.turn_after(topic)
            && let Ok(in_line) = turn.recv().await
        {
            return in_line;
        }
        self.in_line(self.order.slot(topic))
    }

    /// Whether anything waits; usually nothing does.
    pub(crate) fn is_holding(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    fn in_line(&self, slot: TopicSlot) -> InLine {
        let mut in_line = InLine::new(&self.order, self.monitor.now_ms());
        in_line.add(slot);
        in_line
    }

    fn holds(&self, topic: &Bytes) -> bool {
        self.is_holding() && lock(&self.held).has(topic, self.order.slot(topic))
    }

    /// Whether nothing of a topic is in flight. What is not stored in time does not count, but once
    /// it is stored it is on its way to the subscribers.
    fn is_free(&self, slot: TopicSlot) -> bool {
        match self.order.busy_until_ms(slot) {
            None => true,
            Some(until_ms) => until_ms <= self.monitor.now_ms() && !self.is_delivery_behind(),
        }
    }

    /// Whether messages are committed that are not delivered.
    fn is_delivery_behind(&self) -> bool {
        self.delivered.load(Ordering::Acquire) < self.site.committed_index()
    }

    fn take_turn(&self, topic: Bytes, next: Next<Sender<InLine>>) -> Option<Relief> {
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
            return self.go(waiting);
        }
        held.push(waiting);
        let mut relief = None;
        while let Some(oldest) = held.take_excess() {
            relief = self.go(oldest).or(relief);
        }
        self.count.store(held.len(), Ordering::Release);
        // Full, it has been told already.
        let _ = self.bell.0.try_send(());
        relief
    }

    fn go(&self, waiting: Waiting<Sender<InLine>>) -> Option<Relief> {
        match waiting.next {
            Next::Message { message, retained } => {
                let last = self.order.last_append(waiting.slot);
                self.relay.speak(&message.publish, &message.client_id, last);
                let show = |append| self.retained.show(&message, append);
                let since = retained.map_or(Moment::MAX, show);
                let client_id = message.client_id.clone();
                self.subscriptions
                    .deliver_live(&waiting.topic, &client_id, since, || message)
            }
            Next::Unstored(it) => {
                self.relay.send(
                    &it.publish,
                    &it.client_id,
                    self.order.last_append(waiting.slot),
                );
                self.subscriptions
                    .deliver_live(&waiting.topic, &it.client_id, Moment::MAX, || it.clone())
            }
            // Given up meanwhile, it leaves the line with what is dropped here.
            Next::Publish(turn) => {
                drop(turn.try_send(self.in_line(waiting.slot)));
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

    /// Subscribers can get all appends up to this one from the spool.
    pub(crate) fn spool_delivered(&self, last_append: u64) {
        self.order.delivered(last_append);
        self.release();
    }

    /// Lets go what waited too long, or for an append that was refused; runs for good.
    pub(crate) async fn release_overdue(&self) {
        loop {
            if !self.is_holding() {
                let _ = self.bell.1.recv().await;
            }
            smol::Timer::after(POLL_INTERVAL).await;
            self.release();
        }
    }

    /// Messages that have to wait no longer go, under the lock: nobody slips past.
    fn release(&self) {
        if !self.is_holding() {
            return;
        }
        let mut held = lock(&self.held);
        let overdue_ms = match self.is_delivery_behind() {
            true => 0,
            false => (self.monitor.now_ms() + 1).saturating_sub(ORDER_TIMEOUT_MS),
        };
        for waiting in held.take_free(overdue_ms, |slot| self.is_free(slot)) {
            self.go(waiting);
        }
        self.count.store(held.len(), Ordering::Release);
    }
}
