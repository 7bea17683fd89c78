//! Indexes the retained messages that are only in the spool. Each one shadows its topic's logged
//! record until it reaches the log itself.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use super::{Found, Logged, Moment, RetainedIndex, Source, Stamp, bytes_of};

/// The hash of a payload or a name, which is the same on every kind of processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest(pub(crate) u64);

impl Digest {
    pub(crate) fn of(payload: &[u8]) -> Digest {
        let mut hasher = DefaultHasher::new();
        hasher.write(payload);
        Digest(hasher.finish())
    }
}

/// The newest record of a topic in the spool.
pub(super) struct Spooled {
    proposal: u64,
    since: Moment,
    /// False if the record clears its topic.
    is_message: bool,
    stamp: Stamp,
    payload: Digest,
}

impl Spooled {
    /// Whether this spooled record will replace the record that the log has.
    pub(super) fn is_newer_than(&self, logged: Option<&Logged>) -> bool {
        logged.is_none_or(|logged| !self.stamp.is_older_than(logged.stamp()))
    }

    pub(super) fn source(&self, moment: Moment) -> Option<Source> {
        (self.is_message && moment.includes(self.since)).then_some(Source::Spooled(self.proposal))
    }
}

impl RetainedIndex {
    /// Makes the records of a spooled proposal visible. QoS 2 records are skipped, because the
    /// leader may discard them. `committed` is the last committed frame.
    pub(crate) fn apply_spooled(&mut self, proposal: u64, found: &[Found], committed: u64) {
        self.live += 1;
        let (now, last) = (self.now(committed), self.append);
        for found in found.iter().filter(|found| !found.is_exactly_once) {
            self.forget_value(&found.topic);
            // A QoS 0 message keeps the moment at which it first became visible.
            let ahead = self.entry(&found.topic).ahead(last);
            let ahead = ahead.filter(|_| found.was_live || !found.is_message);
            let spooled = Spooled {
                proposal,
                since: ahead.map_or(now, |ahead| ahead.since),
                is_message: found.is_message,
                stamp: found.stamp,
                payload: Digest::of(&found.payload),
            };
            let topic = found.topic[..].into();
            if self.spooled.insert(topic, spooled).is_none() {
                self.bytes += bytes_of(&found.topic);
            }
        }
    }

    /// Removes the spooled entries of a proposal whose records have just been applied from the log.
    /// Clients that subscribed while the records were in the spool still get them as retained.
    pub(crate) fn log_spooled(&mut self, proposal: u64, found: &[Found]) {
        for found in found.iter().rev() {
            let spooled = self.spooled.get(&found.topic[..]);
            let Some(since) = spooled
                .filter(|one| one.proposal == proposal)
                .map(|one| one.since)
            else {
                continue;
            };
            let logged = self.entry(&found.topic).logged.as_mut();
            if let Some(logged) = logged.filter(|logged| logged.offset == found.offset) {
                logged.since = since;
            }
            self.remove_spooled(&found.topic);
        }
    }

    /// Drops the remaining spooled entries up to `proposal`. The log has those proposals, so the
    /// leader must have discarded these records.
    pub(crate) fn forget_spooled(&mut self, proposal: u64) {
        let discarded = self
            .spooled
            .iter()
            .filter(|(_, one)| one.proposal <= proposal);
        let discarded = discarded.map(|(topic, one)| (topic.clone(), one.payload));
        for (topic, payload) in discarded.collect::<Vec<_>>() {
            self.remove_spooled(&topic);
            self.note_discarded(&topic, payload);
        }
    }

    /// Records that subscribers here have got a retained message that the leader has discarded, or
    /// that the spool will replace without their notice.
    pub(crate) fn note_discarded(&mut self, topic: &[u8], payload: Digest) {
        self.discarded.insert(topic.into(), payload);
    }

    /// Takes the topics of the messages that were discarded since the last call.
    pub(crate) fn take_discarded(&mut self) -> BTreeMap<Box<[u8]>, Digest> {
        std::mem::take(&mut self.discarded)
    }

    pub(crate) fn has_spooled(&self) -> bool {
        !self.spooled.is_empty()
    }

    fn remove_spooled(&mut self, topic: &[u8]) {
        self.spooled.remove(topic);
        self.bytes -= bytes_of(topic);
        self.remove_if_empty(topic);
    }
}
