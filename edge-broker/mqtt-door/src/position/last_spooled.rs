//! Tracks the last spooled message of each MQTT topic, and whether the log has overtaken it. Does
//! no I/O.
//!
//! ```text
//! spool        closed
//! log                    open   closed       `open` came through another gateway
//! subscriber   closed    open   closed
//! ```
//! Subscribers skip the messages in the log that they already received from the spool. If a topic
//! was overtaken, those who got the overtaking message get the last spooled one again, so that they
//! end on the same message as the log. A QoS 0 message must not be repeated, so the overtaking
//! message is skipped instead if it also has QoS 0.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::Range;

/// The maximum number of tracked topics. Beyond it, all later proposals are redelivered if the log
/// may have overtaken an untracked topic.
const TOPICS_MAX: usize = 28_000;

#[derive(Default)]
pub(crate) struct LastMessages {
    /// The last spooled message of each topic, keyed by the topic's hash.
    topics: HashMap<u64, Last>,
    /// The first proposal with a topic that did not fit in `topics`.
    full_from: Option<u64>,
    /// The proposals whose messages are all redelivered.
    repeated: Range<u64>,
}

struct Last {
    proposal: u64,
    is_qos_0: bool,
    /// The last frame that has overtaken it, or 0 for none.
    overtaken_in: u64,
}

impl LastMessages {
    /// Records a message dispatched from the spool. The log has the proposals up to `logged`.
    pub(crate) fn handle_spooled(
        &mut self,
        topic: &[u8],
        proposal: u64,
        is_qos_0: bool,
        logged: u64,
    ) {
        let key = self.key(topic);
        if self.topics.len() >= TOPICS_MAX && !self.topics.contains_key(&key) {
            if self.full_from.is_some() {
                return;
            }
            self.topics.retain(|_, last| last.proposal > logged);
            // Give up if only a few slots were freed, because the scan would soon be needed again.
            if self.topics.len() > TOPICS_MAX / 8 * 7 {
                self.full_from = Some(proposal);
                return;
            }
        }
        let last = Last {
            proposal,
            is_qos_0,
            overtaken_in: 0,
        };
        self.topics.insert(key, last);
    }

    /// Records that a frame delivers a message that did not come through this spool.
    pub(crate) fn handle_overtaking(&mut self, topic: &[u8], frame: u64, logged: u64) {
        let last = self.topics.get_mut(&self.key(topic));
        match (last, self.full_from) {
            (Some(last), _) if last.proposal > logged => last.overtaken_in = frame,
            (None, Some(from)) => self.repeated = from..u64::MAX,
            _ => {}
        }
    }

    /// Records that the log has all of the spool. The overtaken topics stay, for sessions that read
    /// it later.
    pub(crate) fn handle_all_logged(&mut self, logged: u64) {
        self.topics.retain(|_, last| last.overtaken_in > 0);
        self.topics.shrink_to_fit();
        self.full_from = None;
        self.repeated.end = self.repeated.end.min(logged + 1);
    }

    /// If this proposal's message is to be redelivered from the log, returns the last frame that
    /// has overtaken it. `u64::MAX` means that the frame is not known.
    pub(crate) fn overtaken_in(&self, topic: &[u8], proposal: u64) -> Option<u64> {
        if self.repeated.contains(&proposal) {
            return Some(u64::MAX);
        }
        let last = self.topics.get(&self.key(topic))?;
        let is_due = last.proposal == proposal && last.overtaken_in > 0 && !last.is_qos_0;
        is_due.then_some(last.overtaken_in)
    }

    /// Whether the topic's last spooled message is not in the log yet and has QoS 0, so that it
    /// cannot be redelivered.
    pub(crate) fn ends_at_qos_0(&self, topic: &[u8], logged: u64) -> bool {
        let last = self.topics.get(&self.key(topic));
        last.is_some_and(|last| last.is_qos_0 && last.proposal > logged)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.topics.capacity() * (size_of::<(u64, Last)>() + 1) / 7 * 8
    }

    fn key(&self, topic: &[u8]) -> u64 {
        self.topics.hasher().hash_one(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_cannot_overtake_a_proposal_that_is_already_logged() {
        let mut all = LastMessages::default();
        all.handle_spooled(b"a", 17, false, 16);
        all.handle_spooled(b"b", 18, false, 16);
        all.handle_overtaking(b"a", 120, 17);
        all.handle_overtaking(b"b", 121, 17);
        all.handle_all_logged(18);
        assert_eq!(all.overtaken_in(b"a", 17), None);
        assert_eq!(all.overtaken_in(b"b", 18), Some(121));
    }

    #[test]
    fn beyond_the_topic_limit_the_rest_of_the_spool_is_redelivered() {
        let mut all = LastMessages::default();
        let full = TOPICS_MAX as u64;
        for proposal in 1..=full + 2 {
            all.handle_spooled(&proposal.to_le_bytes(), proposal, false, 0);
        }
        assert!(all.held_bytes() < 1100 << 10 && all.overtaken_in(b"a", full + 1).is_none());
        all.handle_overtaking(b"a", 120, 0);
        all.handle_all_logged(full + 2);
        let again = [0, 1, 2, 3].map(|more| all.overtaken_in(b"a", full + more).is_some());
        assert_eq!((again, all.held_bytes()), ([false, true, true, false], 0));
    }
}
