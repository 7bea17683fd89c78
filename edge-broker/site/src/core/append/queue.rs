//! The queue of appends that have been admitted but are not in a frame yet.

use std::collections::VecDeque;

use super::uncommitted::Sender;
use crate::model::AppendRequest;
use crate::model::append::Urgency;

/// An append that is not in a frame yet.
pub(super) struct QueuedAppend<T> {
    /// The append's sequence number, in order of arrival.
    pub(super) number: u64,
    pub(super) request: AppendRequest,
    pub(super) sender: Sender<T>,
    pub(super) bytes: usize,
    pub(super) since_ms: u64,
    pub(super) urgency: Urgency,
    /// The last frame that was applied when the append was queued.
    pub(super) seen: u64,
}

impl<T> QueuedAppend<T> {
    /// When the append reached the site, which can be before it was queued.
    pub(super) fn arrived_ms(&self) -> u64 {
        self.since_ms
            .saturating_sub(self.request.waited_ms(self.since_ms))
    }
}

/// Appends that are not in a frame yet.
pub(super) struct AppendQueue<T> {
    pub(super) queue: VecDeque<QueuedAppend<T>>,
    pub(super) bytes: usize,
    /// The number of queued appends for each [`Urgency`].
    counts: [usize; 3],
    /// The arrival time of the oldest append that is not relaxed.
    pub(super) strict_since_ms: Option<u64>,
    /// The arrival time of the oldest relaxed append, which does not need a prompt commit.
    pub(super) relaxed_since_ms: Option<u64>,
}

impl<T> Default for AppendQueue<T> {
    fn default() -> Self {
        AppendQueue {
            queue: Default::default(),
            bytes: 0,
            counts: [0; 3],
            strict_since_ms: None,
            relaxed_since_ms: None,
        }
    }
}

impl<T> AppendQueue<T> {
    pub(super) fn push(&mut self, append: QueuedAppend<T>) {
        let since = if append.request.relaxed {
            &mut self.relaxed_since_ms
        } else {
            &mut self.strict_since_ms
        };
        since.get_or_insert(append.since_ms);
        self.bytes += append.bytes;
        self.counts[append.urgency as usize] += 1;
        self.queue.push_back(append);
    }

    pub(super) fn pop(&mut self) -> Option<QueuedAppend<T>> {
        let append = self.queue.pop_front()?;
        self.bytes -= append.bytes;
        self.counts[append.urgency as usize] -= 1;
        Some(append)
    }

    /// Lowers the urgency of the append with this number, if it is the newest in the queue.
    pub(super) fn note_urgency(&mut self, number: u64, urgency: Urgency) {
        if let Some(last) = self.queue.back_mut().filter(|last| last.number == number) {
            self.counts[last.urgency as usize] -= 1;
            last.urgency = last.urgency.min(urgency);
            self.counts[last.urgency as usize] += 1;
        }
    }

    /// Returns the urgency of the most urgent queued append.
    pub(super) fn urgency(&self) -> Urgency {
        match self.counts {
            [_, 0, 0] => Urgency::Throttled,
            [_, _, 0] => Urgency::Unhurried,
            _ => Urgency::Hurried,
        }
    }

    /// Recomputes which append has waited longest, after some have left the queue.
    pub(super) fn refresh(&mut self) {
        let first = |relaxed| {
            self.queue
                .iter()
                .find(|w| w.request.relaxed == relaxed)
                .map(|w| w.since_ms)
        };
        (self.strict_since_ms, self.relaxed_since_ms) = match self.queue.is_empty() {
            true => (None, None),
            false => (first(false), first(true)),
        };
    }
}
