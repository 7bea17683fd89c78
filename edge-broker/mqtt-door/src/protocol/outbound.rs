//! Outbound PUBLISH packets, within the client's receive window and the transmit buffer.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use edge_site::LossCause;

use super::{Protocol, Step};
use crate::codec::packet::{QoS, Reason, Reply};
use crate::codec::{Alias, Delivered, encode_publish, encode_publish_head, publish_bytes};
use crate::message::Delivery;
use crate::protocol::Sending;
use crate::separation::session::PendingRepeats;

/// The maximum number of outbound topic aliases per client, even if the client accepts more.
const ALIASES_MAX: u16 = 16;
/// Topics longer than this get no alias.
const ALIAS_TOPIC_BYTES_MAX: usize = 256;

/// Beyond this many bytes waiting for the socket nothing more is delivered.
const TRANSMIT_BYTES_HIGH: usize = 64 << 10;

/// If unsent acknowledgements grow the transmit buffer beyond this size, reading stops as well.
const TRANSMIT_BYTES_MAX: usize = 1 << 20;

/// A large payload that is sent from the memory which its subscribers share.
pub(super) struct LargeTransmit {
    /// The packets before the payload, and the beginning of its own.
    pub(super) head: Bytes,
    payload: Bytes,
}

impl Protocol {
    /// The next bytes for the socket. They are empty only if nothing waits.
    pub(crate) fn unsent(&self) -> &[u8] {
        match self.large.as_deref() {
            Some(large) if large.head.is_empty() => &large.payload,
            Some(large) => &large.head,
            None => &self.transmit,
        }
    }

    /// Removes the first `count` bytes of `unsent`, which the socket has taken.
    pub(crate) fn handle_written(&mut self, count: usize) {
        match self.large.as_deref_mut() {
            Some(large) if !large.head.is_empty() => large.head.advance(count),
            Some(large) if count < large.payload.len() => large.payload.advance(count),
            Some(_) => self.large = None,
            None => self.transmit.advance(count),
        }
    }

    /// How many bytes of a large payload wait for the socket.
    pub(crate) fn unsent_payload_bytes(&self) -> usize {
        self.large.as_ref().map_or(0, |large| large.payload.len())
    }

    /// Whether the client reads its acknowledgements fast enough for the gateway to keep reading
    /// from it. The last message does not count, because the client's pings have to be read while
    /// it downloads a large one.
    pub(crate) fn client_keeps_up(&self) -> bool {
        self.transmit.len() < TRANSMIT_BYTES_MAX + self.last_message_bytes as usize
    }

    /// Whether a message at this QoS may be written now. Receive Maximum does not apply to QoS 0
    /// (MQTT 5 §4.9).
    pub(crate) fn can_send(&self, qos: QoS) -> bool {
        match qos {
            QoS::AtMostOnce => self.has_capacity(),
            _ => self.has_window(),
        }
    }

    /// Whether the transmit buffer takes another message.
    pub(crate) fn has_capacity(&self) -> bool {
        self.transmit.len() < TRANSMIT_BYTES_HIGH && self.large.is_none()
    }

    /// Whether a message at QoS 1 or 2 may be written now.
    pub(crate) fn has_window(&self) -> bool {
        let has_slot = self.session.outbox.in_flight() < self.effective_window();
        self.has_capacity() && has_slot && self.held_back.is_none()
    }

    /// Messages at QoS 1 and 2 without an acknowledgement, in both directions.
    pub(crate) fn in_flight(&self) -> usize {
        self.session.outbox.in_flight() + self.in_line()
    }

    /// Messages at QoS 1 and 2 that may be in flight to the client.
    pub(crate) fn window(&self) -> usize {
        self.window
    }

    /// Reserves memory for `count` messages with `bytes` in all, which are about to be written.
    pub(crate) fn expect(&mut self, count: usize, bytes: usize) {
        if count > 0 && self.has_window() {
            let slots = self.effective_window() - self.session.outbox.in_flight();
            self.session.outbox.expect(count.min(slots));
            let left = TRANSMIT_BYTES_HIGH - self.transmit.len();
            self.transmit.reserve(bytes.min(left));
        }
    }

    /// Writes a message to the transmit buffer. The caller must have checked `can_send`. Messages
    /// that a persistent session has already received are skipped.
    pub(crate) fn deliver(&mut self, delivery: &Delivery) -> Result<(), LossCause> {
        let publish = &delivery.message.publish;
        let alias = self.aliases_out.find(&publish.topic);
        let mut fields = Delivered {
            qos: delivery.qos,
            pkid: 1,
            retain: delivery.retain,
            dup: false,
            subscription_ids: &delivery.subscription_ids,
            expiry_s: delivery.expiry_s,
            alias,
        };
        let bytes = publish_bytes(self.version, publish, fields);
        if bytes > self.packet_bytes_max {
            return Err(LossCause::TooLarge);
        }
        let Some((pkid, dup)) = self.packet_id(delivery) else {
            return Ok(());
        };
        fields.pkid = pkid;
        fields.dup = dup;
        if let Some(new) = alias.filter(|alias| !alias.is_known) {
            self.aliases_out.register(&publish.topic, new.number);
        }
        // A message that waited for its packet id can follow another large one, and is then copied.
        if delivery.has_large_payload() && self.large.is_none() {
            encode_publish_head(self.version, publish, fields, &mut self.transmit);
            self.large = Some(Box::new(LargeTransmit {
                head: self.transmit.split().freeze(),
                payload: publish.payload.clone(),
            }));
            self.last_message_bytes = 0;
        } else {
            encode_publish(self.version, publish, fields, &mut self.transmit);
            self.last_message_bytes = bytes as u32;
        }
        Ok(())
    }

    /// Returns the packet id of a message and whether it was sent before, or `None` if it is not to
    /// be sent now.
    fn packet_id(&mut self, delivery: &Delivery) -> Option<(u16, bool)> {
        let Delivery { qos, position, .. } = *delivery;
        let outbox = &mut self.session.outbox;
        if qos == QoS::AtMostOnce {
            delivery.lease.iter().for_each(|lease| lease.done());
            return outbox.pass(position).then_some((0, false));
        }
        match outbox.send(position, qos, delivery.lease.as_ref()) {
            Sending::Now { pkid, is_resend } => return Some((pkid, is_resend)),
            Sending::Never => return None,
            Sending::Later => {}
            Sending::NextConnection => self.ack_timeout.expire(),
            Sending::After(pkid) => self.reply(&Reply::PubRel(pkid, Reason::SUCCESS)),
        }
        self.held_back = Some(Box::new(delivery.clone()));
        None
    }

    /// Frees a packet id after a PUBACK, or after a PUBREC with an error code.
    pub(super) fn complete_delivery(&mut self, pkid: u16) -> Step {
        self.session.outbox.acknowledge(pkid);
        self.deliver_held_back();
        Step::Idle
    }

    /// Handles a PUBACK with an error code, and reports it to the message's shared subscription, if
    /// any.
    pub(super) fn handle_rejected(&mut self, pkid: u16, reason: Reason) -> Step {
        if let Some(attempt) = self.session.outbox.attempt_of(pkid) {
            attempt.handle_rejected(reason);
        }
        self.complete_delivery(pkid)
    }

    /// Retries the message that waits for a packet id, after some id has become free.
    pub(super) fn deliver_held_back(&mut self) {
        if let Some(waiting) = self.held_back.take() {
            // This cannot fail, because the size was checked before the message was held back.
            let _ = self.deliver(&waiting);
        }
    }

    /// Takes the message that waits for its packet id, if the client may no longer read it.
    pub(crate) fn take_denied_held_back(&mut self) -> Option<Box<Delivery>> {
        let session = &mut self.session;
        let denied = self
            .held_back
            .take_if(|one| !session.may_read(&one.message))?;
        session.outbox.give_up_held(denied.position);
        Some(denied)
    }

    /// The oldest frame with a message that was taken from the mailbox but not yet acknowledged, or
    /// after which the client may be owed the newest one.
    pub(crate) fn cursor(&self) -> Option<u64> {
        let unacknowledged = self.session.outbox.cursor().map(|at| at.frame);
        unacknowledged
            .into_iter()
            .chain(self.session.repeats_from())
            .min()
    }

    /// The session's pending repeats, which exist from now on.
    pub(crate) fn repeats(&mut self) -> &mut PendingRepeats {
        self.session.repeats.get_or_insert_default()
    }

    /// Records that the session has reached the dispatcher, and that its messages in the frames
    /// before `next_frame` have been delivered or are in flight.
    pub(crate) fn handle_caught_up(&mut self, next_frame: u64) {
        let held = self.held_back.as_ref().and_then(|one| one.position);
        self.session.outbox.caught_up(next_frame, held);
    }
}

/// The outbound topic aliases, which are assigned to the first topics that are delivered.
#[derive(Default)]
pub(super) struct Aliases {
    count_max: u16,
    by_topic: HashMap<Bytes, u16>,
}

impl Aliases {
    /// Creates the table for a client that accepts `client_max` aliases, which may be 0.
    pub(super) fn new(client_max: u16) -> Aliases {
        Aliases {
            count_max: client_max.min(ALIASES_MAX),
            by_topic: HashMap::new(),
        }
    }

    fn find(&self, topic: &Bytes) -> Option<Alias> {
        if self.count_max == 0 || topic.len() > ALIAS_TOPIC_BYTES_MAX {
            return None;
        }
        let next = self.by_topic.len() as u16 + 1;
        let known = self.by_topic.get(topic).copied();
        let number = known.or((next <= self.count_max).then_some(next))?;
        let is_known = known.is_some();
        Some(Alias { number, is_known })
    }

    /// An upper bound for the memory of the aliases.
    pub(super) fn held_bytes(&self) -> usize {
        self.by_topic.len() * ALIAS_TOPIC_BYTES_MAX
    }

    fn register(&mut self, topic: &Bytes, number: u16) {
        let topic = Bytes::copy_from_slice(topic);
        self.by_topic.insert(topic, number);
    }
}
