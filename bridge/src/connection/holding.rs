//! Memory that one client takes, and the number that bounds each part.
//!
//! | what | bound for one client | counted |
//! |---|---|---|
//! | what it sent and we did not take yet | one packet and one read, or `AHEAD_BYTES_MAX` | yes |
//! | publishes that wait for room or for a topic | `GATHER_BYTES_MAX` and one packet | yes |
//! | publishes under way | `UNDER_WAY_BYTES_MAX` and one append | by the site, as its queue |
//! | acknowledgements that wait for `site` or `central` | the client's own window | yes |
//! | what is to be written to it | `TRANSMIT_BYTES_HIGH` and one message; acks to `…_MAX` | yes |
//! | its mailbox | twice `QUEUE_BYTES_MAX`; an empty queue takes one message | yes |
//! | what it reads of the log, fallen behind | `PIECE_BYTES_MAX`, and one read or frame | yes |
//! | retained messages on their way to it | a page of topics, `MESSAGES_BYTES_MAX` or one | yes |
//! | its id | `CLIENT_ID_BYTES_MAX` | remembered |
//! | its will | a CONNECT, `CONNECT_BYTES_MAX` | remembered |
//! | its topic aliases | `TOPIC_ALIAS_MAX` topics | remembered |
//! | its subscriptions | `subscription_bytes_max`, `topic_levels_max` | remembered |
//! | ids at QoS 2 that it did not release | 65,535 | remembered |
//! | ways of its topics | `KEPT_TOPICS_MAX` short ones; a long one while it is used | remembered |
//!
//! The counted parts belong to the doors' share of `memory.bytes_max`. Near its end QoS 0 goes,
//! then new clients are refused, then the client that holds the most is closed. The remembered
//! parts count beyond `REMEMBERED_BYTES_FREE`: so much a connection costs by itself, and the number
//! of connections bounds that.

use std::collections::VecDeque;

use bytes::BytesMut;
use smol::io::{AsyncRead, AsyncWrite};

use super::Connection;
use crate::catch_up::CatchUp;

/// An id, a will, a dozen subscriptions: what a client is remembered by is usually less.
const REMEMBERED_BYTES_FREE: usize = 8 << 10;

/// Bytes that may stay allocated for a connection that is quiet.
const IDLE_BYTES_MAX: usize = 1024;

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Notes the memory that this client takes beside its mailbox, and what is under way. If memory
    /// is nearly used, the client that holds the most is closed.
    pub(super) fn note_held(&mut self) {
        let (figures, session) = (&self.mailbox.figures, self.conversation.session());
        figures.subscriptions.set(session.filters().len() as u64);
        figures.under_way.set(self.conversation.under_way() as u64);
        if self.mailbox.note_held(self.held_bytes()) {
            self.hub.clients.relieve();
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        let remembered = self.conversation.remembered_bytes() + self.gathering.remembered_bytes();
        self.received.len()
            + self.conversation.transmit_bytes()
            + self.blocked_bytes()
            + self.reaching_bytes()
            + self.catch_up.as_deref().map_or(0, CatchUp::held_bytes)
            + self.retained.held_bytes()
            + remembered.saturating_sub(REMEMBERED_BYTES_FREE)
    }

    /// Publishes that wait for room or for a topic. The one that waits for a topic is a slice of a
    /// read, which stays in memory with it.
    fn blocked_bytes(&self) -> usize {
        if !self.is_blocked() {
            return 0;
        }
        let room = self.waiting.room.as_ref();
        let way = self.waiting.way.as_ref();
        let batches: usize = self.batches.iter().map(|batch| batch.sent.bytes).sum();
        let read_bytes = self.read_together_bytes;
        batches
            + room.map_or(0, |waiting| waiting.sent.bytes)
            + way.map_or(0, |waiting| waiting.publish.bytes().max(read_bytes))
    }

    /// Gives memory back that a quiet connection does not need.
    pub(super) fn rest(&mut self) {
        if self.received.is_empty() && self.received.capacity() > 0 {
            self.received = BytesMut::new();
        }
        if self.batches.is_empty() {
            self.batches = VecDeque::new();
        }
        if self.under_way.is_empty() {
            self.under_way = VecDeque::new();
        }
        if self.reaching.is_empty() {
            self.reaching = VecDeque::new();
        }
        self.gathering.rest();
        self.conversation.rest();
        let transmit = self.conversation.transmit();
        if transmit.is_empty() && transmit.capacity() > IDLE_BYTES_MAX {
            *transmit = BytesMut::new();
        }
    }
}
