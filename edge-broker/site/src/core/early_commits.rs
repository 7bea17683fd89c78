//! Rations the commits that QoS 0 messages get of their own, because a reader waits for them.
//!
//! Each such commit wears the card. So they come from a reserve, and go to the MQTT topics that
//! send least, such as a button among sensors. A message gets one only while the reserve is larger
//! than the load of its topic, which is about the number of its messages in the last hour. A busy
//! topic therefore cannot take the last commits.
//!
//! After a start no topic has a load yet. Topics that appear in a crowd count as sensors until they
//! break their rhythm, and their load grows fast meanwhile.

use std::collections::HashMap;

/// The most commits in the reserve.
const RESERVE_MAX: u32 = 200;
/// The reserve earns one commit in this time.
const REFILL_MS: u64 = 4000;
/// In this time, the load of a silent topic falls by half.
const HALF_LIFE_MS: f32 = 3_600_000.0;
/// Messages that are this far apart do not share a commit anyway.
const APART_MS: u64 = 1000;
/// So many new topics, each less than `APART_MS` after the one before, are a crowd.
const CROWD_MIN: usize = 5;
/// The load of a message with which a topic of a crowd keeps its rhythm.
const RHYTHM_LOAD: f32 = 20.0;
/// A longer interval is no rhythm.
const RHYTHM_MS_MAX: u64 = 600_000;
/// The number of topics that are told apart. Further ones get nothing from the reserve.
const TOPICS_MAX: usize = 14_000;
/// A full table forgets the topics without a load, at most once in this time.
const SWEEP_MS: u64 = 60_000;

/// What a commit for a message would cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Price {
    /// Messages are so rare that each has its own commit in any case.
    Free,
    /// One commit of the reserve.
    Reserve,
    TooHigh,
}

/// The reserve, and the loads of the topics. Times are milliseconds since boot.
#[derive(Default)]
pub struct Ration {
    spent: u32,
    refilled_ms: u64,
    /// The topics, by a hash of their name.
    topics: HashMap<u64, Sender>,
    swept_ms: u64,
    /// The first topics of those that are appearing, and when the last one did.
    newcomers: (Vec<u64>, u64),
    /// When the last message came, and whether it was apart from the one before.
    last: Option<(u64, bool)>,
}

struct Sender {
    last_ms: u64,
    /// The time between its last two messages.
    interval_ms: Option<u32>,
    load: f32,
    is_of_crowd: bool,
}

impl Ration {
    /// Notes a message, whether or not a reader waits for it.
    pub fn handle_message(&mut self, now_ms: u64, topic: u64) -> Price {
        let is_apart = self.last.is_none_or(|(ms, _)| now_ms >= ms + APART_MS);
        let last = self.last.replace((now_ms, is_apart));
        self.refill(now_ms);
        let reserve = (RESERVE_MAX - self.spent) as f32;
        let sender = match self.topics.get_mut(&topic) {
            Some(known) => Some(known.handle_message(now_ms)),
            None => self.add(now_ms, topic),
        };
        if is_apart && last.is_none_or(|(_, was_apart)| was_apart) {
            Price::Free
        } else if sender.is_some_and(|it| !it.is_of_crowd && it.load < reserve) {
            Price::Reserve
        } else {
            Price::TooHigh
        }
    }

    /// Notes that a message has got its commit.
    pub fn handle_commit(&mut self, price: Price) {
        self.spent += u32::from(price == Price::Reserve);
    }

    fn refill(&mut self, now_ms: u64) {
        let earned = now_ms.saturating_sub(self.refilled_ms) / REFILL_MS;
        self.refilled_ms += earned * REFILL_MS;
        self.spent = u64::from(self.spent).saturating_sub(earned) as u32;
    }

    fn add(&mut self, now_ms: u64, topic: u64) -> Option<&Sender> {
        if self.topics.len() >= TOPICS_MAX && now_ms >= self.swept_ms + SWEEP_MS {
            self.swept_ms = now_ms;
            self.topics.retain(|_, it| it.load_at(now_ms) >= 1.0);
        }
        if self.topics.len() >= TOPICS_MAX {
            return None;
        }
        let (first_ones, last_ms) = &mut self.newcomers;
        if now_ms >= std::mem::replace(last_ms, now_ms) + APART_MS {
            first_ones.clear();
        }
        if first_ones.len() < CROWD_MIN {
            first_ones.push(topic);
        }
        let is_of_crowd = first_ones.len() == CROWD_MIN;
        if is_of_crowd && first_ones.last() == Some(&topic) {
            for topic in first_ones {
                (self.topics.entry(*topic)).and_modify(|it| it.is_of_crowd = true);
            }
        }
        Some(self.topics.entry(topic).or_insert(Sender {
            last_ms: now_ms,
            interval_ms: None,
            load: 1.0,
            is_of_crowd,
        }))
    }
}

impl Sender {
    fn load_at(&self, now_ms: u64) -> f32 {
        self.load * (-(now_ms.saturating_sub(self.last_ms) as f32) / HALF_LIFE_MS).exp2()
    }

    fn handle_message(&mut self, now_ms: u64) -> &Sender {
        let interval_ms = now_ms.saturating_sub(self.last_ms).min(RHYTHM_MS_MAX) as u32;
        let before_ms = self.interval_ms.replace(interval_ms);
        let keeps_rhythm = before_ms.is_none_or(|ms| ms.abs_diff(interval_ms) <= ms / 4);
        self.is_of_crowd &= keeps_rhythm && u64::from(interval_ms) < RHYTHM_MS_MAX;
        let load = if self.is_of_crowd { RHYTHM_LOAD } else { 1.0 };
        (self.load, self.last_ms) = (self.load_at(now_ms) + load, now_ms);
        self
    }
}

#[cfg(test)]
mod tests;
