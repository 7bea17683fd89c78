//! Decides whether the messages of a topic that the broker refuses are bad, or its policy is.
//!
//! A refused message is held until the answer is known. If a later one passes, it becomes a dead
//! letter. If a hundred in a row are refused, the topic is parked with all that it holds.

use std::collections::BTreeMap;

use uplink::{Backoff, Ms};

use super::partition::Partition;

/// So many refusals in a row park a topic.
const REFUSALS_MAX: u32 = 100;
/// So many poison messages in a row park a topic at first; each parking doubles the number. A
/// broker that closes for every message then most likely recovers while the topic is parked, and
/// not between two messages, which would make dead letters of those before.
const POISON_MAX_AT_FIRST: usize = 5;
/// With its jitter, the first wait is 30 s on average.
const PARK_MS_MIN: Ms = 40_000;
const PARK_MS_MAX: Ms = 900_000;

#[derive(Default)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) is_high: bool,
    /// Tells it from an earlier time in which the uplink took the same topic.
    pub(super) epoch: u64,
    pub(super) partitions: BTreeMap<u32, Partition>,
    /// Messages that were taken for sending, and whose outcome is not known.
    pub(super) taken: usize,
    pub(super) forwarded: u64,
    held: Vec<Held>,
    /// Refusals since the last message that passed.
    refusals: u32,
    /// Waits since the last message that passed.
    waits: u32,
    /// Since when it is parked.
    pub(super) parked_at: Option<Ms>,
    pub(super) retry_at: Option<Ms>,
    /// The newest refusal, while messages are held or the topic is parked.
    pub(super) refusal: Option<String>,
}

struct Held {
    partition: u32,
    offset: i64,
    reason: String,
    is_poison: bool,
}

impl Topic {
    pub(super) fn new(epoch: u64) -> Topic {
        Topic {
            epoch,
            ..Topic::default()
        }
    }

    /// Whether it may send. Before it is parked, it waits for the answers that are under way.
    pub(super) fn is_open(&self) -> bool {
        self.parked_at.is_none() && !self.has_too_many_refusals()
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.partitions
            .values()
            .map(|partition| partition.waiting_bytes)
            .sum()
    }

    fn poison_count(&self) -> usize {
        self.held.iter().filter(|held| held.is_poison).count()
    }

    fn has_too_many_refusals(&self) -> bool {
        let poison_max = POISON_MAX_AT_FIRST << self.waits.min(5);
        self.is_holding() && (self.refusals >= REFUSALS_MAX || self.poison_count() >= poison_max)
    }

    pub(super) fn hold(
        &mut self,
        (partition, offset): (u32, i64),
        reason: String,
        is_poison: bool,
    ) {
        self.refusals += 1;
        self.refusal = Some(reason.clone());
        self.held.push(Held {
            partition,
            offset,
            reason,
            is_poison,
        });
    }

    /// One of its messages has passed. Returns whether any were held.
    pub(super) fn handle_pass(&mut self) -> bool {
        (self.refusals, self.waits) = (0, 0);
        let was_holding = self.is_holding();
        self.make_letters();
        was_holding
    }

    /// Makes dead letters of the messages that are held.
    pub(super) fn make_letters(&mut self) {
        for held in std::mem::take(&mut self.held) {
            if let Some(partition) = self.partitions.get_mut(&held.partition) {
                partition.add_letter(held.offset, held.reason);
            }
        }
        (self.retry_at, self.refusal) = (None, None);
    }

    /// Decides about the messages that are held, if no later one is going to. Returns whether its
    /// partitions have changed.
    pub(super) fn decide(&mut self, now: Ms) -> bool {
        if !self.is_holding() || self.taken > 0 {
            return false;
        }
        if self.has_too_many_refusals() {
            self.park(now);
        } else if self.partitions.values().any(Partition::has_more) {
            return false;
        } else if self.poison_count() > 0 {
            // Only a message that passes can show that the broker is not at fault.
            if self.retry_at.is_none() {
                self.wait(now);
            }
            return false;
        } else if self.waits > 0 {
            self.park(now);
        } else {
            self.make_letters();
        }
        true
    }

    fn wait(&mut self, now: Ms) {
        self.waits += 1;
        self.retry_at = Some(now + Backoff::new(PARK_MS_MIN, PARK_MS_MAX, now).wait(self.waits));
    }

    fn park(&mut self, now: Ms) {
        self.parked_at = Some(now);
        self.wait(now);
        self.rewind();
    }

    fn rewind(&mut self) {
        self.held.clear();
        self.partitions.values_mut().for_each(Partition::rewind);
    }

    /// Sends the refused messages again. After a person has asked for that, they count as new.
    pub(super) fn retry(&mut self, is_by_hand: bool) {
        if self.retry_at.take().is_none() || self.taken > 0 {
            return;
        }
        self.rewind();
        (self.parked_at, self.refusal, self.refusals) = (None, None, 0);
        if is_by_hand {
            self.waits = 0;
        }
    }
}
