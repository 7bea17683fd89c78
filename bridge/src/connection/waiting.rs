//! Waiting: publishes that cannot go to the log yet, because it has no room or their topic is not
//! there; and those that are refused.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use edge_site::{LossCause, Refused, Ticket, TopicError};
use smol::channel::Receiver;
use smol::io::{AsyncRead, AsyncWrite};

use super::gathering::Sent;
use super::{Connection, Polled};
use crate::codec::frame_bytes;
use crate::codec::packet::{Publish, QoS, Version};
use crate::message::Outcome;
use crate::notes::wall_ms;
use crate::order::InLine;
use crate::topics::{Way, cause_of};

/// Reasons not to take the next publish. Several at once are possible: a publish has no way yet,
/// and for those before it the site has no room.
#[derive(Default)]
pub(super) struct Waiting {
    pub(super) room: Option<Box<AwaitedRoom>>,
    pub(super) way: Option<Box<AwaitedWay>>,
    /// A subscriber has to work off messages at QoS 0 first.
    pub(super) subscriber: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// An append for which the site has no room; `batches` come after it.
pub(super) struct AwaitedRoom {
    pub(super) append: Pin<Box<dyn Future<Output = Result<Ticket, Refused>> + Send>>,
    pub(super) sent: Sent,
    /// The memory of its records.
    pub(super) bytes: usize,
}

/// A publish whose turn has to come, or whose topic has to be created; it comes after `batches`.
pub(super) struct AwaitedWay {
    found: Pin<Box<dyn Future<Output = Result<Found, TopicError>> + Send>>,
    pub(super) publish: Publish,
}

/// A way, and the place in line that a publish has from its turn on.
type Found = (Way, Option<InLine>);

/// Not acknowledged bytes of one connection; beyond it its socket waits.
const UNDER_WAY_BYTES_MAX: usize = 1 << 20;

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(super) fn is_blocked(&self) -> bool {
        let Waiting {
            room,
            way,
            subscriber,
        } = &self.waiting;
        room.is_some() || way.is_some() || subscriber.is_some() || !self.batches.is_empty()
    }

    /// Nothing more is taken off what was received.
    pub(super) fn is_full(&self) -> bool {
        self.is_blocked()
            || self.under_way_bytes > UNDER_WAY_BYTES_MAX
            || self.conversation.owes_much()
    }

    /// Publishes ahead of them wait for room; pings do not have to. Says whether there were any.
    pub(super) fn answer_pings_ahead(&mut self, now_ms: u64) -> bool {
        let version = self.conversation.version();
        let bytes_max = self.hub.config.mqtt.packet_bytes_max;
        let mut answered = false;
        while let Some(rest) = self.received.get(self.looked_ahead..)
            && let Ok(Some((_, length))) = frame_bytes(rest, Some(version), bytes_max)
            && length <= rest.len()
        {
            if rest[0] >> 4 == 12 && length == 2 {
                self.conversation.handle_ping_ahead(now_ms);
                answered = true;
            }
            self.looked_ahead += length;
        }
        answered
    }

    /// Waits for the turn of a publish, if it has to, and for its topics.
    pub(super) fn wait_for_way(&mut self, publish: Publish, turn: Option<Receiver<InLine>>) {
        let (hub, client_id) = (self.hub.clone(), self.conversation.client_id().clone());
        let (mqtt_topic, retain) = (publish.topic.clone(), publish.retain);
        let found = Box::pin(async move {
            let in_line = match turn {
                Some(turn) => turn.recv().await.ok(),
                None => None,
            };
            if retain {
                hub.retained.create_topic().await?;
            }
            let way = hub.topics.make_way(&mqtt_topic, &client_id, false).await?;
            Ok::<_, TopicError>((way, in_line))
        });
        self.waiting.way = Some(Box::new(AwaitedWay { found, publish }));
    }

    /// Room came, or a way. Room first: the batches that wait for it are older.
    pub(super) fn poll_waiting(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let mut progress = self.poll_room(cx, now_ms)?;
        progress |= self.append_batches(now_ms)?;
        progress |= self.poll_way(cx, now_ms)?;
        let subscriber = &mut self.waiting.subscriber;
        progress |= subscriber
            .take_if(|pause| pause.as_mut().poll(cx).is_ready())
            .is_some();
        Ok(progress)
    }

    fn poll_room(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let Some(mut waiting) = self.waiting.room.take() else {
            return Ok(false);
        };
        match waiting.append.as_mut().poll(cx) {
            Poll::Pending => {
                self.waiting.room = Some(waiting);
                return Ok(false);
            }
            Poll::Ready(Ok(ticket)) => self.under_way(ticket, waiting.sent),
            Poll::Ready(Err(refused)) => {
                self.handle_outcome(now_ms, &waiting.sent, Err(refused))?
            }
        }
        Ok(true)
    }

    fn poll_way(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let Some(mut waiting) = self.waiting.way.take() else {
            return Ok(false);
        };
        let Poll::Ready(found) = waiting.found.as_mut().poll(cx) else {
            self.waiting.way = Some(waiting);
            return Ok(false);
        };
        let publish = waiting.publish;
        match found {
            // Its place in line is given up only when the append has one.
            Ok((way, _in_line)) => {
                self.gathering.refresh(&self.hub, 0);
                self.gathering.set_way(&self.hub, &publish.topic, way);
                self.gather(now_ms, publish, wall_ms())?;
                self.append_batches(now_ms)
            }
            Err(TopicError::Refused(refused)) => self.refuse(now_ms, &publish, &refused),
            Err(error) => {
                self.say_refused(Some(&publish), &error);
                self.refuse(now_ms, &publish, &Refused::UnknownTopic)
            }
        }
    }

    /// Refuses one publish that never became part of an append.
    pub(super) fn refuse(&mut self, now_ms: u64, publish: &Publish, refused: &Refused) -> Polled {
        self.say_refused(Some(publish), refused);
        if publish.qos == QoS::AtMostOnce {
            let client_id = self.conversation.client_id();
            if publish.retain {
                self.hub.turns.deliver(publish, client_id);
            }
            let topics = &self.hub.topics;
            topics.lost_one(cause_of(refused), publish, client_id);
            return Ok(true);
        }
        let before = self.conversation.in_line() + 1;
        let (pkid, qos) = (publish.pkid, publish.qos);
        let close = self.conversation.handle_refused(now_ms, pkid, qos, refused);
        let left_line = (before - self.conversation.in_line()) as u64;
        self.hub.notes.counters.publishes_refused.add(left_line);
        close.map_or(Ok(true), Err)
    }

    /// Counts a publish that the conversation refused. Nobody sends one at QoS 0 again.
    pub(super) fn count_refused_one(&self, publish: &Publish) {
        self.hub.notes.counters.publishes_refused.add(1);
        // MQTT 3.1.1 has no code for a refusal: a client that stays connected was acknowledged.
        if publish.qos == QoS::AtMostOnce || self.conversation.version() == Version::V4 {
            let cause = match self.conversation.session().may_publish(&publish.topic) {
                true => LossCause::QueueLimit,
                false => LossCause::NotPermitted,
            };
            let client_id = self.conversation.client_id();
            self.hub.topics.dropped_one(cause, publish, client_id);
        }
    }

    /// Counts QoS 0 that rode with others; the site counts what went by itself.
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
                        self.hub.topics.lost(cause, Some(*partition), count);
                    }
                }
            }
        }
    }
}
