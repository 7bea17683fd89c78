//! The queue: appends that were let in and are in no frame yet.

use std::collections::VecDeque;

use super::uncommitted::Sender;
use crate::model::AppendRequest;
use crate::model::append::Urgency;

/// An append that is not in a frame yet.
pub(super) struct QueuedAppend<T> {
    /// Counts appends as they come.
    pub(super) number: u64,
    pub(super) request: AppendRequest,
    pub(super) sender: Sender<T>,
    pub(super) bytes: usize,
    pub(super) since_ms: u64,
    pub(super) urgency: Urgency,
}

/// Appends that are not in a frame yet.
pub(super) struct AppendQueue<T> {
    pub(super) queue: VecDeque<QueuedAppend<T>>,
    pub(super) bytes: usize,
    /// The number of queued appends for each [`Urgency`].
    counts: [usize; 3],
    pub(super) strict_since_ms: Option<u64>,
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
    pub(super) fn push(&mut self, waiting: QueuedAppend<T>) {
        let since = if waiting.request.relaxed {
            &mut self.relaxed_since_ms
        } else {
            &mut self.strict_since_ms
        };
        since.get_or_insert(waiting.since_ms);
        self.bytes += waiting.bytes;
        self.counts[waiting.urgency as usize] += 1;
        self.queue.push_back(waiting);
    }

    pub(super) fn pop(&mut self) -> Option<QueuedAppend<T>> {
        let waiting = self.queue.pop_front()?;
        self.bytes -= waiting.bytes;
        self.counts[waiting.urgency as usize] -= 1;
        Some(waiting)
    }

    /// Lowers the urgency of the append of this number, if it was the last to come in.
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
