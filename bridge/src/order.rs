//! The order of each topic: no QoS 0 message overtakes an earlier message of its topic.
//!
//! QoS 0 goes from its publisher to the subscribers at once, everything else goes by the log. So
//! a QoS 0 message has to know whether something of its topic is still on that way. It is held
//! until that is delivered, and the next message at QoS 1 waits until it is delivered itself:
//!
//! ```text
//! ON  (QoS 1)   append 7 ──▶ log ──▶ subscribers      delivered: up to append 6
//! OFF (QoS 0)   held ──────────────▶ subscribers      delivered: up to append 7
//! ON  (QoS 1)   append 9 ──▶ log ──▶ subscribers      submitted once OFF is delivered
//! ```
//!
//! [`TopicOrder`] says for the price of one check whether something is ahead. [`Held`] has the
//! messages that wait.
//!
//! Pure: delivering is the business of `qos0`.

mod frames;
mod held;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

pub(crate) use self::frames::AppendFrames;
pub(crate) use self::held::{Held, Next, Waiting};

/// The last append of each topic, and how far appends are delivered.
///
/// The table has one size. Topics share a slot if their hashes do: then a QoS 0 message may be
/// held without need, and comes some milliseconds later.
pub(crate) struct TopicOrder {
    hasher: RandomState,
    slots: Box<[Busy]>,
    /// Messages of all appends up to this number are in the mailboxes.
    delivered: AtomicU64,
}

/// Messages at QoS 1 and 2 of a topic that are in flight.
#[derive(Default)]
struct Busy {
    /// The last append with one.
    number: AtomicU64,
    /// Appends that have no number yet: they are gathered, or wait for capacity.
    in_line: AtomicU32,
    /// QoS 0 waits for them until then.
    until_ms: AtomicU64,
}

/// The slot of a topic in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicSlot(u16);

/// 384 KiB: with a hundred topics in flight one QoS 0 message in 160 meets a foreign one.
const SLOTS: usize = 1 << 14;

/// A QoS 0 message waits so long for an earlier one that is not stored.
pub(crate) const ORDER_TIMEOUT_MS: u64 = 1000;

impl Default for TopicOrder {
    fn default() -> TopicOrder {
        TopicOrder {
            hasher: RandomState::new(),
            slots: (0..SLOTS).map(|_| Busy::default()).collect(),
            delivered: AtomicU64::new(0),
        }
    }
}

impl TopicOrder {
    pub(crate) fn slot(&self, topic: &[u8]) -> TopicSlot {
        TopicSlot((self.hasher.hash_one(topic) % SLOTS as u64) as u16)
    }

    fn at(&self, TopicSlot(slot): TopicSlot) -> &Busy {
        &self.slots[usize::from(slot)]
    }

    /// Records that all appends up to this one are delivered, as far as they were taken.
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
        // In this order: an append has its number before it leaves the line.
        let is_busy = busy.in_line.load(Ordering::Acquire) > 0
            || busy.number.load(Ordering::Acquire) > self.delivered.load(Ordering::Acquire);
        is_busy.then(|| busy.until_ms.load(Ordering::Relaxed))
    }
}

/// Topics with messages at QoS 1 or 2 in one append. Dropped before it is submitted, nothing of
/// them is in flight any more.
pub(crate) struct InLine {
    order: Arc<TopicOrder>,
    /// Most appends have only this topic, and allocate nothing.
    last_topic: Option<TopicSlot>,
    earlier_topics: Vec<TopicSlot>,
    until_ms: u64,
    number: AtomicU64,
    /// A copy of the number, once somebody else wants to know it.
    shared: Option<AppendNumber>,
}

/// The number of an append, for others than its owner; not known before the site has it.
#[derive(Clone, Debug)]
pub(crate) struct AppendNumber(Arc<AtomicU64>);

impl AppendNumber {
    const UNKNOWN: u64 = u64::MAX;
    /// The append was given up or refused: it is behind nobody.
    const NONE: u64 = 0;

    fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Whether nothing of it is to come after the append with the number `last`.
    pub(crate) fn is_up_to(&self, last: u64) -> bool {
        self.get() <= last
    }
}

impl InLine {
    pub(crate) fn new(order: &Arc<TopicOrder>, now_ms: u64) -> InLine {
        InLine {
            order: order.clone(),
            last_topic: None,
            earlier_topics: Vec::new(),
            until_ms: now_ms + ORDER_TIMEOUT_MS,
            number: AtomicU64::new(AppendNumber::UNKNOWN),
            shared: None,
        }
    }

    /// The number that it will have.
    pub(crate) fn number(&mut self) -> AppendNumber {
        let share = || AppendNumber(Arc::new(AtomicU64::new(*self.number.get_mut())));
        self.shared.get_or_insert_with(share).clone()
    }

    fn set_number(&self, number: u64) {
        self.number.store(number, Ordering::Relaxed);
        if let Some(shared) = &self.shared {
            shared.0.store(number, Ordering::Release);
        }
    }

    fn topics(&self) -> impl Iterator<Item = &TopicSlot> {
        self.earlier_topics.iter().chain(&self.last_topic)
    }

    /// Records that a message of this topic is in the append; neighbours are not repeated.
    pub(crate) fn add(&mut self, topic: TopicSlot) {
        if self.last_topic != Some(topic) {
            let busy = self.order.at(topic);
            busy.until_ms.store(self.until_ms, Ordering::Relaxed);
            busy.in_line.fetch_add(1, Ordering::AcqRel);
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

    fn leave(&self) {
        for topic in self.topics() {
            self.order.at(*topic).in_line.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

impl Drop for InLine {
    fn drop(&mut self) {
        if self.number.load(Ordering::Relaxed) == AppendNumber::UNKNOWN {
            self.leave();
            self.set_number(AppendNumber::NONE);
        }
    }
}

#[cfg(test)]
mod tests;
