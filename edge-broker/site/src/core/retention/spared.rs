//! Chooses the records that a lack of space passes over, so that a busy topic does not push out a
//! small one that matters.
//!
//! | claim | covers |
//! |---|---|
//! | `retention.ms = -1`, or a high priority | the whole topic |
//! | an uplink, a rule or a consumer group lacks records | the topic from those on |
//! | a session is behind | each topic from there on, as the log does not say which it reads |
//!
//! Claims are granted whole, the smallest first and those of sessions last, while they fit into a
//! tenth of the log together. Each reaches to the end of its partitions, so no start has to move
//! over a record that is spared.
//!
//! The rest of the tenth is for the single messages that wait in other topics, see `waiting`. Those
//! come first with up to a hundredth of the log, so that a growing claim cannot crowd them out.

use std::collections::{BTreeMap, HashSet};

use edge_log::{TopicId, TopicPartition};

use super::{Part, Planner};
use crate::model::waiting::first_frame_of_sessions;
use crate::model::{Priority, is_internal};

/// The spared records take at most one part in this many of the log.
const LOG_PARTS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Unread,
    Valued,
    BehindSession,
}

impl Planner<'_> {
    /// The slice number and the partition of each part that is spared, and the bytes that are left
    /// for single messages.
    pub(super) fn parts_to_spare(&self) -> (HashSet<(u64, TopicPartition)>, u64) {
        let sessions_from = first_frame_of_sessions(self.situation.state);
        let parts = self.parts_of(|_| true).filter(|it| !self.is_dead(it));
        let parts: Vec<_> = parts.collect();
        let mut claims: BTreeMap<(TopicId, Claim), Vec<&Part<'_>>> = BTreeMap::new();
        for part in &parts {
            for claim in self.claims_on(part, sessions_from) {
                let topic = part.span.partition.topic;
                claims.entry((topic, claim)).or_default().push(part);
            }
        }
        // A reader that is only a little behind is in no danger.
        claims.retain(|_, parts| parts.iter().any(|part| part.slice.droppable));
        let bytes = |part: &&Part<'_>| part.slice.packed_bytes(self.live_bytes(part));
        let mut order = BTreeMap::new();
        for (key @ (_, claim), parts) in claims {
            let claimed_bytes: u64 = parts.iter().map(bytes).sum();
            order.insert((claim == Claim::BehindSession, claimed_bytes, key), parts);
        }
        let share_bytes = self.situation.usage.bytes_used / LOG_PARTS;
        let reserved_bytes = self.waiting.bytes().min(share_bytes / LOG_PARTS);
        let mut left_bytes = share_bytes - reserved_bytes;
        let mut spared = HashSet::new();
        for mut parts in order.into_values() {
            parts.retain(|part| !spared.contains(&part.key()));
            if let Some(left) = left_bytes.checked_sub(parts.iter().map(bytes).sum()) {
                left_bytes = left;
                spared.extend(parts.iter().map(|part| part.key()));
            }
        }
        (spared, left_bytes + reserved_bytes)
    }

    fn claims_on(&self, part: &Part<'_>, sessions_from: u64) -> Vec<Claim> {
        let topic = self.lookup(part.span.partition).map(|(topic, _)| topic);
        // A compacted topic loses nothing anyway.
        let Some(topic) = topic.filter(|it| !it.config.cleanup_policy.compacts()) else {
            return Vec::new();
        };
        let config = &topic.config;
        let is_valued = config.expires_after_ms().is_none() || config.priority == Priority::High;
        let is_behind_session = part.slice.last_index >= sessions_from && !is_internal(&topic.name);
        let claims = [
            self.is_unread(part).then_some(Claim::Unread),
            is_valued.then_some(Claim::Valued),
            is_behind_session.then_some(Claim::BehindSession),
        ];
        claims.into_iter().flatten().collect()
    }
}
