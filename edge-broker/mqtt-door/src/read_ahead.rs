//! The read-ahead requests of sessions that catch up (`ReadRequest`), and the messages they get
//! back (`Share`).
//!
//! `delivery::catch_up::walk` serves the requests.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;
use edge_site::{Held, LogPosition};
use smol::channel::Sender;

use crate::message::Delivery;

/// The requests that wait for a walk. A session has one at most, and a walk drops those of sessions
/// that have gone.
#[derive(Default)]
pub(crate) struct ReadRequests(pub(crate) Mutex<Waiting>);

#[derive(Default)]
pub(crate) struct Waiting {
    /// The pending requests, oldest first.
    pub(crate) requests: Vec<ReadRequest>,
    pub(crate) is_walking: bool,
}

pub(crate) struct ReadRequest {
    pub(crate) session: u64,
    pub(crate) filters: Vec<Bytes>,
    /// The first and last frame of each requested span. There is at least one span.
    pub(crate) spans: Vec<(u64, u64)>,
    pub(crate) answer: Sender<Share>,
}

impl ReadRequest {
    pub(crate) fn first(&self) -> u64 {
        self.spans.first().map_or(0, |(from, _)| *from)
    }
}

/// The messages of one session, from the first frame of its request on.
pub(crate) struct Share {
    /// The last frame that was searched for the session.
    pub(crate) until: u64,
    pub(crate) found: VecDeque<Delivery>,
    pub(crate) held: Held,
}

impl Share {
    /// The frame of the next message.
    pub(crate) fn next_frame(&self) -> Option<u64> {
        Some(self.found.front()?.position?.frame)
    }

    /// The next message, if it is in this frame or an earlier one.
    pub(crate) fn pop_until(&mut self, frame: u64) -> Option<(LogPosition, Delivery)> {
        self.next_frame().filter(|next| *next <= frame)?;
        let delivery = self.found.pop_front()?;
        self.held.set(self.held.bytes() - delivery.bytes());
        Some((delivery.position?, delivery))
    }

    /// Ends the share before this frame.
    pub(crate) fn end_before(&mut self, frame: u64) {
        self.until = self.until.min(frame.saturating_sub(1));
        let is_beyond = |one: &mut Delivery| one.position.is_some_and(|at| at.frame >= frame);
        while let Some(delivery) = self.found.pop_back_if(is_beyond) {
            self.held.set(self.held.bytes() - delivery.bytes());
        }
    }
}
