//! Indexes the retained messages that are only in the spool. Each one shadows its topic's logged
//! record until it reaches the log itself.

use std::collections::BTreeMap;

use super::{Found, Logged, Moment, RetainedIndex, Source, Stamp, bytes_of};
use crate::digest::Digest;

/// A gateway can send a will this long after its client has announced itself at another one, before
/// it has acted on that move.
const CROSSING_MS: i64 = 10_000;

/// The newest record of a topic in the spool.
pub(super) struct Spooled {
    proposal: u64,
    since: Moment,
    /// False if the record clears its topic.
    is_message: bool,
    /// The message was published at QoS 0.
    was_live: bool,
    is_will: bool,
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

impl Logged {
    /// Records that this new record was dispatched from the spool at `since`. The log may have had
    /// it by then, and a subscription that starts after its frame does not get it live.
    fn note_spooled(&mut self, since: Moment) {
        let frame = self.since.frame;
        self.since = since.at_frame(since.frame.min(frame.saturating_sub(1)));
        self.frames_in_spool = u32::try_from(frame - self.since.frame).unwrap_or(u32::MAX);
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
                was_live: found.was_live,
                is_will: !found.will_mark.is_empty(),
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
            match logged.filter(|logged| logged.offset == found.offset) {
                Some(logged) if found.was_live => logged.since = since,
                Some(logged) => logged.note_spooled(since),
                None => {}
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

    /// Whether the spool has a message at QoS 0 that will replace a topic's logged record.
    /// Subscribers here have had it at once, and do not get it from the log.
    pub(crate) fn is_replaced_at_qos_0(&self, topic: &[u8]) -> bool {
        let logged = || self.entries.get(topic).and_then(|it| it.logged.as_ref());
        let spooled = self.spooled.get(topic);
        spooled.is_some_and(|it| it.was_live && it.is_newer_than(logged()))
    }

    /// Whether the newest record of a topic in the spool is a will of this proposal.
    pub(crate) fn is_spooled_will(&self, topic: &[u8], proposal: u64) -> bool {
        let spooled = self.spooled.get(topic);
        spooled.is_some_and(|it| it.is_will && it.proposal == proposal)
    }

    /// The frame of a topic's logged record, if that is newer than the one in the spool.
    pub(crate) fn outdated_in(&self, topic: &[u8]) -> Option<u64> {
        let logged = self.entries.get(topic)?.logged.as_ref()?;
        let is_outdated = !self.spooled.get(topic)?.is_newer_than(Some(logged));
        is_outdated.then_some(logged.since.frame)
    }

    /// The frame of a topic's logged record, if that may stay although the spool has a will.
    pub(crate) fn rival_in(&self, topic: &[u8]) -> Option<u64> {
        let logged = self.entries.get(topic)?.logged.as_ref()?;
        let will = self.spooled.get(topic)?.stamp;
        let is_rival =
            logged.gateway != will.gateway && logged.site_ms + CROSSING_MS > will.site_ms;
        is_rival.then_some(logged.since.frame)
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
