//! Judges a run by plain lists: the log, what each client has received, and what was counted.
//!
//! It knows nothing of positions or backlogs. Its only excuses are those of `docs/guarantees.md`,
//! and of "Limits of the counts" in `docs/ledger.md`.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::TopicId;

use super::gateway::Subscription;
use super::log::{Log, MQTT_TOPICS, Message, Record};

/// One reader for each session that has ever existed.
#[derive(Default)]
pub(super) struct Oracle(pub(super) Vec<Reader>);

/// What is known about one session from outside.
pub(super) struct Reader {
    subscription: Subscription,
    /// The members of a group finish their messages in any order.
    is_group: bool,
    /// The last frame of a session that has ended.
    ended_at: Option<u64>,
    /// The session's limit has dropped messages before this frame.
    dropped_before: u64,
    /// The messages that were sent to the client, in the order of their first deliveries.
    sent: Vec<Message>,
    /// How many of them were sent before the session was last loaded.
    sent_before_load: usize,
    /// The message that was sent last on each MQTT topic.
    last_sent: BTreeMap<u8, Message>,
    was_interrupted: bool,
    /// The last frame that was dispatched when it last took a proposal from the spool.
    taken_after: Option<u64>,
    has_repeated: bool,
    /// The messages that were sent from the spool, and not from the log since.
    spooled: Vec<Message>,
    /// The ids of the messages that a fault allows to be sent once more.
    repeatable: BTreeSet<usize>,
    /// The ids of the messages that a blackout allows to come after newer ones.
    late: BTreeSet<usize>,
    /// The messages that the client has acknowledged, in their order.
    received: Vec<Message>,
    /// What the ledger has for records that left the log, and what it has for other causes.
    counted_removed: u64,
    counted_otherwise: u64,
    /// The ids of messages that a gap stands for, or whose count a crash may have lost.
    uncountable: BTreeSet<usize>,
    /// The id of a message stands here once for each time that it may be counted too often.
    surplus: Vec<usize>,
}

impl Oracle {
    /// Adds the reader for a new session, and returns its index.
    pub(super) fn add(&mut self, subscription: Subscription, is_group: bool) -> usize {
        self.0.push(Reader {
            subscription,
            is_group,
            ended_at: None,
            dropped_before: 0,
            sent: Vec::new(),
            sent_before_load: 0,
            last_sent: BTreeMap::new(),
            was_interrupted: false,
            taken_after: None,
            has_repeated: false,
            spooled: Vec::new(),
            repeatable: BTreeSet::new(),
            late: BTreeSet::new(),
            received: Vec::new(),
            counted_removed: 0,
            counted_otherwise: 0,
            uncountable: BTreeSet::new(),
            surplus: Vec::new(),
        });
        self.0.len() - 1
    }

    /// Panics unless all is accounted for. No message may wait any more.
    pub(super) fn check(&self, log: &Log) {
        for (index, reader) in self.0.iter().enumerate() {
            let records = log.records.iter().filter(|it| reader.is_owed(it));
            let owed: Vec<Record> = records.copied().collect();
            reader.check_losses(index, &owed);
            reader.check_counts(index, &owed);
            if !reader.is_group && reader.ended_at.is_none() {
                reader.check_states(index, &owed);
            }
        }
    }
}

impl Reader {
    pub(super) fn handle_sent_from_spool(&mut self, message: Message) {
        self.check_sent(message);
        self.spooled.push(message);
    }

    pub(super) fn handle_sent_from_log(&mut self, record: &Record) {
        self.spooled.retain(|other| *other != record.message);
        self.check_sent(record.message);
    }

    /// Panics unless a message that is sent once more is the newest that the client was sent, and
    /// another one of its topic has come after it. After a fault, the gateway may not know that.
    pub(super) fn handle_sent_again(&mut self, message: Message) {
        // The session's limit may have dropped and counted it before.
        self.allow_surplus(message);
        let last = self.last_sent.insert(message.mqtt_topic, message);
        let is_newer = |it: &&Message| it.mqtt_topic == message.mqtt_topic && it.id > message.id;
        let newer = self.sent.iter().find(is_newer);
        // Once a frame was sent again, all later ones count as possibly sent after the spool.
        let is_unplaced = !self.spooled.is_empty() && self.has_repeated;
        self.has_repeated = true;
        assert!(
            self.was_interrupted || is_unplaced || last != Some(message),
            "{message:?} is repeated without a cause"
        );
        assert!(
            self.was_interrupted || newer.is_none() || self.spooled.contains(newer.unwrap()),
            "{message:?} is repeated after {newer:?}"
        );
    }

    /// Records that the session takes a proposal from the spool after this frame. The gateway does
    /// not remember between which proposals it has sent a frame.
    pub(super) fn handle_taken(&mut self, frame: u64) {
        if self
            .taken_after
            .replace(frame)
            .is_some_and(|it| it != frame)
        {
            self.handle_interrupted();
        }
    }

    /// Records a disconnect, after which the gateway does not know what has followed the spool.
    pub(super) fn handle_disconnect(&mut self) {
        self.was_interrupted |= !self.spooled.is_empty();
    }

    /// Records a fault after which the gateway may not know what the client has had last.
    pub(super) fn handle_interrupted(&mut self) {
        self.was_interrupted = true;
    }

    /// Panics if a message is repeated without a fault, or if it comes for the first time after a
    /// newer one of its topic that has entered through the same gateway.
    fn check_sent(&mut self, message: Message) {
        self.last_sent.insert(message.mqtt_topic, message);
        if self.sent.contains(&message) {
            let is_allowed = self.repeatable.remove(&message.id);
            return assert!(is_allowed, "{message:?} is repeated without a fault");
        }
        let is_newer = |other: &&Message| {
            let is_alike = other.mqtt_topic == message.mqtt_topic;
            is_alike && other.is_local == message.is_local && other.id > message.id
        };
        let newer = self.sent[self.sent_before_load..].iter().find(is_newer);
        assert!(
            newer.is_none() || self.late.contains(&message.id),
            "{message:?} was overtaken by {newer:?}"
        );
        self.sent.push(message);
    }

    /// Records that a connection has ended while this record was in flight. The next one reads the
    /// log from there, and may no longer know which messages have come from the spool.
    pub(super) fn handle_log_interrupted(&mut self, record: &Record, log: &Log) {
        self.allow_repeat(record.message);
        for later in log.read(record.position.frame, u64::MAX) {
            if later.position > record.position && self.spooled.contains(&later.message) {
                self.allow_repeat(later.message);
            }
        }
    }

    /// Records that a connection has ended while it sent from the spool. The next one begins again
    /// with the proposal that has this message.
    pub(super) fn handle_spool_interrupted(&mut self, message: Message, log: &Log) {
        let from = log
            .spool
            .iter()
            .skip_while(|(_, all)| !all.contains(&message));
        for message in from.flat_map(|(_, all)| all) {
            self.allow_repeat(*message);
        }
    }

    /// Records that the gateway has started without knowing that this message was committed.
    pub(super) fn allow_late(&mut self, message: Message) {
        self.late.insert(message.id);
    }

    /// Records a fault after which a message may be sent again, if it has been sent.
    pub(super) fn allow_repeat(&mut self, message: Message) {
        self.handle_interrupted();
        if self.sent.contains(&message) {
            self.repeatable.insert(message.id);
        }
    }

    /// Records that the session is loaded from the log, which may have an old position. From there
    /// on it gets messages again, and also those that its limit had dropped.
    pub(super) fn handle_loaded(&mut self) {
        self.handle_interrupted();
        self.sent_before_load = self.sent.len();
        self.repeatable.extend(self.sent.iter().map(|it| it.id));
    }

    pub(super) fn handle_received(&mut self, message: Message) {
        self.received.push(message);
    }

    pub(super) fn handle_removed(&mut self, count: u64) {
        self.counted_removed += count;
    }

    /// Records that the session's limit has dropped messages, and has left those from a frame on.
    pub(super) fn handle_dropped(&mut self, count: u64, first_left: u64) {
        self.counted_otherwise += count;
        self.dropped_before = self.dropped_before.max(first_left);
    }

    /// Records messages that waited for the session when it ended after this frame.
    pub(super) fn handle_ended(&mut self, count: u64, last_frame: u64) {
        self.counted_otherwise += count;
        self.ended_at.get_or_insert(last_frame);
    }

    /// Records a gap, which stands for whatever the topic has lost so far.
    pub(super) fn handle_gap(&mut self, topic: TopicId, log: &Log) {
        for record in &log.records {
            if record.is_removed && record.position.partition.topic == topic {
                self.uncountable.insert(record.message.id);
            }
        }
    }

    /// Records that a crash came before the session's losses were counted.
    pub(super) fn handle_lost_count(&mut self, log: &Log) {
        for record in &log.records {
            if record.is_removed || self.ended_at.is_some() {
                self.uncountable.insert(record.message.id);
            }
        }
    }

    /// Allows a message to be counted once more than it is lost.
    pub(super) fn allow_surplus(&mut self, message: Message) {
        self.surplus.push(message.id);
    }

    /// Records a disconnect while a message is in flight. The session goes back to it, and so can
    /// come upon later messages that its limit had dropped.
    pub(super) fn handle_unanswered(&mut self, record: &Record, log: &Log) {
        self.allow_surplus(record.message);
        for later in &log.records {
            if (record.position.frame..self.dropped_before).contains(&later.position.frame) {
                self.allow_surplus(later.message);
            }
        }
    }

    fn is_owed(&self, record: &Record) -> bool {
        let is_in_time = self.ended_at.is_none_or(|end| record.position.frame <= end);
        is_in_time && self.subscription.matches(record)
    }

    /// Whether anything has happened that may keep a message from the client.
    fn may_miss(&self, record: &Record) -> bool {
        record.is_removed || record.position.frame < self.dropped_before || self.ended_at.is_some()
    }

    fn lacks(&self, record: &Record) -> bool {
        !self.received.contains(&record.message)
    }

    fn check_losses(&self, index: usize, owed: &[Record]) {
        let mut to_count = Vec::new();
        for record in owed.iter().filter(|record| self.lacks(record)) {
            assert!(self.may_miss(record), "reader {index} lacks {record:?}");
            if !self.uncountable.contains(&record.message.id) {
                to_count.push(record.position.frame);
            }
        }
        let counted = self.counted_removed + self.counted_otherwise;
        assert!(
            to_count.len() as u64 <= counted,
            "reader {index} has lost messages of the frames {to_count:?}, but {counted} are counted"
        );
    }

    fn check_counts(&self, index: usize, owed: &[Record]) {
        let mut removed_max = 0;
        let mut all_max = 0;
        for record in owed.iter().filter(|record| self.may_miss(record)) {
            let surplus = self.surplus.iter().filter(|id| **id == record.message.id);
            let times_max = u64::from(self.lacks(record)) + surplus.count() as u64;
            all_max += times_max;
            if record.is_removed {
                removed_max += times_max;
            }
        }
        let removed = self.counted_removed;
        let all = removed + self.counted_otherwise;
        assert!(
            removed <= removed_max,
            "reader {index}: {removed} messages count as removed, but at most {removed_max} were"
        );
        assert!(
            all <= all_max,
            "reader {index}: {all} messages are counted, but at most {all_max} are lost"
        );
    }

    fn check_states(&self, index: usize, owed: &[Record]) {
        for mqtt_topic in 0..MQTT_TOPICS {
            let of_topic = owed.iter().filter(|it| it.message.mqtt_topic == mqtt_topic);
            let newest = of_topic.clone().max_by_key(|it| it.message.id);
            // Only when the session comes to a spooled message in the log does it learn its place.
            let is_unplaced = |it: &Record| self.may_miss(it) && self.spooled.contains(&it.message);
            let last = self.received.iter().rfind(|it| it.mqtt_topic == mqtt_topic);
            // Nothing in the log shows that a removed message has come after the spool.
            let is_hidden = |it: &Record| it.is_removed && last == Some(&it.message);
            if let Some(newest) = newest
                && !(self.spooled.contains(&newest.message) && of_topic.clone().any(is_hidden))
                && !self.may_miss(newest)
                && !of_topic.clone().any(is_unplaced)
            {
                assert_eq!(
                    last,
                    Some(&newest.message),
                    "reader {index} has an old state"
                );
            }
        }
    }
}
