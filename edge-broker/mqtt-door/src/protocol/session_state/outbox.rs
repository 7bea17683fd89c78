//! The outbound messages of one session that are in flight, and the stage of each.
//!
//! ```text
//! PUBLISH   QoS 1   sent ── PUBACK ──▶ done
//!           QoS 2   sent ── PUBREC ──▶ received ── PUBREL ──▶ released ── PUBCOMP ──▶ done
//! log                                  delivered                          finished
//! ```
//! After a PUBREL, the client forgets the packet id and would treat a resent message as new. So a
//! persistent session records the client's receipt in the log before the PUBREL is sent.
//!
//! After a restart, the PUBREL is resent unless the log has recorded the PUBCOMP. Until then, no
//! other message may use the packet id, because that PUBREL would release the wrong message, which
//! could then be delivered twice.
//!
//! If a client skips an acknowledgement, that packet id never becomes free. A later QoS 1 message
//! then takes another id. A QoS 2 message cannot, so `ack_timeout` ends the connection.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use edge_site::heap::{block_bytes, tree_bytes};
use edge_site::state::Acknowledged;
use edge_site::{LogPosition, TopicPartition};

use crate::codec::packet::QoS;
use crate::message::{Attempt, Lease};
use crate::position::is_retained;
use crate::position::progress::Progress;

/// The messages in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The session outlives its connection.
    is_persistent: bool,
    queue: VecDeque<Sent>,
    /// The number of queued messages that were sent on this connection.
    in_flight: usize,
    /// The counter for sequential packet ids, which includes the ids that were skipped.
    numbered: u64,
    /// For a persistent session, the position after the last log message that this outbox has seen.
    /// The client has every earlier message that is not in `queue`.
    next: Option<LogPosition>,
    /// QoS 2 messages that a persistent session's client has received, but that may be offered
    /// again. That happens after a gateway restart, and with retained messages.
    received: BTreeSet<LogPosition>,
    /// Whether the messages that were in flight at the last disconnect are still being read from
    /// the log.
    is_behind: bool,
    /// The outbox stays behind until the messages of all frames before this one were offered.
    behind_before: u64,
    /// Whether QoS 2 deliveries are paused, because the client may have used another gateway since.
    is_on_hold: bool,
    /// Messages up to this frame may have been sent before a restart or by another gateway. The log
    /// does not record which, so all are marked as duplicates.
    sent_until: u64,
    /// The last frame with a message that the client has acknowledged ahead of an earlier one.
    overtaken_in: u64,
    /// Whether the retained messages of subscriptions from an earlier connection count as repeats.
    repeats_retained: bool,
}

/// An outbound message whose delivery is not complete.
#[derive(Debug)]
struct Sent {
    /// The value of `numbered` when the message was sent, or 0 if its packet id is derived from its
    /// position.
    number: u64,
    pkid: u16,
    qos: QoS,
    stage: Stage,
    /// The number of later messages that the client has completed on this connection.
    overtakes: u32,
    /// The message's position, for as long as it may have to be resent.
    position: Option<LogPosition>,
    /// The lease, if the message comes from a shared subscription or the spool.
    lease: Option<Arc<Lease>>,
}

impl Sent {
    fn new(pkid: u16, qos: QoS, stage: Stage, position: Option<LogPosition>) -> Sent {
        Sent {
            number: 0,
            pkid,
            qos,
            stage,
            overtakes: 0,
            position,
            lease: None,
        }
    }

    /// The message's position, unless it is a retained message, which no session reads in order.
    fn position_in_log(&self) -> Option<LogPosition> {
        self.position.filter(|at| !is_retained(*at))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The message waits for its packet id, which another message has.
    Held,
    /// The connection has ended, so the message will be resent. Without a position it cannot be,
    /// but its packet id stays reserved, because the client may have received it at QoS 2.
    Parked,
    Sent,
    Received,
    Released,
    /// The PUBCOMP has arrived and is being recorded in the log.
    Finished,
}

impl Stage {
    /// Whether the message counts against the client's receive maximum.
    fn is_in_flight(self) -> bool {
        matches!(self, Stage::Sent | Stage::Received | Stage::Released)
    }

    /// Whether the next step is the client's.
    fn awaits_client(self) -> bool {
        matches!(self, Stage::Sent | Stage::Released)
    }
}

/// Whether and when a QoS 1 or 2 message can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sending {
    /// Send the message under this packet id. `is_resend` says that it may have been sent on an
    /// earlier connection.
    Now { pkid: u16, is_resend: bool },
    /// Wait until another message has freed the packet id, or until the outbox is no longer on
    /// hold.
    Later,
    /// Send a PUBREL for this packet id first, to complete the message that is using it.
    After(u16),
    /// A message that the client has skipped is using the packet id, which only a reconnect can
    /// free.
    NextConnection,
    /// The client already has the message.
    Never,
}

/// A message that the client has not acknowledged, although it has acknowledged later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Skipped {
    pub(crate) pkid: u16,
    /// The number of later messages that the client has acknowledged.
    pub(crate) overtakes: u32,
    /// Whether the message prevents the log position of its session or group from advancing.
    pub(crate) holds_position: bool,
}

/// The answer to a PUBREC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receipt {
    /// There is no such message.
    Unknown,
    /// The PUBREL can be sent.
    Release,
    /// The log must first record that the client has the message at this position.
    Note(LogPosition),
    /// No answer is due yet, because the receipt is being stored or the message is about to be
    /// resent.
    Wait,
}

/// The number of packet ids, which run from 1 to 65,535.
const PACKET_IDS: u64 = u16::MAX as u64;

/// Packet ids up to this one are for messages from the log, and the rest for retained messages. The
/// two kinds are sent concurrently, so sharing ids could make them wait for each other.
#[cfg(not(test))]
const LOGGED_IDS: u64 = 57_344;
/// Tests use few ids, so that collisions occur.
#[cfg(test)]
const LOGGED_IDS: u64 = 97;

/// Once this many later messages have overtaken a message, it counts as skipped rather than late,
/// since no window is larger.
const OVERTAKES_MAX: u32 = 4096;

/// The log remembers this many open messages of a session. What the client has acknowledged beyond
/// them comes again after a restart or a move.
const OPEN_MAX: usize = 1024;

/// Derives the packet id for a persistent session from a message's position. Consecutive messages
/// in a partition get different ids.
pub(crate) fn packet_id(position: LogPosition) -> u16 {
    let offset = position.offset.unsigned_abs();
    if is_retained(position) {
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

    /// Whether the session was created as persistent.
    pub(crate) fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    /// Pauses or resumes QoS 2 deliveries, which wait until the log has confirmed the connection's
    /// claim.
    pub(crate) fn set_on_hold(&mut self, is_on_hold: bool) {
        self.is_on_hold = is_on_hold;
    }

    pub(crate) fn is_on_hold(&self) -> bool {
        self.is_on_hold
    }

    /// Restores the QoS 2 state from the log. The client has the `delivered` messages, but may lack
    /// the PUBRELs for the `unfinished` packet ids.
    pub(crate) fn restore(
        &mut self,
        delivered: impl Iterator<Item = LogPosition>,
        unfinished: impl Iterator<Item = u16>,
    ) {
        self.received.extend(delivered);
        let released = |pkid| Sent::new(pkid, QoS::ExactlyOnce, Stage::Released, None);
        self.queue.extend(unfinished.map(released));
        self.is_behind = true;
    }

    /// Restores which messages from the frame `from` on the client has. Call `restore` first.
    pub(crate) fn restore_acknowledged(&mut self, acknowledged: &Acknowledged, from: u64) {
        self.next = Some(acknowledged.next);
        let open = acknowledged.open.iter();
        for &position in open.filter(|at| at.frame >= from && !self.received.contains(at)) {
            let pkid = packet_id(position);
            let held = Sent::new(pkid, QoS::AtLeastOnce, Stage::Held, Some(position));
            self.queue.push_back(held);
        }
    }

    /// Which messages of the log the client of a persistent session has acknowledged.
    pub(crate) fn acknowledged(&self) -> Option<Acknowledged> {
        let mut next = self.next?;
        let mut open: Vec<_> = self.positions().collect();
        open.sort_unstable();
        if let Some(&first_left_out) = open.get(OPEN_MAX) {
            next = first_left_out;
            open.truncate(OPEN_MAX);
        }
        Some(Acknowledged { next, open })
    }

    /// Whether the client has acknowledged a message after one that it has left open.
    pub(crate) fn has_gap(&self) -> bool {
        self.overtaken_in > 0
            && self
                .cursor()
                .is_some_and(|at| at.frame <= self.overtaken_in)
    }

    /// The frame of the last message that a persistent session has sent from the log, or 0.
    pub(crate) fn last_frame(&self) -> u64 {
        self.next.map_or(0, |next| next.frame)
    }

    /// Records that the session comes from the log, and its client may have got messages up to this
    /// frame.
    pub(crate) fn expect_repeats_until(&mut self, frame: u64) {
        self.sent_until = frame;
    }

    /// Records that the log had reached this frame when the client connected. The client may have
    /// had those messages at another gateway, although the dispatcher here has not come to them.
    pub(crate) fn expect_offers_until(&mut self, frame: u64) {
        self.behind_before = frame + 1;
    }

    /// Records that the client was offline from this frame on, so later messages are not
    /// duplicates.
    pub(crate) fn expect_no_repeats_after(&mut self, frame: u64) {
        self.sent_until = self.sent_until.min(frame);
    }

    /// Marks retained messages as duplicates, until those of earlier subscriptions are all
    /// acknowledged.
    pub(crate) fn expect_retained_repeats(&mut self) {
        self.repeats_retained = true;
    }

    /// Reserves capacity for this many messages at once, if none is in flight.
    pub(crate) fn expect(&mut self, count: usize) {
        if count > 1 && self.queue.capacity() == 0 {
            self.queue.reserve(count);
        }
    }

    /// Registers a QoS 1 or 2 message and decides whether it can be sent. `position` is needed to
    /// resend it after a reconnect, and is `None` if something else does that, such as the group
    /// that issued `lease`.
    pub(crate) fn send(
        &mut self,
        position: Option<LogPosition>,
        qos: QoS,
        lease: Option<&Arc<Lease>>,
    ) -> Sending {
        let mut sent = Sent::new(0, qos, Stage::Sent, position);
        sent.lease = lease.cloned();
        if self.is_persistent
            && let Some(position) = position
        {
            return self.send_by_position(position, sent);
        }
        let (pkid, is_resend) = match lease.and_then(|lease| lease.attempt.as_deref()) {
            Some(attempt) => self.begin_attempt(attempt),
            None => (self.next_pkid(), false),
        };
        sent.number = self.numbered;
        sent.pkid = pkid;
        self.in_flight += 1;
        self.queue.push_back(sent);
        Sending::Now { pkid, is_resend }
    }

    /// The packet id for a message of a group, and whether the client may have been sent it before.
    fn begin_attempt(&mut self, attempt: &Attempt) -> (u16, bool) {
        let earlier = attempt.packet_id();
        let is_free = |pkid: &u16| self.queue.iter().all(|sent| sent.pkid != *pkid);
        let pkid = earlier.filter(is_free).unwrap_or_else(|| self.next_pkid());
        attempt.handle_sent(pkid);
        let may_be_repeat = attempt.frame.is_some_and(|frame| frame <= self.sent_until);
        (pkid, earlier.is_some() || may_be_repeat)
    }

    /// The shared subscription's delivery attempt for the message with this packet id.
    pub(crate) fn attempt_of(&self, pkid: u16) -> Option<&Attempt> {
        let lease = self.queue[self.index_of(pkid)?].lease.as_ref()?;
        lease.attempt.as_deref()
    }

    fn send_by_position(&mut self, position: LogPosition, sent: Sent) -> Sending {
        let (pkid, qos) = (packet_id(position), sent.qos);
        let is_new = self.pass(Some(position));
        let is_match = |one: &Sent| one.position == Some(position);
        let at = match self.queue.iter().position(is_match) {
            Some(at) if self.queue[at].stage.is_in_flight() => return Sending::Never,
            Some(at) => at,
            None if !is_new => return Sending::Never,
            None => {
                let stage = Stage::Held;
                self.queue.push_back(Sent {
                    pkid,
                    stage,
                    ..sent
                });
                self.queue.len() - 1
            }
        };
        // The log does not say at which QoS an open message was sent.
        if self.queue[at].stage == Stage::Held {
            self.queue[at].qos = qos;
        }
        self.send_at(at, position)
    }

    /// Sends the message at index `at` of `queue`, if its packet id is free.
    fn send_at(&mut self, at: usize, position: LogPosition) -> Sending {
        let Sent { pkid, qos, .. } = self.queue[at];
        let other = self.index_of(pkid).filter(|other| *other != at);
        if self.is_on_hold && (qos == QoS::ExactlyOnce || other.is_some()) {
            return Sending::Later;
        }
        if let Some(other) = other {
            let may_change = qos == QoS::AtLeastOnce && self.queue[other].overtakes > 0;
            match may_change.then(|| self.spare_pkid(pkid)).flatten() {
                Some(spare) => self.queue[at].pkid = spare,
                None => return self.wait_for(other, position),
            }
        }
        let pkid = self.queue[at].pkid;
        let stage = std::mem::replace(&mut self.queue[at].stage, Stage::Sent);
        self.in_flight += 1;
        let may_be_repeat = match is_retained(position) {
            true => self.repeats_retained,
            false => position.frame <= self.sent_until,
        };
        let is_resend = stage == Stage::Parked || may_be_repeat;
        Sending::Now { pkid, is_resend }
    }

    /// A free packet id of the same kind, far from those of the messages that come next.
    fn spare_pkid(&self, taken: u16) -> Option<u16> {
        let (first, count) = match u64::from(taken) <= LOGGED_IDS {
            true => (1, LOGGED_IDS),
            false => (LOGGED_IDS + 1, PACKET_IDS - LOGGED_IDS),
        };
        let opposite = u64::from(taken) - first + count / 2;
        let mut pkids = (0..count).map(|step| (first + (opposite + step) % count) as u16);
        pkids.find(|pkid| self.queue.iter().all(|sent| sent.pkid != *pkid))
    }

    /// Handles a packet id that the message at index `other` is using. Messages are resent in their
    /// original order, so a parked message that has not been resent by now never will be.
    fn wait_for(&mut self, other: usize, position: LogPosition) -> Sending {
        let Sent { stage, qos, .. } = self.queue[other];
        let is_skipped = self.queue[other].overtakes >= OVERTAKES_MAX;
        match (stage, qos) {
            (Stage::Parked, QoS::ExactlyOnce) => {
                let other = &mut self.queue[other];
                other.stage = Stage::Released;
                other.position = None;
                self.in_flight += 1;
                Sending::After(other.pkid)
            }
            (Stage::Parked, _) => {
                self.queue.remove(other);
                self.send(Some(position), qos, None)
            }
            (Stage::Released, _) if is_skipped => {
                let other = &mut self.queue[other];
                other.overtakes = 0;
                Sending::After(other.pkid)
            }
            (Stage::Sent, _) if is_skipped => Sending::NextConnection,
            _ => Sending::Later,
        }
    }

    /// Gives up the message that waits for its packet id.
    pub(crate) fn give_up_held(&mut self, position: Option<LogPosition>) {
        let is_match = |one: &Sent| one.stage == Stage::Held && one.position == position;
        self.queue.retain(|one| !is_match(one));
    }

    /// The index in `queue` of the message that was sent with this packet id.
    fn index_of(&self, pkid: u16) -> Option<usize> {
        let is_match = |one: &Sent| one.pkid == pkid && one.stage != Stage::Held;
        self.queue.iter().position(is_match)
    }

    /// Advances past a message, and returns false if a persistent session has already seen it. A
    /// QoS 0 message needs no other tracking.
    pub(crate) fn pass(&mut self, position: Option<LogPosition>) -> bool {
        let Some(position) = position else {
            return true;
        };
        if !self.is_persistent {
            return true;
        }
        // Retained messages come in the order of their topics, so they do not move `next`.
        if !is_retained(position) {
            if self.is_behind {
                self.forget_parked_before(position);
            }
            if Some(position) < self.next {
                return false;
            }
            let offset = position.offset + 1;
            self.next = Some(LogPosition { offset, ..position });
        }
        !self.received.contains(&position)
    }

    /// Gives up the parked messages before this one, which a limit or retention has dropped. If the
    /// session went back to them after the next disconnect, they would follow newer messages.
    fn forget_parked_before(&mut self, position: LogPosition) {
        self.queue.retain_mut(|sent| {
            let is_earlier = sent.position_in_log().is_some_and(|at| at < position);
            if sent.stage != Stage::Parked || !is_earlier {
                return true;
            }
            // The client may have received a QoS 2 message, so its packet id stays reserved.
            sent.position = None;
            sent.qos == QoS::ExactlyOnce
        });
    }

    /// The next packet id that no message in flight has.
    fn next_pkid(&mut self) -> u16 {
        loop {
            self.numbered += 1;
            let number = self.numbered;
            let pkid = ((number - 1) % PACKET_IDS + 1) as u16;
            // Sequential ids repeat only after a full cycle, so the search is rarely needed.
            let oldest = self.queue.front().map_or(number, |sent| sent.number);
            let may_collide = self.is_persistent || number - oldest >= PACKET_IDS;
            if !may_collide || !self.queue.iter().any(|sent| sent.pkid == pkid) {
                return pkid;
            }
        }
    }

    /// Completes a message after its PUBACK, or after an answer that refuses it.
    pub(crate) fn acknowledge(&mut self, pkid: u16) {
        // Nearly every client answers in order.
        let is_match = |first: &mut Sent| first.pkid == pkid && first.stage == Stage::Sent;
        if let Some(sent) = self.queue.pop_front_if(is_match) {
            self.in_flight -= 1;
            sent.lease.inspect(|lease| lease.done());
            return;
        }
        let is_open = |at: &usize| self.queue[*at].stage < Stage::Released;
        let Some(at) = self.index_of(pkid).filter(is_open) else {
            return;
        };
        self.overtake(at);
        if let Some(sent) = self.queue.remove(at) {
            let frame = sent.position.map_or(0, |at| at.frame);
            self.overtaken_in = self.overtaken_in.max(frame);
            self.in_flight -= usize::from(sent.stage.is_in_flight());
            sent.lease.inspect(|lease| lease.done());
        }
    }

    /// Records that the client has completed the message at index `at` ahead of the earlier ones.
    fn overtake(&mut self, at: usize) {
        let earlier = self.queue.range_mut(..at);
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
        self.queue.iter().filter(|sent| sent.stage.awaits_client())
    }

    /// PUBREC: the client has a message at QoS 2.
    pub(crate) fn receive(&mut self, pkid: u16) -> Receipt {
        let Some(at) = self.index_of(pkid) else {
            // While the outbox is on hold, the message may be one that only another gateway has.
            return match self.is_behind || self.is_on_hold {
                true => Receipt::Wait,
                false => Receipt::Unknown,
            };
        };
        let sent = &mut self.queue[at];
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
        if let Some(at) = self.index_of(pkid) {
            let sent = &mut self.queue[at];
            sent.stage = Stage::Released;
            let retained = sent.position.take().filter(|at| is_retained(*at));
            self.received.extend(retained);
        }
    }

    /// Handles a PUBCOMP. Returns whether the log must record it before the packet id is free.
    pub(crate) fn finish(&mut self, pkid: u16) -> bool {
        let is_released = |at: &usize| self.queue[*at].stage == Stage::Released;
        let Some(at) = self.index_of(pkid).filter(is_released) else {
            return false;
        };
        self.overtake(at);
        self.in_flight -= 1;
        self.queue[at].stage = Stage::Finished;
        if !self.is_persistent {
            self.free(pkid);
        }
        self.is_persistent
    }

    /// Frees the packet id of a finished message.
    pub(crate) fn free(&mut self, pkid: u16) {
        let is_finished = |one: &Sent| one.pkid == pkid && one.stage == Stage::Finished;
        self.queue.retain(|one| !is_finished(one));
    }

    /// Messages that count against the client's receive maximum.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The oldest position in the log that the client did not acknowledge.
    pub(crate) fn cursor(&self) -> Option<LogPosition> {
        self.positions().min()
    }

    fn positions(&self) -> impl Iterator<Item = LogPosition> {
        self.queue.iter().filter_map(Sent::position_in_log)
    }

    /// Frames of the log with messages that the client did not acknowledge.
    pub(crate) fn frames(&self) -> impl Iterator<Item = u64> {
        self.positions().map(|at| at.frame)
    }

    /// Returns the client's progress. A session that is not persistent tracks only its
    /// unacknowledged messages.
    pub(crate) fn progress(&self) -> Progress {
        let open = self.queue.iter().filter(|it| it.stage < Stage::Received);
        Progress::new(self.next, open.filter_map(Sent::position_in_log).collect())
    }

    /// Marks the messages in flight to be sent again on the next connection.
    pub(super) fn park(&mut self) {
        self.in_flight = 0;
        self.is_behind = true;
        // Retained messages are looked up again, and messages without a position are resent by
        // their source.
        let is_resent_here = |sent: &Sent| match sent.position {
            Some(at) => !is_retained(at) || sent.qos == QoS::ExactlyOnce,
            None => !matches!(sent.stage, Stage::Sent | Stage::Received),
        };
        self.queue.retain(is_resent_here);
        self.queue.shrink_to_fit();
        for sent in &mut self.queue {
            sent.overtakes = 0;
            sent.stage = match sent.stage {
                Stage::Sent | Stage::Received => Stage::Parked,
                // The log did not store the completion.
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
        let queue = self.queue.iter();
        queue.filter_map(|sent| (sent.stage == Stage::Released).then_some(sent.pkid))
    }

    /// Handles reaching the dispatcher, after the messages of all frames before `next_frame` were
    /// offered. Those that have not been resent by now were deleted or are no longer wanted. `held`
    /// is the message that waits for its packet id.
    pub(crate) fn caught_up(&mut self, next_frame: u64, held: Option<LogPosition>) {
        if next_frame < self.behind_before || !std::mem::take(&mut self.is_behind) {
            return;
        }
        self.received.retain(|at| is_retained(*at));
        self.queue.retain(|sent| match sent.stage {
            Stage::Held => sent.position == held,
            Stage::Parked => sent.qos == QoS::ExactlyOnce,
            _ => true,
        });
        let parked = self.queue.iter_mut();
        for sent in parked.filter(|sent| sent.stage == Stage::Parked) {
            sent.position.take_if(|at| !is_retained(*at));
        }
    }

    /// Whether a message of an earlier connection has yet to be sent again.
    pub(crate) fn has_unsent(&self) -> bool {
        let mut queue = self.queue.iter();
        queue.any(|sent| sent.stage <= Stage::Parked && sent.position_in_log().is_some())
    }

    /// Whether a retained message is in flight.
    pub(crate) fn has_retained_in_flight(&self) -> bool {
        let retained = |sent: &Sent| sent.position.is_some_and(is_retained);
        let mut queue = self.queue.iter();
        queue.any(|sent| retained(sent) && sent.stage != Stage::Parked)
    }

    /// Whether the message at this position is in flight on this connection.
    pub(crate) fn is_in_flight(&self, position: LogPosition) -> bool {
        let mut queue = self.queue.iter();
        queue.any(|sent| sent.position == Some(position) && sent.stage.is_in_flight())
    }

    /// The offsets of the retained messages that the client has not acknowledged.
    pub(crate) fn open_retained(&self) -> BTreeSet<i64> {
        let positions = self.queue.iter().filter_map(|sent| sent.position);
        let retained = positions.filter(|at| is_retained(*at));
        retained.map(|at| at.offset).collect()
    }

    /// Drops the duplicate tracking for retained messages, once none can be offered again.
    pub(crate) fn forget_retained(&mut self) {
        self.received.retain(|at| !is_retained(*at));
        self.repeats_retained = false;
    }

    /// The heap memory of the outbox.
    pub(crate) fn held_bytes(&self) -> usize {
        let queue = block_bytes(self.queue.capacity() * size_of::<Sent>());
        queue + tree_bytes::<LogPosition>(self.received.len())
    }

    /// Frees memory that an idle session does not need.
    pub(crate) fn rest(&mut self) {
        if self.queue.is_empty() && self.queue.capacity() > 0 {
            self.queue = VecDeque::new();
        }
    }
}
