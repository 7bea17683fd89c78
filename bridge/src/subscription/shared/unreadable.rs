//! The messages of a group that none of its connected members may read.
//!
//! They are set aside for members that are away, so that the others still get theirs. Once there is
//! no more room here, the whole group waits, and its messages stay in the log.

use crate::message::Delivery;

/// The memory that they may take, beside the last one.
const BYTES_MAX: usize = 256 << 10;

/// Messages in their order.
#[derive(Default)]
pub(super) struct Unreadable {
    messages: Vec<Delivery>,
    bytes: usize,
    first_frame: Option<u64>,
    /// Some have come since it was last found out whether anybody may read them.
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

    /// The oldest frame of the log that has one of them.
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
