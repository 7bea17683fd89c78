//! Accounts for the memory of one client. Each part of it has a bound.
//!
//! | memory | bound for one client | counted |
//! |---|---|---|
//! | received bytes not yet handled | one packet and one read, or `LOOKAHEAD_BYTES_MAX` | yes |
//! | publishes that wait for capacity or a topic | `BATCH_BYTES_MAX` and one packet | yes |
//! | publishes in flight | `IN_FLIGHT_BYTES_MAX` and one append | by the site, as its queue |
//! | acknowledgements that wait for `site` or `central` | the client's own window | yes |
//! | bytes that wait to be written | `TRANSMIT_BYTES_HIGH` and one message (1) | yes |
//! | its mailbox | `QUEUE_BYTES_MAX` or one message for each kind, and `LARGE_BYTES_MAX` | yes |
//! | its reads from the log or the spool | `PIECE_BYTES_MAX`, and one read or frame | yes |
//! | retained messages on their way to it | a page of topics, and `MESSAGES_BYTES_MAX` (2) | yes |
//! | large payloads in any of these | as above | once for all clients, by `payloads` |
//! | filters that it gave up | `ENDED_FILTERS_MAX` filters | yes |
//! | the newest messages that it is owed | one frame | yes |
//! | its topic aliases | `TOPIC_ALIAS_MAX` topics | yes |
//! | cached routes of its MQTT topics | `CACHED_TOPICS_MAX` entries (3) | yes |
//! | the connection itself, TLS and WebSocket | `footprint` | as a connection |
//! | topics on which it may be owed a message | `session::TOPICS_MAX` | as stored state |
//! | its will | a CONNECT, `CONNECT_BYTES_MAX` | as stored state |
//! | its subscriptions | `subscription_bytes_max` | as stored state |
//! | QoS 2 packet ids that await its PUBREL | 65,535 | as stored state |
//!
//! 1. Acknowledgements can grow the buffer up to `TRANSMIT_BYTES_MAX` and one message.
//! 2. The first message of a read is held even if it is larger than that. A persistent session
//!    also holds the topics of up to two windows of messages that were sent.
//! 3. An entry with a long MQTT topic or key is not cached, and is held only while it is in use.
//!
//! The parts marked "yes" count towards the doors' buffers. As those fill up, first clients wait,
//! then QoS 0 is shed, then new clients are refused, and finally the client that holds the most is
//! disconnected. Connections and stored state are refused up front if they do not fit, and never
//! cause a disconnect.

use std::collections::VecDeque;

use bytes::BytesMut;
use door::rights::Rights;
use door::{Layers, Stream};
use edge_site::heap::block_bytes;

use super::repeats::Repeater;
use super::{Connection, InFlightAppend, READ_BYTES, Transport};
use crate::delivery::catch_up::{CatchUp, SpoolReader};
use crate::session::EndedFilters;
use crate::session::clients::Footprint;
use crate::subscription::mailbox::Mailbox;

/// The memory of a connection's task, its socket and timer in the reactor, and its entry in the
/// client table. The test `memory` measures this.
const OVERHEAD_BYTES: usize = 1000;

/// The largest transmit buffer that an idle connection keeps allocated.
const IDLE_BYTES_MAX: usize = 1024;

/// The fixed memory cost of a connection with these rights and transport layers.
pub(crate) fn footprint(rights: &Rights, layers: &Layers) -> Footprint {
    let struct_bytes =
        block_bytes(size_of::<Connection<Stream>>()) + block_bytes(size_of::<Mailbox>());
    Footprint {
        bytes: struct_bytes + OVERHEAD_BYTES + rights.held_bytes() + layers.held_bytes(),
        layers: usize::from(layers.tls.is_some()) + usize::from(layers.websocket),
    }
}

impl<S: Transport> Connection<S> {
    /// Updates this client's metrics and the memory that it uses outside its mailbox. If memory is
    /// nearly exhausted, the client that holds the most is disconnected.
    pub(super) fn note_held(&mut self) {
        let (metrics, session) = (&self.mailbox.metrics, self.protocol.session());
        metrics.subscriptions.set(session.filters().len() as u64);
        metrics.in_flight.set(self.protocol.in_flight() as u64);
        let unsent_bytes = self.protocol.unsent_payload_bytes();
        metrics.unsent_payload_bytes.set(unsent_bytes as u64);
        self.charge_session();
        if self.mailbox.note_held(self.held_bytes()) {
            self.hub.clients.disconnect_largest();
        }
    }

    /// Charges the session to the memory budget, and tells the protocol how much of the budget is
    /// free.
    pub(super) fn charge_session(&mut self) {
        self.session_memory
            .set(self.protocol.session().heap_bytes());
        let free_bytes = self.hub.site.memory().kept_room();
        self.protocol.set_free_bytes(free_bytes);
    }

    pub(super) fn held_bytes(&self) -> usize {
        let protocol = &self.protocol;
        let in_flight = protocol.ack_queue_bytes()
            + protocol.pending_bytes()
            + self.in_flight.capacity() * size_of::<InFlightAppend>();
        self.received_bytes
            + self.sending_bytes()
            + in_flight
            + self.blocked_bytes()
            + self.ack_wait_bytes()
            + self.catch_up.as_deref().map_or(0, CatchUp::held_bytes)
            + self.spool.as_deref().map_or(0, SpoolReader::held_bytes)
            + self.retained.held_bytes()
            + self.replays.as_ref().map_or(0, |it| it.held_bytes())
            + self.repeater.as_deref().map_or(0, Repeater::held_bytes)
            + self.ended.as_deref().map_or(0, EndedFilters::held_bytes)
            + protocol.alias_bytes()
            + self.batcher.heap_bytes()
    }

    /// The memory of the outgoing bytes. Each layer has its own copy of the piece that it is
    /// sending.
    fn sending_bytes(&self) -> usize {
        let waiting = self.protocol.transmit_bytes();
        let layers = self.registered.as_ref().map_or(0, |one| one.layers);
        let piece_bytes = READ_BYTES.min(waiting + self.protocol.unsent_payload_bytes());
        waiting.max(self.transmit_bytes) + layers * piece_bytes
    }

    /// The memory of the publishes that wait for capacity or for a topic. A publish that waits for
    /// a topic is a slice of a read buffer, and keeps that whole buffer alive.
    fn blocked_bytes(&self) -> usize {
        if !self.is_blocked() {
            return 0;
        }
        let append = self.blocked.append.as_ref();
        let target = self.blocked.target.as_ref();
        let batches = self.batches.iter().map(|it| it.request.items.held_bytes());
        let read_bytes = self.parsed_buffer_bytes;
        batches.sum::<usize>()
            + append.map_or(0, |waiting| waiting.bytes)
            + target.map_or(0, |waiting| waiting.publish.bytes().max(read_bytes))
    }

    /// Frees memory that an idle connection does not need.
    pub(super) fn rest(&mut self) {
        if self.received.len() < self.received_bytes.div_ceil(4) {
            // Copy the partial packet, which would otherwise keep the whole read buffer alive.
            self.received = BytesMut::from(&self.received[..]);
            self.received_bytes = self.received.len();
        }
        if self.permits.is_some() {
            self.batcher.forget_targets();
        }
        if self.batches.is_empty() {
            self.batches = VecDeque::new();
        }
        if self.in_flight.is_empty() {
            self.in_flight = VecDeque::new();
        }
        if self.ack_wait.is_empty() {
            self.ack_wait = VecDeque::new();
        }
        self.batcher.rest();
        self.protocol.rest();
        let transmit = self.protocol.transmit();
        if transmit.is_empty() && self.transmit_bytes > IDLE_BYTES_MAX {
            (*transmit, self.transmit_bytes) = (BytesMut::new(), 0);
        }
        self.note_held();
    }
}
