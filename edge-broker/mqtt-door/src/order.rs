//! Preserves the order within each MQTT topic, so that no QoS 0 message overtakes an earlier one.
//!
//! QoS 0 messages go directly from publisher to subscribers, while all others go through the log. A
//! QoS 0 message is therefore held until the earlier messages of its topic have been delivered from
//! the log. A QoS 1 message that follows it waits in turn for the QoS 0 message:
//!
//! ```text
//! ON  (QoS 1)   append 7 ──▶ log ──▶ subscribers      submitted at once
//! OFF (QoS 0)   held ──────────────▶ subscribers      released once append 7 is delivered
//! ON  (QoS 1)   append 9 ──▶ log ──▶ subscribers      submitted once OFF is delivered
//! ```
//!
//! [`TopicOrder`] is a cheap check for whether an earlier message is in flight. [`Held`] queues the
//! messages that wait.
//!
//! This module does no I/O. The messages are delivered by `qos0`.

mod frames;
mod held;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

pub(crate) use self::frames::AppendFrames;
pub(crate) use self::held::{Held, Next, Waiting};

/// Tracks the last append of each topic, and the last append delivered to subscribers. An append is
/// a batch of messages submitted to the site, which numbers it on acceptance.
///
/// The table has a fixed size, so topics whose hashes collide share a slot. A QoS 0 message may
/// then be held unnecessarily for a few milliseconds.
pub(crate) struct TopicOrder {
    hasher: RandomState,
    slots: Box<[SlotState]>,
    /// All appends up to this number are in the subscribers' mailboxes, or readable from the spool.
    delivered: AtomicU64,
    /// How many [`AppendNumber`]s there have been.
    handles: AtomicU64,
}

/// Messages at QoS 1 and 2 of a topic that are in flight.
#[derive(Default)]
struct SlotState {
    /// The number of the last append that contains such a message.
    number: AtomicU64,
    /// How many appends have no number yet, because they are being batched or wait for capacity.
    unnumbered: AtomicU32,
    /// The deadline until which QoS 0 messages wait for these appends.
    until_ms: AtomicU64,
}

/// The slot of a topic in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicSlot(u16);

/// The table takes 384 KiB. With a hundred topics in flight, one QoS 0 message in 160 collides with
/// another topic.
const SLOTS: usize = 1 << 14;

/// How long a QoS 0 message waits at most for an earlier message to be stored.
pub(crate) const ORDER_TIMEOUT_MS: u64 = 1000;

impl Default for TopicOrder {
    fn default() -> TopicOrder {
        TopicOrder {
            hasher: RandomState::new(),
            slots: (0..SLOTS).map(|_| SlotState::default()).collect(),
            delivered: AtomicU64::new(0),
            handles: AtomicU64::new(0),
        }
    }
}

impl TopicOrder {
    pub(crate) fn slot(&self, topic: &[u8]) -> TopicSlot {
        TopicSlot((self.hasher.hash_one(topic) % SLOTS as u64) as u16)
    }

    fn at(&self, TopicSlot(slot): TopicSlot) -> &SlotState {
        &self.slots[usize::from(slot)]
    }

    /// Records that all accepted appends up to this number have been delivered.
    pub(crate) fn delivered(&self, number: u64) {
        self.delivered.fetch_max(number, Ordering::AcqRel);
    }

    /// The last append with a message of this topic. 0 means that there was none.
    pub(crate) fn last_append(&self, slot: TopicSlot) -> u64 {
        self.at(slot).number.load(Ordering::Acquire)
    }

    /// Until when a QoS 0 message of this topic has to wait for earlier ones. `None` means that
    /// there is nothing ahead of it.
    pub(crate) fn busy_until_ms(&self, slot: TopicSlot) -> Option<u64> {
        let busy = self.at(slot);
        // The order of the loads matters, since an append sets `number` before it decrements
        // `unnumbered`.
        let is_busy = busy.unnumbered.load(Ordering::Acquire) > 0
            || busy.number.load(Ordering::Acquire) > self.delivered.load(Ordering::Acquire);
        is_busy.then(|| busy.until_ms.load(Ordering::Relaxed))
    }
}

/// Marks the topics of an append's QoS 1 and 2 messages as in flight. Dropping it before the append
/// is submitted removes the marks.
pub(crate) struct OrderGuard {
    order: Arc<TopicOrder>,
    /// Most appends have only this topic, and allocate nothing.
    last_topic: Option<TopicSlot>,
    earlier_topics: Vec<TopicSlot>,
    until_ms: u64,
    number: AtomicU64,
    /// A shared copy of `number`, created on demand.
    shared: Option<AppendNumber>,
}

/// A shared handle to the number of an append, which is unknown until the site accepts the append.
#[derive(Clone, Debug)]
pub(crate) struct AppendNumber(Arc<SharedAppend>);

#[derive(Debug)]
struct SharedAppend {
    number: AtomicU64,
    order: u64,
    is_unwritten: AtomicBool,
    is_memory_only: bool,
}

/// Where the retained messages of an [`AppendNumber`] are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// In the log.
    Appended,
    /// In memory until the disk takes them.
    Unwritten,
    /// In memory, because their route has `retain_in_memory`.
    MemoryOnly,
}

impl AppendNumber {
    const UNKNOWN: u64 = u64::MAX;
    /// The append was abandoned or refused. This value sorts before all real numbers.
    const NONE: u64 = 0;

    fn new(order: &TopicOrder, number: u64, storage: Storage) -> AppendNumber {
        AppendNumber(Arc::new(SharedAppend {
            number: AtomicU64::new(number),
            order: order.handles.fetch_add(1, Ordering::Relaxed),
            is_unwritten: AtomicBool::new(storage == Storage::Unwritten),
            is_memory_only: storage == Storage::MemoryOnly,
        }))
    }

    /// Gives a retained message that is in no append its place among those that are.
    pub(crate) fn outside(order: &TopicOrder, storage: Storage) -> AppendNumber {
        AppendNumber::new(order, AppendNumber::NONE, storage)
    }

    fn get(&self) -> u64 {
        self.0.number.load(Ordering::Acquire)
    }

    /// A number that is higher for later publishes. Unlike that of the append, it is known at once
    /// and outlasts a refusal.
    pub(crate) fn order(&self) -> u64 {
        self.0.order
    }

    pub(crate) fn storage(&self) -> Storage {
        match self.0.is_unwritten.load(Ordering::Acquire) {
            true => Storage::Unwritten,
            false if self.0.is_memory_only => Storage::MemoryOnly,
            false => Storage::Appended,
        }
    }

    /// Records that the disk has refused the append.
    pub(crate) fn set_unwritten(&self) {
        self.0.is_unwritten.store(true, Ordering::Release);
    }

    /// Whether the append is no later than append `last`, and is not known to be refused.
    pub(crate) fn is_stored_by(&self, last: u64) -> bool {
        (1..=last).contains(&self.get())
    }

    /// Whether the append is no later than append `last`, or was abandoned or refused.
    pub(crate) fn is_up_to(&self, last: u64) -> bool {
        self.get() <= last
    }
}

impl OrderGuard {
    pub(crate) fn new(order: &Arc<TopicOrder>, now_ms: u64) -> OrderGuard {
        OrderGuard {
            order: order.clone(),
            last_topic: None,
            earlier_topics: Vec::new(),
            until_ms: now_ms + ORDER_TIMEOUT_MS,
            number: AtomicU64::new(AppendNumber::UNKNOWN),
            shared: None,
        }
    }

    /// Returns a handle to the number that the append will get.
    pub(crate) fn number(&mut self) -> AppendNumber {
        let share = || AppendNumber::new(&self.order, *self.number.get_mut(), Storage::Appended);
        self.shared.get_or_insert_with(share).clone()
    }

    /// The handle that `number` has returned, if the append has a retained message.
    pub(crate) fn shared_number(&self) -> Option<&AppendNumber> {
        self.shared.as_ref()
    }

    fn set_number(&self, number: u64) {
        self.number.store(number, Ordering::Relaxed);
        if let Some(shared) = &self.shared {
            shared.0.number.store(number, Ordering::Release);
        }
    }

    fn topics(&self) -> impl Iterator<Item = &TopicSlot> {
        self.earlier_topics.iter().chain(&self.last_topic)
    }

    /// Records that the append has a message of this topic. Consecutive repeats are recorded once.
    pub(crate) fn add(&mut self, topic: TopicSlot) {
        if self.last_topic != Some(topic) {
            let busy = self.order.at(topic);
            busy.until_ms.store(self.until_ms, Ordering::Relaxed);
            busy.unnumbered.fetch_add(1, Ordering::AcqRel);
            self.earlier_topics.extend(self.last_topic.replace(topic));
        }
    }

    /// Records that the site has accepted the append under this number.
    pub(crate) fn submitted(&mut self, number: u64) {
        for topic in self.topics() {
            let busy = self.order.at(*topic);
            busy.number.fetch_max(number, Ordering::AcqRel);
        }
        self.leave();
        self.set_number(number);
    }

    /// Records that the site has refused the append, so that nobody waits for it any longer.
    pub(crate) fn refused(&self) {
        for topic in self.topics() {
            let busy = self.order.at(*topic);
            if busy.number.load(Ordering::Acquire) == self.number.load(Ordering::Relaxed) {
                busy.until_ms.store(0, Ordering::Relaxed);
            }
        }
        self.set_number(AppendNumber::NONE);
    }

    /// Removes this append from the `unnumbered` count of each of its topics.
    fn leave(&self) {
        for topic in self.topics() {
            self.order
                .at(*topic)
                .unnumbered
                .fetch_sub(1, Ordering::AcqRel);
        }
    }
}

impl Drop for OrderGuard {
    fn drop(&mut self) {
        if self.number.load(Ordering::Relaxed) == AppendNumber::UNKNOWN {
            self.leave();
            self.set_number(AppendNumber::NONE);
        }
    }
}

#[cfg(test)]
mod tests;
