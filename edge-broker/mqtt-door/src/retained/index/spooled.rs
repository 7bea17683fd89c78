//! Applies frames and spooled proposals. A spooled message shadows its topic's logged record until
//! it reaches the log itself.

use super::{Found, Logged, Moment, RetainedIndex, bytes_of};
use crate::codec::packet::QoS;
use crate::digest::Digest;
use crate::separation::topic::Spooled;

impl Logged {
    /// The frame of the record, unless its message was visible earlier at QoS 0.
    pub(super) fn frame(&self) -> u64 {
        self.since.frame + u64::from(self.frames_in_spool)
    }

    /// Records that this new record was dispatched from the spool at `since`. The log may have had
    /// it by then, and a subscription that starts after its frame does not get it live.
    fn note_spooled(&mut self, since: Moment) {
        let frame = self.since.frame;
        self.since = since.at_frame(since.frame.min(frame.saturating_sub(1)));
        self.frames_in_spool = u32::try_from(frame - self.since.frame).unwrap_or(u32::MAX);
    }
}

impl RetainedIndex {
    /// Applies the records of a committed frame. One of this gateway has its `own` proposal and its
    /// last append, either of which is 0 if it is not known.
    pub(crate) fn apply_frame(&mut self, frame: u64, own: Option<(u64, u64)>, found: &mut [Found]) {
        let (proposal, last_append) = own.unwrap_or_default();
        for one in &mut *found {
            let spooled = (self.spooled.get(&one.topic[..])).filter(|it| it.proposal == proposal);
            let logged = self.newest(&one.topic).unwrap_or_default().2;
            let was_value = spooled.map(|it| it.is_newer_than(logged));
            one.is_superseded = !self.apply(one, frame);
            let is_sent_now = was_value.is_none() && self.is_sent_from_log(one, own.is_some());
            if was_value == Some(one.is_superseded) {
                // Its frame dates it more exactly than its stamp did.
                self.corrections.handle_sent(&one.topic, Digest(0));
            } else if is_sent_now && !one.is_superseded {
                self.corrections.handle_newest(&one.topic);
            }
        }
        self.log_spooled(proposal, found);
        for one in &*found {
            // Own messages at QoS 0 are sent ahead of the log, also to later subscriptions.
            let is_overtaken = self.is_ahead(&one.topic) || self.spooled_live(&one.topic).is_some();
            let is_sent = self.is_sent_from_log(one, own.is_some());
            if is_sent && is_overtaken && self.comes_last(one, last_append) {
                self.corrections.handle_newest(&one.topic);
            } else if is_sent && is_overtaken || !is_sent && own.is_some() && one.is_superseded {
                (self.corrections).handle_sent(&one.topic, Digest::of(&one.payload));
            }
        }
        self.settle_values(found, own.map(|_| last_append));
        self.pass(frame, last_append);
    }

    /// Whether a record of a frame has become its topic's value, and no message at QoS 0 has gone
    /// ahead that belongs behind that frame.
    fn comes_last(&self, found: &Found, last_append: u64) -> bool {
        let (topic, last) = (&found.topic[..], last_append.max(self.append));
        let is_value = match self.newest(topic) {
            Some((offset, ..)) => offset == found.offset,
            None => !found.is_message,
        };
        let later = self.entries.get(topic).and_then(|it| it.ahead(last));
        is_value && later.is_none() && self.spooled_live(topic).is_none()
    }

    /// A message at QoS 0 can overtake a frame even between its records.
    pub(crate) fn note_delivered(&mut self, topic: &[u8], payload: &[u8]) {
        if self.is_ahead(topic) {
            self.corrections.handle_sent(topic, Digest::of(payload));
        }
    }

    /// Whether the subscribers here get the message of a record from its frame.
    fn is_sent_from_log(&self, found: &Found, is_own: bool) -> bool {
        let is_left_out = || is_own || self.is_replaced_at_qos_0(&found.topic);
        !(found.date.stamp.is_copy() || found.was_live() && is_left_out())
    }

    /// Makes the records of a spooled proposal visible. QoS 2 records are skipped, because the
    /// leader may discard them. `committed` is the last committed frame.
    pub(crate) fn apply_spooled(&mut self, proposal: u64, found: &[Found], committed: u64) {
        self.live += 1;
        let (now, last) = (self.now(committed), self.append);
        for found in found.iter().filter(|found| found.qos != QoS::ExactlyOnce) {
            self.forget_value(&found.topic);
            if !found.was_live() && self.is_ahead(&found.topic) {
                (self.corrections).handle_sent(&found.topic, Digest::of(&found.payload));
            }
            // A QoS 0 message keeps the moment at which it first became visible.
            let ahead = self.entry(&found.topic).ahead(last);
            let since = (ahead.filter(|_| found.was_live())).map_or(now, |it| it.since);
            let spooled = Spooled {
                proposal,
                since,
                is_message: found.is_message,
                was_live: found.was_live(),
                heard_ms: found.will.map(|it| it.last_ms),
                stamp: found.date.stamp,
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
    pub(super) fn log_spooled(&mut self, proposal: u64, found: &[Found]) {
        for found in found.iter().rev() {
            let spooled = self.spooled.get(&found.topic[..]);
            let spooled = spooled.filter(|one| one.proposal == proposal);
            let Some(since) = spooled.map(|one| one.since) else {
                continue;
            };
            let logged = self.entry(&found.topic).logged.as_mut();
            match logged.filter(|logged| logged.offset == found.offset) {
                Some(logged) if found.was_live() => logged.since = since,
                Some(logged) => logged.note_spooled(since),
                None => {}
            }
            self.remove_spooled(&found.topic);
        }
    }

    /// Drops the remaining spooled entries up to `proposal`. The log has those proposals, so the
    /// leader must have discarded these records.
    pub(crate) fn forget_spooled(&mut self, proposal: u64) {
        let is_left = |_: &_, one: &mut Spooled| one.proposal <= proposal;
        for (topic, one) in self.spooled.extract_if(.., is_left).collect::<Vec<_>>() {
            self.remove_spooled(&topic);
            self.corrections.handle_sent(&topic, one.payload);
        }
    }

    /// Whether a message at QoS 0 in the spool will replace a topic's logged record. Subscribers
    /// here have had it at once, and do not get it from the log.
    pub(crate) fn is_replaced_at_qos_0(&self, topic: &[u8]) -> bool {
        let logged = self.newest(topic).unwrap_or_default().2;
        (self.spooled_live(topic)).is_some_and(|it| it.is_newer_than(logged))
    }

    fn spooled_live(&self, topic: &[u8]) -> Option<&Spooled> {
        self.spooled.get(topic).filter(|it| it.was_live)
    }

    /// Whether a topic's value has entered the log after this frame, or still has to.
    pub(crate) fn has_value_after(&self, topic: &[u8], frame: u64) -> bool {
        let logged = self.entries.get(topic).and_then(|it| it.logged.as_ref());
        let is_spooled = (self.spooled.get(topic)).is_some_and(|it| it.heard_ms.is_none());
        is_spooled || logged.is_some_and(|it| it.frame() > frame)
    }

    fn is_ahead(&self, topic: &[u8]) -> bool {
        (self.entries.get(topic)).is_some_and(|it| it.ahead(self.append).is_some())
    }

    /// If a topic's newest record in the spool is a will of this proposal, returns the first frame
    /// whose message can stay in its place. Those from `next_frame` on have not been delivered.
    pub(crate) fn spooled_will(&self, topic: &[u8], proposal: u64, next_frame: u64) -> Option<u64> {
        let is_its_will = |it: &&Spooled| it.proposal == proposal && it.heard_ms.is_some();
        let will = self.spooled.get(topic).filter(is_its_will)?;
        // A gateway that has caught up can have the birth while the will still waits.
        let logged = self.entries.get(topic)?.logged.as_ref();
        let birth = logged.filter(|it| will.may_yield_to(it.stamp()));
        Some(birth.map_or(next_frame, |it| it.since.frame.min(next_frame)))
    }

    /// The corrections that are due, each with the payload that the subscribers had last.
    pub(crate) fn due_corrections(&self) -> Vec<(Box<[u8]>, Digest)> {
        let is_ahead = |topic: &[u8]| self.entries.get(topic)?.ahead(self.append);
        self.corrections.due(|topic| is_ahead(topic).is_none())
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
