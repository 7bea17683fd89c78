//! A single queue, shared by all topics, of messages that wait for an earlier one of their topic.
//!
//! Messages wait in memory for at most a second, and do not wait for their own records in the log.
//! Delivering a QoS 0 message through the log would require a sync, block its client when the store
//! is full, and duplicate the message if it were refused and stored later.
//!
//! A QoS 0 message is released when nothing of its topic is in flight. A QoS 1 publish that follows
//! it is also queued until its turn comes, and then counts as in flight itself:
//!
//! ```text
//! in flight   the queue                       released
//! ON          OFF   ON (QoS 1)   OFF          nothing
//!                   ON (QoS 1)   OFF          OFF, when ON is delivered
//! ON                             OFF          ON, to the site
//! ```

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{AppendNumber, TopicSlot};
use crate::message::Message;

/// The queue of held messages. `P` is the handle that notifies a publish when its turn has come.
pub(crate) struct Held<P> {
    queue: VecDeque<Waiting<P>>,
    bytes: usize,
}

/// An entry in the queue.
#[derive(Debug)]
pub(crate) struct Waiting<P> {
    pub(crate) topic: Bytes,
    pub(crate) slot: TopicSlot,
    pub(crate) since_ms: u64,
    pub(crate) next: Next<P>,
}

/// The message or publish that a queue entry holds.
#[derive(Debug)]
pub(crate) enum Next<P> {
    /// A QoS 0 message, to be delivered.
    Message {
        message: Arc<Message>,
        /// The append that has its retained record.
        retained: Option<AppendNumber>,
    },
    /// A QoS 0 message that the log does not get.
    Unstored(Arc<Message>),
    /// A publish at QoS 1 or 2, to be handed to the site.
    Publish(P),
}

/// If the queue exceeds this many entries, the oldest is released at once.
const COUNT_MAX: usize = 1024;
/// The oldest entry is also released beyond this many bytes, not counting the largest message.
const BYTES_MAX: usize = 1 << 20;

impl<P> Default for Held<P> {
    fn default() -> Held<P> {
        Held {
            queue: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<P> Waiting<P> {
    fn bytes(&self) -> usize {
        match &self.next {
            Next::Message { message, .. } | Next::Unstored(message) => message.bytes(),
            Next::Publish(_) => self.topic.len(),
        }
    }
}

impl<P> Held<P> {
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether something of this topic waits.
    pub(crate) fn has(&self, topic: &[u8], slot: TopicSlot) -> bool {
        let mut queue = self.queue.iter();
        queue.any(|waiting| waiting.slot == slot && waiting.topic == topic)
    }

    pub(crate) fn push(&mut self, waiting: Waiting<P>) {
        self.bytes += waiting.bytes();
        self.queue.push_back(waiting);
    }

    /// Removes and returns the oldest entry if the queue exceeds its limits.
    pub(crate) fn take_excess(&mut self) -> Option<Waiting<P>> {
        let largest = || self.queue.iter().map(Waiting::bytes).max().unwrap_or(0);
        let fits = || self.bytes <= BYTES_MAX || self.bytes - largest() <= BYTES_MAX;
        if self.queue.len() <= COUNT_MAX && fits() {
            return None;
        }
        let oldest = self.queue.pop_front()?;
        self.bytes -= oldest.bytes();
        Some(oldest)
    }

    /// Removes and returns, in order, the entries that are no longer blocked or that were queued
    /// before `overdue_ms`.
    pub(crate) fn take_unblocked(
        &mut self,
        overdue_ms: u64,
        is_free: impl Fn(TopicSlot) -> bool,
    ) -> Vec<Waiting<P>> {
        let mut free = Vec::new();
        // `blocked` has the topics with an entry that remains queued, and `busy` those with a
        // publish that is being released.
        let (mut blocked, mut busy) = (HashSet::new(), HashSet::new());
        for waiting in std::mem::take(&mut self.queue) {
            let topic = &waiting.topic;
            let is_publish = matches!(waiting.next, Next::Publish(_));
            // Publishes do not wait for each other.
            let is_next = is_publish || !busy.contains(topic) && is_free(waiting.slot);
            if waiting.since_ms >= overdue_ms && (blocked.contains(topic) || !is_next) {
                blocked.insert(topic.clone());
                self.queue.push_back(waiting);
                continue;
            }
            if is_publish {
                busy.insert(topic.clone());
            }
            self.bytes -= waiting.bytes();
            free.push(waiting);
        }
        free
    }
}
