//! Decides which copies are to be written or removed. This module does no I/O.

use std::collections::HashMap;

use bytes::Bytes;
use edge_site::{Record, RecordView, TopicId};

use super::Named;
use crate::Update;
use crate::kept_copy::{self, Origin};

const TOPICS_MAX: usize = 20_000;
const VALUE_BYTES_MAX: usize = 256 << 10;
/// The memory of a topic, and of a value that waits, besides their contents.
const ENTRY_BYTES: usize = 120;
const WAITING_BYTES: usize = 250;

/// How far the log has come, in running time and in size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    pub ms: u64,
    pub bytes: u64,
}

struct Entry {
    /// The topic's newest message.
    origin: Origin,
    /// What its value counts towards the limit.
    bytes: usize,
    has_copy: bool,
}

/// A change of a copy.
struct Change {
    /// This is `None` if the copy has to go.
    value: Option<Update>,
    /// The topic of the log that has the reason, and since when the copy is out of date.
    topic: TopicId,
    since: Growth,
}

pub(super) struct Plan {
    named: Named,
    entries: HashMap<Bytes, Entry>,
    changes: HashMap<Bytes, Change>,
    /// The topics whose copies have just become outdated. These go at once, because a backup of the
    /// state has the copies without the messages.
    outdated: Vec<Bytes>,
    bytes: usize,
    bytes_max: usize,
    /// Whether a value has found no room, and whether that was reported.
    overflow: Option<bool>,
    has_unnamed: bool,
}

impl Plan {
    pub fn new(named: Named, bytes_max: usize) -> Plan {
        Plan {
            named,
            entries: HashMap::new(),
            changes: HashMap::new(),
            outdated: Vec::new(),
            bytes: 0,
            bytes_max,
            overflow: None,
            has_unnamed: false,
        }
    }

    /// Takes the next record of the topic of the copies.
    pub fn handle_copy(&mut self, record: &RecordView<'_>) {
        let topic = Bytes::copy_from_slice(record.key.unwrap_or_default());
        self.remove(&topic);
        if let Some((value, origin)) = record.value.zip(Origin::of(record)) {
            let entry = Entry {
                origin,
                bytes: topic.len() + value.len(),
                has_copy: true,
            };
            self.has_unnamed |= !self.named.has(&topic);
            self.bytes += entry.bytes;
            self.entries.insert(topic, entry);
        }
    }

    /// Takes the last value that a topic has at the start.
    pub fn handle_value(&mut self, value: Update) {
        let entry = self.entries.get(&value.topic);
        if entry.is_none_or(|it| it.origin.frame != value.origin().frame) {
            self.replace(value, Growth::default());
        }
    }

    /// Records that a topic with a copy has been cleared since.
    pub fn handle_no_value(&mut self, topic: &Bytes) {
        self.withdraw(topic, TopicId::nil(), Growth::default());
    }

    /// Takes a later record of the log.
    pub fn handle_update(&mut self, update: Update, now: Growth) {
        let entry = self.entries.get(&update.topic);
        let is_older = |it: &Entry| update.origin().recency.is_older_than(it.origin.recency);
        if !update.is_retained_copy && !entry.is_some_and(is_older) {
            self.replace(update, now);
        }
    }

    fn replace(&mut self, value: Update, now: Growth) {
        let (topic, source) = (value.topic.clone(), value.position.partition.topic);
        let (earlier, bytes) = (self.entries.get(&topic), value.bytes());
        // A retained message outlasts retention by itself, and only its older copy has to go.
        if value.is_retained || earlier.is_none() && !self.named.has(&topic) {
            return self.withdraw(&topic, source, now);
        }
        let others_bytes = self.bytes - earlier.map_or(0, |it| it.bytes);
        let has_place = earlier.is_some() || self.entries.len() < TOPICS_MAX;
        let has_room = has_place && others_bytes + bytes <= self.bytes_max;
        if bytes > VALUE_BYTES_MAX || !has_room && !self.named.in_full.matches(&topic) {
            self.overflow.get_or_insert(false);
            return self.withdraw(&topic, source, now);
        }
        let entry = Entry {
            origin: value.origin(),
            bytes,
            has_copy: earlier.is_some_and(|it| it.has_copy),
        };
        self.bytes = others_bytes + bytes;
        self.entries.insert(topic.clone(), entry);
        self.change(topic, Some(value), source, now);
    }

    fn withdraw(&mut self, topic: &Bytes, source: TopicId, now: Growth) {
        match self.entries.get_mut(topic).filter(|it| it.has_copy) {
            Some(entry) => {
                self.bytes -= std::mem::take(&mut entry.bytes);
                self.change(topic.clone(), None, source, now);
            }
            None => self.remove(topic),
        }
    }

    fn change(&mut self, mqtt_topic: Bytes, value: Option<Update>, topic: TopicId, now: Growth) {
        let since = self.changes.get(&mqtt_topic).map_or(now, |it| it.since);
        let change = Change {
            value,
            topic,
            since,
        };
        let has_copy = self.entries.get(&mqtt_topic).is_some_and(|it| it.has_copy);
        if self.changes.insert(mqtt_topic.clone(), change).is_none() && has_copy {
            self.outdated.push(mqtt_topic);
        }
    }

    fn remove(&mut self, topic: &Bytes) {
        self.bytes -= self.entries.remove(topic).map_or(0, |it| it.bytes);
        self.changes.remove(topic);
    }

    /// Gives up the copies that no rule can ask for.
    pub fn drop_unnamed(&mut self) {
        if std::mem::take(&mut self.has_unnamed) {
            let unnamed = Vec::from_iter(self.topics().filter(|it| !self.named.has(it)).cloned());
            unnamed.iter().for_each(|it| self.handle_no_value(it));
        }
    }

    /// Takes the records for the changes that are due, up to about a size.
    pub fn poll_records(
        &mut self,
        is_due: impl Fn(TopicId, Growth) -> bool,
        bytes_max: usize,
        wall_ms: i64,
    ) -> Vec<Record> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some(topic) = self.outdated.pop()
        {
            let change = self.changes.get(&topic);
            if change.is_none_or(|it| is_due(it.topic, it.since)) {
                continue;
            } else if change.is_some_and(|it| it.value.is_none()) {
                self.remove(&topic);
            }
            (self.entries.entry(topic.clone())).and_modify(|it| it.has_copy = false);
            bytes += ENTRY_BYTES + topic.len();
            records.push(kept_copy::tombstone(topic, wall_ms));
        }
        let mut due = self.changes.extract_if(|_, it| is_due(it.topic, it.since));
        while bytes < bytes_max
            && let Some((topic, change)) = due.next()
        {
            let record = match change.value {
                Some(value) => {
                    (self.entries.entry(topic)).and_modify(|it| it.has_copy = true);
                    let origin = value.origin();
                    let message = (value.topic, value.payload);
                    kept_copy::record(message, &value.headers, origin, value.arrival_ms)
                }
                None => {
                    self.entries.remove(&topic);
                    kept_copy::tombstone(topic, wall_ms)
                }
            };
            bytes += record.parts().bytes();
            records.push(record);
        }
        records
    }

    /// Returns true once, after the first value has found no room.
    pub fn poll_overflow(&mut self) -> bool {
        (self.overflow.as_mut()).is_some_and(|is_reported| !std::mem::replace(is_reported, true))
    }

    pub fn topics(&self) -> impl Iterator<Item = &Bytes> {
        self.entries.keys()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Its memory at most.
    pub fn held_bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES + self.changes.len() * WAITING_BYTES + self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Filter;

    fn plan(bytes_max: usize) -> Plan {
        let named = Named {
            all: Some(Filter::of_subscription(b"zone/#")),
            in_full: Filter::of_subscription(b"zone/main"),
        };
        Plan::new(named, bytes_max)
    }

    fn send(plan: &mut Plan, topic: &'static str, payload: &'static str, ms: u64) {
        let update = Update::of_message(topic.into(), payload.into());
        plan.handle_update(update, Growth { ms, bytes: 0 });
    }

    /// The records for the changes up to a time, as `TOPIC=VALUE` or `TOPIC`.
    fn written(plan: &mut Plan, up_to_ms: u64) -> Vec<String> {
        let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
        let line = |it: Record| {
            let parts = Vec::from_iter(it.key.into_iter().chain(it.value).map(text));
            parts.join("=")
        };
        let records = plan.poll_records(|_, since| since.ms <= up_to_ms, usize::MAX, 0);
        let mut lines = Vec::from_iter(records.into_iter().map(line));
        lines.sort();
        lines
    }

    #[test]
    fn a_busy_topic_is_copied_once_when_its_first_change_is_due() {
        let mut plan = plan(1000);
        for (ms, payload) in [(10, "1"), (20, "2"), (30, "3")] {
            send(&mut plan, "zone/a", payload, ms);
            send(&mut plan, "other", payload, ms);
        }
        assert_eq!(written(&mut plan, 9), [""; 0]);
        assert_eq!(written(&mut plan, 10), ["zone/a=3"]);
        assert_eq!(written(&mut plan, 99), [""; 0]);
        for (ms, expected) in [(200, &["zone/a"][..]), (210, &[])] {
            send(&mut plan, "zone/a", "4", ms);
            assert_eq!(
                written(&mut plan, 99),
                expected,
                "an outdated copy goes at once"
            );
        }
        assert_eq!(written(&mut plan, 200), ["zone/a=4"]);
    }

    #[test]
    fn beyond_the_limit_no_outdated_copy_stays_and_a_topic_named_in_full_finds_room() {
        let mut plan = plan(15);
        for topic in ["zone/a", "zone/b", "zone/c"] {
            send(&mut plan, topic, "1", 0);
        }
        assert_eq!(written(&mut plan, 0), ["zone/a=1", "zone/b=1"]);
        assert!(plan.poll_overflow() && !plan.poll_overflow());
        send(&mut plan, "zone/b", "too long", 0);
        send(&mut plan, "zone/main", "too long", 0);
        assert_eq!(written(&mut plan, 0), ["zone/b", "zone/main=too long"]);
    }
}
