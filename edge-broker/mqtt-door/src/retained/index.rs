//! The in-memory index that maps each MQTT topic to the location of its retained message. Does no
//! I/O.
//!
//! The index is rebuilt from the log at startup. It is not part of the site's state, because each
//! checkpoint writes that state in full, and there can be hundreds of thousands of retained topics.
//!
//! Committed records are applied in log order, frame by frame. A QoS 0 message reaches its
//! subscribers before its record is committed, so it is held in memory until then for clients that
//! subscribe meanwhile. A SUBSCRIBE could force a commit instead, but then a stalled disk would
//! hold up every new subscriber.
//!
//! Records that could not be read yet are *missing*, and are applied later, out of order. Until
//! then, the index remembers topics that were cleared after them, so that an older message cannot
//! reappear. In a site, cleared topics are remembered for longer, because such a message may still
//! be in a spool.

mod changes;
mod in_memory;
mod search;
mod spooled;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use edge_site::heap::{block_bytes, tree_bytes};
use edge_site::state::RetainedBy;
use edge_site::{RecordDate, Stamp, TopicId};

pub(crate) use self::in_memory::Allowance;
use self::in_memory::InMemory;
use crate::codec::packet::{Publish, QoS};
use crate::digest::Digest;
use crate::message::Message;
use crate::order::AppendNumber;
use crate::position::moment::Moment;
use crate::separation::topic::births::Dead;
use crate::separation::topic::{Corrections, Spooled};

/// The retained message of each MQTT topic, by location.
#[derive(Default)]
pub(crate) struct RetainedIndex {
    /// The log topic that the offsets refer to.
    pub(crate) log: Option<TopicId>,
    entries: BTreeMap<Box<[u8]>, Entry>,
    /// The newest records that are only in the spool. Each of their topics has an entry.
    spooled: BTreeMap<Box<[u8]>, Spooled>,
    /// The newest values that are only in memory. Each of their topics has an entry.
    in_memory: BTreeMap<Box<[u8]>, InMemory>,
    /// The memory of those values.
    pub(super) in_memory_bytes: usize,
    pub(crate) corrections: Corrections,
    /// Memory of the entries.
    pub(super) bytes: usize,
    /// No message expires before this time. `None` means that no message has an expiry.
    next_expiry_ms: Option<i64>,
    /// The number of retained messages in the log.
    pub(crate) message_count: usize,
    /// Publishes that are on their way to the log, and their appends.
    in_flight: VecDeque<(Bytes, AppendNumber)>,
    /// The last frame that has been applied.
    pub(crate) frame: u64,
    /// The last append of this gateway that has been applied.
    pub(super) append: u64,
    /// The number of QoS 0 messages and spooled proposals that have become visible.
    live: u64,
    /// The offsets of the records that have not been read yet.
    pub(super) missing: Vec<Range<i64>>,
    /// The moments, in order, of subscriptions from before the restart that still await retained
    /// messages.
    awaiting: Vec<RetainedBy>,
    /// Whether cleared topics are remembered, because other gateways may have older messages in
    /// their spools.
    pub(crate) keeps_cleared: bool,
    /// Whether any entry may exist only to record that its topic was cleared.
    has_cleared: bool,
    /// Topics whose last record has an older stamp than their current message. Compaction would
    /// remove the current message.
    pub(crate) superseded: BTreeSet<Box<[u8]>>,
    /// The presence messages that were added or replaced and have not been taken yet, by topic.
    pub(super) presence: HashMap<Bytes, PresenceRecord>,
}

/// The new retained message of a topic that has or had a presence message.
#[derive(Clone, Default)]
pub(crate) struct PresenceRecord {
    pub(crate) client: Bytes,
    /// The presence header, or empty if this is not a presence message.
    pub(crate) mark: Bytes,
}

#[derive(Default)]
struct Entry {
    /// The newest record.
    logged: Option<Logged>,
    /// The newest QoS 0 message, until its record has been applied.
    ahead: Option<Box<Ahead>>,
}

struct Logged {
    offset: i64,
    since: Moment,
    /// If the message was dispatched from the spool at QoS 1, how many frames after `since` it
    /// entered the log. Otherwise 0.
    frames_in_spool: u32,
    stored_ms: i64,
    /// A value of `u32::MAX` means that the message never expires.
    expiry_s: u32,
    payload_bytes: u32,
    /// False means that the topic was cleared.
    is_message: bool,
    is_presence: bool,
    /// With `gateway`, the message's stamp. It is split into two fields to avoid padding.
    site_ms: i64,
    gateway: u16,
}

impl Logged {
    fn stamp(&self) -> Stamp {
        let (site_ms, gateway) = (self.site_ms, self.gateway);
        Stamp { site_ms, gateway }
    }
}

/// A QoS 0 message that is visible ahead of its record in the log.
struct Ahead {
    since: Moment,
    message: Arc<Message>,
    append: AppendNumber,
}

/// A record of `_retained`.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) topic: Bytes,
    pub(crate) offset: i64,
    pub(crate) is_message: bool,
    pub(crate) qos: QoS,
    pub(crate) stored_ms: i64,
    pub(crate) expiry_s: Option<u32>,
    /// The client id of the publisher. It is empty if the record clears its topic.
    pub(crate) sender: Bytes,
    pub(crate) payload: Bytes,
    pub(crate) payload_bytes: u32,
    pub(crate) date: RecordDate,
    pub(crate) presence: Option<Box<PresenceRecord>>,
    /// The connection whose will it is, with site times.
    pub(crate) will: Option<Dead>,
    pub(crate) is_repeated_birth: bool,
    /// Whether the index has turned out to have a newer message of the topic.
    pub(crate) is_superseded: bool,
}

impl Found {
    /// Whether it was published at QoS 0, so that the subscribers at its gateway have had it at
    /// once.
    fn was_live(&self) -> bool {
        self.qos == QoS::AtMostOnce
    }
}

/// The position of a retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// In the log, at this offset.
    Logged(i64),
    /// In memory, because the log does not have it.
    Memory(Arc<Message>),
    /// In the spool, in the proposal of this number.
    Spooled(u64),
}

/// How much is looked up at once.
pub(crate) struct PageLimits {
    /// The maximum number of messages in a page.
    pub(crate) count_max: usize,
    /// The limit on the bytes of the topics found. The topic that exceeds it is still included.
    pub(crate) topic_bytes_max: usize,
    /// The maximum number of topics examined for a page.
    pub(crate) scanned_max: usize,
}

impl PageLimits {
    fn are_reached(&self, page: &Page, scanned: usize) -> bool {
        page.found.len() >= self.count_max
            || page.topic_bytes >= self.topic_bytes_max
            || scanned >= self.scanned_max
    }
}

/// Some of the retained messages that a subscription gets.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// The topic and offset of each message. The offset is `None` until the log has the message.
    pub(crate) found: Vec<(Bytes, Option<i64>)>,
    pub(crate) topic_bytes: usize,
    /// The topic after which the next page starts, or `None` on the last page.
    pub(crate) rest_after: Option<Bytes>,
}

/// The shortest time between two checks for expired messages.
const EXPIRY_PAUSE_MS: i64 = 250;

/// The memory of an entry, which is its share of a large B-tree plus its topic.
pub(super) fn bytes_of(topic: &[u8]) -> usize {
    const ENTRY_BYTES: usize = tree_bytes::<(Box<[u8]>, Entry)>(1024) / 1024;
    ENTRY_BYTES + block_bytes(topic.len())
}

fn expires_ms(stored_ms: i64, expiry_s: u32) -> i64 {
    stored_ms.saturating_add(i64::from(expiry_s) * 1000)
}

/// Whether records before this offset are still to come.
fn lacks_older(missing: &[Range<i64>], offset: i64) -> bool {
    missing
        .iter()
        .any(|range| range.start < offset.min(range.end))
}

impl RetainedIndex {
    /// Sets the log topic that holds the records. If it has changed, the old topic's records are
    /// forgotten.
    pub(crate) fn follow(&mut self, log: TopicId) {
        if self.log.replace(log).is_none_or(|before| before == log) {
            return;
        }
        (self.message_count, self.missing) = (0, Vec::new());
        self.forget(|_| true);
    }

    /// Sets the offsets of the records that have not been read yet.
    pub(crate) fn set_missing(&mut self, missing: Vec<Range<i64>>) {
        self.missing = missing;
        if !self.keeps_cleared {
            self.forget_cleared(i64::MAX);
        }
    }

    /// Forgets the topics that were cleared before a site time, unless records are missing.
    pub(super) fn forget_cleared(&mut self, before_ms: i64) {
        if self.has_cleared && self.missing.is_empty() && self.superseded.is_empty() {
            self.forget(|logged| !logged.is_message && logged.site_ms < before_ms);
            let mut logged = self.entries.values().flat_map(|entry| &entry.logged);
            self.has_cleared = logged.any(|logged| !logged.is_message);
        }
    }

    /// The offset of a topic's newest record, whether that is a message, and its stamp.
    pub(crate) fn newest(&self, topic: &[u8]) -> Option<(i64, bool, Stamp)> {
        let logged = self.entries.get(topic)?.logged.as_ref()?;
        Some((logged.offset, logged.is_message, logged.stamp()))
    }

    /// The offset, the timestamp and the payload's size of a topic's message in the log.
    pub(crate) fn logged(&self, topic: &[u8]) -> Option<(i64, i64, usize)> {
        let it = self.entries.get(topic)?.logged.as_ref()?;
        it.is_message
            .then_some((it.offset, it.stored_ms, it.payload_bytes as usize))
    }

    /// Records that the first missing range has been read up to `offset`.
    pub(super) fn pass_missing(&mut self, offset: i64) {
        if let Some(first) = self.missing.first_mut() {
            first.start = offset.min(first.end);
        }
    }

    /// Sets the moments of the subscriptions from before the restart that still await retained
    /// messages.
    pub(super) fn set_awaiting(&mut self, mut awaiting: Vec<RetainedBy>) {
        awaiting.sort_unstable_by_key(|moment| moment.frame);
        self.awaiting = awaiting;
    }

    /// Approximates the frame of a record from before the restart. It only has to be later than the
    /// frames of all subscriptions that were made before the record.
    pub(super) fn frame_of(&self, offset: i64) -> u64 {
        let before = self.awaiting.iter().rfind(|it| it.offset <= offset);
        before.map_or(0, |moment| moment.frame + 1)
    }

    /// Forgets the matching records, and removes the entries that become empty.
    fn forget(&mut self, is_gone: impl Fn(&Logged) -> bool) {
        self.entries.retain(|topic, entry| {
            let gone = entry.logged.take_if(|logged| is_gone(logged));
            let is_hidden = self.spooled.contains_key(topic) || self.in_memory.contains_key(topic);
            let stays = gone.is_none() || entry.ahead.is_some() || is_hidden;
            self.bytes -= if stays { 0 } else { bytes_of(topic) };
            stays
        });
    }

    /// Whether a topic may get a retained message: it has one, or there is capacity for its name.
    pub(crate) fn has_capacity(&self, topic: &[u8], bytes_max: usize) -> bool {
        self.bytes + bytes_of(topic) <= bytes_max || self.entries.contains_key(topic)
    }

    /// The size of the payload that the log has for a topic; none if the topic has no entry.
    pub(super) fn payload_bytes(&self, topic: &[u8]) -> Option<usize> {
        let logged = self.entries.get(topic)?.logged.as_ref();
        Some(logged.map_or(0, |logged| logged.payload_bytes as usize))
    }

    /// Removes expired messages, up to about `bytes_max` of index memory, and returns their topics.
    /// `corrected` maps an offset and its stored timestamp to the true time.
    ///
    /// A message is skipped if a publish in flight is about to replace it.
    pub(super) fn expire(
        &mut self,
        now_ms: i64,
        corrected: impl Fn(i64, i64) -> i64,
        bytes_max: usize,
    ) -> Vec<Box<[u8]>> {
        if self.next_expiry_ms.is_none_or(|at_ms| now_ms < at_ms) {
            return Vec::new();
        }
        self.drop_settled();
        let busy: HashSet<&[u8]> = self.in_flight.iter().map(|(topic, _)| &topic[..]).collect();
        let (mut next_ms, mut bytes) = (i64::MAX, 0);
        let expired = self.entries.extract_if(.., |topic, entry| {
            let Some(logged) = entry.logged.as_ref().filter(|one| one.expiry_s < u32::MAX) else {
                return false;
            };
            let at_ms = expires_ms(corrected(logged.offset, logged.stored_ms), logged.expiry_s);
            let is_hidden =
                || self.spooled.contains_key(topic) || self.in_memory.contains_key(topic);
            let is_busy = || busy.contains(&**topic) || is_hidden();
            let must_stay = || is_busy() || lacks_older(&self.missing, logged.offset);
            let is_removed = at_ms <= now_ms && bytes < bytes_max && !must_stay();
            match is_removed {
                true => bytes += bytes_of(topic),
                false => next_ms = next_ms.min(at_ms),
            }
            is_removed
        });
        let topics: Vec<_> = expired.map(|(topic, _)| topic).collect();
        (self.bytes, self.message_count) = (self.bytes - bytes, self.message_count - topics.len());
        self.plan_expiry(now_ms, next_ms, bytes >= bytes_max);
        topics
    }

    /// Makes the next check of expiry due at once, after a clock step.
    pub(super) fn forget_next_expiry(&mut self) {
        self.next_expiry_ms = self.next_expiry_ms.map(|_| i64::MIN);
    }

    /// Schedules the next check of expiry. Each check goes over all entries, so the next one waits
    /// unless this one was cut short.
    fn plan_expiry(&mut self, now_ms: i64, next_ms: i64, was_cut: bool) {
        let pause_ms = if was_cut { 0 } else { EXPIRY_PAUSE_MS };
        self.next_expiry_ms = (next_ms < i64::MAX).then_some(next_ms.max(now_ms + pause_ms));
    }

    /// Returns the entry of a topic, creating it if necessary.
    fn entry(&mut self, topic: &[u8]) -> &mut Entry {
        self.entries.entry(topic.into()).or_insert_with(|| {
            self.bytes += bytes_of(topic);
            Entry::default()
        })
    }

    fn remove_if_empty(&mut self, topic: &[u8]) {
        let entry = self.entries.get(topic);
        let is_empty = entry.is_some_and(|entry| entry.logged.is_none() && entry.ahead.is_none());
        if is_empty && !self.spooled.contains_key(topic) && !self.in_memory.contains_key(topic) {
            self.entries.remove(topic);
            self.bytes -= bytes_of(topic);
        }
    }

    /// Whether a record replaces its topic's current one. Keeps `superseded` up to date.
    fn replaces(&mut self, found: &Found) -> bool {
        let Some((offset, _, stamp)) = self.newest(&found.topic) else {
            return true;
        };
        let verdict = found.date.judge(stamp, found.offset > offset);
        if verdict.needs_copy {
            self.superseded.insert(found.topic[..].into());
        } else if verdict.replaces {
            self.superseded.remove(&found.topic[..]);
        }
        verdict.replaces
    }

    /// Applies a record of `_retained` that was committed with this frame. Returns false if its
    /// topic has a newer one.
    pub(crate) fn apply(&mut self, found: &Found, frame: u64) -> bool {
        if !self.replaces(found) {
            return false;
        }
        let (append, entry) = (self.append, self.entry(&found.topic));
        let logged = entry.next_logged(found, frame, append);
        let before = entry.logged.replace(logged);
        let was_message = before.as_ref().is_some_and(|it| it.is_message);
        if found.presence.is_some() || before.is_some_and(|it| it.is_presence) {
            let record = found.presence.as_deref().cloned().unwrap_or_default();
            let topic = Bytes::copy_from_slice(&found.topic);
            self.presence.insert(topic, record);
        }
        self.message_count =
            self.message_count + usize::from(found.is_message) - usize::from(was_message);
        let at_ms = found.expiry_s.map(|s| expires_ms(found.stored_ms, s));
        self.next_expiry_ms = self.next_expiry_ms.into_iter().chain(at_ms).min();
        let is_remembered = self.keeps_cleared || lacks_older(&self.missing, found.offset);
        self.has_cleared |= !found.is_message && is_remembered;
        if !found.is_message && !is_remembered {
            self.entry(&found.topic).logged = None;
            self.remove_if_empty(&found.topic);
        }
        true
    }

    /// Records that all frames up to `frame` and all appends up to `last_append` have been applied.
    pub(crate) fn pass(&mut self, frame: u64, last_append: u64) {
        self.frame = self.frame.max(frame);
        self.append = self.append.max(last_append);
        self.drop_settled();
    }

    /// Reserves an entry for the topic of a publish that is about to be appended.
    pub(crate) fn expect(&mut self, topic: &Bytes, append: AppendNumber) {
        self.drop_settled();
        self.entry(topic);
        let topic = Bytes::copy_from_slice(topic);
        self.in_flight.push_back((topic, append));
    }

    /// Forgets the publishes in flight that have been applied, refused or abandoned.
    fn drop_settled(&mut self) {
        let last = self.append;
        let is_passed = |(_, append): &mut (_, AppendNumber)| append.is_up_to(last);
        while let Some((topic, _)) = self.in_flight.pop_front_if(is_passed) {
            let Some(entry) = self.entries.get_mut(&topic[..]) else {
                continue;
            };
            entry.ahead.take_if(|ahead| ahead.append.is_up_to(last));
            if entry.logged.is_none() {
                self.remove_if_empty(&topic);
            }
        }
    }

    /// Makes a QoS 0 message visible. Subscriptions made before the returned moment get it live,
    /// and later ones get it as retained.
    pub(crate) fn make_visible(
        &mut self,
        committed: u64,
        message: &Arc<Message>,
        append: AppendNumber,
    ) -> Moment {
        let since = self.next_moment(committed);
        let Publish { topic, payload, .. } = &message.publish;
        if append.is_stored_by(self.append) {
            // It was held back for so long that its record, and perhaps a later one, is applied.
            self.corrections.handle_sent(topic, Digest::of(payload));
        } else if !append.is_up_to(self.append) {
            self.corrections.handle_newest(topic);
            self.entry(topic).ahead = Some(Box::new(Ahead {
                since,
                message: message.clone(),
                append,
            }));
        }
        since
    }

    /// The moment at which a message from memory becomes visible now.
    pub(crate) fn next_moment(&mut self, committed: u64) -> Moment {
        self.live += 1;
        self.now(committed)
    }

    /// The current moment, given the last committed frame.
    pub(crate) fn now(&self, committed: u64) -> Moment {
        Moment {
            frame: committed,
            live: self.live,
        }
    }

    /// Returns the next page of retained messages for a subscription made at `moment`, in topic
    /// order and starting after the topic `after`.
    pub(crate) fn page(
        &self,
        filter: &[u8],
        moment: Moment,
        after: Option<&Bytes>,
        limits: &PageLimits,
    ) -> Page {
        self.page_by(filter, after, limits, |topic, entry| {
            self.source(topic, entry, moment)
        })
    }

    fn page_by(
        &self,
        filter: &[u8],
        after: Option<&Bytes>,
        limits: &PageLimits,
        source_of: impl Fn(&[u8], &Entry) -> Option<Source>,
    ) -> Page {
        let from = search::candidates(&self.entries, filter, after.map(|topic| &topic[..]));
        let mut page = Page::default();
        for (scanned, (topic, entry, matches)) in (1..).zip(from) {
            if matches && let Some(source) = source_of(topic, entry) {
                page.topic_bytes += topic.len();
                page.found
                    .push((Bytes::copy_from_slice(topic), source.offset()));
            }
            if limits.are_reached(&page, scanned) {
                page.rest_after = Some(Bytes::copy_from_slice(topic));
                break;
            }
        }
        page
    }

    /// Returns where a topic's retained message is now. `None` means that there is none, or that it
    /// is newer than `moment` and is delivered live.
    pub(crate) fn find(&self, topic: &[u8], moment: Moment) -> Option<Source> {
        self.source(topic, self.entries.get(topic)?, moment)
    }

    fn source(&self, topic: &[u8], entry: &Entry, moment: Moment) -> Option<Source> {
        match self.in_memory.get(topic) {
            Some(value) if entry.ahead(self.append).is_none() => value.source(moment),
            _ => entry.source(self.spooled.get(topic), moment, self.append),
        }
    }
}

impl Source {
    fn offset(&self) -> Option<i64> {
        match self {
            Source::Logged(offset) => Some(*offset),
            Source::Memory(_) | Source::Spooled(_) => None,
        }
    }
}

impl Entry {
    /// Builds the index data for a new record in `frame`. `last` is the last append that was
    /// applied.
    fn next_logged(&self, found: &Found, frame: u64, last: u64) -> Logged {
        let current = self.logged.as_ref();
        // A QoS 0 message or a copy keeps the moment at which it first became visible.
        let ahead = self.ahead(last).filter(|_| found.was_live());
        let original = current.filter(|current| found.date.is_copy_of(current.stamp()));
        let since = original.map(|one| one.since).or(ahead.map(|one| one.since));
        Logged {
            offset: found.offset,
            since: since.unwrap_or(Moment::after(frame)),
            frames_in_spool: original.map_or(0, |one| one.frames_in_spool),
            stored_ms: found.stored_ms,
            expiry_s: found.expiry_s.unwrap_or(u32::MAX),
            payload_bytes: found.payload_bytes,
            is_message: found.is_message,
            is_presence: found.presence.is_some(),
            // The stamp of a copy has to be later than those of all records before it.
            site_ms: (found.date.site_ms()).max(current.map_or(0, |one| one.site_ms)),
            gateway: found.date.stamp.gateway,
        }
    }

    fn stamp(&self) -> Stamp {
        self.logged.as_ref().map(Logged::stamp).unwrap_or_default()
    }

    /// The message at QoS 0 that has no record among appends up to `last`.
    fn ahead(&self, last: u64) -> Option<&Ahead> {
        let ahead = self.ahead.as_deref();
        ahead.filter(|ahead| !ahead.append.is_up_to(last))
    }

    /// The newest message, if it was visible at a moment.
    fn source(&self, spooled: Option<&Spooled>, moment: Moment, last: u64) -> Option<Source> {
        if let Some(ahead) = self.ahead(last) {
            let clears = ahead.message.publish.payload.is_empty();
            let is_retained = !clears && moment.includes(ahead.since);
            return is_retained.then(|| Source::Memory(ahead.message.clone()));
        }
        if let Some(spooled) = spooled.filter(|one| one.is_newer_than(self.stamp())) {
            return spooled
                .is_retained_at(moment)
                .then_some(Source::Spooled(spooled.proposal));
        }
        let logged = self.logged.as_ref()?;
        let is_retained = logged.is_message && moment.includes(logged.since);
        is_retained.then_some(Source::Logged(logged.offset))
    }
}

#[cfg(test)]
mod tests;
