//! The messages of a group that none of its connected members may read.
//!
//! They are set aside for offline members, so that the connected members still receive other
//! messages. Once this buffer is full, the whole group waits and its messages stay in the log.

use crate::message::Delivery;

/// The size at which the buffer is full. The last message added may exceed it.
const BYTES_MAX: usize = 256 << 10;

/// The buffer of unreadable messages, in order.
#[derive(Default)]
pub(super) struct Unreadable {
    messages: Vec<Delivery>,
    bytes: usize,
    first_frame: Option<u64>,
    /// Whether messages were added since the last `Group::review`.
    pub(super) has_new: bool,
}

impl Unreadable {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Returns the oldest frame of the log that holds one of the messages.
    pub(super) fn first_frame(&self) -> Option<u64> {
        self.first_frame
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        let frame = delivery.position.map(|at| at.frame);
        self.first_frame = self.first_frame.into_iter().chain(frame).min();
        self.bytes += delivery.bytes();
        self.has_new = true;
        self.messages.push(delivery);
    }

    pub(super) fn take(&mut self) -> Vec<Delivery> {
        std::mem::take(self).messages
    }
}
