//! A model of the MQTT door of one gateway: it claims, serves and checks sessions as
//! `edge-broker/mqtt-door/src/cluster` does, with one message in flight in each direction.

use std::collections::{BTreeSet, VecDeque};

use edge_site::control::Control;
use edge_site::state::{ClientChange, SessionMove, SessionStart, State, Subscribed};
use edge_site::{AckLevel, AppendRequest, Appended, Change, LogPosition, Refused};
use kafka_wire::Record;

use super::basis::{Basis, Logged, OpenClaim, View};
use super::{CLIENTS, Log, Packet, Shared};
use crate::node::{KAFKA_TICKETS, Told, Up};
use crate::site::Site;

#[derive(Default)]
pub(super) struct Door {
    /// Connections that it has not accepted yet, each with its client.
    pub(super) backlog: Vec<(usize, Shared)>,
    /// The start of the gateway that the memory is of.
    start: u64,
    last_ticket: u64,
    is_in_sync: bool,
    slots: [Slot; CLIENTS],
    /// The request that ends a round of checks, and the clients that are due then.
    round: Option<(u64, Vec<(usize, u64)>)>,
}

/// All that a door has of one client.
#[derive(Default)]
struct Slot {
    copy: Option<Session>,
    connection: Option<Connection>,
    /// The number of its last invalidation, and its open claim.
    unchecked: Option<(u64, Option<OpenClaim>)>,
    /// The request with which the door adopts its session.
    adoption: Option<u64>,
}

struct Session {
    basis: Basis,
    marks: BTreeSet<u16>,
    /// The client has all messages before this frame, and those in `has`.
    place: u64,
    has: BTreeSet<LogPosition>,
    unfinished: BTreeSet<u16>,
}

struct Connection {
    link: Shared,
    phase: Phase,
    /// Its last claim was for a new session.
    is_new: bool,
    /// Answers that wait for their requests.
    owed: VecDeque<(u64, Owed)>,
    in_flight: Option<LogPosition>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    New,
    /// Until when it waits for the owner.
    Asking(u64),
    /// The request, the frame that it names as seen, and until when the client waits.
    Claiming(u64, u64, u64),
    OnHold,
    Confirmed,
}

#[derive(Clone, Copy)]
enum Owed {
    PubAck,
    PubRec(u16),
    PubComp(u16),
    PubRel(u16),
    Free(u16),
}

/// The gateway as the door sees it during one step.
struct Gateway<'a> {
    site: &'a mut Site,
    number: usize,
    log: &'a Log,
    last_ticket: &'a mut u64,
    is_in_sync: bool,
}

impl Door {
    pub(super) fn step(&mut self, site: &mut Site, number: usize, log: &Log) {
        let node = &site.nodes[number];
        if node.up.is_none() || node.starts != self.start {
            let start = if node.up.is_some() { node.starts } else { 0 };
            self.restart(start);
        }
        if node.up.is_none() || site.is_paused(number) {
            return;
        }
        let mut gateway = Gateway {
            site,
            number,
            log,
            last_ticket: &mut self.last_ticket,
            is_in_sync: self.is_in_sync,
        };
        for (client, what) in std::mem::take(&mut gateway.site.nodes[number].moves) {
            let client: usize = client.parse().unwrap();
            self.slots[client].follow(&mut gateway, client, what);
        }
        for (client, link) in self.backlog.drain(..) {
            self.slots[client].accept(&mut gateway, client, link);
        }
        for (client, slot) in self.slots.iter_mut().enumerate() {
            slot.step(&mut gateway, client);
        }
        self.is_in_sync = reconcile(&mut gateway, &mut self.slots, &mut self.round);
    }

    fn restart(&mut self, start: u64) {
        let connections = self.slots.iter().flat_map(|slot| &slot.connection);
        let waiting = self.backlog.iter().map(|(_, link)| link);
        for link in connections.map(|one| &one.link).chain(waiting) {
            link.borrow_mut().is_closed_by_door = true;
        }
        *self = Door {
            start,
            ..Door::default()
        };
    }

    pub(super) fn is_calm(&self, log: &Log) -> bool {
        let is_calm = |slot: &Slot| match (&slot.connection, &slot.copy) {
            _ if slot.unchecked.is_some() || slot.adoption.is_some() => false,
            (Some(one), Some(copy)) => {
                let is_open =
                    one.phase == Phase::Confirmed && one.link.borrow().ends_at_ms.is_none();
                is_open && copy.next(log, u64::MAX).is_none()
            }
            (connection, _) => connection.is_none(),
        };
        self.is_in_sync && self.backlog.is_empty() && self.slots.iter().all(is_calm)
    }
}

/// Checks the clients that were invalidated, or notes the places. True once the door is in sync.
fn reconcile(
    gateway: &mut Gateway,
    slots: &mut [Slot],
    round: &mut Option<(u64, Vec<(usize, u64)>)>,
) -> bool {
    let unchecked = slots.iter().enumerate();
    let unchecked = unchecked.filter_map(|(client, slot)| Some((client, slot.unchecked?.0)));
    let unchecked: Vec<_> = unchecked.collect();
    match round.take() {
        None if unchecked.is_empty() && gateway.is_in_sync => gateway.note_positions(slots),
        None if gateway.has_leader() => *round = Some((gateway.say(0, Vec::new()), unchecked)),
        None => {}
        Some((ticket, due)) => match gateway.outcome(ticket) {
            None => *round = Some((ticket, due)),
            Some(Err(_)) => {}
            Some(Ok(_)) => {
                for (client, number) in due {
                    slots[client].check(gateway, client, number);
                }
                if !gateway.is_in_sync {
                    slots.iter_mut().for_each(Slot::invalidate);
                }
                return true;
            }
        },
    }
    gateway.is_in_sync
}

impl Slot {
    fn invalidate(&mut self) {
        self.unchecked.get_or_insert_default().0 += 1;
    }

    fn claim(&self) -> Option<OpenClaim> {
        self.unchecked?.1
    }

    fn view(&self, gateway: &Gateway, client: usize) -> View {
        let (state, name) = (gateway.state(), client.to_string());
        View {
            seen: state.applied_index,
            site_ms: 0,
            logged: Logged::of(state, &name, gateway.id()),
            basis: self.copy.as_ref().map(|copy| copy.basis),
            claim: self.claim(),
            was_asked_for: false,
        }
    }

    fn reload(&mut self, gateway: &Gateway, client: usize, basis: Basis) {
        let place = self
            .view(gateway, client)
            .logged
            .map_or(0, |one| one.position);
        let session = gateway.state().clients.get(&client.to_string());
        let session = session.cloned().unwrap_or_default();
        self.copy = Some(Session {
            basis,
            marks: session.unreleased,
            place,
            has: session.delivered,
            unfinished: session.unfinished,
        });
    }

    fn is_served(&self) -> bool {
        let phase = self.connection.as_ref().map(|one| one.phase);
        matches!(phase, Some(Phase::OnHold | Phase::Confirmed))
    }

    fn accept(&mut self, gateway: &mut Gateway, client: usize, link: Shared) {
        self.close(gateway, client, true);
        self.connection = Some(Connection {
            link,
            phase: Phase::New,
            is_new: false,
            owed: VecDeque::new(),
            in_flight: None,
        });
    }

    /// Ends the connection. Outcomes that are still to come are not waited for.
    fn close(&mut self, gateway: &mut Gateway, client: usize, sends_will: bool) {
        let was_served = self.is_served();
        let Some(connection) = self.connection.take() else {
            return;
        };
        connection.link.borrow_mut().is_closed_by_door = true;
        match connection.phase {
            Phase::Claiming(_, seen, _) => self.set_claim(Some(OpenClaim::Proposed(seen))),
            Phase::Asking(_) => self.invalidate(),
            _ => {}
        }
        if was_served {
            if sends_will {
                gateway.send_will(client, self.claim().is_some());
            }
            gateway.note(client, ClientChange::Left);
        }
    }

    fn set_claim(&mut self, claim: Option<OpenClaim>) {
        if claim.is_some() {
            self.invalidate();
        }
        self.unchecked.iter_mut().for_each(|one| one.1 = claim);
    }

    fn follow(&mut self, gateway: &mut Gateway, client: usize, what: SessionMove) {
        let view = self.view(gateway, client);
        let is_connecting = self.connection.is_some() && !self.is_served();
        if let (SessionMove::Wanted { by: to, .. }, Some(logged)) = (what, view.logged)
            && logged.epoch.requested_by == to
            && !is_connecting
        {
            self.close(gateway, client, true);
            let exact = self
                .copy
                .as_ref()
                .filter(|_| view.is_confirmed() && gateway.is_in_sync);
            let place = exact.map_or(logged.position, |copy| copy.place(gateway));
            gateway.say(client, vec![ClientChange::HandedOver { to, place }]);
        }
        self.invalidate();
    }

    fn check(&mut self, gateway: &mut Gateway, client: usize, number: u64) {
        let is_connecting = self.connection.is_some() && !self.is_served();
        if is_connecting || self.unchecked.map(|one| one.0) != Some(number) {
            return;
        }
        let view = self.view(gateway, client);
        let basis = Basis::Held(view.logged.map_or(0, |one| one.epoch.since));
        self.unchecked = None;
        if let Some(copy) = self.copy.as_mut().filter(|_| view.is_confirmed()) {
            copy.basis = basis;
            let on_hold = self
                .connection
                .as_mut()
                .filter(|one| one.phase == Phase::OnHold);
            return on_hold.into_iter().for_each(|one| one.confirm(copy));
        }
        self.copy = None;
        if self.connection.is_some() {
            self.close(gateway, client, false);
            self.invalidate();
        } else if view.logged.is_some_and(|logged| logged.is_ours) {
            self.reload(gateway, client, basis);
            gateway.note(client, ClientChange::Left);
        }
    }

    fn step(&mut self, gateway: &mut Gateway, client: usize) {
        self.adopt(gateway, client);
        let Some(Connection { link, phase, .. }) = &self.connection else {
            return;
        };
        let (now_ms, phase) = (gateway.site.now.mono_ms, *phase);
        let has_ended = link.borrow().ends_at_ms.is_some_and(|ms| ms <= now_ms);
        let is_well = match phase {
            Phase::Claiming(ticket, seen, until_ms) => {
                return self.await_claim(gateway, client, (ticket, seen), now_ms > until_ms);
            }
            Phase::New | Phase::Asking(_) if !has_ended => return self.ask(gateway, client, phase),
            Phase::New | Phase::Asking(_) => false,
            Phase::OnHold | Phase::Confirmed => {
                let (connection, copy) = (self.connection.as_mut(), self.copy.as_mut());
                connection.unwrap().serve(gateway, client, copy.unwrap()) && !has_ended
            }
        };
        if !is_well {
            self.close(gateway, client, true);
        }
    }

    /// Now and then the leader takes the session of a gateway for gone, rightly or not.
    fn adopt(&mut self, gateway: &mut Gateway, client: usize) {
        if let Some(ticket) = self.adoption {
            if gateway.outcome(ticket).is_some() {
                self.adoption = None;
                self.invalidate();
                if self.connection.is_none() {
                    gateway.send_will(client, false);
                }
            }
        } else if gateway.up().core.leads() && gateway.site.rng.u8(..150) == 0 {
            let view = self.view(gateway, client);
            let unclaimed = ClientChange::Unclaimed { seen: view.seen };
            let adopt = |from| gateway.say(client, vec![unclaimed, ClientChange::Adopted { from }]);
            let from = view.foreign().map(|one| one.gateway);
            self.adoption = from.map(adopt);
        }
    }

    fn ask(&mut self, gateway: &mut Gateway, client: usize, phase: Phase) {
        let (view, now_ms) = (self.view(gateway, client), gateway.site.now.mono_ms);
        let (seen, start) = (view.seen, view.start(false));
        let is_foreign = view.foreign().is_some() && gateway.has_leader();
        let next = match phase {
            Phase::Asking(until_ms) if is_foreign && now_ms < until_ms => return,
            // The owner may seem silent although it is not.
            Phase::New if is_foreign && gateway.site.rng.u8(..4) > 0 => {
                gateway.say(client, vec![ClientChange::Requested { seen, ends: false }]);
                Phase::Asking(now_ms + 600)
            }
            _ => {
                self.copy.take_if(|_| !view.is_copy_usable());
                let expiry_s = u32::MAX;
                let mut changes = vec![ClientChange::Claimed {
                    seen,
                    expiry_s,
                    start,
                }];
                let all = || ClientChange::Subscribed("#".into(), Subscribed::default());
                changes.extend((start == SessionStart::New).then(all));
                let timeout_ms = if gateway.has_leader() { 800 } else { 0 };
                Phase::Claiming(gateway.say(client, changes), seen, now_ms + timeout_ms)
            }
        };
        let connection = self.connection.as_mut().unwrap();
        (connection.phase, connection.is_new) = (next, start == SessionStart::New);
    }

    fn await_claim(
        &mut self,
        gateway: &mut Gateway,
        client: usize,
        (ticket, seen): (u64, u64),
        is_overdue: bool,
    ) {
        let claim = match gateway.outcome(ticket) {
            None if !is_overdue => return,
            Some(Err(Refused::Fenced)) => {
                return self.connection.as_mut().unwrap().phase = Phase::New;
            }
            Some(Ok(_)) => None,
            None => Some(OpenClaim::Proposed(seen)),
            Some(Err(_)) => Some(OpenClaim::Refused),
        };
        self.set_claim(claim);
        let view = self.view(gateway, client);
        if claim.is_none() && !(view.basis.is_some() && view.is_confirmed()) {
            let basis = Basis::Held(view.logged.map_or(0, |one| one.epoch.since));
            self.reload(gateway, client, basis);
        } else if self.copy.is_none() {
            self.reload(gateway, client, Basis::Provisional);
        }
        let (connection, copy) = (
            self.connection.as_mut().unwrap(),
            self.copy.as_mut().unwrap(),
        );
        connection.send(Packet::ConnAck(connection.is_new && claim.is_none()));
        connection.phase = Phase::OnHold;
        match claim {
            None => connection.confirm(copy),
            Some(_) => copy.marks.clear(),
        }
    }
}

fn packet_id(position: LogPosition) -> u16 {
    position.offset as u16 % 3 + 1
}

impl Connection {
    fn send(&self, packet: Packet) {
        self.link.borrow_mut().to_client.push_back(packet);
    }

    fn confirm(&mut self, copy: &Session) {
        self.phase = Phase::Confirmed;
        copy.unfinished
            .iter()
            .for_each(|pkid| self.send(Packet::PubRel(*pkid)));
    }

    /// False if the connection has to end.
    fn serve(&mut self, gateway: &mut Gateway, client: usize, copy: &mut Session) -> bool {
        let packets = std::mem::take(&mut self.link.borrow_mut().to_door);
        for packet in packets {
            self.handle(gateway, client, copy, packet);
        }
        while let Some(outcome) = self.owed.front().and_then(|one| gateway.outcome(one.0)) {
            let owed = self.owed.pop_front().unwrap().1;
            gateway.site.seen.fenced += u64::from(outcome == Err(Refused::Fenced));
            if outcome.is_err() {
                return false;
            }
            self.answer(copy, owed);
        }
        let is_free = self.in_flight.is_none() && copy.unfinished.is_empty();
        if is_free && self.phase == Phase::Confirmed {
            let next = copy.next(gateway.log, gateway.state().applied_index);
            self.in_flight = next.map(|(position, _)| *position);
            next.inspect(|(at, value)| self.send(Packet::Publish(packet_id(*at), value.clone())));
        }
        true
    }

    fn handle(&mut self, gateway: &mut Gateway, client: usize, copy: &Session, packet: Packet) {
        let mut say = |change| gateway.say(client, vec![change]);
        self.owed.push_back(match packet {
            Packet::Publish(pkid, _) if copy.marks.contains(&pkid) => {
                gateway.site.seen.repeats += 1;
                return self.send(Packet::PubRec(pkid));
            }
            Packet::Publish(pkid, value) => {
                let mark = Some(ClientChange::Received(pkid));
                (gateway.store(client, 0, value, mark), Owed::PubRec(pkid))
            }
            Packet::Online => {
                let value = format!("{client}:online");
                (gateway.store(client, 1, value, None), Owed::PubAck)
            }
            Packet::PubRel(pkid) => (say(ClientChange::Released(pkid)), Owed::PubComp(pkid)),
            Packet::PubRec(pkid) => {
                let delivered = ClientChange::Delivered(self.in_flight.unwrap(), pkid);
                (say(delivered), Owed::PubRel(pkid))
            }
            Packet::PubComp(pkid) => (say(ClientChange::Finished(pkid)), Owed::Free(pkid)),
            Packet::ConnAck(_) | Packet::PubAck => unreachable!("only doors say it"),
        });
    }

    fn answer(&mut self, copy: &mut Session, owed: Owed) {
        self.send(match owed {
            Owed::PubAck => Packet::PubAck,
            Owed::PubRec(pkid) => {
                copy.marks.insert(pkid);
                Packet::PubRec(pkid)
            }
            Owed::PubComp(pkid) => {
                copy.marks.remove(&pkid);
                Packet::PubComp(pkid)
            }
            Owed::PubRel(pkid) => {
                copy.has.extend(self.in_flight);
                copy.unfinished.insert(pkid);
                Packet::PubRel(pkid)
            }
            Owed::Free(pkid) => {
                copy.unfinished.remove(&pkid);
                self.in_flight = None;
                return;
            }
        });
    }
}

impl Session {
    /// The first message up to a frame that the client does not have.
    fn next<'l>(&self, log: &'l Log, applied: u64) -> Option<&'l (LogPosition, String)> {
        let lacks = |at: &LogPosition| at.frame >= self.place && !self.has.contains(at);
        let next = log.records[0].values().find(|(at, _)| lacks(at));
        next.filter(|(at, _)| at.frame <= applied)
    }

    fn place(&self, gateway: &Gateway) -> u64 {
        let applied = gateway.state().applied_index;
        let next = self.next(gateway.log, applied);
        next.map_or(applied + 1, |(at, _)| at.frame).max(self.place)
    }
}

impl Gateway<'_> {
    fn up(&self) -> &Up {
        self.site.nodes[self.number].up.as_ref().unwrap()
    }

    fn state(&self) -> &State {
        self.up().core.state()
    }

    fn id(&self) -> u64 {
        self.up().core.store_id()
    }

    fn has_leader(&self) -> bool {
        self.up().core.leader().is_some()
    }

    fn append(&mut self, request: AppendRequest) -> u64 {
        let node = &mut self.site.nodes[self.number];
        *self.last_ticket += 1;
        let (now, ticket) = (node.now(self.site.now), KAFKA_TICKETS + *self.last_ticket);
        node.up
            .as_mut()
            .unwrap()
            .core
            .handle_append(now, ticket, request);
        ticket
    }

    fn outcome(&mut self, ticket: u64) -> Option<Result<Appended, Refused>> {
        match self.site.nodes[self.number]
            .up
            .as_mut()?
            .told
            .remove(&ticket)?
        {
            Told::Spent(outcome) => Some(outcome),
            Told::Replied(_) => unreachable!("the door makes no calls"),
        }
    }

    fn say(&mut self, client: usize, changes: Vec<ClientChange>) -> u64 {
        let mut request = AppendRequest::batches(Vec::new(), AckLevel::Disk);
        let change = |changes| Change::client_in_order(&client.to_string(), changes);
        request
            .changes
            .extend((!changes.is_empty()).then(|| change(changes)));
        self.append(request)
    }

    fn store(
        &mut self,
        client: usize,
        to: usize,
        value: String,
        with: Option<ClientChange>,
    ) -> u64 {
        let record = Record {
            value: Some(value.into()),
            ..Record::default()
        };
        let items = vec![(self.log.partitions[to], record)];
        let mut request = AppendRequest::records(items, AckLevel::Disk);
        request.in_log = to == 0;
        let change = |change| Change::client(Some(0), &client.to_string(), change);
        request.changes.extend(with.map(change));
        self.append(request)
    }

    fn send_will(&mut self, client: usize, unless_away: bool) {
        let fence = ClientChange::Fence { unless_away };
        self.store(client, 1, format!("{client}:offline"), Some(fence));
    }

    fn add_note(&mut self, note: Control) {
        let node = &mut self.site.nodes[self.number];
        let now = node.now(self.site.now);
        node.up.as_mut().unwrap().core.handle_note(now, note);
    }

    fn note(&mut self, client: usize, change: ClientChange) {
        let (client, changes) = (client.to_string(), vec![change]);
        self.add_note(Control::Client { client, changes });
    }

    fn note_positions(&mut self, slots: &[Slot]) {
        if self.site.rng.u8(..10) > 0 {
            return;
        }
        let copies = slots.iter().enumerate();
        let copies = copies.filter_map(|(client, slot)| Some((client, slot.copy.as_ref()?)));
        let places = copies.map(|(client, copy)| (client.to_string(), Some(copy.place(self))));
        let places: Vec<_> = places.collect();
        if !places.is_empty() {
            self.add_note(Control::Delivered { to: 0, places });
        }
    }
}
