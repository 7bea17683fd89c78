//! Ensures that both sides of the link end up with the newest retained value of each topic.
//!
//! Partitions are interleaved and messages may be repeated, so the order on the link differs from
//! the order of publishing. A message therefore loses its retain flag if it could replace a newer
//! value.
//!
//! If both sides change a value at once, the two messages cross, and each side would end up with
//! the other's value. The broker then has the gateway's value, so that value is stored locally
//! again. This is called *restoring* it.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use mqtt_door::codec::packet::{Publish, QoS};
use mqtt_door::message::ENTRY_BYTES;
use uplink::Ms;

use super::clearings::{Clearing, Clearings};
use super::types::{Arrival, Freshness, Incoming, Outgoing, Retention, hash};

/// The number of recently used topics in each of the two generations that `Newest` remembers.
const TOPICS_MAX: usize = 14_000;
/// When the pending restores reach this size, they are stored without waiting for the end of the
/// backlog.
const RESTORES_BYTES_MAX: usize = 1 << 20;

/// A summary of a topic's local retained message.
#[derive(Clone, Copy)]
pub(crate) struct Value {
    pub(crate) payload_hash: u64,
    /// Whether the uplink sends this message.
    pub(crate) is_forwarded: bool,
}

impl Freshness {
    pub(crate) fn of(payload: &[u8], value: Option<Value>) -> Freshness {
        match value {
            None if payload.is_empty() => Freshness::Current,
            None => Freshness::Cleared,
            Some(value) if value.payload_hash == hash(payload) => Freshness::Current,
            Some(value) if value.is_forwarded => Freshness::Superseded,
            Some(_) => Freshness::Replaced,
        }
    }
}

/// The frame and the offset of a message. A higher rank is a newer value.
type Rank = (u64, i64);

fn rank(message: &Outgoing, retention: &Retention) -> Rank {
    let offset = message.source.map_or(i64::MAX, |_| message.offset);
    (retention.frame, offset)
}

#[derive(Default)]
struct Entry {
    /// The rank of the newest value read from the log.
    read: Rank,
    /// The rank of the last value sent from the log.
    sent: Rank,
    sent_at: Option<Ms>,
    /// The broker has sent a retained message for the topic.
    has_incoming: bool,
    /// The fingerprint of the last such message.
    last_incoming: u32,
    /// Whether a missing local value may be due to the uplink itself clearing the topic.
    may_be_cleared: bool,
    /// The index of the topic's value in `Newest::restores`.
    restore: Option<u32>,
}

/// Whether a message may be sent with its retain flag.
#[derive(PartialEq, Eq)]
pub(super) enum RetainFlag {
    Set,
    Outdated,
    NotBefore(Ms),
}

#[derive(Default)]
pub(super) struct Newest {
    /// The entries, by the hash of their local topic. When this map is full, it replaces `older`.
    recent: HashMap<u64, Entry>,
    older: HashMap<u64, Entry>,
    restores: Vec<Publish>,
    pub(super) restores_bytes: usize,
    pub(super) clearings: Clearings,
}

impl Newest {
    /// Resumes with the clearings of a checkpoint.
    pub(super) fn new(clearings: &[Clearing]) -> Newest {
        let mut newest = Newest::default();
        for clearing in clearings {
            let entry = newest.entry(&clearing.topic);
            entry.has_incoming = true;
            entry.last_incoming = clearing.crossed;
            entry.may_be_cleared = true;
            if clearing.is_due {
                newest.restore_clearing(&clearing.topic);
            }
        }
        newest.clearings.all = clearings.to_vec();
        newest
    }

    fn entry(&mut self, topic: &[u8]) -> &mut Entry {
        let key = hash(topic);
        if self.recent.len() >= TOPICS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        let older = || self.older.remove(&key).unwrap_or_default();
        self.recent.entry(key).or_insert_with(older)
    }

    /// Processes the messages of one read. An outdated message keeps its retain flag only if the
    /// current value follows it in the same read.
    pub(super) fn handle_read(&mut self, messages: &mut [Outgoing]) {
        let mut topics_with_newer = BTreeSet::new();
        for message in messages.iter_mut().rev() {
            let Some(retention) = &mut message.retention else {
                continue;
            };
            let entry = self.entry(&retention.topic);
            entry.has_incoming |= retention.freshness == Freshness::Replaced;
            let is_last = match retention.freshness {
                Freshness::Current | Freshness::Replaced => true,
                Freshness::Cleared => entry.may_be_cleared,
                Freshness::Superseded => false,
            };
            if is_last && topics_with_newer.insert(hash(&retention.topic)) {
                entry.read = entry.read.max((retention.frame, message.offset));
                entry.restore = None;
            } else if topics_with_newer.contains(&hash(&retention.topic)) {
                retention.frame = retention.frame.min(entry.read.0);
            } else {
                message.unretain();
            }
        }
    }

    /// Whether a message sets or clears a retained value, and no newer one has been read.
    pub(super) fn is_newest(&mut self, message: &Outgoing) -> bool {
        let Some(retention) = &message.retention else {
            return false;
        };
        rank(message, retention) >= self.entry(&retention.topic).read
    }

    /// Decides whether a message may be sent as retained. `pause_ms` is the minimum interval
    /// between retained messages of a topic. If it is set, only the newest message keeps its flag.
    pub(super) fn retain_flag(
        &mut self,
        message: &Outgoing,
        pause_ms: Option<Ms>,
        now: Ms,
    ) -> RetainFlag {
        let Some(retention) = &message.retention else {
            return RetainFlag::Set;
        };
        let entry = self.entry(&retention.topic);
        let rank = rank(message, retention);
        if rank < entry.sent || pause_ms.is_some() && rank < entry.read {
            return RetainFlag::Outdated;
        }
        let next_send_at = entry.sent_at.zip(pause_ms).map(|(at, ms)| at + ms);
        next_send_at
            .filter(|at| now < *at)
            .map_or(RetainFlag::Set, RetainFlag::NotBefore)
    }

    pub(super) fn handle_sent(&mut self, message: &Outgoing, now: Ms) {
        if let Some(retention) = &message.retention {
            let entry = self.entry(&retention.topic);
            entry.sent_at = Some(now);
            if message.source.is_some() {
                entry.sent = (retention.frame, message.offset);
            }
        }
    }

    /// Records that the broker has acknowledged a message on a topic that is bridged in both
    /// directions. `local` is that message with its local topic.
    pub(super) fn handle_pass(&mut self, frame: u64, offset: i64, local: Publish) {
        let entry = self.entry(&local.topic);
        let may_have_crossed = entry.has_incoming && (frame, offset) >= entry.read;
        let crossed = entry.last_incoming;
        let was_cleared = self.clearings.take(&local.topic).is_some();
        if may_have_crossed && local.payload.is_empty() {
            self.clearings.add(&local.topic, crossed, true);
        } else if was_cleared {
            self.clearings.add(&local.topic, 0, false);
        }
        if may_have_crossed {
            self.restore(local);
        }
    }

    fn restore(&mut self, local: Publish) {
        self.entry(&local.topic).restore = Some(self.restores.len() as u32);
        self.restores_bytes += ENTRY_BYTES + local.bytes();
        self.restores.push(local);
    }

    fn restore_clearing(&mut self, topic: &Bytes) {
        self.restore(Publish {
            topic: topic.clone(),
            qos: QoS::AtLeastOnce,
            retain: true,
            ..Publish::default()
        });
    }

    /// Handles a retained message from the broker. Unless it is a redelivery, it counts as newer
    /// than everything that the broker has acknowledged. Returns when a message on the topic was
    /// last sent.
    pub(super) fn handle_incoming(
        &mut self,
        publish: &Publish,
        fingerprint: u32,
        has_backlog: bool,
    ) -> Option<Ms> {
        let entry = self.entry(&publish.topic);
        entry.restore = None;
        entry.has_incoming = true;
        entry.last_incoming = fingerprint;
        entry.may_be_cleared |= publish.payload.is_empty();
        let sent_at = entry.sent_at;
        if let Some(Clearing { topic, crossed, .. }) = self.clearings.take(&publish.topic) {
            let is_older = crossed != 0 && crossed == fingerprint;
            self.clearings.add(&topic, crossed, is_older);
            if is_older {
                self.restore_clearing(&topic);
            }
        } else if has_backlog && publish.payload.is_empty() {
            self.clearings.add(&publish.topic, 0, false);
        }
        sent_at
    }

    pub(super) fn must_restore(&self) -> bool {
        self.restores_bytes >= RESTORES_BYTES_MAX
    }

    /// Takes the values that must be stored again if a value from the broker has replaced them.
    pub(super) fn take_restores(&mut self) -> Vec<Incoming> {
        let mut due = Vec::new();
        self.restores_bytes = 0;
        for (position, publish) in (0..).zip(std::mem::take(&mut self.restores)) {
            let entry = self.entry(&publish.topic);
            if entry.restore.take_if(|it| *it == position).is_some() {
                let if_cleared =
                    std::mem::replace(&mut entry.may_be_cleared, publish.payload.is_empty());
                let arrival = Arrival::Own { if_cleared };
                due.push(Incoming { publish, arrival });
            }
        }
        due
    }
}
