//! Messages that wait for an earlier one of their topic: one queue for all topics.
//!
//! They wait in memory, a second at most, and not for their own records in the log. By the log a
//! QoS 0 message would ask for a sync and block its client when the store is full. Refused and
//! stored later, it would come again.
//!
//! A QoS 0 message goes when nothing of its topic is in flight. A publish at QoS 1 behind it
//! stands here, too, until its turn comes; from then on it is itself in flight:
//!
//! ```text
//! in flight   the queue                       goes
//! ON          OFF   ON (QoS 1)   OFF          nothing
//!                   ON (QoS 1)   OFF          OFF, when ON is delivered
//! ON                             OFF          ON, to the site
//! ```

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{AppendNumber, TopicSlot};
use crate::message::Message;

/// The queue; `P` tells a publish that its turn has come.
pub(crate) struct Held<P> {
    queue: VecDeque<Waiting<P>>,
    bytes: usize,
}

/// One in the queue.
#[derive(Debug)]
pub(crate) struct Waiting<P> {
    pub(crate) topic: Bytes,
    pub(crate) slot: TopicSlot,
    pub(crate) since_ms: u64,
    pub(crate) next: Next<P>,
}

/// Something that waits.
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

/// Beyond so many, and so many bytes beside the largest message, the oldest goes at once.
const COUNT_MAX: usize = 1024;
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

    /// The oldest one, as long as there are too many.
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

    /// Takes out, in order, all with nothing ahead any more, and all that came before `overdue_ms`.
    pub(crate) fn take_free(
        &mut self,
        overdue_ms: u64,
        is_free: impl Fn(TopicSlot) -> bool,
    ) -> Vec<Waiting<P>> {
        let mut free = Vec::new();
        // Topics of which something stays, and those with a publish that goes.
        let (mut stay, mut busy) = (HashSet::new(), HashSet::new());
        for waiting in std::mem::take(&mut self.queue) {
            let topic = &waiting.topic;
            let is_publish = matches!(waiting.next, Next::Publish(_));
            // Publishes do not wait for each other.
            let is_next = is_publish || !busy.contains(topic) && is_free(waiting.slot);
            if waiting.since_ms >= overdue_ms && (stay.contains(topic) || !is_next) {
                stay.insert(topic.clone());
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
