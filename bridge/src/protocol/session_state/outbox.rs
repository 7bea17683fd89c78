//! The outbound messages of one session that are in flight, and the stage of each.
//!
//! ```text
//! PUBLISH   QoS 1   sent ── PUBACK ──▶ over
//!           QoS 2   sent ── PUBREC ──▶ received ── PUBREL ──▶ released ── PUBCOMP ──▶ over
//! log                                  delivered                          finished
//! ```
//! Once a client has its PUBREL it forgets the packet id, and takes the message for a new one if it
//! comes again. So a persistent session says in the log that the client received it, before PUBREL
//! leaves.
//!
//! After a start the PUBREL goes again, unless the log knows of the PUBCOMP. Until it does no other
//! message has the packet id: that PUBREL would release the wrong one, which then came twice.
//!
//! A client may skip an acknowledgement, and then its packet id is never free. A later message at
//! QoS 1 takes another id. One at QoS 2 needs its own, so `ack_timeout` ends the connection.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use edge_site::heap::{block_bytes, tree_bytes};
use edge_site::{LogPosition, TopicPartition};

use crate::codec::packet::QoS;
use crate::message::{Attempt, Lease};

/// The messages in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The session outlives its connection.
    is_persistent: bool,
    line: VecDeque<Sent>,
    /// The number of queued messages that were sent on this connection.
    in_flight: usize,
    /// Packet ids that were given one after the other, or passed over.
    numbered: u64,
    /// For a persistent session, this is the position after the last message of the log that came
    /// by here. The client has all that is before it and not in line.
    next: Option<LogPosition>,
    /// Messages that a persistent session has at QoS 2 and that may come again all the same: after
    /// a start of the gateway, and retained ones.
    has: BTreeSet<LogPosition>,
    /// Messages that were in flight to the client when it went are still being looked up.
    is_behind: bool,
    /// The client may have been at another gateway since, so nothing at QoS 2 goes out.
    is_on_hold: bool,
    /// Messages up to this frame may have gone out before a start, or at another gateway. The log
    /// does not say which did, so all of them count as repeats.
    sent_until: u64,
    /// Whether the retained messages of subscriptions from an earlier connection count as repeats.
    repeats_retained: bool,
}

/// How far a client has the messages of the log, at one moment.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The client has those before this position, but for the unacknowledged ones.
    pub(crate) next: Option<LogPosition>,
    unacknowledged: Vec<LogPosition>,
    /// Messages in flight that were counted as dropped already, in the order of the log.
    counted: Vec<LogPosition>,
}

impl Progress {
    pub(crate) fn new(next: Option<LogPosition>, unacknowledged: Vec<LogPosition>) -> Progress {
        Progress {
            next,
            unacknowledged,
            counted: Vec::new(),
        }
    }

    /// Whether the client still lacks the message at this position, and nobody has counted it.
    pub(crate) fn lacks(&self, position: LogPosition) -> bool {
        let lacks = Some(position) >= self.next || self.unacknowledged.contains(&position);
        lacks && self.counted.binary_search(&position).is_err()
    }

    /// Counts the messages in flight, so that a later pass over the log leaves them out.
    pub(crate) fn count_in_flight(&mut self) -> u64 {
        self.counted = std::mem::take(&mut self.unacknowledged);
        self.counted.sort_unstable();
        self.counted.len() as u64
    }
}

/// A message on its way.
#[derive(Debug)]
struct Sent {
    /// Counts messages whose packet id does not follow from their position.
    number: u64,
    pkid: u16,
    qos: QoS,
    stage: Stage,
    /// Later messages that the client has finished on this connection.
    overtakes: u32,
    /// The message's position, as long as it may have to be sent again; that of a retained one has
    /// no frame.
    position: Option<LogPosition>,
    /// The message belongs to a group.
    lease: Option<Arc<Lease>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The message waits for its packet id, which another message has.
    Held,
    /// The message's connection has ended, so it is sent again. Without a position it never is, but
    /// the client may have it at QoS 2.
    Parked,
    Sent,
    Received,
    Released,
    /// The log is about to know that it is over.
    Finished,
}

impl Stage {
    /// Whether the message counts against the client's receive maximum.
    fn counts(self) -> bool {
        matches!(self, Stage::Sent | Stage::Received | Stage::Released)
    }

    /// Whether the next step is the client's.
    fn awaits_client(self) -> bool {
        matches!(self, Stage::Sent | Stage::Released)
    }
}

/// The way of a message that is about to leave at QoS 1 or 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sending {
    /// Send the message under this packet id. `again` says that it may have been sent on an earlier
    /// connection.
    Now { pkid: u16, again: bool },
    /// Another message has its packet id: when that is over.
    Later,
    /// Another message has the packet id, and a PUBREL for this id ends that message.
    After(u16),
    /// A message that the client has skipped has the packet id, and only a new connection ends it.
    NextConnection,
    /// The client has it.
    Never,
}

/// A message that the client has not acknowledged, although it has acknowledged later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Skipped {
    pub(crate) pkid: u16,
    /// The number of those later ones.
    pub(crate) overtakes: u32,
    /// The message keeps the position of its session or its group in the log from moving on.
    pub(crate) holds_position: bool,
}

/// The answer to a PUBREC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receipt {
    /// There is no such message.
    Unknown,
    /// PUBREL may leave.
    Release,
    /// First the log has to say that the client has this message.
    Note(LogPosition),
    /// The message is being noted, or it is still looked up and comes again.
    Wait,
}

/// Packet ids there are: 1 to 65,535.
const PACKET_IDS: u64 = u16::MAX as u64;

/// The first ones are for messages of the log, the others for retained messages. Both are sent side
/// by side: with the same ids one could wait for another that has to wait for it.
#[cfg(not(test))]
const LOGGED_IDS: u64 = 57_344;
/// In tests there are so few that messages meet.
#[cfg(test)]
const LOGGED_IDS: u64 = 97;

/// A message that so many later ones have overtaken is not just late. No window is larger.
const OVERTAKES_MAX: u32 = 4096;

/// The packet id of a message in persistent sessions: neighbours in a partition have different
/// ones.
pub(crate) fn packet_id(position: LogPosition) -> u16 {
    let offset = position.offset.unsigned_abs();
    if position.frame == 0 {
        let retained = offset % (PACKET_IDS - LOGGED_IDS);
        return (LOGGED_IDS + retained + 1) as u16;
    }
    let TopicPartition { topic, partition } = position.partition;
    let topic = topic.as_u128() % u128::from(LOGGED_IDS);
    let spread = topic as u64 + u64::from(partition) * 7919 + offset % LOGGED_IDS;
    (spread % LOGGED_IDS + 1) as u16
}

impl Outbox {
    /// Creates an outbox with nothing in flight.
    pub(crate) fn new(is_persistent: bool) -> Outbox {
        Outbox {
            is_persistent,
            ..Outbox::default()
        }
    }

    /// Whether its session was made to outlive a connection.
    pub(crate) fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    /// Holds QoS 2 back until the log has confirmed a connection's claim, or lets it go on.
    pub(crate) fn set_on_hold(&mut self, is_on_hold: bool) {
        self.is_on_hold = is_on_hold;
    }

    pub(crate) fn is_on_hold(&self) -> bool {
        self.is_on_hold
    }

    /// After a start of the gateway: the client has these messages at QoS 2, and perhaps not the
    /// PUBRELs for these packet ids.
    pub(crate) fn restore(
        &mut self,
        delivered: impl Iterator<Item = LogPosition>,
        unfinished: impl Iterator<Item = u16>,
    ) {
        self.has.extend(delivered);
        self.line.extend(unfinished.map(|pkid| Sent {
            number: 0,
            pkid,
            qos: QoS::ExactlyOnce,
            stage: Stage::Released,
            overtakes: 0,
            position: None,
            lease: None,
        }));
        self.is_behind = true;
    }

    /// Records that the session comes from the log, and its client may have got messages up to this
    /// frame.
    pub(crate) fn expect_repeats_until(&mut self, frame: u64) {
        self.sent_until = frame;
    }

    /// Records that the client turns out to have been away from this frame on.
    pub(crate) fn expect_no_repeats_after(&mut self, frame: u64) {
        self.sent_until = self.sent_until.min(frame);
    }

    /// Records that the retained messages of earlier subscriptions come again, until all are
    /// acknowledged.
    pub(crate) fn expect_retained_repeats(&mut self) {
        self.repeats_retained = true;
    }

    /// Reserves capacity for this many messages at once, if none is in flight.
    pub(crate) fn expect(&mut self, count: usize) {
        if count > 1 && self.line.capacity() == 0 {
            self.line.reserve(count);
        }
    }

    /// A message is about to leave at QoS 1 or 2. It has a `position` if it is to be sent
    /// again after a break; none if somebody else cares for that, such as the group of its `lease`.
    pub(crate) fn send(
        &mut self,
        position: Option<LogPosition>,
        qos: QoS,
        lease: Option<&Arc<Lease>>,
    ) -> Sending {
        let mut sent = Sent {
            number: 0,
            pkid: 0,
            qos,
            stage: Stage::Sent,
            overtakes: 0,
            position,
            lease: lease.cloned(),
        };
        if let Some(position) = position.filter(|_| self.is_persistent) {
            return self.send_by_position(position, sent);
        }
        let (pkid, again) = match lease.and_then(|lease| lease.attempt.as_deref()) {
            Some(attempt) => self.begin_attempt(attempt),
            None => (self.next_pkid(), false),
        };
        (sent.number, sent.pkid) = (self.numbered, pkid);
        self.in_flight += 1;
        self.line.push_back(sent);
        Sending::Now { pkid, again }
    }

    /// The packet id for a message of a group, and whether the client may have been sent it before.
    fn begin_attempt(&mut self, attempt: &Attempt) -> (u16, bool) {
        let earlier = attempt.packet_id();
        let is_free = |pkid: &u16| self.line.iter().all(|sent| sent.pkid != *pkid);
        let pkid = earlier.filter(is_free).unwrap_or_else(|| self.next_pkid());
        attempt.handle_sent(pkid);
        let may_be_repeat = attempt.frame.is_some_and(|frame| frame <= self.sent_until);
        (pkid, earlier.is_some() || may_be_repeat)
    }

    /// The attempt of a group that has this packet id.
    pub(crate) fn attempt_of(&self, pkid: u16) -> Option<&Attempt> {
        let lease = self.line[self.place_of(pkid)?].lease.as_ref()?;
        lease.attempt.as_deref()
    }

    fn send_by_position(&mut self, position: LogPosition, sent: Sent) -> Sending {
        let pkid = packet_id(position);
        let is_new = self.pass(Some(position));
        let is_it = |one: &Sent| one.position == Some(position);
        let at = match self.line.iter().position(is_it) {
            Some(at) if self.line[at].stage.counts() => return Sending::Never,
            Some(at) => at,
            None if !is_new => return Sending::Never,
            None => {
                let stage = Stage::Held;
                self.line.push_back(Sent {
                    pkid,
                    stage,
                    ..sent
                });
                self.line.len() - 1
            }
        };
        self.send_at(at, position)
    }

    /// Sends the message at this position of the line, if its packet id is free.
    fn send_at(&mut self, at: usize, position: LogPosition) -> Sending {
        let Sent { pkid, qos, .. } = self.line[at];
        let other = self.place_of(pkid).filter(|other| *other != at);
        if self.is_on_hold && (qos == QoS::ExactlyOnce || other.is_some()) {
            return Sending::Later;
        }
        if let Some(other) = other {
            let may_change = qos == QoS::AtLeastOnce && self.line[other].overtakes > 0;
            match may_change.then(|| self.spare_pkid(pkid)).flatten() {
                Some(spare) => self.line[at].pkid = spare,
                None => return self.wait_for(other, position),
            }
        }
        let pkid = self.line[at].pkid;
        let stage = std::mem::replace(&mut self.line[at].stage, Stage::Sent);
        self.in_flight += 1;
        let may_be_repeat = match position.frame {
            0 => self.repeats_retained,
            frame => frame <= self.sent_until,
        };
        let again = stage == Stage::Parked || may_be_repeat;
        Sending::Now { pkid, again }
    }

    /// A free packet id of the same kind, far from those of the messages that come next.
    fn spare_pkid(&self, taken: u16) -> Option<u16> {
        let (first, count) = match u64::from(taken) <= LOGGED_IDS {
            true => (1, LOGGED_IDS),
            false => (LOGGED_IDS + 1, PACKET_IDS - LOGGED_IDS),
        };
        let opposite = u64::from(taken) - first + count / 2;
        let mut pkids = (0..count).map(|step| (first + (opposite + step) % count) as u16);
        pkids.find(|pkid| self.line.iter().all(|sent| sent.pkid != *pkid))
    }

    /// Another message has the packet id. What is sent again comes in its old order: if that one
    /// did not come before, it never does.
    fn wait_for(&mut self, other: usize, position: LogPosition) -> Sending {
        let Sent { stage, qos, .. } = self.line[other];
        let is_skipped = self.line[other].overtakes >= OVERTAKES_MAX;
        match (stage, qos) {
            (Stage::Parked, QoS::ExactlyOnce) => {
                let other = &mut self.line[other];
                (other.stage, other.position) = (Stage::Released, None);
                self.in_flight += 1;
                Sending::After(other.pkid)
            }
            (Stage::Parked, _) => {
                self.line.remove(other);
                self.send(Some(position), qos, None)
            }
            (Stage::Released, _) if is_skipped => {
                let other = &mut self.line[other];
                other.overtakes = 0;
                Sending::After(other.pkid)
            }
            (Stage::Sent, _) if is_skipped => Sending::NextConnection,
            _ => Sending::Later,
        }
    }

    /// Gives up the message that waits for its packet id.
    pub(crate) fn give_up_held(&mut self, position: Option<LogPosition>) {
        let is_it = |one: &Sent| one.stage == Stage::Held && one.position == position;
        self.line.retain(|one| !is_it(one));
    }

    /// The message that the client means by a packet id.
    fn place_of(&self, pkid: u16) -> Option<usize> {
        let is_it = |one: &Sent| one.pkid == pkid && one.stage != Stage::Held;
        self.line.iter().position(is_it)
    }

    /// A message comes by: says whether a persistent session does not have it. At QoS 0 that is
    /// all.
    pub(crate) fn pass(&mut self, position: Option<LogPosition>) -> bool {
        let Some(position) = position.filter(|_| self.is_persistent) else {
            return true;
        };
        let is_passed = position.frame > 0 && Some(position) < self.next;
        if position.frame > 0 {
            self.next = self.next.max(Some(position_after(position)));
        }
        !is_passed && !self.has.contains(&position)
    }

    /// The next packet id that no message in flight has.
    fn next_pkid(&mut self) -> u16 {
        loop {
            self.numbered += 1;
            let number = self.numbered;
            let pkid = ((number - 1) % PACKET_IDS + 1) as u16;
            // An id comes again after a whole round: hardly a message is in flight for so long.
            let oldest = self.line.front().map_or(number, |sent| sent.number);
            let is_new_round = self.is_persistent || number - oldest >= PACKET_IDS;
            if !is_new_round || !self.line.iter().any(|sent| sent.pkid == pkid) {
                return pkid;
            }
        }
    }

    /// Completes a message after its PUBACK, or after an answer that refuses it.
    pub(crate) fn acknowledge(&mut self, pkid: u16) {
        // Nearly every client answers in order.
        let is_it = |first: &mut Sent| first.pkid == pkid && first.stage == Stage::Sent;
        if let Some(sent) = self.line.pop_front_if(is_it) {
            self.in_flight -= 1;
            sent.lease.inspect(|lease| lease.done());
            return;
        }
        let is_open = |at: &usize| self.line[*at].stage < Stage::Released;
        let Some(at) = self.place_of(pkid).filter(is_open) else {
            return;
        };
        self.overtake(at);
        if let Some(sent) = self.line.remove(at) {
            self.in_flight -= usize::from(sent.stage.counts());
            sent.lease.inspect(|lease| lease.done());
        }
    }

    /// Records that the client has finished the message at this position of the line, but not those
    /// before it.
    fn overtake(&mut self, at: usize) {
        let earlier = self.line.range_mut(..at);
        for sent in earlier.filter(|sent| sent.stage.awaits_client()) {
            sent.overtakes = sent.overtakes.saturating_add(1);
        }
    }

    /// The oldest message that the client has skipped.
    pub(crate) fn skipped(&self) -> Option<Skipped> {
        let sent = self.awaited().find(|sent| sent.overtakes > 0)?;
        Some(Skipped {
            pkid: sent.pkid,
            overtakes: sent.overtakes,
            holds_position: sent.lease.is_some() || self.is_persistent && sent.position.is_some(),
        })
    }

    /// Whether the client owes an answer.
    pub(crate) fn awaits_client(&self) -> bool {
        self.awaited().next().is_some()
    }

    /// The leases of the messages that the client has not acknowledged.
    pub(crate) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.awaited().filter_map(|sent| sent.lease.as_deref())
    }

    fn awaited(&self) -> impl Iterator<Item = &Sent> {
        self.line.iter().filter(|sent| sent.stage.awaits_client())
    }

    /// PUBREC: the client has a message at QoS 2.
    pub(crate) fn receive(&mut self, pkid: u16) -> Receipt {
        let Some(at) = self.place_of(pkid) else {
            return match self.is_behind {
                true => Receipt::Wait,
                false => Receipt::Unknown,
            };
        };
        let sent = &mut self.line[at];
        self.in_flight += usize::from(sent.stage == Stage::Parked);
        match (sent.stage, sent.position) {
            (Stage::Released | Stage::Finished, _) => Receipt::Release,
            (Stage::Received, _) => Receipt::Wait,
            (_, Some(position)) if self.is_persistent => {
                sent.stage = Stage::Received;
                Receipt::Note(position)
            }
            _ => {
                sent.stage = Stage::Released;
                Receipt::Release
            }
        }
    }

    /// Releases a message for its PUBREL, once the log says that the client has it.
    pub(crate) fn release(&mut self, pkid: u16) {
        if let Some(at) = self.place_of(pkid) {
            let sent = &mut self.line[at];
            sent.stage = Stage::Released;
            let retained = sent.position.take().filter(|at| at.frame == 0);
            self.has.extend(retained);
        }
    }

    /// PUBCOMP: the message is over. Says whether the log has to know before its packet id is free.
    pub(crate) fn finish(&mut self, pkid: u16) -> bool {
        let is_released = |at: &usize| self.line[*at].stage == Stage::Released;
        let Some(at) = self.place_of(pkid).filter(is_released) else {
            return false;
        };
        self.overtake(at);
        self.in_flight -= 1;
        self.line[at].stage = Stage::Finished;
        if !self.is_persistent {
            self.free(pkid);
        }
        self.is_persistent
    }

    /// Records that the log knows that the message is over.
    pub(crate) fn free(&mut self, pkid: u16) {
        let is_over = |one: &Sent| one.pkid == pkid && one.stage == Stage::Finished;
        self.line.retain(|one| !is_over(one));
    }

    /// Messages that count against the client's receive maximum.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The oldest position in the log that the client did not acknowledge.
    pub(crate) fn cursor(&self) -> Option<LogPosition> {
        let positions = self.line.iter().filter_map(|sent| sent.position);
        positions.filter(|at| at.frame > 0).min()
    }

    /// Frames of the log with messages that the client did not acknowledge.
    pub(crate) fn frames(&self) -> impl Iterator<Item = u64> {
        let frames = self
            .line
            .iter()
            .filter_map(|sent| Some(sent.position?.frame));
        frames.filter(|frame| *frame > 0)
    }

    /// How far the client is. A session that is not persistent knows only its unacknowledged
    /// messages.
    pub(crate) fn progress(&self) -> Progress {
        let open = self.line.iter().filter(|sent| sent.stage < Stage::Received);
        let places = open.filter_map(|sent| sent.position);
        Progress::new(self.next, places.filter(|at| at.frame > 0).collect())
    }

    /// Marks the messages in flight to be sent again on the next connection.
    pub(super) fn park(&mut self) {
        (self.in_flight, self.is_behind) = (0, true);
        // Retained messages are looked up anew, and others without a position are not ours to
        // repeat.
        let is_ours = |sent: &Sent| match sent.position {
            Some(at) => at.frame > 0 || sent.qos == QoS::ExactlyOnce,
            None => !matches!(sent.stage, Stage::Sent | Stage::Received),
        };
        self.line.retain(is_ours);
        self.line.shrink_to_fit();
        for sent in &mut self.line {
            sent.overtakes = 0;
            sent.stage = match sent.stage {
                Stage::Sent | Stage::Received => Stage::Parked,
                // The log did not take that.
                Stage::Finished => Stage::Released,
                other => other,
            };
        }
    }

    /// Prepares the outbox for a new connection.
    pub(crate) fn resume(&mut self) {
        self.in_flight = self.released().count();
    }

    /// The packet ids whose PUBREL the client may lack.
    pub(crate) fn released(&self) -> impl Iterator<Item = u16> {
        let line = self.line.iter();
        line.filter_map(|sent| (sent.stage == Stage::Released).then_some(sent.pkid))
    }

    /// Handles reaching the end of the log. Messages that did not come again are deleted or no
    /// longer wanted. `held` is the message that waits for its packet id.
    pub(crate) fn caught_up(&mut self, held: Option<LogPosition>) {
        if !std::mem::take(&mut self.is_behind) {
            return;
        }
        self.has.retain(|at| at.frame == 0);
        self.line.retain(|sent| match sent.stage {
            Stage::Held => sent.position == held,
            Stage::Parked => sent.qos == QoS::ExactlyOnce,
            _ => true,
        });
        let parked = self.line.iter_mut();
        for sent in parked.filter(|sent| sent.stage == Stage::Parked) {
            sent.position.take_if(|at| at.frame > 0);
        }
    }

    /// Whether a retained message is in flight.
    pub(crate) fn has_retained_in_flight(&self) -> bool {
        let retained = |sent: &Sent| sent.position.is_some_and(|at| at.frame == 0);
        let mut line = self.line.iter();
        line.any(|sent| retained(sent) && sent.stage != Stage::Parked)
    }

    /// Records that no retained message comes again.
    pub(crate) fn forget_retained(&mut self) {
        self.has.retain(|at| at.frame > 0);
        self.repeats_retained = false;
    }

    /// The memory that it points to.
    pub(crate) fn held_bytes(&self) -> usize {
        let line = block_bytes(self.line.capacity() * size_of::<Sent>());
        line + tree_bytes::<LogPosition>(self.has.len())
    }

    /// Gives memory back that a quiet session does not need.
    pub(crate) fn rest(&mut self) {
        if self.line.is_empty() && self.line.capacity() > 0 {
            self.line = VecDeque::new();
        }
    }
}

/// The position right after a message.
fn position_after(position: LogPosition) -> LogPosition {
    LogPosition {
        offset: position.offset + 1,
        ..position
    }
}
