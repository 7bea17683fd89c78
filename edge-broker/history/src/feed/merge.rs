//! Lets a feed of last values send each message once, although it can meet it in memory, in the
//! spool and in the log. This module does no I/O.
//!
//! ```text
//! from memory    ON ─────── OFF
//! from the log       21.5        ON, OFF
//! sent           ON  21.5   OFF
//! ```
//! Where the two orders can differ, the topic is *checked* once the log has all: if its last value
//! is not what was sent last, it is sent.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use crate::early::journal::KEPT_S;

const TOPICS_MAX: usize = 28_000;
const DIGESTS_MAX: usize = 65_536;
/// The memory of a topic, with its name and a few digests.
const TRACK_BYTES: usize = 300;

/// How long a message from memory is expected in the log, and one from the log in memory.
const EARLY_MS_MAX: u64 = KEPT_S * 2000;
const LOGGED_MS_MAX: u64 = 2000;

/// Identifies a message among those of its topic, by its sender and its payload.
pub(super) type Digest = u64;

/// The bits of a digest that stand for the sender.
pub(super) const SENDER_BITS: Digest = 0xffff << 48;

/// Stands for any message that is too large for the journal.
pub(super) const LARGE: Digest = 0;

/// The messages that were met once, and not yet again, each with its time.
#[derive(Default)]
struct Unmatched(VecDeque<(Digest, u64)>);

impl Unmatched {
    /// Forgets a message and the earlier ones of its sender. Those of others may still come from
    /// another gateway. Returns false if the message is not among them.
    fn pass(&mut self, digest: Digest) -> bool {
        let Some(at) = self.0.iter().position(|it| it.0 == digest) else {
            return false;
        };
        let is_of_other = |it: &(Digest, u64)| (it.0 ^ digest) & SENDER_BITS != 0;
        let others = Vec::from_iter(self.0.drain(..=at).filter(is_of_other));
        others
            .into_iter()
            .rev()
            .for_each(|it| self.0.push_front(it));
        true
    }

    fn expire(&mut self, now_ms: u64, age_ms_max: u64) {
        let expired = self.0.partition_point(|it| it.1 + age_ms_max < now_ms);
        self.0.drain(..expired);
    }
}

#[derive(Default)]
struct Track {
    early: Unmatched,
    logged: Unmatched,
    /// The messages from memory that are left to the log. No later one may overtake them.
    skipped: Unmatched,
    /// What was sent last.
    last: Digest,
    needs_check: bool,
}

impl Track {
    fn digest_count(&self) -> usize {
        self.early.0.len() + self.logged.0.len() + self.skipped.0.len()
    }
}

/// A message of the spool or the log.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub digest: Digest,
    /// Whether it was published at QoS 0.
    pub was_live: bool,
    /// Whether a newer one precedes it in the log.
    pub is_outdated: bool,
}

/// Each `handle_*` returns whether the message is to be sent.
#[derive(Default)]
pub(super) struct Merge {
    topics: HashMap<Bytes, Track>,
    digest_count: usize,
}

impl Merge {
    /// Changes the track of a topic. Returns `None` if there is no room for a new one.
    fn change<T>(&mut self, topic: &Bytes, change: impl FnOnce(&mut Track) -> T) -> Option<T> {
        if self.is_full() && !self.topics.contains_key(topic) {
            return None;
        }
        let track = self.topics.entry(topic.clone()).or_default();
        self.digest_count -= track.digest_count();
        let result = change(track);
        self.digest_count += track.digest_count();
        Some(result)
    }

    /// Whether further messages from memory cannot be recognised in the log.
    pub fn is_full(&self) -> bool {
        self.topics.len() >= TOPICS_MAX || self.digest_count >= DIGESTS_MAX
    }

    /// Takes a message from memory. Unless it `may_be_sent`, it is left to the log.
    pub fn handle_early(
        &mut self,
        topic: &Bytes,
        digest: Digest,
        may_be_sent: bool,
        now_ms: u64,
    ) -> bool {
        let noted = (!self.is_full()).then_some((digest, now_ms));
        let change = |track: &mut Track| {
            if track.logged.pass(digest) {
                return false;
            }
            track.logged.0.clear();
            if !may_be_sent || !track.skipped.0.is_empty() {
                track.skipped.0.extend(noted);
                return false;
            }
            track.early.0.extend(noted);
            track.last = digest;
            true
        };
        self.change(topic, change).unwrap_or(may_be_sent)
    }

    /// Records that the log will not bring what was left to it.
    pub fn forget_skipped(&mut self, topic: &Bytes) {
        self.change(topic, |track| track.skipped.0.clear());
    }

    /// Takes a message of the log that was not in the spool.
    pub fn handle_logged(&mut self, topic: &Bytes, message: Stored, now_ms: u64) -> bool {
        if !message.was_live && !self.topics.contains_key(topic) {
            return !message.is_outdated;
        }
        let is_expected = message.was_live && !self.is_full();
        let change = |track: &mut Track| {
            if message.was_live && track.early.pass(message.digest) {
                track.needs_check |= message.is_outdated;
                return false;
            }
            let was_skipped = message.was_live && track.skipped.pass(message.digest);
            let is_expected = is_expected && !was_skipped;
            if !message.is_outdated {
                track.needs_check |= !track.early.0.is_empty();
                (track.logged.0).extend(is_expected.then_some((message.digest, now_ms)));
                track.last = message.digest;
            }
            !message.is_outdated
        };
        self.change(topic, change).unwrap_or(!message.is_outdated)
    }

    pub fn handle_spooled(&mut self, topic: &Bytes, message: Stored, now_ms: u64) -> bool {
        self.change(topic, |track| track.needs_check = true);
        self.handle_logged(topic, message, now_ms)
    }

    /// Takes a message of the log whose proposal was read from the spool.
    pub fn handle_unspooled(&mut self, topic: &Bytes, message: Stored) -> bool {
        let was_sent = self.change(topic, |track| {
            // The feed may have begun while the journal and the spool both had it.
            track.early.pass(message.digest);
            track.needs_check
        });
        !message.is_outdated && was_sent != Some(true)
    }

    /// Records that the feed has begun with an early value, which stands for all before it. Those
    /// may be in the spool.
    pub fn note_early_value(&mut self, topic: &Bytes, digest: Digest, has_spool: bool) {
        self.change(topic, |track| {
            track.last = digest;
            track.needs_check |= has_spool;
        });
    }

    /// Records that the feed has begun with a value of the log.
    pub fn note_logged_value(&mut self, topic: &Bytes) {
        self.digest_count -= self.topics.remove(topic).map_or(0, |it| it.digest_count());
    }

    /// Takes the topics to check, each with what was sent last. The feed has read the whole log.
    pub fn poll_checks(&mut self, now_ms: u64, is_spool_logged: bool) -> HashMap<Bytes, Digest> {
        let mut checks = HashMap::new();
        self.topics.retain(|topic, track| {
            track.early.expire(now_ms, EARLY_MS_MAX);
            track.skipped.expire(now_ms, EARLY_MS_MAX);
            track.logged.expire(now_ms, LOGGED_MS_MAX);
            if track.needs_check && track.early.0.is_empty() && is_spool_logged {
                track.needs_check = false;
                checks.insert(topic.clone(), track.last);
            }
            track.needs_check || track.digest_count() > 0
        });
        self.digest_count = self.topics.values().map(Track::digest_count).sum();
        if self.topics.is_empty() {
            self.topics.shrink_to_fit();
        }
        checks
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn held_bytes(&self) -> usize {
        self.topics.len() * TRACK_BYTES + self.digest_count * size_of::<(Digest, u64)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GATE: Bytes = Bytes::from_static(b"gate");

    /// Plays steps such as `m1` (from memory), `s1` (spool), `l1` (log, QoS 0), `a1` (log, QoS 1),
    /// `o1` (log, outdated), `u1` (log, after the spool) and `x1` (from memory, but left to the
    /// log). Returns what is sent, and the check.
    fn play(steps: &str) -> (Vec<Digest>, Option<Digest>) {
        let (mut merge, mut sent) = (Merge::default(), Vec::new());
        for step in steps.split(' ') {
            let (kind, digest) = (&step[..1], step[1..].parse().unwrap());
            let message = Stored {
                digest,
                was_live: kind != "a",
                is_outdated: kind == "o",
            };
            let is_sent = match kind {
                "m" | "x" => merge.handle_early(&GATE, digest, kind == "m", 0),
                "s" => merge.handle_spooled(&GATE, message, 0),
                "u" => merge.handle_unspooled(&GATE, message),
                _ => merge.handle_logged(&GATE, message, 0),
            };
            sent.extend(is_sent.then_some(digest));
        }
        let check = merge.poll_checks(0, true).remove(&GATE);
        merge.poll_checks(EARLY_MS_MAX + 1, true);
        assert_eq!(merge.held_bytes(), 0);
        (sent, check)
    }

    #[test]
    fn each_message_is_sent_once_wherever_it_is_met_first() {
        assert_eq!(play("m1 m2 m1 l1 l2 m3 l1 l3"), (vec![1, 2, 1, 3], None));
        assert_eq!(play("a1 l2 m2 m3 l3"), (vec![1, 2, 3], None));
        assert_eq!(play("m1 s1 s2 u1 u2"), (vec![1, 2], Some(2)));
    }

    #[test]
    fn a_topic_is_checked_if_the_log_can_have_another_order() {
        assert_eq!(play("m1 a2 l1"), (vec![1, 2], Some(2)));
        assert_eq!(play("a2 m1 o1"), (vec![2, 1], Some(1)));
        assert_eq!(play("s1 a2 u1"), (vec![1, 2], Some(2)));
    }

    #[test]
    fn no_message_overtakes_one_that_is_left_to_the_log() {
        assert_eq!(play("m1 x2 m3 l1 l2 l3 m4"), (vec![1, 2, 3, 4], None));
    }

    #[test]
    fn a_message_that_was_lost_hides_no_later_one() {
        assert_eq!(play("m1 m2 l2 l1"), (vec![1, 2, 1], None));
    }
}
