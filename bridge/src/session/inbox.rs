//! The messages from the broker, from their arrival until they are on disk and acknowledged.
//!
//! The socket is not read while the inbox is full. However, the PUBACKs for outgoing messages
//! arrive on the same socket, and a full disk may need them to free space. So if nothing is stored
//! for a few seconds, reading resumes and further messages are left unacknowledged. The uplink
//! reconnects as soon as it has capacity, and the broker then redelivers them.
//!
//! If the store temporarily refuses an incoming message but accepts a later one on the same topic,
//! the later one is stored again after it. The newest message of a topic is therefore always its
//! last.

use mqtt_door::codec::packet::{Publish, QoS, Reason, Reply};
use mqtt_door::message::ENTRY_BYTES;
use uplink::Ms;

use super::types::{Arrival, Incoming};

/// The memory limit for messages that are waiting or being stored.
const BYTES_MAX: usize = 2 << 20;
/// Reading resumes after nothing has been stored for this long.
const PAUSE_MS_MAX: Ms = 5000;

/// Messages that are stored together, and the acknowledgements that follow.
#[derive(Default)]
struct Batch {
    messages: Vec<Incoming>,
    acks: Vec<Reply>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Inbox {
    waiting: Batch,
    storing: Option<Batch>,
    /// The newest message for `state_topic`, until it is stored.
    pub(super) state: Option<Publish>,
    full_since: Option<Ms>,
    /// A message of this connection was left unacknowledged, so all later ones must be, too.
    has_skipped: bool,
}

impl Inbox {
    pub(super) fn bytes(&self) -> usize {
        self.waiting.bytes + self.storing.as_ref().map_or(0, |batch| batch.bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.bytes == 0 && self.storing.is_none() && self.state.is_none()
    }

    /// The time until which the socket is not read.
    pub(super) fn paused_until(&self, now: Ms) -> Option<Ms> {
        self.full_since
            .map(|since| since + PAUSE_MS_MAX)
            .filter(|until| now < *until)
    }

    /// Whether to reconnect so that the broker redelivers skipped messages, now that there is
    /// capacity.
    pub(super) fn needs_new_connection(&self) -> bool {
        self.has_skipped && self.is_empty()
    }

    /// Queues a packet's acknowledgement, and its message if that is to be stored. Returns false if
    /// the inbox cannot accept it.
    pub(super) fn add(
        &mut self,
        (qos, pkid): (QoS, u16),
        message: Option<Incoming>,
        now: Ms,
    ) -> bool {
        let is_stuck = self.full_since.is_some() && self.paused_until(now).is_none();
        let needs_ack = qos != QoS::AtMostOnce;
        if is_stuck || self.has_skipped && needs_ack {
            self.has_skipped |= needs_ack;
            return false;
        }
        // The uplink never requests QoS 2, but a session inherited from another client may still
        // hold such messages.
        self.waiting.acks.extend(match qos {
            QoS::AtMostOnce => None,
            QoS::AtLeastOnce => Some(Reply::PubAck(pkid, Reason::SUCCESS, Vec::new())),
            QoS::ExactlyOnce => Some(Reply::PubRec(pkid, Reason::SUCCESS)),
        });
        self.waiting.bytes += ENTRY_BYTES + message.as_ref().map_or(0, |it| it.publish.bytes());
        self.waiting.messages.extend(message);
        if self.bytes() >= BYTES_MAX {
            self.full_since.get_or_insert(now);
        }
        true
    }

    /// Returns the next messages to store. The list is empty if only acknowledgements are pending.
    pub(super) fn poll_store(&mut self) -> Option<Vec<Incoming>> {
        if self.storing.is_some() || self.is_empty() {
            return None;
        }
        let batch = self.storing.insert(std::mem::take(&mut self.waiting));
        let arrival = Arrival::IfChanged;
        batch.messages.extend(
            self.state
                .take()
                .map(|publish| Incoming { publish, arrival }),
        );
        Some(std::mem::take(&mut batch.messages))
    }

    /// Returns the acknowledgements of the messages that are stored now.
    pub(super) fn handle_stored(&mut self, now: Ms) -> Vec<Reply> {
        let stored = self.storing.take().unwrap_or_default();
        self.full_since = (self.bytes() >= BYTES_MAX).then_some(now);
        stored.acks
    }

    /// Forgets the packet ids of a connection that has ended. Its messages are still stored,
    /// because the broker may lose the session before the next connection.
    pub(super) fn handle_end(&mut self) {
        self.waiting.acks.clear();
        self.storing.iter_mut().for_each(|batch| batch.acks.clear());
        self.has_skipped = false;
    }
}
