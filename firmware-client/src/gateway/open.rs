//! The gateway's state for an open device session. It enforces message order, maps topic ids to
//! names and decides when to acknowledge. `PROTOCOL.md` describes the packets.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::Vec;

use super::handshake::ProofFields;
use super::{Message, Rules};
use crate::wire::down::{Ack, Down, Pong, Refusal, Welcome};
use crate::wire::link::Link;
use crate::wire::up::Publish;
use crate::wire::{AGE_UNKNOWN, Level, NUMBER_MAX, TOPIC_UNNAMED, nearest};

/// The number of topic names that a session remembers. The oldest is evicted, and if it is needed
/// again, WANT makes the device resend the message with the name.
const TOPICS_MAX: usize = 64;
const TOPIC_BYTES_MAX: usize = 200;
/// The number of refusals that a session remembers, so that it can repeat them for retransmissions.
const REFUSED_MAX: usize = 64;
/// The minimum interval between WANT packets for the same message number.
const WANT_MS: u64 = 50;

pub(super) struct Open {
    pub(super) link: Link,
    pub(super) heard_at: u64,
    pub(super) keep_alive_ms: u64,
    pub(super) frame_bytes_max: usize,
    /// The id of the last command that the device had carried out when the session opened.
    pub(super) received: u32,
    /// Set if messages sent before WELCOME cannot be distinguished from later ones. The session
    /// then accepts no messages, and from this time on responds to them with WHO to force a new
    /// handshake.
    pub(super) restart_at: Option<u64>,
    welcome: Welcome,
    opened_at: u64,
    /// The next expected message number.
    expected: u64,
    topics: VecDeque<(u8, Arc<str>)>,
    /// The accepted but unacknowledged messages, in order, each with its requested level.
    unacked: VecDeque<(u64, Level)>,
    refused: VecDeque<(u64, Refusal)>,
    /// For the levels `Memory`, `Disk` and `Site`, the number below which all messages have reached
    /// that level.
    reached: [u64; 3],
    /// Messages below this number will not reach a higher level.
    final_to: u64,
    /// Messages below this number have reached central.
    central: u64,
    /// One past the highest message that requested the level `Central`.
    central_asked_to: u64,
    /// The time of the last WANT, and the message number that it requested.
    wanted: Option<(u64, u64)>,
    rules: Rules,
}

/// Outcome of one PUBLISH.
pub(super) enum Receipt {
    New(Message),
    /// The message is a duplicate, and this is the response to repeat.
    Answered(Down<'static>),
    /// The message is a duplicate of one that cannot be acknowledged yet.
    Pending,
    /// An earlier message is missing, or the topic's name is unknown.
    Gap,
    /// The device has exceeded the window.
    TooMany,
}

impl Open {
    pub(super) fn new(
        link: Link,
        proved: &ProofFields,
        welcome: Welcome,
        rules: Rules,
        now_ms: u64,
    ) -> Self {
        let next = welcome.next;
        Self {
            link,
            heard_at: now_ms,
            keep_alive_ms: proved.keep_alive_ms.unwrap_or(rules.keep_alive_ms),
            frame_bytes_max: proved.frame_bytes_max,
            received: proved.received,
            restart_at: proved.ambiguity_ms(next).map(|wait_ms| now_ms + wait_ms),
            welcome,
            opened_at: now_ms,
            expected: next,
            topics: VecDeque::new(),
            unacked: VecDeque::new(),
            refused: VecDeque::new(),
            reached: [next, next, 0],
            final_to: 0,
            central: 0,
            central_asked_to: if proved.first < next { next } else { 0 },
            wanted: None,
            rules,
        }
    }

    /// The level at which messages published for central are complete.
    fn last_level(&self) -> Level {
        match self.rules.has_central {
            true => Level::Central,
            false => Level::Disk,
        }
    }

    fn time_ms(&self, now_ms: u64) -> u64 {
        match self.welcome.time_ms {
            0 => 0,
            then => then + now_ms.saturating_sub(self.opened_at),
        }
    }

    pub(super) fn welcome(&self, now_ms: u64) -> Welcome {
        Welcome {
            time_ms: self.time_ms(now_ms),
            ..self.welcome
        }
    }

    /// Whether no message has been received in this session.
    pub(super) fn is_untouched(&self) -> bool {
        self.expected == self.welcome.next
    }

    pub(super) fn pong(&self, now_ms: u64) -> Pong {
        Pong {
            time_ms: self.time_ms(now_ms),
            central: self.central,
            level: self.last_level(),
        }
    }

    pub(super) fn take(&mut self, publish: &Publish<'_>, window: u8) -> Receipt {
        let Some(number) = nearest(self.expected, publish.number) else {
            return Receipt::Gap;
        };
        if number > self.expected {
            return Receipt::Gap;
        }
        let topic = self.topic(publish);
        if number < self.expected {
            return self.answer_duplicate(number, publish.level);
        }
        let Some(topic) = topic else {
            return Receipt::Gap;
        };
        if self.unacked.len() >= window.into() {
            return Receipt::TooMany;
        }
        self.expected += 1;
        self.unacked.push_back((number, publish.level));
        if publish.level == Level::Central {
            self.central_asked_to = self.expected;
        }
        Receipt::New(Message {
            number,
            topic,
            key: publish.key.map(Vec::from),
            age_ms: (publish.age != AGE_UNKNOWN).then(|| u64::from(publish.age) * 100),
            level: publish.level,
            payload: publish.payload.to_vec(),
        })
    }

    /// Returns the name of the message's topic, and remembers it if the message includes it.
    fn topic(&mut self, publish: &Publish<'_>) -> Option<Arc<str>> {
        let id = publish.topic;
        let known = self.topics.iter().position(|(known, _)| *known == id);
        let Some(name) = publish.name else {
            return known
                .and_then(|at| self.topics.get(at))
                .map(|(_, name)| name.clone());
        };
        if let Some((_, known)) = known.and_then(|at| self.topics.get(at))
            && **known == *name
        {
            return Some(known.clone());
        }
        let name: Arc<str> = name.into();
        if id != TOPIC_UNNAMED && name.len() <= TOPIC_BYTES_MAX {
            known.and_then(|at| self.topics.remove(at));
            if self.topics.len() >= TOPICS_MAX {
                self.topics.pop_front();
            }
            self.topics.push_back((id, name.clone()));
        }
        Some(name)
    }

    fn answer_duplicate(&self, number: u64, level: Level) -> Receipt {
        let low = number as u8;
        if let Some((_, reason)) = self.refused.iter().find(|(refused, _)| *refused == number) {
            return Receipt::Answered(Down::Refused {
                number: low,
                reason: *reason,
            });
        }
        match self.ack_level(number, level) {
            Some((level, is_final)) => Receipt::Answered(Down::Ack(Ack {
                level,
                is_final,
                from: low,
                count: 1,
            })),
            None => Receipt::Pending,
        }
    }

    /// If a message that requested `level` can be acknowledged, returns the level that it has
    /// reached and whether that is final.
    fn ack_level(&self, number: u64, level: Level) -> Option<(Level, bool)> {
        if number < self.central {
            return Some((self.last_level(), true));
        }
        let levels = [Level::Site, Level::Disk, Level::Memory];
        let best = levels
            .into_iter()
            .find(|level| number < self.reached[*level as usize])?;
        // Without a second gateway, `Site` cannot be reached, so `Disk` is final.
        let is_site_missing = level == Level::Site && best == Level::Disk && !self.rules.has_site;
        let is_final = number < self.final_to || is_site_missing;
        let awaits_central = level == Level::Central && best >= Level::Disk;
        (is_final || best >= level || awaits_central).then_some((best, is_final))
    }

    pub(super) fn note_stored(&mut self, to: u64, level: Level, is_final: bool) {
        for (at, reached) in self.reached.iter_mut().enumerate() {
            if at <= level as usize {
                *reached = to.max(*reached);
            }
        }
        if is_final {
            self.final_to = to.max(self.final_to);
        }
    }

    /// Returns the acknowledgements that are now due, merging consecutive ones.
    pub(super) fn take_due_acks(&mut self) -> Vec<Ack> {
        let mut acks: Vec<Ack> = Vec::new();
        let mut pending = VecDeque::new();
        for (number, requested) in core::mem::take(&mut self.unacked) {
            let Some((level, is_final)) = self.ack_level(number, requested) else {
                pending.push_back((number, requested));
                continue;
            };
            match acks.last_mut() {
                Some(last)
                    if last.from.wrapping_add(last.count) == number as u8
                        && (last.level, last.is_final) == (level, is_final) =>
                {
                    last.count += 1;
                }
                _ => acks.push(Ack {
                    level,
                    is_final,
                    from: number as u8,
                    count: 1,
                }),
            }
        }
        self.unacked = pending;
        acks
    }

    /// Records central's progress, and returns a PONG if the device is waiting for it.
    pub(super) fn note_central(&mut self, to: u64, now_ms: u64) -> Option<Pong> {
        let is_awaited = to > self.central && self.central < self.central_asked_to;
        self.central = to.max(self.central);
        is_awaited.then(|| self.pong(now_ms))
    }

    pub(super) fn note_refused(&mut self, number: u64, reason: Refusal) {
        self.unacked.retain(|(unacked, _)| *unacked != number);
        if self.refused.len() >= REFUSED_MAX {
            self.refused.pop_front();
        }
        self.refused.push_back((number, reason));
    }

    /// Skips the numbers `from..to`, which the device no longer has. Returns false if an earlier
    /// message is still missing or `to` is out of range.
    pub(super) fn skip(&mut self, from: u64, to: u64) -> bool {
        let is_possible = from <= self.expected && to <= NUMBER_MAX;
        if is_possible {
            self.expected = to.max(self.expected);
            // SKIP shows that the device has received WELCOME, so no message from before it is
            // still in transit.
            self.restart_at = None;
        }
        is_possible
    }

    /// Returns the number to request with WANT, or `None` if it was requested too recently.
    pub(super) fn want(&mut self, now_ms: u64) -> Option<u64> {
        let is_recent = |(at, number)| number == self.expected && now_ms < at + WANT_MS;
        if self.wanted.is_some_and(is_recent) {
            return None;
        }
        self.wanted = Some((now_ms, self.expected));
        Some(self.expected)
    }
}
