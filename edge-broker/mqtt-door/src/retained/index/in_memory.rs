//! Holds the retained values that the log lacks. Each one hides its topic's record in the log.
//!
//! An *unwritten* value was refused by the disk, and is written once the disk works again. The
//! values of a route with `retain_in_memory` are never written, and make room for unwritten ones.
//!
//! A record does not replace such a value merely by being committed later, because the write that
//! first failed is repeated when the disk is back. Only the record of a later publish does.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use edge_site::heap::block_bytes;

use super::{Found, Moment, RetainedIndex, Source, Stamp, bytes_of};
use crate::codec::packet::Publish;
use crate::message::Message;
use crate::order::{AppendNumber, Storage};

/// The newest value of a topic, while only memory has it.
pub(super) struct InMemory {
    since: Moment,
    /// An empty payload clears the topic.
    message: Arc<Message>,
    /// The [`AppendNumber::order`] of its publish.
    order: u64,
    stamp: Option<Stamp>,
    is_unwritten: bool,
    /// The number of the append that writes it late.
    written_by: Option<u64>,
}

/// What the index needs to know in order to take a value into memory.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    /// The limit for all values in memory. Those that are never written may use half of it.
    pub(crate) bytes_max: usize,
    /// The present time in a site.
    pub(crate) stamp: Option<Stamp>,
}

/// A value that has to be written, and the stamp of its publish.
pub(crate) type Unwritten = (Arc<Message>, Option<Stamp>);

impl InMemory {
    pub(super) fn source(&self, moment: Moment) -> Option<Source> {
        let is_retained = !self.clears() && moment.includes(self.since);
        is_retained.then(|| Source::Memory(self.message.clone()))
    }

    fn clears(&self) -> bool {
        self.message.publish.payload.is_empty()
    }

    fn awaits_write(&self) -> bool {
        self.is_unwritten && self.written_by.is_none()
    }

    fn bytes(&self) -> usize {
        let fixed = 2 * size_of::<InMemory>() + block_bytes(size_of::<Message>());
        fixed + bytes_of(&self.message.publish.topic) + self.message.bytes()
    }

    /// Gives up the payload, so that the value only hides the one in the log.
    fn emptied(mut self) -> InMemory {
        let publish = Publish {
            topic: Bytes::copy_from_slice(&self.message.publish.topic),
            ..Publish::default()
        };
        self.message = Arc::new(Message {
            publish,
            stored_ms: self.message.stored_ms,
            ..Message::default()
        });
        self
    }
}

impl RetainedIndex {
    pub(crate) fn values_in_memory(&self) -> Vec<Arc<Message>> {
        let values = self.in_memory.values();
        values.map(|value| value.message.clone()).collect()
    }

    /// Makes a message its topic's value, unless a later publish has set one. Returns false if it
    /// does not fit, in which case the topic has no value any more.
    pub(crate) fn keep(
        &mut self,
        message: &Arc<Message>,
        since: Moment,
        append: &AppendNumber,
        allowance: Allowance,
    ) -> bool {
        let (topic, order) = (&message.publish.topic[..], append.order());
        if self.in_memory.get(topic).is_some_and(|it| it.order > order) {
            return true;
        }
        // The write that first failed may still bring the log an older value.
        let was_unwritten = self.forget_value(topic).is_some_and(|it| it.is_unwritten);
        let entry = self.entry(topic);
        entry.ahead.take_if(|it| it.append.order() <= order);
        let newest_ms = entry.logged.as_ref().map_or(0, |it| it.site_ms);
        let stamp = allowance.stamp.map(|now| Stamp {
            site_ms: now.site_ms.max(newest_ms + 1),
            ..now
        });
        let value = InMemory {
            since,
            message: message.clone(),
            order,
            stamp,
            is_unwritten: append.storage() == Storage::Unwritten,
            written_by: None,
        };
        let fits = value.clears() || self.make_room(&value, allowance.bytes_max);
        let value = if fits { value } else { value.emptied() };
        self.put_value(value, was_unwritten);
        fits
    }

    /// Keeps the QoS 0 messages of an append that the disk has refused. Returns how many of them do
    /// not fit.
    pub(crate) fn keep_refused(&mut self, append: &AppendNumber, allowance: Allowance) -> u64 {
        let is_own = |other: &AppendNumber| other.order() == append.order();
        let own = self.in_flight.iter().filter(|(_, it)| is_own(it));
        let topics: Vec<Bytes> = own.map(|(topic, _)| topic.clone()).collect();
        // They would pile up behind an append whose write is being repeated.
        self.in_flight.retain(|(_, it)| !is_own(it));
        let mut too_many = 0;
        for topic in topics {
            let entry = self.entries.get_mut(&topic[..]);
            if let Some(ahead) = entry.and_then(|it| it.ahead.take_if(|it| is_own(&it.append))) {
                too_many += u64::from(!self.keep(&ahead.message, ahead.since, append, allowance));
            }
            self.remove_if_empty(&topic);
        }
        too_many
    }

    /// Whether a value fits. For an unwritten one, values that are never written are given up.
    fn make_room(&mut self, value: &InMemory, bytes_max: usize) -> bool {
        if !value.is_unwritten {
            return self.in_memory_bytes + value.bytes() <= bytes_max / 2;
        }
        while self.in_memory_bytes + value.bytes() > bytes_max {
            let values = self.in_memory.values();
            let spare = values.filter(|it| !it.is_unwritten && !it.clears());
            let largest = spare.max_by_key(|it| it.bytes());
            let topic = largest.map(|it| it.message.publish.topic.clone());
            let Some(spare) = topic.and_then(|topic| self.forget_value(&topic)) else {
                return false;
            };
            self.put_value(spare.emptied(), false);
        }
        true
    }

    /// Adds a value. An empty one is needed only if there is something to hide.
    fn put_value(&mut self, value: InMemory, may_be_logged: bool) {
        let topic = value.message.publish.topic.clone();
        let is_logged = self.logged(&topic).is_some() || self.spooled.contains_key(&topic[..]);
        if value.clears() && !is_logged && !may_be_logged {
            return self.remove_if_empty(&topic);
        }
        self.entry(&topic);
        self.in_memory_bytes += value.bytes();
        self.in_memory.insert(topic[..].into(), value);
    }

    pub(super) fn forget_value(&mut self, topic: &[u8]) -> Option<InMemory> {
        let value = self.in_memory.remove(topic)?;
        self.in_memory_bytes -= value.bytes();
        Some(value)
    }

    /// Forgets the values that the records of a frame have written or replaced. Call it after
    /// `apply` and before `pass`. `last_append` is `None` for a frame of another gateway.
    pub(crate) fn settle_values(&mut self, found: &[Found], last_append: Option<u64>) {
        let has_value = |it: &Found| self.in_memory.contains_key(&it.topic[..]);
        if self.in_memory.is_empty() || !found.iter().any(has_value) {
            return;
        }
        let last = last_append.unwrap_or(0);
        let stored = self.in_flight.iter().filter(|it| it.1.is_stored_by(last));
        let orders: HashMap<Bytes, u64> = stored.map(|it| (it.0.clone(), it.1.order())).collect();
        for found in found {
            let Some(value) = self.in_memory.get(&found.topic[..]) else {
                continue;
            };
            let is_replaced = match last_append {
                Some(_) => orders.get(&found.topic).is_some_and(|it| *it > value.order),
                None => value.stamp.is_none_or(|it| !found.date.is_older_than(it)),
            };
            let is_written = value.written_by.is_some_and(|number| number <= last);
            let hides_nothing = !value.is_unwritten && value.clears() && !found.is_message;
            let since = value.since;
            if is_written
                && !is_replaced
                && let Some(logged) = &mut self.entry(&found.topic).logged
                && logged.offset == found.offset
            {
                // Clients that have subscribed since then still get it as retained.
                logged.since = since;
            }
            if is_replaced || is_written || hides_nothing {
                self.forget_value(&found.topic);
                self.remove_if_empty(&found.topic);
            }
        }
    }

    /// Whether the log has or is about to get a message for a topic, even if a value hides it.
    pub(crate) fn is_stored(&self, topic: &[u8]) -> bool {
        let (entry, spooled) = (self.entries.get(topic), self.spooled.get(topic));
        entry.is_some_and(|it| it.source(spooled, Moment::MAX, self.append).is_some())
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.in_memory.values().any(InMemory::awaits_write)
    }

    /// The next values to write, of about `bytes_max` in all. A topic is left out while a publish
    /// in flight may replace its value.
    pub(crate) fn unwritten(&self, bytes_max: usize) -> Vec<Unwritten> {
        let in_flight = self.in_flight.iter();
        let in_flight = in_flight.filter(|(_, append)| !append.is_up_to(self.append));
        let busy: HashSet<&[u8]> = in_flight.map(|it| &it.0[..]).collect();
        let (mut values, mut bytes) = (Vec::new(), 0);
        for (topic, value) in &self.in_memory {
            if !value.awaits_write() || busy.contains(&topic[..]) {
                continue;
            }
            bytes += value.bytes();
            if bytes > bytes_max && !values.is_empty() {
                break;
            }
            values.push((value.message.clone(), value.stamp));
        }
        values
    }

    /// Records the append that writes these values, or `None` if it was refused.
    pub(crate) fn note_written(&mut self, values: &[Unwritten], append: Option<u64>) {
        for (message, _) in values {
            if let Some(value) = self.in_memory.get_mut(&message.publish.topic[..]) {
                value.written_by = append;
            }
        }
    }
}
