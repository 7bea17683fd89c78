//! Remembers how new the last value is that a feed has sent on each topic. This module does no I/O.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use edge_site::Recency;
use edge_site::heap::table_bytes;

/// Further topics are not remembered. Their late messages are compared with the present last value.
const TOPICS_MAX: usize = 28_000;

#[derive(Default)]
pub(super) struct Sent {
    hasher: RandomState,
    by_topic: HashMap<u64, Recency>,
}

impl Sent {
    pub(super) fn handle_sent(&mut self, topic: &[u8], recency: Recency) {
        let topic = self.hasher.hash_one(topic);
        if self.by_topic.len() < TOPICS_MAX || self.by_topic.contains_key(&topic) {
            self.by_topic.insert(topic, recency);
        }
    }

    pub(super) fn last(&self, topic: &[u8]) -> Option<Recency> {
        self.by_topic.get(&self.hasher.hash_one(topic)).copied()
    }

    pub(super) fn held_bytes(&self) -> usize {
        table_bytes::<(u64, Recency)>(self.by_topic.capacity())
    }
}
