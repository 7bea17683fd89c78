//! The mailboxes of devices: a few commands of each in memory, and the position in the log of the
//! rest. The module is pure, except that it notifies a waiting connection.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use door::Trie;
use edge_site::heap::block_bytes;
use edge_site::state::Session;
use edge_site::{Gauge, Held, LogPosition, TopicId, headers};
use routes::{Kind, View};
use smol::channel::{Receiver, Sender, bounded};

/// Commands that wait in memory for one device; later ones are read from the log again.
const WAITING_MAX: usize = 32;

/// Largest payload of a command; a frame of the protocol has 4 KiB.
const PAYLOAD_BYTES_MAX: usize = 4000;

/// Commands that a device may be ahead of the state: one for each crash of the gateway in a row.
/// If it says more, the state is not the one that it knows.
const AHEAD_MAX: u32 = 8;

/// Memory of the commands that wait for all devices.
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
    pub place: LogPosition,
    /// The wall clock when it was stored, and the seconds after which it expires, if it does.
    pub expiry: Option<(i64, u32)>,
}

/// A message in the log, as far as devices care.
pub struct Message<'r> {
    topic: &'r str,
    /// None for a Kafka client.
    sender: Option<&'r [u8]>,
    payload: &'r [u8],
    expiry: Option<(i64, u32)>,
}

/// All mailboxes.
pub struct Mailboxes {
    by_id: HashMap<u64, Mailbox>,
    ids: HashMap<String, u64>,
    filters: Trie<()>,
    next_id: u64,
    /// Memory that the commands take.
    held: Held,
    /// All frames before this one are in the mailboxes.
    pub looked_to: u64,
    /// The last frame of which at least a piece is in them.
    last_begun: Option<u64>,
    /// The topic of each command that was too large for a device, until it is counted.
    pub too_large: Vec<TopicId>,
}

/// The mailbox of one device.
pub struct Mailbox {
    pub name: String,
    pub session: Session,
    pub waiting: VecDeque<Command>,
    /// The place to read on from, if not all that waits is in memory.
    pub behind: Option<LogPosition>,
    /// Messages that waited for it are gone.
    pub has_gap: bool,
    /// The place of the last message that was too large for it.
    too_large_at: Option<LogPosition>,
    /// Waiting commands whose records have left the log, and that the ledger has for that reason.
    counted: Vec<LogPosition>,
    /// The device carried out more commands than the state knows of.
    is_ahead: bool,
    /// How many of them are still to come from the log.
    skips: u32,
    /// None of them is in a later frame.
    skips_to: u64,
    pub bell: (Sender<()>, Receiver<()>),
}

impl Mailboxes {
    /// Creates an empty set of mailboxes, to be filled from this frame on.
    pub fn from(looked_to: u64, doors: &Arc<Gauge>) -> Mailboxes {
        Mailboxes {
            by_id: HashMap::new(),
            ids: HashMap::new(),
            filters: Trie::default(),
            next_id: 0,
            held: Held::of(doors),
            looked_to,
            last_begun: None,
            too_large: Vec::new(),
        }
    }

    /// Records that a frame is in the mailboxes, or a piece of it if `is_midway` says that more
    /// follow.
    pub fn note_looked(&mut self, frame: u64, is_midway: bool) {
        self.looked_to = frame + u64::from(!is_midway);
        self.last_begun = Some(frame);
    }

    /// A mailbox that lacks frames before this one has to read them by itself.
    pub fn begun_to(&self) -> u64 {
        let begun_to = self.last_begun.map_or(0, |frame| frame + 1);
        begun_to.max(self.looked_to)
    }

    /// Whether no device subscribed to anything.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Opens the mailbox of a device, in place of an earlier one.
    pub fn open(&mut self, name: &str, session: Session, from: LogPosition) {
        let before = self.close(name);
        self.next_id += 1;
        for filter in &session.filters {
            self.filters.insert(filter.as_bytes(), self.next_id, ());
        }
        let place = Some(from);
        let one = Mailbox {
            name: name.to_owned(),
            session: Session { place, ..session },
            waiting: VecDeque::new(),
            behind: (from.frame < self.begun_to()).then_some(from),
            has_gap: false,
            counted: Vec::new(),
            too_large_at: before.as_ref().and_then(|before| before.too_large_at),
            is_ahead: before.as_ref().is_some_and(|before| before.is_ahead),
            skips_to: before.as_ref().map_or(0, |before| before.skips_to),
            skips: before.map_or(0, |before| before.skips),
            bell: bounded(1),
        };
        self.by_id.insert(self.next_id, one);
        self.ids.insert(name.to_owned(), self.next_id);
    }

    /// Closes the mailbox of a device, if it has one.
    pub fn close(&mut self, name: &str) -> Option<Mailbox> {
        let id = self.ids.remove(name)?;
        let one = self.by_id.remove(&id)?;
        for filter in &one.session.filters {
            self.filters.remove(filter.as_bytes(), id);
        }
        self.free(&one.waiting);
        Some(one)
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

    /// The session of a device, and the place of the first message that may wait for it.
    pub fn known(&mut self, name: &str) -> Option<(Session, LogPosition)> {
        let looked_to = LogPosition::start_of(self.looked_to);
        let one = self.of(name)?;
        let begins = one.session.place.unwrap_or(looked_to).max(looked_to);
        Some((one.session.clone(), one.first().unwrap_or(begins)))
    }

    /// All mailboxes.
    pub fn iter(&mut self) -> impl Iterator<Item = &mut Mailbox> {
        self.by_id.values_mut()
    }

    /// Puts a message into every mailbox that wants it.
    pub fn put(&mut self, place: LogPosition, message: &Message) {
        let Mailboxes {
            by_id,
            filters,
            held,
            too_large,
            ..
        } = self;
        filters.matches(message.topic.as_bytes(), |id, ()| {
            if let Some(one) = by_id.get_mut(&id).filter(|one| one.behind.is_none()) {
                one.take(place, message, held, too_large, false);
            }
        });
    }

    /// Puts a message that was read again into the mailbox of one device, if that wants it. False:
    /// there is no room. One message always has: the device waits for it.
    pub fn put_for(&mut self, name: &str, place: LogPosition, message: &Message) -> bool {
        let topic = message.topic;
        let Mailboxes {
            by_id,
            ids,
            held,
            too_large,
            ..
        } = self;
        let Some(one) = ids.get(name).and_then(|id| by_id.get_mut(id)) else {
            return false;
        };
        !is_matched(&one.session.filters, topic) || one.take(place, message, held, too_large, true)
    }

    /// Takes the oldest command out of a mailbox; the session is as it is behind it.
    pub fn pop(&mut self, name: &str, command: &Command, session: Session) {
        let Some(one) = self.of(name) else { return };
        let is_first = |first: &Command| first.place == command.place;
        if one.waiting.front().is_some_and(is_first) {
            one.waiting.pop_front();
            one.session = session;
            (one.has_gap, one.is_ahead) = (false, false);
            self.free([command]);
        }
    }

    /// Takes note of the last command that a device carried out. After a crash of the gateway that
    /// may be more than the state knows of: those are not given to it again.
    ///
    /// After a restore or a loss it may also have carried out commands that the log no longer has.
    /// `jumped_at` then names the last frame from before, and no later command is left out.
    pub fn resume(&mut self, name: &str, received: u32, jumped_at: Option<u64>) {
        let Some(one) = self.of(name).filter(|one| received > one.session.done) else {
            return;
        };
        let ahead = received - std::mem::replace(&mut one.session.done, received);
        if one.has_gap || ahead > AHEAD_MAX && jumped_at.is_none() {
            return;
        }
        (one.is_ahead, one.skips) = (true, one.skips.saturating_add(ahead));
        one.skips_to = jumped_at.unwrap_or(u64::MAX);
        let is_earlier = |command: &Command| command.place.frame <= one.skips_to;
        let earlier = one.waiting.partition_point(is_earlier);
        if earlier < one.waiting.len() {
            one.skips = one.skips.min(earlier as u32);
        }
        let done = earlier.min(one.skips as usize);
        let done: Vec<Command> = one.waiting.drain(..done).collect();
        one.skips -= done.len() as u32;
        if let Some(last) = done.last() {
            one.session.place = Some(last.behind());
        }
        self.free(&done);
    }
}

impl Mailbox {
    /// Whether the state has to keep a place for it.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.behind.is_some() || self.is_ahead || self.skips > 0
    }

    /// The number of waiting commands whose records are gone and that were not counted before.
    pub fn take_removed(&mut self, is_gone: impl Fn(LogPosition) -> bool) -> u64 {
        let places = || self.waiting.iter().map(|command| command.place);
        self.counted
            .retain(|place| places().any(|waiting| waiting == *place));
        let new = places().filter(|place| is_gone(*place) && !self.counted.contains(place));
        let new: Vec<_> = new.collect();
        self.counted.extend(&new);
        new.len() as u64
    }

    /// The place of the first message that waits.
    pub fn first(&self) -> Option<LogPosition> {
        let first = self.waiting.front().map(|first| first.place);
        first.or(self.behind)
    }

    /// Takes a message if it is for this device. Returns false if it does not fit, and the log must
    /// be read again from there. With `always`, one message fits whatever other mailboxes hold.
    fn take(
        &mut self,
        place: LogPosition,
        message: &Message,
        held: &mut Held,
        too_large: &mut Vec<TopicId>,
        always: bool,
    ) -> bool {
        if !self.wants(place, message, too_large) || self.skip(place) {
            return true;
        }
        let payload = message.payload.to_vec();
        // Full, it has rung already.
        let _ = self.bell.0.try_send(());
        let is_owed = always && self.waiting.is_empty();
        let bytes = held.bytes() + held_bytes(message.topic, &payload);
        if !is_owed && (self.waiting.len() >= WAITING_MAX || bytes > BYTES_MAX) {
            self.behind = Some(place);
            return false;
        }
        held.set(bytes);
        self.waiting.push_back(Command {
            id: 0,
            topic: message.topic.to_owned(),
            payload,
            place,
            expiry: message.expiry,
        });
        true
    }

    /// Leaves a message out that the device carried out before the state learned of it.
    fn skip(&mut self, place: LogPosition) -> bool {
        if place.frame > self.skips_to {
            self.skips = 0;
        }
        let is_done = self.skips > 0;
        if is_done {
            self.skips -= 1;
            self.session.place = Some(behind(place));
        }
        is_done
    }

    /// Not its own messages, none from before its place, none twice where two filters match, and
    /// none that no frame can carry.
    fn wants(
        &mut self,
        place: LogPosition,
        message: &Message,
        too_large: &mut Vec<TopicId>,
    ) -> bool {
        let is_old = self.session.place.is_some_and(|first| place < first);
        let is_there = self.waiting.back().is_some_and(|last| place <= last.place);
        let is_own = message.sender == Some(self.name.as_bytes());
        let is_wanted = !is_old && !is_there && !is_own;
        let is_too_large = message.payload.len() > PAYLOAD_BYTES_MAX;
        if is_wanted && is_too_large && self.too_large_at < Some(place) {
            too_large.push(place.partition.topic);
            if self.too_large_at.replace(place).is_none() {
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
    /// The place right after it.
    pub fn behind(&self) -> LogPosition {
        behind(self.place)
    }
}

/// The memory of a command that waits.
fn held_bytes(topic: &str, payload: &[u8]) -> usize {
    size_of::<Command>() + block_bytes(topic.len()) + block_bytes(payload.len())
}

fn behind(place: LogPosition) -> LogPosition {
    let offset = place.offset + 1;
    LogPosition { offset, ..place }
}

/// Whether one of these filters matches a topic.
pub fn is_matched(filters: &[String], topic: &str) -> bool {
    let mut filters = filters.iter();
    filters.any(|filter| door::filter_matches(filter.as_bytes(), topic.as_bytes()))
}

impl<'r> Message<'r> {
    /// Whether it is a command for the device with this name and these filters.
    pub fn is_for(&self, name: &str, filters: &[String]) -> bool {
        self.sender != Some(name.as_bytes()) && is_matched(filters, self.topic)
    }

    /// The message in a record, if it is one for devices.
    pub fn of(view: &'r View<'r>) -> Option<Message<'r>> {
        // One for certain MQTT clients, or for nobody, is old.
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
