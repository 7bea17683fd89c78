//! PUBACK and PUBREC, which are sent in the order in which the publishes arrived.
//!
//! One append carries many publishes, and a read needs several appends if ack levels differ. Each
//! publish is queued with the number of its append, and the head of the queue is acknowledged once
//! that append completes. A publish in two appends waits for both, and is refused if either is.
//!
//! ```text
//! queue     p1→7  p2→7  p3→8  p4→7     appends  7: done   8: in flight
//! sent      p1 p2                      p4 waits for p3
//! ```

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use edge_site::{AckLevel, Appended, Refused};

use super::timers::SPACE_CHECK_MS;
use super::{Close, Protocol};
use crate::codec::packet::{Limit, QoS, Reason, Reply, Version};
use crate::codec::{PLAIN_PUBACK_BYTES, put_plain_puback};
use crate::message::Outcome;
use crate::protocol::Mark;
use crate::queue::push_sparingly;

/// The location of a publish's records in the appends of its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Queued {
    /// Number of the append.
    pub(crate) append: u64,
    /// The index of the record in the append.
    pub(crate) item: usize,
    /// An earlier append that holds the retained record, if that was submitted separately.
    pub(crate) apart: Option<u64>,
    /// The topic and partition, if the acknowledgement is to report them.
    pub(crate) destination: Option<(Arc<str>, u32)>,
}

/// The answer to a publish.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The publish has reached its ack level. The pairs are user properties for MQTT 5.
    Done(Vec<(String, String)>),
    /// Refused with this code, before it was appended.
    Code(Reason),
    /// The publish is refused for now, for lack of capacity.
    Later { is_from_disk: bool },
    /// The publish is refused permanently.
    Never(Close),
    /// The outcome is unknown, so the client has to send the publish again.
    Lost(Reason, &'static str),
}

/// A publish that waits for its acknowledgement.
struct Waiting {
    pkid: u16,
    qos: QoS,
    stage: Stage,
}

enum Stage {
    Queued(Queued),
    Answered(Answer),
}

/// An append of this connection.
#[derive(Default)]
struct Append {
    /// The number of queued publishes that wait for this append.
    waiting: u32,
    outcome: Option<Outcome>,
}

/// The queue of unacknowledged publishes, and the appends that they wait for.
#[derive(Default)]
pub(super) struct AckQueue {
    entries: VecDeque<Waiting>,
    appends: VecDeque<Append>,
    /// Number of the first of `appends`.
    first_append: u64,
}

/// The maximum size of a PUBACK without its user properties.
const PUBACK_BYTES_MAX: usize = 12;

impl Protocol {
    /// Numbers a new append. `handle_outcome` must be called for each, even if it has no publishes.
    pub(crate) fn open_append(&mut self) -> u64 {
        push_sparingly(&mut self.acks.appends, Append::default());
        self.acks.first_append + self.acks.appends.len() as u64 - 1
    }

    /// Queues the acknowledgement for a publish whose append is about to be submitted.
    pub(crate) fn handle_queued(&mut self, pkid: u16, qos: QoS, queued: Queued) {
        if qos == QoS::ExactlyOnce {
            self.session.marks.insert(pkid, Mark::Storing);
        }
        for number in queued.appends() {
            if let Some(append) = self.acks.append(number) {
                append.waiting += 1;
            }
        }
        self.acks.push(pkid, qos, Stage::Queued(queued));
    }

    /// Queues the answer for a publish that was refused before it became part of an append.
    pub(crate) fn handle_refused(
        &mut self,
        now_ms: u64,
        pkid: u16,
        qos: QoS,
        refused: &Refused,
    ) -> Option<Close> {
        self.answer(now_ms, pkid, qos, answer_of(refused))
    }

    /// Queues the PUBACK for a publish that was delivered without being stored.
    pub(crate) fn handle_unstored(&mut self, now_ms: u64, pkid: u16) -> Option<Close> {
        let answer = unstored(self.wants_positions());
        self.answer(now_ms, pkid, QoS::AtLeastOnce, answer)
    }

    /// Records that the publishes with these records of a failed append were delivered. `items` is
    /// sorted. They are acknowledged with the outcome of the append.
    pub(crate) fn handle_unstored_items(&mut self, append: u64, items: &[usize]) {
        let mut count = 0;
        for waiting in &mut self.acks.entries {
            if let Stage::Queued(queued) = &waiting.stage
                && queued.append == append
                && items.binary_search(&queued.item).is_ok()
            {
                waiting.stage = Stage::Answered(unstored(queued.destination.is_some()));
                count += 1;
            }
        }
        if let Some(append) = self.acks.append(append) {
            append.waiting -= count;
        }
    }

    /// Records the outcome of an append, and acknowledges publishes up to the first undecided one.
    pub(crate) fn handle_outcome(
        &mut self,
        now_ms: u64,
        append: u64,
        outcome: Outcome,
    ) -> Option<Close> {
        let close = self.settle_pending_acks(append, &outcome);
        if let Some(append) = self.acks.append(append) {
            append.outcome = Some(outcome);
        }
        self.acks.forget_done();
        self.flush_acks(now_ms).or(close)
    }

    /// Queues a publish whose answer is already known.
    pub(super) fn answer(
        &mut self,
        now_ms: u64,
        pkid: u16,
        qos: QoS,
        answer: Answer,
    ) -> Option<Close> {
        self.acks.push(pkid, qos, Stage::Answered(answer));
        self.flush_acks(now_ms)
    }

    fn flush_acks(&mut self, now_ms: u64) -> Option<Close> {
        let mut close = None;
        self.flush_plain_acks();
        while let Some((pkid, qos, answer)) = self.acks.next_answered() {
            match answer {
                // The client will resend it, and it is then recognised as a duplicate.
                Answer::Done(_) if self.withholds_acks && qos == QoS::ExactlyOnce => {
                    self.session.marks.insert(pkid, Mark::Stored);
                }
                _ if self.withholds_acks => {}
                Answer::Done(user) => self.acknowledge(pkid, qos, Reason::SUCCESS, user),
                Answer::Code(reason) => self.acknowledge(pkid, qos, reason, Vec::new()),
                Answer::Later { .. } if self.version == Version::V5 => {
                    self.acknowledge(pkid, qos, Reason::QUOTA_EXCEEDED, Vec::new());
                }
                Answer::Later { is_from_disk } => {
                    self.session.marks.remove(&pkid);
                    self.withholds_acks = true;
                    self.held_since_ms.get_or_insert(now_ms);
                    self.space_check_at_ms = is_from_disk.then_some(now_ms + SPACE_CHECK_MS);
                }
                Answer::Never(refusal)
                    if self.version == Version::V5
                        && refusal.why.reason != Reason::PACKET_TOO_LARGE =>
                {
                    self.acknowledge(pkid, qos, refusal.why.reason, Vec::new());
                }
                Answer::Never(refusal) => close = Some(refusal),
                Answer::Lost(reason, what) => close = Some(Close::gateway(reason, what)),
            }
            self.withholds_acks |= close.is_some();
        }
        close
    }

    /// The fast path for the common case: the first append is stored whole, and its publishes at
    /// the head of the queue get a PUBACK without properties.
    fn flush_plain_acks(&mut self) {
        let AckQueue {
            entries,
            appends,
            first_append,
        } = &mut self.acks;
        let Some(Append {
            waiting,
            outcome: Some(Ok(appended)),
        }) = appends.front_mut()
        else {
            return;
        };
        if self.withholds_acks || !appended.refused.is_empty() {
            return;
        }
        self.transmit
            .reserve(*waiting as usize * PLAIN_PUBACK_BYTES);
        while let Some(Waiting {
            pkid,
            qos: QoS::AtLeastOnce,
            stage: Stage::Queued(queued),
        }) = entries.front()
            && queued.append == *first_append
            && queued.apart.is_none()
            && queued.destination.is_none()
        {
            put_plain_puback(*pkid, &mut self.transmit);
            entries.pop_front();
            *waiting -= 1;
        }
        self.acks.forget_done();
    }

    fn acknowledge(&mut self, pkid: u16, qos: QoS, reason: Reason, user: Vec<(String, String)>) {
        if qos == QoS::ExactlyOnce {
            match self.session.marks.get_mut(&pkid) {
                // After an error, the client may reuse this id for a new message (MQTT 5 §4.3.3).
                Some(_) if reason.is_error() => drop(self.session.marks.remove(&pkid)),
                Some(mark) => *mark = Mark::Stored,
                None => {}
            }
            return self.reply(&Reply::PubRec(pkid, reason));
        }
        // User properties must not exceed the client's Maximum Packet Size (MQTT 5 §3.4.2.2.3).
        let user_bytes: usize = user.iter().map(|(k, v)| 5 + k.len() + v.len()).sum();
        let fits = user_bytes + PUBACK_BYTES_MAX <= self.packet_bytes_max;
        let user = if fits { user } else { Vec::new() };
        self.reply(&Reply::PubAck(pkid, reason, user));
    }

    /// Frees memory that an idle connection does not need.
    pub(crate) fn rest(&mut self) {
        if self.acks.entries.is_empty() {
            self.acks.entries = VecDeque::new();
        }
        if self.acks.appends.is_empty() {
            self.acks.appends = VecDeque::new();
        }
        if self.session.marks.is_empty() {
            self.session.marks = HashMap::new();
        }
        if self.pending_acks.is_empty() {
            self.pending_acks = VecDeque::new();
        }
        self.session.outbox.rest();
    }

    /// The memory of the acknowledgement queue.
    pub(crate) fn ack_queue_bytes(&self) -> usize {
        let (entries, appends) = (&self.acks.entries, &self.acks.appends);
        entries.capacity() * size_of::<Waiting>() + appends.capacity() * size_of::<Append>()
    }

    /// Appends that have no outcome yet.
    pub(crate) fn appends_in_flight(&self) -> usize {
        self.acks.appends.len()
    }

    /// The number of publishes in the acknowledgement queue, including any that will not be
    /// answered.
    pub(crate) fn in_line(&self) -> usize {
        self.acks.entries.len()
    }

    /// Whether the client has more publishes in flight than the CONNACK allowed, as MQTT.js does. A
    /// client within the limit is never paused, so its other packets are handled while its window
    /// is full.
    pub(crate) fn exceeds_receive_maximum(&self) -> bool {
        self.version == Version::V5 && self.in_line() > usize::from(self.limits.in_flight_max)
    }

    /// Publishes whose acknowledgement may still come.
    pub(crate) fn unacked(&self) -> usize {
        if self.withholds_acks {
            0
        } else {
            self.in_line()
        }
    }
}

impl Queued {
    /// The numbers of the publish's appends, in order.
    fn appends(&self) -> impl Iterator<Item = u64> {
        self.apart.into_iter().chain([self.append])
    }

    /// The first refusal among the publish's appends, or else the result of the last one. Returns
    /// `None` while that is undecided.
    fn answer(&self, entries: &AckQueue) -> Option<Answer> {
        let mut last = None;
        for number in self.appends() {
            let at = number.checked_sub(entries.first_append)? as usize;
            match entries.appends.get(at)?.outcome.as_ref()? {
                Ok(appended) => last = Some(appended),
                Err(refused) => return Some(answer_of(refused)),
            }
        }
        last.map(|appended| self.answer_in(appended))
    }

    /// Returns the answer for an append that succeeded, but may have omitted this record.
    fn answer_in(&self, appended: &Appended) -> Answer {
        match appended.refusal_of(self.item) {
            Some(refused) => answer_of(refused),
            None => Answer::Done(self.user_properties(appended)),
        }
    }

    /// The `edge-*` user properties that report where the message is stored.
    fn user_properties(&self, appended: &Appended) -> Vec<(String, String)> {
        let Some((topic, partition)) = &self.destination else {
            return Vec::new();
        };
        let mut user_properties = vec![
            ("edge-ack".to_owned(), appended.level.as_str().to_owned()),
            ("edge-topic".to_owned(), topic.to_string()),
            ("edge-partition".to_owned(), partition.to_string()),
        ];
        if let Some(offset) = appended.offsets.get(self.item) {
            user_properties.push(("edge-offset".to_owned(), offset.to_string()));
        }
        user_properties
    }
}

impl AckQueue {
    fn push(&mut self, pkid: u16, qos: QoS, stage: Stage) {
        push_sparingly(&mut self.entries, Waiting { pkid, qos, stage });
    }

    fn append(&mut self, number: u64) -> Option<&mut Append> {
        let at = number.checked_sub(self.first_append)?;
        self.appends.get_mut(at as usize)
    }

    /// Pops the head of the queue if its answer is known.
    fn next_answered(&mut self) -> Option<(u16, QoS, Answer)> {
        let answer = match &self.entries.front()?.stage {
            Stage::Queued(queued) => Some(queued.answer(self)?),
            Stage::Answered(_) => None,
        };
        let Waiting { pkid, qos, stage } = self.entries.pop_front()?;
        let answer = match stage {
            Stage::Queued(queued) => {
                for number in queued.appends() {
                    if let Some(append) = self.append(number) {
                        append.waiting -= 1;
                    }
                }
                self.forget_done();
                answer?
            }
            Stage::Answered(answer) => answer,
        };
        Some((pkid, qos, answer))
    }

    /// Removes the leading appends that are complete and that no publish waits for.
    fn forget_done(&mut self) {
        let is_done = |append: &Append| append.waiting == 0 && append.outcome.is_some();
        while self.appends.front().is_some_and(is_done) {
            self.appends.pop_front();
            self.first_append += 1;
        }
    }
}

/// The answer to a publish that was delivered without being stored.
fn unstored(names_level: bool) -> Answer {
    let level = || ("edge-ack".to_owned(), AckLevel::Memory.as_str().to_owned());
    Answer::Done(names_level.then(level).into_iter().collect())
}

/// Maps a refusal to an answer. A full or poisoned store is temporary, whereas a record that is too
/// large or not permitted is refused permanently.
fn answer_of(refused: &Refused) -> Answer {
    match refused {
        Refused::Full { .. } | Refused::Poisoned { .. } | Refused::ReadOnly => Answer::Later {
            is_from_disk: refused.is_from_disk(),
        },
        Refused::TooLarge { bytes, bytes_max } => {
            let what = "a message is too large for the topic it is routed to";
            let limit = Limit::passed("max.message.bytes", *bytes, *bytes_max);
            Answer::Never(Close::refused(Reason::PACKET_TOO_LARGE, what).by(limit))
        }
        Refused::UnknownTopic => {
            let what =
                "the topic that a message is routed to does not exist and may not be created";
            Answer::Never(Close::refused(Reason::NOT_AUTHORIZED, what))
        }
        Refused::Stopping => Answer::Lost(Reason::SERVER_SHUTTING_DOWN, "the gateway is stopping"),
        // `OutOfOrder` and `NoTransaction` apply only to Kafka producers.
        Refused::NoLeader
        | Refused::Unknown
        | Refused::OutOfOrder { .. }
        | Refused::Fenced
        | Refused::NoTransaction => {
            Answer::Lost(Reason::SERVER_BUSY, "a message has to be sent again")
        }
    }
}
