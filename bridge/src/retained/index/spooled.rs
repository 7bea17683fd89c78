//! Retained messages that only the spool has. Each hides its topic's record until the log has it.

use super::{Found, Logged, Moment, RetainedIndex, Source, Stamp, bytes_of};

/// The newest record of a topic in the spool.
pub(super) struct Spooled {
    proposal: u64,
    since: Moment,
    /// False means that it clears its topic.
    is_message: bool,
    stamp: Stamp,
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
    /// The records of a proposal become visible; `committed` is the last frame. Those at QoS 2 do
    /// not, because the leader may leave them out.
    pub(crate) fn apply_spooled(&mut self, proposal: u64, found: &[Found], committed: u64) {
        self.live += 1;
        let (now, last) = (self.now(committed), self.append);
        for found in found.iter().filter(|found| !found.is_exactly_once) {
            // At QoS 0 it was visible before.
            let ahead = self.entry(&found.topic).ahead(last);
            let ahead = ahead.filter(|_| found.was_live || !found.is_message);
            let spooled = Spooled {
                proposal,
                since: ahead.map_or(now, |ahead| ahead.since),
                is_message: found.is_message,
                stamp: found.stamp,
            };
            let topic = found.topic[..].into();
            if self.spooled.insert(topic, spooled).is_none() {
                self.bytes += bytes_of(&found.topic);
            }
        }
    }

    /// These records came with the frame of a proposal, and are applied. Clients that subscribed
    /// while they were in the spool still get them as retained ones.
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

    /// Records that the log has all proposals up to this one. Their records that are still here
    /// were left out.
    pub(crate) fn forget_spooled(&mut self, proposal: u64) {
        let left_out = self
            .spooled
            .iter()
            .filter(|(_, one)| one.proposal <= proposal);
        let topics: Vec<_> = left_out.map(|(topic, _)| topic.clone()).collect();
        topics.iter().for_each(|topic| self.remove_spooled(topic));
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
