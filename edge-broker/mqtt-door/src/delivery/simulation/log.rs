//! The site's log and this gateway's spool, as plain lists.

use std::collections::HashMap;

use edge_site::{LogPosition, Recency, TopicId, TopicPartition};

use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::message::LateMessage;
use crate::separation::session::search::Candidate;

/// The number of MQTT topics. Each has a state, which its newest message sets.
pub(super) const MQTT_TOPICS: u8 = 4;
/// The topics of the log. With these ids and at most `MESSAGES_MAX` offsets, no two messages get
/// the same packet id. The outbox has its own tests for that.
pub(super) const TOPICS: [TopicId; 2] = [TopicId::from_u128(97), TopicId::from_u128(2 * 97)];
/// The store ids of this gateway and of the other one.
pub(super) const HERE: u64 = 1;
pub(super) const ELSEWHERE: u64 = 2;
const MESSAGES_MAX: usize = 96;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message {
    /// The messages of a run are numbered from 0. The number is also its payload and its time.
    pub(super) id: usize,
    pub(super) mqtt_topic: u8,
    /// Whether it has entered through this gateway.
    pub(super) is_local: bool,
}

impl Message {
    pub(super) fn topic(self) -> Digest {
        Digest::of(&[self.mqtt_topic])
    }

    pub(super) fn payload(self) -> Digest {
        Digest::of(&self.id.to_le_bytes())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) message: Message,
    pub(super) position: LogPosition,
    /// The proposal of this gateway that brought it, or 0 if it came through another gateway.
    pub(super) proposal: u64,
    /// If it has waited in the spool, the last frame that this gateway had when it came.
    pub(super) seen: Option<u64>,
    /// The number of the newest message at the time of its frame.
    logged_at: usize,
    pub(super) is_removed: bool,
}

impl Record {
    fn gateway(&self) -> u64 {
        if self.message.is_local {
            HERE
        } else {
            ELSEWHERE
        }
    }

    pub(super) fn late(&self) -> Option<LateMessage> {
        self.seen.map(|seen| LateMessage {
            frame: self.position.frame,
            gateway: self.gateway(),
            proposal: self.proposal,
            seen,
            is_after_separation: true,
            is_spoolable: true,
        })
    }

    pub(super) fn candidate(&self, was_spooled_here: bool) -> Candidate {
        Candidate {
            position: self.position,
            payload: self.message.payload(),
            qos: QoS::AtLeastOnce,
            is_retained: false,
            recency: Recency {
                site_ms: self.seen.map_or(self.logged_at, |_| self.message.id) as i64,
                gateway: self.gateway(),
                is_late: self.seen.is_some(),
            },
            proposal: self.proposal,
            was_spooled_here,
            logged_ms: self.logged_at as i64,
        }
    }
}

#[derive(Default)]
pub(super) struct Log {
    /// All that the site has committed, in order. The index of a record is its offset.
    pub(super) records: Vec<Record>,
    /// The last frame that this gateway knows to be committed.
    pub(super) committed: u64,
    pub(super) is_cut_off: bool,
    /// Every proposal that was ever spooled, with its number.
    pub(super) spool: Vec<(u64, Vec<Message>)>,
    /// For each of them, the last frame that this gateway had when it came.
    seen: HashMap<u64, u64>,
    /// The number of entries of `spool` that the site has committed.
    spool_committed: usize,
    last_proposal: u64,
    published: usize,
    /// The last frame that retention has taken from each topic since the gateway started.
    pub(super) taken: HashMap<TopicId, u64>,
}

fn topic_of(message: Message) -> TopicId {
    TOPICS[usize::from(message.mqtt_topic) % TOPICS.len()]
}

impl Log {
    /// Commits messages of this gateway's clients, or spools them behind those that wait.
    pub(super) fn publish(&mut self, mqtt_topics: &[u8]) {
        let Some(messages) = self.new_messages(mqtt_topics, true) else {
            return;
        };
        self.last_proposal += 1;
        if self.is_cut_off || self.has_spooled() {
            self.seen.insert(self.last_proposal, self.committed);
            self.spool.push((self.last_proposal, messages));
        } else {
            self.commit(&messages, self.last_proposal);
        }
    }

    pub(super) fn publish_elsewhere(&mut self, mqtt_topics: &[u8]) {
        if let Some(messages) = self.new_messages(mqtt_topics, false) {
            self.commit(&messages, 0);
        }
    }

    fn new_messages(&mut self, mqtt_topics: &[u8], is_local: bool) -> Option<Vec<Message>> {
        if self.published + mqtt_topics.len() > MESSAGES_MAX {
            return None;
        }
        let mut messages = Vec::new();
        for &mqtt_topic in mqtt_topics {
            let id = self.published;
            self.published += 1;
            messages.push(Message {
                id,
                mqtt_topic,
                is_local,
            });
        }
        messages.sort_by_key(|message| topic_of(*message));
        Some(messages)
    }

    /// Whether the spool has proposals that the site has not committed.
    pub(super) fn has_spooled(&self) -> bool {
        self.spool_committed < self.spool.len()
    }

    /// Commits the next proposal of the spool. Returns false if none can reach the leader.
    pub(super) fn commit_spooled(&mut self) -> bool {
        if self.is_cut_off || !self.has_spooled() {
            return false;
        }
        let (proposal, messages) = self.spool[self.spool_committed].clone();
        self.spool_committed += 1;
        self.commit(&messages, proposal);
        true
    }

    fn commit(&mut self, messages: &[Message], proposal: u64) {
        let frame = self.last_frame() + 1;
        for &message in messages {
            let position = LogPosition {
                frame,
                partition: TopicPartition {
                    topic: topic_of(message),
                    partition: 0,
                },
                offset: self.records.len() as i64,
            };
            self.records.push(Record {
                message,
                position,
                proposal,
                seen: self.seen.get(&proposal).copied(),
                logged_at: self.published - 1,
                is_removed: false,
            });
        }
        if !self.is_cut_off {
            self.committed = frame;
        }
    }

    fn last_frame(&self) -> u64 {
        self.records.last().map_or(0, |last| last.position.frame)
    }

    pub(super) fn cut_off(&mut self) {
        self.is_cut_off = true;
    }

    pub(super) fn heal(&mut self) {
        self.is_cut_off = false;
        self.committed = self.last_frame();
    }

    /// Handles a start of the gateway, which knows the frames up to `committed`.
    pub(super) fn handle_start(&mut self, committed: u64) {
        self.committed = committed;
        self.taken.clear();
        // A gateway skips the numbers that it may have used before.
        self.last_proposal += 1000;
    }

    /// The last proposal of this gateway in the frames up to this one.
    pub(super) fn last_proposal_in(&self, frame: u64) -> u64 {
        let records = self.records.iter().filter(|it| it.position.frame <= frame);
        records.map(|record| record.proposal).max().unwrap_or(0)
    }

    pub(super) fn record_at(&self, position: LogPosition) -> Record {
        self.records[position.offset as usize]
    }

    /// The records that are left of the frames `from..=to`.
    pub(super) fn read(&self, from: u64, to: u64) -> impl Iterator<Item = Record> {
        let start = self.records.partition_point(|it| it.position.frame < from);
        let rest = self.records[start..].iter().copied();
        rest.take_while(move |record| record.position.frame <= to)
            .filter(|record| !record.is_removed)
    }

    /// Removes the records of a topic up to a frame, and returns them.
    pub(super) fn remove(&mut self, topic: TopicId, to: u64) -> Vec<Record> {
        let records = self.read(0, to);
        let removed: Vec<_> = records.filter(|it| topic_of(it.message) == topic).collect();
        for record in &removed {
            self.records[record.position.offset as usize].is_removed = true;
            self.taken.insert(topic, record.position.frame);
        }
        removed
    }
}
