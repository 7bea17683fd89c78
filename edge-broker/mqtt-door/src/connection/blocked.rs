//! Publishes that cannot be appended yet, because the site's queue is full or their topic does not
//! exist, and publishes that are refused.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use base::wall_ms;
use edge_site::{LossCause, Refused, Ticket, TopicError};
use smol::channel::Receiver;
use smol::future::Boxed;

use super::batcher::Sent;
use super::throttle::is_publish;
use super::{Connection, Polled, Transport};
use crate::codec::packet::{Publish, QoS, Version};
use crate::codec::{decode, frame_bytes};
use crate::message::Outcome;
use crate::order::OrderGuard;
use crate::protocol::Step;
use crate::publish::large::ensure_target;
use crate::publish::without_disk;
use crate::router::{Target, cause_of};

/// The reasons why the next publish cannot be accepted. Several can apply at once, for example when
/// one publish has no target yet and the site has no capacity for the earlier ones.
#[derive(Default)]
pub(super) struct Blocked {
    pub(super) append: Option<Box<BlockedAppend>>,
    pub(super) target: Option<Box<AwaitedTarget>>,
    /// A pause while a subscriber drains its QoS 0 backlog, or after the routes have changed.
    pub(super) subscriber: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The wait after a stall, which tells whether the client has replaced this connection.
    pub(super) stall: Option<Boxed<bool>>,
}

/// An append that waits for capacity at the site. It precedes the connection's `batches`.
pub(super) struct BlockedAppend {
    pub(super) append: Pin<Box<dyn Future<Output = Result<Ticket, Refused>> + Send>>,
    pub(super) sent: Sent,
    /// The memory used by the append's records.
    pub(super) bytes: usize,
}

/// A publish that waits for its turn in its topic's ordering, or for the topic to be created. It
/// follows the connection's `batches`.
pub(super) struct AwaitedTarget {
    found: Pin<Box<dyn Future<Output = Result<Found, TopicError>> + Send>>,
    pub(super) publish: Publish,
}

/// The target of a publish and, if it waited for its turn, its position in the topic's ordering.
type Found = (Target, Option<OrderGuard>);

/// The limit on a connection's unacknowledged bytes. Beyond it, the socket is not read.
const IN_FLIGHT_BYTES_MAX: usize = 1 << 20;

/// Whether a packet that begins with this byte is a PUBACK, a PUBREC or a PUBCOMP.
pub(super) fn is_delivery_ack(first: u8) -> bool {
    matches!(first >> 4, 4 | 5 | 7)
}

impl<S: Transport> Connection<S> {
    pub(super) fn is_blocked(&self) -> bool {
        let it = &self.blocked;
        let is_paused = it.subscriber.is_some() || it.stall.is_some();
        it.append.is_some() || it.target.is_some() || is_paused || !self.batches.is_empty()
    }

    /// Whether parsing of the received bytes has to pause.
    pub(super) fn is_full(&self) -> bool {
        self.is_blocked() || self.in_flight_bytes > IN_FLIGHT_BYTES_MAX || self.awaits_answers()
    }

    /// Whether the next packet has to wait until earlier ones are answered. For example, a PUBLISH
    /// must not overtake a subscription. After EOF only the memory limit applies, because waiting
    /// would also delay the client's will.
    pub(super) fn awaits_answers(&self) -> bool {
        let protocol = &self.protocol;
        let overtakes = protocol.changes_subscriptions()
            && self.received.first().copied().is_some_and(is_publish)
            && self.hub.monitor.now_ms() < self.subscribing_until_ms;
        protocol.exceeds_pending_bytes()
            || ((overtakes || protocol.exceeds_receive_maximum()) && !self.eof)
    }

    /// Handles the pings and delivery acknowledgements that follow blocked publishes in the receive
    /// buffer. They stay in the buffer, which bounds their number. Returns whether there were any.
    pub(super) fn look_ahead(&mut self, now_ms: u64) -> bool {
        let version = self.protocol.version();
        let bytes_max = self.protocol.limits().packet_bytes_max;
        let mut progress = false;
        while let Some(rest) = self.received.get(self.looked_ahead..)
            && let Ok(Some((header, length))) = frame_bytes(rest, Some(version), bytes_max)
            && length <= rest.len()
        {
            if rest[0] >> 4 == 12 && length == 2 {
                self.protocol.handle_ping_ahead(now_ms);
                progress = true;
            } else if is_delivery_ack(rest[0])
                && let Ok(ack) = decode(version, &mut rest[..length].into(), header, length)
            {
                if let Step::Change(changes, pending) = self.protocol.handle_packet(now_ms, ack) {
                    self.batcher.change(&mut self.protocol, changes, pending);
                }
                progress = true;
            }
            self.looked_ahead += length;
        }
        progress
    }

    /// Blocks a publish until its `turn` has come, if it has one, and its topics exist.
    pub(super) fn wait_for_target(&mut self, publish: Publish, turn: Option<Receiver<OrderGuard>>) {
        let (hub, client_id) = (self.hub.clone(), self.protocol.sender().clone());
        let waiting = publish.clone();
        self.batcher.note_routes(&hub);
        let found = Box::pin(async move {
            let in_line = match turn {
                Some(turn) => turn.recv().await.ok(),
                None => None,
            };
            if waiting.retain {
                hub.retained.create_topic().await?;
            }
            let target = ensure_target(&hub, &waiting, &client_id).await?;
            Ok::<_, TopicError>((target, in_line))
        });
        self.blocked.target = Some(Box::new(AwaitedTarget { found, publish }));
    }

    /// Polls everything that blocks publishing. Capacity is polled before the target, because the
    /// batches that wait for capacity are older.
    pub(super) fn poll_blocked(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let mut progress = self.poll_capacity(cx, now_ms)?;
        progress |= self.append_batches(now_ms)?;
        progress |= self.poll_target(cx, now_ms)?;
        let subscriber = &mut self.blocked.subscriber;
        progress |= subscriber
            .take_if(|pause| pause.as_mut().poll(cx).is_ready())
            .is_some();
        if let Some(Poll::Ready(is_replaced)) =
            self.blocked.stall.as_mut().map(|it| it.as_mut().poll(cx))
        {
            self.handle_stall_passed(is_replaced);
            progress = true;
        }
        Ok(progress)
    }

    fn poll_capacity(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let Some(mut waiting) = self.blocked.append.take() else {
            return Ok(false);
        };
        match waiting.append.as_mut().poll(cx) {
            Poll::Pending => {
                self.blocked.append = Some(waiting);
                return Ok(false);
            }
            Poll::Ready(Ok(ticket)) => self.track_append(ticket, waiting.sent),
            Poll::Ready(Err(refused)) => {
                self.handle_outcome(now_ms, &waiting.sent, Err(refused))?
            }
        }
        Ok(true)
    }

    fn poll_target(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let Some(mut waiting) = self.blocked.target.take() else {
            return Ok(false);
        };
        let polled = waiting.found.as_mut().poll(cx);
        if let Poll::Ready(Err(TopicError::Refused(refused))) = &polled {
            without_disk::note_refusal(&self.hub, refused);
        }
        if self.hub.disk.is_skipped() {
            self.poll_tickets(cx, now_ms)?;
            if self.skips_disk(&waiting.publish) {
                return self.take_without_disk(now_ms, &waiting.publish);
            }
        }
        let Poll::Ready(found) = polled else {
            self.blocked.target = Some(waiting);
            return Ok(false);
        };
        let publish = waiting.publish;
        match found {
            // `_in_line` holds the position in the topic's ordering until the append has its own.
            Ok((target, _in_line)) => {
                self.batcher.refresh(&self.hub, 0);
                self.batcher.set_target(&self.hub, &publish.topic, target);
                self.add_to_batch(now_ms, publish, wall_ms())?;
                self.append_batches(now_ms)
            }
            Err(TopicError::Refused(refused)) => self.refuse(now_ms, &publish, &refused),
            Err(error) => {
                self.log_refused(Some(&publish), &error);
                self.refuse(now_ms, &publish, &Refused::UnknownTopic)
            }
        }
    }

    /// Refuses one publish that never became part of an append.
    pub(super) fn refuse(&mut self, now_ms: u64, publish: &Publish, refused: &Refused) -> Polled {
        self.log_refused(Some(publish), refused);
        if publish.qos == QoS::AtMostOnce {
            let client_id = self.protocol.sender();
            if publish.retain {
                let by_disk = refused.is_from_disk();
                without_disk::deliver_unappended(&self.hub, publish, client_id, by_disk);
            }
            let router = &self.hub.router;
            router.lost_one(cause_of(refused), publish, client_id);
            return Ok(true);
        }
        let before = self.protocol.in_line() + 1;
        let (pkid, qos) = (publish.pkid, publish.qos);
        let close = self.protocol.handle_refused(now_ms, pkid, qos, refused);
        let released = (before - self.protocol.in_line()) as u64;
        self.hub.monitor.counters.refused.add(released);
        close.map_or(Ok(true), Err)
    }

    /// Counts a publish that the protocol refused. A QoS 0 message is never resent, so it also
    /// counts as dropped.
    pub(super) fn count_refused_one(&self, publish: &Publish) {
        self.hub.monitor.counters.refused.add(1);
        // MQTT 3.1.1 has no code for a refusal: a client that stays connected was acknowledged.
        if publish.qos == QoS::AtMostOnce || self.protocol.version() != Version::V5 {
            let cause = match self.protocol.session().may_publish(&publish.topic) {
                true => LossCause::QueueLimit,
                false => LossCause::NotPermitted,
            };
            let client_id = self.protocol.sender();
            self.hub.router.dropped_one(cause, publish, client_id);
        }
    }

    /// Counts the refused QoS 0 messages that shared an append with other messages. The site does
    /// the counting for appends that have only QoS 0 messages.
    pub(super) fn count_refused(&self, sent: &Sent, outcome: &Outcome) {
        match outcome {
            Err(refused) => self.lost(cause_of(refused), &sent.sheddable),
            Ok(appended) if appended.refused.is_empty() => {}
            Ok(appended) => {
                for (partition, count) in &sent.sheddable {
                    let refused = appended.refused.iter();
                    let mut refused = refused.filter(|one| one.partition == *partition);
                    if let Some(first) = refused.next() {
                        let count = (*count).min(1 + refused.count() as u64);
                        let cause = cause_of(&first.why);
                        self.hub.router.lost(cause, Some(*partition), count);
                    }
                }
            }
        }
    }
}
