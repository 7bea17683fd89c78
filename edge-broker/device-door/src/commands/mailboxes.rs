//! The mailboxes of devices. Each holds a few commands in memory, and the log position of the rest.
//! The module has no side effects, except that it notifies a waiting connection.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use door::Trie;
use edge_site::heap::block_bytes;
use edge_site::state::Session;
use edge_site::{Gauge, Held, LogPosition, TopicId, headers};
use routes::{Kind, View};
use smol::channel::{Receiver, Sender, bounded};

use super::lapsed::Lapsed;

/// The most commands held in memory for one device. Later ones are read from the log again.
const WAITING_MAX: usize = 32;

/// The largest payload of a command, which must fit into a protocol frame of 4 KiB.
const PAYLOAD_BYTES_MAX: usize = 4000;

/// How many commands a device in a site may be ahead of its stored session. A device that reports
/// more is counting from a different session.
pub const SITE_AHEAD_MAX: u32 = 8;

/// The memory limit for the queued commands of all devices together.
const BYTES_MAX: usize = 4 << 20;

/// A message for a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The command's number for this device, from 1 on.
    pub id: u32,
    /// The command's MQTT topic.
    pub topic: String,
    /// The command's payload.
    pub payload: Vec<u8>,
    /// The command's position in the log.
    pub position: LogPosition,
    /// For a command that expires, the wall-clock time at which it was stored (in milliseconds) and
    /// its lifetime in seconds.
    pub expiry: Option<(i64, u32)>,
}

/// What may have happened since a device's session was stored. It decides which of the waiting
/// commands the device can have executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// Only this gateway has served the device. It stores the session before it sends the next
    /// command, so a crash leaves the device at most one ahead. If it is further ahead, it ran
    /// commands that this log never had, as when an older copy of the data folder is put back.
    Alone,
    /// Another gateway may have served the device, with frames that have not arrived here yet.
    Shared,
    /// The same, and the frames after this one are arriving. The session in them tells which of
    /// their commands the device has executed.
    Missed(u64),
    /// A restore or data loss has removed the frames that once followed this one.
    Jumped(u64),
}

/// The parts of a logged message that matter for delivery to devices.
pub struct Message<'r> {
    topic: &'r str,
    /// The publisher's client id, or `None` for a Kafka client.
    sender: Option<&'r [u8]>,
    payload: &'r [u8],
    expiry: Option<(i64, u32)>,
}

/// The filters that were added to a session while older messages waited for it, each with the last
/// frame that it does not get.
pub type Starts = Vec<(String, u64)>;

/// All mailboxes.
pub struct Mailboxes {
    by_id: HashMap<u64, Mailbox>,
    ids: HashMap<String, u64>,
    filters: Trie<()>,
    next_id: u64,
    /// The memory charged for the queued commands.
    held: Held,
    /// All frames before this one are in the mailboxes.
    pub scanned_to: u64,
    /// The last frame that has been scanned at least in part.
    last_begun: Option<u64>,
    /// The last frame that the log had when the gateway started.
    pub started_after: u64,
    /// The topic of each command that was too large for a device, until it is counted.
    pub too_large: Vec<TopicId>,
}

/// The mailbox of one device.
pub struct Mailbox {
    /// A mailbox that replaces this one has another id.
    pub id: u64,
    pub name: String,
    pub session: Session,
    starts: Starts,
    /// The filters of `session` that the device has not named when it last connected.
    pub lapsed: Lapsed,
    pub waiting: VecDeque<Command>,
    /// The position at which to resume reading the log, if some pending commands are not in memory.
    pub resume_from: Option<LogPosition>,
    /// Whether messages for this device were removed from the log before delivery.
    pub has_gap: bool,
    /// The position of the last message that was too large for the device.
    too_large_at: Option<LogPosition>,
    /// Queued commands that the ledger has already counted because their records left the log.
    counted: Vec<LogPosition>,
    /// The frame of the last command that was offered to the device since the gateway started.
    pub offered_frame: u64,
    /// Whether the device has executed more commands than its stored session records.
    is_ahead: bool,
    /// How many commands from the log must still be skipped because the device has executed them.
    skips: u32,
    /// The last frame in which commands may be skipped.
    skips_to: u64,
    /// Wakes the device's connection when a command arrives.
    pub wakeup: (Sender<()>, Receiver<()>),
}

impl Mailboxes {
    /// Creates an empty set of mailboxes, to be filled from this frame on.
    pub fn from(scanned_to: u64, gauge: &Arc<Gauge>) -> Mailboxes {
        Mailboxes {
            by_id: HashMap::new(),
            ids: HashMap::new(),
            filters: Trie::default(),
            next_id: 0,
            held: Held::of(gauge),
            scanned_to,
            last_begun: None,
            started_after: 0,
            too_large: Vec::new(),
        }
    }

    /// Records that a frame has been scanned, or only a piece of it if `is_midway` is set.
    pub fn note_scanned(&mut self, frame: u64, is_midway: bool) {
        self.scanned_to = frame + u64::from(!is_midway);
        self.last_begun = Some(frame);
    }

    /// The first frame that the shared scan has not started. A mailbox that lacks earlier frames
    /// must read them itself.
    pub fn first_unscanned(&self) -> u64 {
        let first_unscanned = self.last_begun.map_or(0, |frame| frame + 1);
        first_unscanned.max(self.scanned_to)
    }

    /// Whether no device subscribed to anything.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Opens the mailbox of a device, replacing any earlier one.
    pub fn open(&mut self, name: &str, session: Session, from: LogPosition, starts: Starts) {
        let previous = self.close(name);
        self.next_id += 1;
        for filter in &session.filters {
            self.filters.insert(filter.as_bytes(), self.next_id, ());
        }
        let position = Some(from);
        let lapsed = previous.as_ref().map(|previous| previous.lapsed.clone());
        let mut lapsed = lapsed.unwrap_or_default();
        lapsed.keep_only(&session.filters);
        let mailbox = Mailbox {
            id: self.next_id,
            name: name.to_owned(),
            session: Session {
                place: position,
                ..session
            },
            starts,
            lapsed,
            waiting: VecDeque::new(),
            resume_from: (from.frame < self.first_unscanned()).then_some(from),
            has_gap: false,
            counted: Vec::new(),
            too_large_at: previous.as_ref().and_then(|previous| previous.too_large_at),
            offered_frame: previous.as_ref().map_or(0, |it| it.offered_frame),
            is_ahead: previous.as_ref().is_some_and(|previous| previous.is_ahead),
            skips_to: previous.as_ref().map_or(0, |previous| previous.skips_to),
            skips: previous.map_or(0, |previous| previous.skips),
            wakeup: bounded(1),
        };
        self.by_id.insert(self.next_id, mailbox);
        self.ids.insert(name.to_owned(), self.next_id);
    }

    /// Returns the starts for a device that has these filters from the frame after `now` on.
    pub fn starts_of(&mut self, name: &str, filters: &[String], now: u64) -> Starts {
        let Some(mailbox) = self.of(name) else {
            return Starts::new();
        };
        let mut starts = mailbox.starts.clone();
        starts.retain(|(filter, _)| filters.contains(filter));
        let is_new = |filter: &&String| !mailbox.session.filters.contains(filter);
        starts.extend(filters.iter().filter(is_new).map(|it| (it.clone(), now)));
        starts
    }

    /// Closes the mailbox of a device, if it has one.
    pub fn close(&mut self, name: &str) -> Option<Mailbox> {
        let id = self.ids.remove(name)?;
        let mailbox = self.by_id.remove(&id)?;
        for filter in &mailbox.session.filters {
            self.filters.remove(filter.as_bytes(), id);
        }
        self.free(&mailbox.waiting);
        Some(mailbox)
    }

    fn free<'c>(&mut self, commands: impl IntoIterator<Item = &'c Command>) {
        let bytes = commands
            .into_iter()
            .map(|command| held_bytes(&command.topic, &command.payload));
        self.held.set(self.held.bytes() - bytes.sum::<usize>());
    }

    /// The mailbox of a device.
    pub fn of(&mut self, name: &str) -> Option<&mut Mailbox> {
        self.by_id.get_mut(self.ids.get(name)?)
    }

    /// Returns a device's session and the earliest position at which it may have a pending message.
    pub fn known(&mut self, name: &str) -> Option<(Session, LogPosition)> {
        let scanned_to = LogPosition::start_of(self.scanned_to);
        let mailbox = self.of(name)?;
        let start = mailbox.session.place.unwrap_or(scanned_to).max(scanned_to);
        Some((mailbox.session.clone(), mailbox.first().unwrap_or(start)))
    }

    /// The number of commands that a device has executed, and that its position has yet to pass.
    /// The shared scan must have reached the end of the log.
    ///
    /// A session that is stored meanwhile must not count them as done. Whoever reads it would take
    /// them for new commands, because the device would not seem to be ahead.
    pub fn pending_skips(&mut self, name: &str) -> u32 {
        let is_in_range = |it: &&mut Mailbox| it.first().is_some_and(|at| at.frame <= it.skips_to);
        self.of(name).filter(is_in_range).map_or(0, |it| it.skips)
    }

    /// All mailboxes.
    pub fn iter(&mut self) -> impl Iterator<Item = &mut Mailbox> {
        self.by_id.values_mut()
    }

    /// Puts a message into every mailbox that wants it.
    pub fn put(&mut self, position: LogPosition, message: &Message) {
        let Mailboxes {
            by_id,
            filters,
            held,
            too_large,
            ..
        } = self;
        filters.matches(message.topic.as_bytes(), |id, ()| {
            if let Some(mailbox) = by_id
                .get_mut(&id)
                .filter(|mailbox| mailbox.resume_from.is_none())
            {
                mailbox.take(position, message, held, too_large, false);
            }
        });
    }

    /// Offers a message that was read again to one device's mailbox. Returns false if it does not
    /// fit. An empty mailbox always accepts one message, because its device is waiting for it.
    pub fn put_for(&mut self, name: &str, position: LogPosition, message: &Message) -> bool {
        let topic = message.topic;
        let Mailboxes {
            by_id,
            ids,
            held,
            too_large,
            ..
        } = self;
        let Some(mailbox) = ids.get(name).and_then(|id| by_id.get_mut(id)) else {
            return false;
        };
        !is_matched(&mailbox.session.filters, topic)
            || mailbox.take(position, message, held, too_large, true)
    }

    /// Removes `command` from the front of a mailbox. `session` is the state after that command.
    pub fn pop(&mut self, name: &str, command: &Command, session: Session) {
        let Some(mailbox) = self.of(name) else { return };
        let is_first = |first: &Command| first.position == command.position;
        if mailbox.waiting.front().is_some_and(is_first) {
            mailbox.waiting.pop_front();
            mailbox.session = session;
            (mailbox.has_gap, mailbox.is_ahead) = (false, false);
            self.free([command]);
        } else {
            // The mailbox was replaced while the device had the command, whose id is now used up.
            mailbox.session.done = mailbox.session.done.max(session.done);
            mailbox.session.place = mailbox.session.place.max(session.place);
        }
    }

    /// Records the last command that a device has executed. After a crash of the gateway, the
    /// device may be ahead of its stored session. The commands in between are not delivered again,
    /// as far as the device can have got them. Returns how far it was ahead.
    pub fn resume(&mut self, name: &str, received: u32, history: History) -> u32 {
        let started_after = self.started_after;
        let Some(mailbox) = self
            .of(name)
            .filter(|mailbox| received > mailbox.session.done)
        else {
            return 0;
        };
        let ahead = received - std::mem::replace(&mut mailbox.session.done, received);
        let (ahead_max, skips_to) = match history {
            History::Alone => (1, started_after.max(mailbox.offered_frame)),
            History::Shared => (SITE_AHEAD_MAX, u64::MAX),
            History::Missed(after) => (SITE_AHEAD_MAX, after),
            History::Jumped(last_frame) => (u32::MAX, last_frame),
        };
        if mailbox.has_gap || ahead > ahead_max {
            return ahead;
        }
        (mailbox.is_ahead, mailbox.skips) = (true, mailbox.skips.saturating_add(ahead));
        mailbox.skips_to = skips_to;
        let is_earlier = |command: &Command| command.position.frame <= mailbox.skips_to;
        let earlier = mailbox.waiting.partition_point(is_earlier);
        if earlier < mailbox.waiting.len() {
            mailbox.skips = mailbox.skips.min(earlier as u32);
        }
        let done = earlier.min(mailbox.skips as usize);
        let done: Vec<Command> = mailbox.waiting.drain(..done).collect();
        mailbox.skips -= done.len() as u32;
        if let Some(last) = done.last() {
            mailbox.session.place = Some(last.next_position());
        }
        self.free(&done);
        ahead
    }
}

impl Mailbox {
    /// Whether the device's stored position must stay where it is instead of following the shared
    /// scan.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.resume_from.is_some() || self.is_ahead || self.skips > 0
    }

    /// Notes the filters with which the device has opened a session. The others lapse.
    pub fn note_named(&mut self, named: &[String], now: Instant) {
        (self.lapsed).handle_opened(&self.session.filters, named, now);
    }

    /// The filters with which the device last opened a session.
    pub fn named(&self) -> impl Iterator<Item = &String> {
        let filters = self.session.filters.iter();
        filters.filter(|filter| !self.lapsed.has(filter))
    }

    /// Whether only lapsed filters match a command.
    pub fn is_lapsed(&self, command: &Command) -> bool {
        let topic = command.topic.as_bytes();
        !(self.named()).any(|filter| door::filter_matches(filter.as_bytes(), topic))
    }

    /// Whether the device may have commands to get, now or behind those of a lapsed filter.
    pub fn may_have_named(&self) -> bool {
        let may_be_in_log = self.resume_from.is_some() && self.named().next().is_some();
        may_be_in_log || self.waiting.iter().any(|command| !self.is_lapsed(command))
    }

    /// Returns the filters that remain, if the device has given up any.
    pub fn remaining_filters(&self) -> Option<Vec<String>> {
        // The session has one position, so commands cannot pass each other. After a restart, a new
        // filter would also get the older messages from that position on.
        let is_in_the_way = |first: &Command| {
            let has_new_filter = self
                .starts
                .iter()
                .any(|(_, at)| *at >= first.position.frame);
            self.is_lapsed(first) && (self.may_have_named() || has_new_filter)
        };
        let is_urgent = self.waiting.front().is_some_and(is_in_the_way);
        let is_given_up = |filter: &String| self.lapsed.is_given_up(filter, is_urgent);
        let filters = &self.session.filters;
        let remaining = || {
            filters
                .iter()
                .filter(|it| !is_given_up(it))
                .cloned()
                .collect()
        };
        filters.iter().any(is_given_up).then(remaining)
    }

    /// Whether commands that the device has executed may still be found in the log.
    pub fn has_skips(&self) -> bool {
        self.skips > 0
    }

    /// Records that the stored session has caught up with the device.
    pub fn note_settled(&mut self) {
        self.is_ahead = false;
        self.skips = 0;
    }

    /// The number of waiting commands whose records are gone and that were not counted before.
    pub fn take_removed(&mut self, is_gone: impl Fn(LogPosition) -> bool) -> u64 {
        let positions = || self.waiting.iter().map(|command| command.position);
        self.counted
            .retain(|position| positions().any(|waiting| waiting == *position));
        let new =
            positions().filter(|position| is_gone(*position) && !self.counted.contains(position));
        let new: Vec<_> = new.collect();
        self.counted.extend(&new);
        new.len() as u64
    }

    /// The position of the first pending message.
    pub fn first(&self) -> Option<LogPosition> {
        let first = self.waiting.front().map(|first| first.position);
        first.or(self.resume_from)
    }

    /// Queues a message if it is for this device. Returns false if it does not fit, and the log
    /// must be read again from there. With `force_first`, an empty mailbox accepts it whatever the
    /// others hold.
    fn take(
        &mut self,
        position: LogPosition,
        message: &Message,
        held: &mut Held,
        too_large: &mut Vec<TopicId>,
        force_first: bool,
    ) -> bool {
        if !self.wants(position, message, too_large) || self.skip(position) {
            return true;
        }
        let payload = message.payload.to_vec();
        // If the channel is full, a signal is already pending.
        let _ = self.wakeup.0.try_send(());
        let is_forced = force_first && self.waiting.is_empty();
        let bytes = held.bytes() + held_bytes(message.topic, &payload);
        if !is_forced && (self.waiting.len() >= WAITING_MAX || bytes > BYTES_MAX) {
            self.resume_from = Some(position);
            return false;
        }
        held.set(bytes);
        self.waiting.push_back(Command {
            id: 0,
            topic: message.topic.to_owned(),
            payload,
            position,
            expiry: message.expiry,
        });
        true
    }

    /// Skips a message that the device executed before that could be stored. Returns whether it was
    /// skipped.
    fn skip(&mut self, position: LogPosition) -> bool {
        if position.frame > self.skips_to {
            self.skips = 0;
        }
        let is_done = self.skips > 0;
        if is_done {
            self.skips -= 1;
            self.session.place = Some(position_after(position));
        }
        is_done
    }

    /// Whether a filter that matches a message was there when the message was stored.
    fn has_started(&self, position: LogPosition, message: &Message) -> bool {
        let is_later = |filter: &String| {
            let mut starts = self.starts.iter();
            starts.any(|(late, after)| late == filter && position.frame <= *after)
        };
        let topic = message.topic.as_bytes();
        let mut filters = self.session.filters.iter();
        self.starts.is_empty()
            || filters.any(|it| !is_later(it) && door::filter_matches(it.as_bytes(), topic))
    }

    /// Whether the device should get this message. It does not get its own messages, those before
    /// its position, duplicates from overlapping filters, or those too large for a protocol frame.
    fn wants(
        &mut self,
        position: LogPosition,
        message: &Message,
        too_large: &mut Vec<TopicId>,
    ) -> bool {
        let is_old = self.session.place.is_some_and(|first| position < first);
        let is_queued = self
            .waiting
            .back()
            .is_some_and(|last| position <= last.position);
        let is_own = message.sender == Some(self.name.as_bytes());
        let is_wanted = !is_old && !is_queued && !is_own && self.has_started(position, message);
        let is_too_large = message.payload.len() > PAYLOAD_BYTES_MAX;
        if is_wanted && is_too_large && self.too_large_at < Some(position) {
            too_large.push(position.partition.topic);
            if self.too_large_at.replace(position).is_none() {
                let name = &self.name;
                log::warn!(
                    "commands over {PAYLOAD_BYTES_MAX} bytes are left out for device {name}"
                );
            }
        }
        is_wanted && !is_too_large
    }
}

impl Command {
    /// The log position directly after this command.
    pub fn next_position(&self) -> LogPosition {
        position_after(self.position)
    }
}

/// The memory that a queued command uses.
fn held_bytes(topic: &str, payload: &[u8]) -> usize {
    size_of::<Command>() + block_bytes(topic.len()) + block_bytes(payload.len())
}

fn position_after(position: LogPosition) -> LogPosition {
    let offset = position.offset + 1;
    LogPosition { offset, ..position }
}

/// Whether one of these filters matches a topic.
pub fn is_matched(filters: &[String], topic: &str) -> bool {
    let mut filters = filters.iter();
    filters.any(|filter| door::filter_matches(filter.as_bytes(), topic.as_bytes()))
}

impl<'r> Message<'r> {
    /// Whether this message is a command for the device with the given name and filters.
    pub fn is_for(&self, name: &str, filters: &[String]) -> bool {
        self.sender != Some(name.as_bytes()) && is_matched(filters, self.topic)
    }

    /// Extracts the message from a record, or returns `None` if devices do not get this record.
    pub fn of(view: &'r View<'r>) -> Option<Message<'r>> {
        // A record that is restricted to certain MQTT clients, or to none, holds an old message.
        if !view.is_for_subscribers() || view.only_for().is_some() {
            return None;
        }
        let record = &view.record;
        let expiry_s = record.header(headers::EXPIRY_S);
        let expiry_s = expiry_s.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
        Some(Message {
            expiry: expiry_s.map(|seconds| (record.timestamp_ms, seconds)),
            topic: std::str::from_utf8(view.topic()?).ok()?,
            sender: view.sender().filter(|_| view.kind() == Kind::Published),
            payload: record.value.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests;
