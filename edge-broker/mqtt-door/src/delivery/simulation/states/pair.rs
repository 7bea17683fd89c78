//! The two gateways, their log, and the follower's spool. Each frame has at most one record, whose
//! offset is the frame's index. All clocks agree.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use edge_site::state::{ChangeFrame, ClientChange, Clients, DeliveryChange};
use edge_site::{Recency, RecordDate, Stamp};
use fastrand::Rng;

use crate::codec::packet::{Publish, QoS, Will};
use crate::digest::Digest;
use crate::message::{LateMessage, Message};
use crate::order::AppendNumber;
use crate::position::moment::Moment;
use crate::retained::{Found, RetainedIndex, Source};
use crate::separation::topic::births::{self, Births, Committed, Dead, Due, user_of};

/// The store ids of the gateways.
pub(super) const LEADER: u64 = 1;
pub(super) const FOLLOWER: u64 = 2;
pub(super) const VALVE: &str = "valve";
pub(super) const STATUS: &str = "status";
pub(super) const ONLINE: &str = "online";
pub(super) const OFFLINE: &str = "offline";

/// A frame that is written this long after its acceptance is late.
const LATE_MS: i64 = 50;
/// Messages of two gateways that are this far apart have a certain order.
const APART_MS: i64 = 200;

#[derive(Clone, Default)]
pub(super) struct Record {
    pub(super) topic: &'static str,
    pub(super) payload: Bytes,
    pub(super) qos: QoS,
    sender: Bytes,
    pub(super) stamp: Stamp,
    /// The connection whose will it is.
    will: Option<Dead>,
    is_repeated_birth: bool,
}

/// A proposal, and later its frame.
#[derive(Clone, Default)]
pub(super) struct Frame {
    pub(super) record: Option<Record>,
    /// A connection of the device, with its start unless it has ended.
    connection: Option<(Bytes, Option<i64>)>,
    note: Option<(String, DeliveryChange)>,
    pub(super) gateway: u64,
    /// The number of the proposal, which is also that of its append.
    pub(super) proposal: u64,
    seen: u64,
    accepted_ms: i64,
    pub(super) was_spooled: bool,
    /// Both are 0 until it is committed.
    pub(super) index: u64,
    pub(super) logged_ms: i64,
}

impl Frame {
    /// Its record, unless that is a copy, which no subscriber gets.
    pub(super) fn message(&self) -> Option<&Record> {
        self.record.as_ref().filter(|it| !it.stamp.is_copy())
    }

    pub(super) fn late(&self) -> Option<LateMessage> {
        let is_late = self.was_spooled || self.logged_ms > self.accepted_ms + LATE_MS;
        is_late.then_some(LateMessage {
            frame: self.index,
            gateway: self.gateway,
            proposal: self.proposal,
            seen: self.seen,
            is_after_separation: self.was_spooled,
            is_spoolable: true,
        })
    }

    pub(super) fn recency(&self) -> Recency {
        Recency {
            site_ms: self.late().map_or(self.logged_ms, |_| self.accepted_ms),
            gateway: self.gateway,
            is_late: self.late().is_some(),
        }
    }

    /// Its record as the index takes it. Only a frame that is at hand dates it.
    fn found(&self, is_dated: bool) -> Vec<Found> {
        let found = self.record.iter().map(|record| Found {
            topic: record.topic.into(),
            offset: self.index as i64,
            is_message: true,
            qos: record.qos,
            payload: record.payload.clone(),
            will: record.will,
            date: RecordDate {
                stamp: record.stamp,
                frame: (is_dated && !record.stamp.is_copy()).then(|| self.recency()),
            },
            ..Found::default()
        });
        found.collect()
    }
}

/// A message at QoS 0 for the follower's subscribers that are connected.
#[derive(Clone)]
pub(super) struct Live {
    pub(super) topic: &'static str,
    pub(super) payload: Bytes,
    pub(super) moment: Moment,
    /// The frame that brought it from the leader.
    pub(super) frame: Option<u64>,
}

#[derive(Default)]
struct Gateway {
    index: RetainedIndex,
    births: Births,
    owes_birth: bool,
    last_proposal: u64,
}

struct Connection {
    id: Bytes,
    gateway: u64,
    first_ms: i64,
    /// When it died.
    last_ms: Option<i64>,
}

#[derive(Default)]
pub(super) struct Pair {
    pub(super) now_ms: i64,
    pub(super) log: Vec<Frame>,
    pub(super) clients: Clients,
    gateways: [Gateway; 2],
    /// The device's connections whose end their gateway has not noticed.
    connections: Vec<Connection>,
    /// When and where each value of the valve was set.
    valves: Vec<(i64, u64, Bytes)>,
    pub(super) is_cut_off: bool,
    /// All of the follower's proposals, and the numbers of those that are not committed.
    pub(super) proposals: Vec<Frame>,
    uncommitted: VecDeque<u64>,
    /// The last frames that the follower knows to be committed, and that it has dispatched.
    pub(super) committed: u64,
    pub(super) dispatched: u64,
    pub(super) missed_after: Option<u64>,
    /// The proposals that it has dispatched from the spool.
    pub(super) from_spool: Vec<u64>,
    /// The last proposal that its dispatcher knows the log to have.
    pub(super) logged_proposal: u64,
    pub(super) live: Vec<Live>,
}

fn retained(topic: &'static str, payload: Bytes, qos: QoS) -> Publish {
    Publish {
        topic: topic.into(),
        payload,
        qos,
        retain: true,
        ..Publish::default()
    }
}

fn device_will() -> Will {
    Will {
        delay_s: 0,
        heard: None,
        owner: None,
        publish: retained(STATUS, OFFLINE.into(), QoS::AtLeastOnce),
    }
}

impl Record {
    fn due(&self) -> Option<Due<'_>> {
        Some(Due {
            client_id: &self.sender,
            topic: self.topic.as_bytes(),
            payload: Digest::of(&self.payload),
            dead: self.will?,
        })
    }
}

impl Gateway {
    /// Applies a frame to the index and to the births.
    fn follow(&mut self, id: u64, frame: &Frame) {
        let mut found = frame.found(true);
        let own = (frame.gateway == id).then_some((frame.proposal, frame.proposal));
        self.index.apply_frame(frame.index, own, &mut found);
        let (births, source) = (&mut self.births, births::Source::Log);
        match &frame.connection {
            Some((client, Some(since_ms))) if frame.gateway != id => {
                births.handle_connect(client, Some(&device_will()), source, *since_ms);
            }
            Some((client, _)) => births.handle_end(client, source),
            None => {}
        }
        let Some(record) = frame.message() else {
            return;
        };
        self.owes_birth |= births.handle_committed(&Committed {
            sender: &record.sender,
            topic: record.topic.as_bytes(),
            payload: &record.payload,
            qos: record.qos,
            at_ms: found[0].date.site_ms(),
            dead: record.will,
            is_repeated_birth: record.is_repeated_birth,
            is_superseded: found[0].is_superseded,
        });
    }
}

/// What clients do.
impl Pair {
    pub(super) fn set_valve(&mut self, gateway: u64, qos: QoS) {
        let payload = Bytes::from(self.valves.len().to_string());
        self.valves.push((self.now_ms, gateway, payload.clone()));
        let record = self.record(gateway, VALVE, payload.clone(), qos);
        // It does not wait for the earlier messages of its topic, as after a second.
        if gateway == FOLLOWER && qos == QoS::AtMostOnce {
            let append = AppendNumber::known(self.gateway(gateway).last_proposal + 1);
            let message = Arc::new(Message {
                publish: retained(VALVE, payload.clone(), qos),
                ..Message::default()
            });
            let index = &mut self.gateways[1].index;
            index.expect(&message.publish.topic, append.clone());
            let moment = index.make_visible(self.committed, &message, append);
            self.send_live(VALVE, payload, moment, None);
        }
        self.propose(gateway, Some(record), None);
    }

    pub(super) fn connect_device(&mut self, gateway: u64) {
        self.kill_device();
        // Stamps cannot order what follows as closely as a device that takes time to reconnect.
        self.now_ms += APART_MS;
        let (first_ms, id) = (self.now_ms, Bytes::from(self.now_ms.to_string()));
        let birth = retained(STATUS, ONLINE.into(), QoS::AtLeastOnce);
        let births = &mut self.gateway(gateway).births;
        births.handle_connect(
            &id,
            Some(&device_will()),
            births::Source::Local(0),
            first_ms,
        );
        births.handle_publish(&id, &birth, first_ms);
        let mut record = self.record(gateway, STATUS, birth.payload, birth.qos);
        record.sender = id.clone();
        self.propose(gateway, Some(record), Some((id.clone(), Some(first_ms))));
        self.connections.push(Connection {
            id,
            gateway,
            first_ms,
            last_ms: None,
        });
    }

    pub(super) fn kill_device(&mut self) {
        for connection in &mut self.connections {
            connection.last_ms.get_or_insert(self.now_ms);
        }
    }

    pub(super) fn is_device_up(&self) -> bool {
        self.connections.iter().any(|it| it.last_ms.is_none())
    }

    pub(super) fn keep_session(&mut self, client: &str) {
        let changes = vec![ClientChange::Kept(60)];
        self.clients.change_in_epoch(FOLLOWER, client, changes, 0);
    }

    pub(super) fn note(&mut self, client: &str, change: DeliveryChange) {
        self.propose(FOLLOWER, None, None);
        self.proposals.last_mut().unwrap().note = Some((client.to_owned(), change));
    }
}

/// What the gateways do.
impl Pair {
    pub(super) fn new() -> Pair {
        Pair {
            now_ms: 1_000_000,
            ..Pair::default()
        }
    }

    fn gateway(&mut self, id: u64) -> &mut Gateway {
        &mut self.gateways[id as usize - 1]
    }

    pub(super) fn follower_index(&self) -> &RetainedIndex {
        &self.gateways[1].index
    }

    pub(super) fn frame(&self, index: u64) -> &Frame {
        &self.log[index as usize - 1]
    }

    pub(super) fn proposal(&self, number: u64) -> &Frame {
        &self.proposals[number as usize - 1]
    }

    fn record(&mut self, gateway: u64, topic: &'static str, payload: Bytes, qos: QoS) -> Record {
        let newest = self.gateway(gateway).index.newest(topic.as_bytes());
        let site_ms = self.now_ms.max(newest.map_or(0, |it| it.2.site_ms) + 1);
        Record {
            topic,
            payload,
            qos,
            stamp: Stamp::new(site_ms, gateway),
            ..Record::default()
        }
    }

    fn propose(
        &mut self,
        gateway: u64,
        record: Option<Record>,
        connection: Option<(Bytes, Option<i64>)>,
    ) {
        self.gateway(gateway).last_proposal += 1;
        let mut frame = Frame {
            record,
            connection,
            gateway,
            proposal: self.gateway(gateway).last_proposal,
            accepted_ms: self.now_ms,
            ..Frame::default()
        };
        if gateway == LEADER {
            return self.commit(frame);
        }
        frame.seen = self.committed;
        frame.was_spooled = self.is_cut_off || self.unconfirmed().any(|it| it.was_spooled);
        self.uncommitted.push_back(frame.proposal);
        self.proposals.push(frame);
    }

    /// The follower's proposals that it does not know to be committed.
    fn unconfirmed(&self) -> impl Iterator<Item = &Frame> {
        (self.proposals.iter()).filter(|it| !(1..=self.committed).contains(&it.index))
    }

    /// The last proposal that the follower knows to be committed.
    pub(super) fn confirmed_proposal(&self) -> u64 {
        (self.proposals.len() - self.unconfirmed().count()) as u64
    }

    pub(super) fn send_will(&mut self, rng: &mut Rng) {
        let dead = self.connections.iter().filter(|it| it.last_ms.is_some());
        let Some(at) = rng.choice(0..dead.count()) else {
            return;
        };
        let ended = self.connections.remove(at);
        let mut will = self.record(ended.gateway, STATUS, OFFLINE.into(), QoS::AtLeastOnce);
        will.sender = ended.id.clone();
        will.will = Some(Dead {
            user: user_of(&device_will()),
            first_ms: ended.first_ms,
            last_ms: ended.last_ms.unwrap(),
        });
        let (gateway, due) = (self.gateway(ended.gateway), will.due().unwrap());
        (gateway.births).handle_end(&ended.id, births::Source::Local(0));
        let is_sent = !gateway.births.leaves_out(due);
        gateway.owes_birth |= is_sent && gateway.births.handle_will(due, will.qos, false);
        self.propose(
            ended.gateway,
            is_sent.then_some(will),
            Some((ended.id, None)),
        );
    }

    pub(super) fn repeat_birth(&mut self, id: u64) {
        let (now_ms, gateway) = (self.now_ms, self.gateway(id));
        if std::mem::take(&mut gateway.owes_birth)
            && let Some((birth, _)) = gateway.births.take_owed(STATUS.as_bytes(), now_ms)
        {
            let mut record = self.record(id, STATUS, birth.publish.payload, birth.publish.qos);
            (record.sender, record.is_repeated_birth) = (birth.client_id, true);
            self.propose(id, Some(record), None);
        }
    }

    pub(super) fn commit_next(&mut self) {
        if let Some(number) = self.uncommitted.pop_front_if(|_| !self.is_cut_off) {
            self.proposals[number as usize - 1].index = self.log.len() as u64 + 1;
            let mut frame = self.proposal(number).clone();
            let births = &self.gateways[0].births;
            (frame.record).take_if(|it| it.due().is_some_and(|due| births.leaves_out(due)));
            self.commit(frame);
        }
    }

    fn commit(&mut self, mut frame: Frame) {
        (frame.index, frame.logged_ms) = (self.log.len() as u64 + 1, self.now_ms);
        if let Some((client, change)) = frame.note.take() {
            let of_change = ChangeFrame {
                by: frame.gateway,
                index: frame.index,
                site_ms: frame.logged_ms,
                accepted_ms: frame.accepted_ms,
            };
            self.clients.change_delivery(&client, change, of_change);
        }
        self.gateway(LEADER).follow(LEADER, &frame);
        self.log.push(frame);
    }

    pub(super) fn write_copy(&mut self) {
        let index = &self.gateways[0].index;
        if let Some((offset, _, stamp)) = index.superseded.first().and_then(|it| index.newest(it)) {
            let mut copy = self.frame(offset as u64).record.clone().unwrap();
            copy.stamp = stamp.for_copy();
            self.propose(LEADER, Some(copy), None);
        }
    }

    pub(super) fn cut_off(&mut self) {
        self.is_cut_off = true;
        self.missed_after.get_or_insert(self.committed);
        let confirmed = self.confirmed_proposal() as usize;
        (self.proposals[confirmed..].iter_mut()).for_each(|it| it.was_spooled = true);
    }

    pub(super) fn learn(&mut self) {
        if !self.is_cut_off {
            self.committed = self.log.len() as u64;
        }
    }

    /// Ends the separation, and returns whether there was one that could be ended.
    pub(super) fn release(&mut self) -> bool {
        self.learn();
        let is_due = |after: &mut u64| !self.is_cut_off && *after == self.dispatched;
        self.missed_after.take_if(is_due).is_some()
    }

    /// The last frame that the follower may deliver.
    pub(super) fn deliverable(&self) -> u64 {
        self.missed_after.unwrap_or(self.committed)
    }

    fn send_live(&mut self, topic: &'static str, payload: Bytes, at: Moment, frame: Option<u64>) {
        self.live.push(Live {
            topic,
            payload,
            moment: at,
            frame,
        });
    }

    pub(super) fn dispatch_frame(&mut self) {
        if self.dispatched == self.deliverable() {
            return;
        }
        self.dispatched += 1;
        let frame = self.frame(self.dispatched).clone();
        self.gateway(FOLLOWER).follow(FOLLOWER, &frame);
        if frame.gateway == FOLLOWER {
            self.logged_proposal = self.logged_proposal.max(frame.proposal);
        } else if let Some(record) = frame.message().filter(|it| it.qos == QoS::AtMostOnce)
            && !(self.follower_index()).is_replaced_at_qos_0(record.topic.as_bytes())
        {
            let (at, payload) = (Moment::after(frame.index), record.payload.clone());
            self.send_live(record.topic, payload, at, Some(frame.index));
        }
    }

    /// The dispatcher has read the spool before, so the log may have the proposal by now.
    pub(super) fn dispatch_spool(&mut self) {
        let last = (self.from_spool.last().copied().unwrap_or(0)).max(self.logged_proposal);
        let Some(next) = self
            .proposals
            .get(last as usize)
            .filter(|it| it.was_spooled)
        else {
            return;
        };
        let index = &mut self.gateways[1].index;
        index.apply_spooled(next.proposal, &next.found(false), self.committed);
        index.pass(0, next.proposal);
        self.from_spool.push(next.proposal);
    }

    pub(super) fn pass_logged(&mut self) {
        if self.dispatched == self.committed {
            let proposal = self.confirmed_proposal();
            self.gateway(FOLLOWER).index.forget_spooled(proposal);
        }
    }

    pub(super) fn correct(&mut self) {
        if self.dispatched < self.committed {
            return;
        }
        for (topic, last_sent) in self.gateway(FOLLOWER).index.due_corrections() {
            (self.gateway(FOLLOWER).index.corrections).take(&topic, last_sent);
            let topic = if *topic == *VALVE.as_bytes() {
                VALVE
            } else {
                STATUS
            };
            let value = self.retained(FOLLOWER, topic);
            if let Some(payload) = value.filter(|it| Digest::of(it) != last_sent) {
                self.send_live(topic, payload, Moment::MAX, None);
            }
        }
    }

    pub(super) fn has_work(&self) -> bool {
        let has_dead = self.connections.iter().any(|it| it.last_ms.is_some());
        let is_behind = !self.uncommitted.is_empty() || self.dispatched < self.log.len() as u64;
        has_dead || is_behind || self.gateways.iter().any(|it| it.owes_birth)
    }
}

/// What the oracle asks.
impl Pair {
    pub(super) fn payload_in(&self, source: Source) -> Bytes {
        let frame = match source {
            Source::Logged(offset) => self.frame(offset as u64),
            Source::Spooled(number) => self.proposal(number),
            Source::Memory(message) => return message.publish.payload.clone(),
        };
        frame.record.as_ref().unwrap().payload.clone()
    }

    pub(super) fn retained(&self, gateway: u64, topic: &str) -> Option<Bytes> {
        let index = &self.gateways[gateway as usize - 1].index;
        Some(self.payload_in(index.find(topic.as_bytes(), Moment::MAX)?))
    }

    /// A gateway that starts has only the stamps.
    pub(super) fn retained_after_start(&self, topic: &str) -> Option<Bytes> {
        let mut index = RetainedIndex::default();
        for found in self.log.iter().flat_map(|frame| frame.found(false)) {
            index.apply(&found, 0);
        }
        Some(self.payload_in(index.find(topic.as_bytes(), Moment::MAX)?))
    }

    pub(super) fn last_record(&self, topic: &str) -> Option<Bytes> {
        let mut records = self.log.iter().flat_map(|frame| &frame.record);
        Some(records.rfind(|it| it.topic == topic)?.payload.clone())
    }

    /// The valve's last value, unless the other gateway has taken one just before.
    pub(super) fn clearly_newest_valve(&self) -> Option<Bytes> {
        let (at_ms, gateway, payload) = self.valves.last()?;
        let is_rival = |it: &(i64, u64, Bytes)| it.1 != *gateway && it.0 + APART_MS > *at_ms;
        (!self.valves.iter().any(is_rival)).then(|| payload.clone())
    }
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (frames, proposals) = (self.log.len(), self.proposals.len());
        let follower = (self.dispatched, self.missed_after, self.committed);
        let values = [VALVE, STATUS].map(|it| [LEADER, FOLLOWER].map(|at| self.retained(at, it)));
        write!(f, "{frames} frames {follower:?}, ")?;
        write!(f, "{proposals} proposals {:?}, {values:?}", self.from_spool)
    }
}
