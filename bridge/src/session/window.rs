//! The messages that wait for their PUBACK, and those that are to be sent again.
//!
//! A packet id is valid only on its own connection. When that ends, its messages are requeued in
//! order and get new ids, so a late PUBACK never counts for another message.
//!
//! If the broker closes a connection, the messages in flight are suspects. Each is then sent alone,
//! after an answered ping, so that the next close shows which one the broker rejects.

use std::collections::VecDeque;

use mqtt_door::codec::packet::{Publish, Reason};
use uplink::Ms;
use uplink::pace::Pace;

use super::types::Outgoing;

/// The maximum number of times that timeouts halve the assumed link rate, which leaves 32 bytes per
/// second.
const SLOWDOWNS_MAX: u32 = 6;
/// Only the timeout of a message of at least this size is attributed to a slow link.
const LARGE_BYTES: usize = 4 << 10;
/// How long a broker may stay silent before it closes the connection because of a suspect.
const LATE_CLOSE_MS: Ms = 60_000;

#[derive(Default)]
pub(super) struct Window {
    in_flight: VecDeque<InFlight>,
    /// The messages to send again, ahead of any new ones.
    retries: VecDeque<Outgoing>,
    /// The size of the packets in flight.
    pub(super) bytes: usize,
    bytes_max: usize,
    /// Estimates the link's rate, and sizes the window from it.
    pace: Pace,
    /// How many times timeouts have halved the rate that `pace` assumes.
    slowdowns: u32,
    /// The maximum number of messages in flight. It restarts at one after the broker was busy.
    count_max: usize,
    /// The broker has postponed a message in flight with this code, so no further one is sent.
    pub(super) postponed_by: Option<Reason>,
    last_id: u16,
}

pub(super) struct InFlight {
    pub(super) message: Outgoing,
    pkid: u16,
    bytes: usize,
    /// The total size of the packets in flight when this one was sent, including itself.
    bytes_ahead: usize,
    pub(super) sent_at: Ms,
    /// When the broker answered a ping that was sent after this message, which proves its arrival.
    pub(super) arrived_at: Option<Ms>,
    /// The message was sent alone, after an answered ping.
    pub(super) is_alone: bool,
    /// A later message has been answered.
    is_overtaken: bool,
    /// The broker has temporarily refused this message, or an earlier one of its partition.
    is_postponed: bool,
}

impl Window {
    pub(super) fn new(bytes_max: usize, first_id: u16) -> Window {
        Window {
            bytes_max,
            count_max: usize::MAX,
            last_id: first_id,
            ..Window::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether a packet of this size fits. One that is larger than the window goes alone.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.is_empty() || self.bytes + bytes <= self.pace.window_bytes().min(self.bytes_max)
    }

    /// The time that the link may need for the packets in flight.
    pub(super) fn way_ms(&self) -> Ms {
        let is_suspect = self
            .in_flight
            .front()
            .is_some_and(|it| it.message.suspicion.is_alone);
        (self.pace.way_ms(self.bytes) << self.slowdowns) + Ms::from(is_suspect) * LATE_CLOSE_MS
    }

    /// Whether the oldest message in flight may take long on a slow link.
    pub(super) fn is_large(&self) -> bool {
        self.in_flight
            .front()
            .is_some_and(|one| one.bytes >= LARGE_BYTES)
    }

    /// Handles a response timeout. A proxy may have accepted the bytes and still be forwarding
    /// them, so a slower link is assumed.
    pub(super) fn handle_timeout(&mut self, now: Ms) {
        self.clear_suspects();
        if let Some(oldest) = self.oldest() {
            oldest.message.suspicion.is_alone = true;
        }
        if let Some(oldest) = self.in_flight.front().filter(|_| self.is_large()) {
            self.pace
                .learn(oldest.bytes, now - oldest.sent_at, self.bytes_max);
            self.slowdowns = (self.slowdowns + 1).min(SLOWDOWNS_MAX);
        }
    }

    /// Limits the window to one message. It then grows by one with each acknowledgement.
    pub(super) fn start_slowly(&mut self) {
        self.count_max = 1;
    }

    /// Whether the packet ids are about to wrap around to one that is still in flight.
    pub(super) fn is_out_of_ids(&self) -> bool {
        let oldest = self.in_flight.front();
        oldest.is_some_and(|it| (1..=256).contains(&it.pkid.wrapping_sub(self.last_id)))
    }

    pub(super) fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        self.last_id
    }

    pub(super) fn take_retry(&mut self) -> Option<Outgoing> {
        self.retries.pop_front()
    }

    pub(super) fn put_back(&mut self, message: Outgoing) {
        self.retries.push_front(message);
    }

    pub(super) fn retain_retries(&mut self, keep: impl FnMut(&Outgoing) -> bool) {
        self.retries.retain(keep);
    }

    /// Whether a message with this topic and payload is to be sent again.
    pub(super) fn will_resend(&self, publish: &Publish) -> bool {
        let mut all = self.retries.iter().map(|it| &it.publish);
        all.any(|it| it.topic == publish.topic && it.payload == publish.payload)
    }

    /// Whether a message of the retained set is not settled.
    pub(super) fn has_retained(&self) -> bool {
        let in_flight = self.in_flight.iter().map(|one| &one.message);
        in_flight
            .chain(&self.retries)
            .any(|message| message.source.is_none() && message.chunk == 0)
    }

    /// Whether another message may join those in flight.
    pub(super) fn is_open(&self) -> bool {
        let is_alone = self.in_flight.front().is_some_and(|one| one.is_alone);
        !is_alone && self.postponed_by.is_none() && self.len() < self.count_max
    }

    /// The oldest message in flight, unless the broker has answered it.
    pub(super) fn oldest(&mut self) -> Option<&mut InFlight> {
        self.in_flight.front_mut().filter(|one| !one.is_postponed)
    }

    /// Returns the messages in flight that were overtaken by the acknowledgement of a later one.
    pub(super) fn overtaken(&self) -> impl Iterator<Item = &Outgoing> {
        self.in_flight
            .iter()
            .filter(|one| one.is_overtaken)
            .map(|one| &one.message)
    }

    /// The first message that is to be sent again.
    pub(super) fn first_retry(&mut self) -> Option<&mut Outgoing> {
        self.retries.front_mut()
    }

    pub(super) fn add(
        &mut self,
        message: Outgoing,
        (pkid, bytes): (u16, usize),
        is_alone: bool,
        now: Ms,
    ) {
        self.bytes += bytes;
        self.in_flight.push_back(InFlight {
            message,
            pkid,
            bytes,
            bytes_ahead: self.bytes,
            sent_at: now,
            arrived_at: None,
            is_alone,
            is_overtaken: false,
            is_postponed: false,
        });
    }

    /// Removes and returns the message that a PUBACK refers to, if any. A message that has
    /// overtaken a postponed one of its partition stays in the window, and is sent again after it.
    pub(super) fn answer(&mut self, pkid: u16, now: Ms) -> Option<Outgoing> {
        let at = self.in_flight.iter().position(|acked| acked.pkid == pkid)?;
        let source = self.in_flight[at].message.source;
        let mut earlier = self.in_flight.range(..at);
        if earlier.any(|acked| acked.is_postponed && acked.message.source == source) {
            self.in_flight[at].is_postponed = true;
            return None;
        }
        self.in_flight
            .range_mut(..at)
            .for_each(|earlier| earlier.is_overtaken = true);
        let acked = self.in_flight.remove(at)?;
        self.bytes -= acked.bytes;
        self.count_max = self.count_max.saturating_add(1);
        if self.slowdowns > 0 && now - acked.sent_at < self.pace.way_ms(acked.bytes_ahead) / 2 {
            self.slowdowns -= 1;
        }
        self.pace
            .learn(acked.bytes_ahead, now - acked.sent_at, self.bytes_max);
        Some(acked.message)
    }

    /// Marks a message that the broker has temporarily refused, so that it is sent again.
    pub(super) fn postpone(&mut self, pkid: u16, code: Reason) {
        if let Some(one) = self.in_flight.iter_mut().find(|one| one.pkid == pkid) {
            one.is_postponed = true;
            self.postponed_by.get_or_insert(code);
        }
    }

    /// Whether the broker has answered every message.
    pub(super) fn is_answered(&self) -> bool {
        self.in_flight.iter().all(|one| one.is_postponed)
    }

    pub(super) fn oldest_sent_at(&self) -> Option<Ms> {
        self.in_flight.front().map(|one| one.sent_at)
    }

    /// Handles the response to the ping sent at `pinged_at`. Returns how long the broker has had
    /// the oldest message without acknowledging it.
    pub(super) fn handle_pong(&mut self, pinged_at: Ms, now: Ms) -> Ms {
        for one in self
            .in_flight
            .iter_mut()
            .take_while(|one| one.sent_at < pinged_at)
        {
            one.arrived_at.get_or_insert(now);
        }
        let arrived_at = self.in_flight.front().and_then(|one| one.arrived_at);
        arrived_at.map_or(0, |at| now - at)
    }

    /// Marks every message in flight as a possible cause of the connection's close.
    pub(super) fn suspect_all(&mut self) {
        for one in &mut self.in_flight {
            one.message.suspicion.is_alone = true;
        }
    }

    /// Clears the suspects. The link or the broker has failed by itself, so earlier closes say
    /// nothing about a message.
    pub(super) fn clear_suspects(&mut self) {
        let in_flight = self.in_flight.iter_mut().map(|one| &mut one.message);
        for message in in_flight.chain(&mut self.retries) {
            message.suspicion.clear();
        }
    }

    /// Queues all messages in flight to be sent again.
    pub(super) fn requeue(&mut self) {
        while let Some(one) = self.in_flight.pop_back() {
            self.retries.push_front(one.message);
        }
        self.bytes = 0;
        self.postponed_by = None;
        self.pace.restart();
    }
}
