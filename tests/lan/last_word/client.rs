//! The thread of a client. After each disconnect it takes the next server.
//!
//! A topic has one message in flight at most, which is sent again until it has its PUBACK. The
//! thread sleeps in its socket between its timers, so that many runs can share a machine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, End, Packet, publish, subscribe};

use super::address::Servers;
use super::cast::{COMMANDS, Profile, Role, STATES, STATUS};
use super::journal::{Journal, What};

/// The longest time for which the thread does not look at its orders.
const POLL: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(250);
const DIAL_MAX: Duration = Duration::from_millis(900);
/// A gateway without a leader lets a client wait for three seconds.
const CONNACK_MAX: Duration = Duration::from_secs(6);
const PING: Duration = Duration::from_secs(2);
/// A connection is given up if nothing arrives for this long after a PINGREQ.
const PINGRESP_MAX: Duration = Duration::from_secs(2);
const SUBSCRIBE_ID: u16 = u16::MAX;

/// A running client. Dropped, it dies.
pub struct Actor {
    journal: Arc<Mutex<Journal>>,
    /// Its result is the socket that a dead client has left open.
    _thread: JoinHandle<Option<Client>>,
}

impl Actor {
    pub fn start(lan: &Lan, servers: &Servers, journal: Journal, seed: u64) -> Actor {
        let profile = journal.profile.clone();
        let journal = Arc::new(Mutex::new(journal));
        let mut rng = fastrand::Rng::with_seed(seed);
        let connector = Connector {
            profile,
            journal: journal.clone(),
            servers: servers.clone(),
            attempt: rng.usize(..6),
            rng,
            place: 0,
            in_flight: BTreeMap::new(),
            awaits_suback: false,
            abandoned: None,
        };
        let enter = lan.entrance(CLIENTS);
        let _thread = thread::spawn(|| {
            enter();
            connector.run()
        });
        Actor { journal, _thread }
    }

    pub fn journal(&self) -> MutexGuard<'_, Journal> {
        lock(&self.journal)
    }
}

impl Drop for Actor {
    fn drop(&mut self) {
        self.journal().orders.dies_at = Some(Instant::now());
    }
}

fn lock(journal: &Mutex<Journal>) -> MutexGuard<'_, Journal> {
    journal.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    ClosedByServer,
    NoPingresp,
    Disconnect,
    ClosedByClient,
    /// The client leaves its socket open, as one does that changes its network or loses its power.
    Abandoned,
}

struct Connector {
    profile: Profile,
    journal: Arc<Mutex<Journal>>,
    servers: Servers,
    rng: fastrand::Rng,
    attempt: usize,
    /// The gateway of this attempt.
    place: u8,
    /// The indexes of the messages that wait for a PUBACK, by packet id.
    in_flight: BTreeMap<u16, usize>,
    awaits_suback: bool,
    abandoned: Option<Client>,
}

impl Connector {
    fn run(mut self) -> Option<Client> {
        while !self.has_to_die() {
            self.attempt += 1;
            let Some(mut client) = self.connect() else {
                sleep(RETRY);
                continue;
            };
            let ending = self.converse(&mut client);
            self.end(client, ending);
            // The gateways' estimates of the site's time differ, so they cannot order what a client
            // does at two of them in the same moment. Client libraries wait for about a second.
            let pause_ms = match self.profile.subscribes() {
                true if self.rng.u8(..6) == 0 => 1000..3000,
                true => 0..300,
                false => 500..1000,
            };
            sleep(Duration::from_millis(self.rng.u64(pause_ms)));
        }
        self.note("is dead".to_owned());
        lock(&self.journal).is_dead = true;
        self.abandoned
    }

    fn has_to_die(&self) -> bool {
        let dies_at = lock(&self.journal).orders.dies_at;
        dies_at.is_some_and(|at| at <= Instant::now())
    }

    fn note(&self, text: String) {
        lock(&self.journal).note(What::Connection(text));
    }

    fn connect(&mut self) -> Option<Client> {
        let client = Client::dial_within(self.servers.address(self.attempt), DIAL_MAX).ok()?;
        let mut client = client.speaking(self.profile.version);
        self.place = self.servers.place(self.attempt);
        let (hello, place) = (self.profile.hello(self.attempt), self.place);
        let (id, port) = (&hello.id, client.port());
        self.note(format!("CONNECT to gw{place} as {id:?} from port {port}"));
        let visit = (place, Instant::now());
        lock(&self.journal).last_visits.push(visit);
        client.send(&hello.packet());
        match client.next(CONNACK_MAX) {
            Ok(Packet::Connack {
                code: 0,
                session_present,
                ..
            }) => {
                self.note(format!("CONNACK, session present: {session_present}"));
                let mut journal = lock(&self.journal);
                let earlier = journal.accepted_at.replace(visit.1);
                journal.last_visits.retain(|(_, at)| Some(*at) > earlier);
                drop(journal);
                self.resume(&mut client, session_present);
                Some(client)
            }
            other => {
                self.note(format!("is not accepted: {other:?}"));
                self.expect_will();
                None
            }
        }
    }

    /// Subscribes if it must, repeats what has no PUBACK, and publishes the birth.
    fn resume(&mut self, client: &mut Client, has_session: bool) {
        let shared = self.journal.clone();
        let mut journal = lock(&shared);
        if !has_session {
            journal.ends.clear();
            if journal.subscribed_at.take().is_some() && self.profile.is_persistent() {
                journal.note(What::Wrong("its session is not present".to_owned()));
            }
        }
        let lacks_filters = self.profile.subscribes() && journal.subscribed_at.is_none();
        self.awaits_suback = lacks_filters || self.profile.role == Role::Resubscriber;
        if self.awaits_suback {
            let filters = [COMMANDS, STATES, STATUS].map(|start| format!("{start}#"));
            let filters = filters.each_ref().map(|filter| (filter.as_str(), 1));
            client.send(&subscribe(self.profile.version, SUBSCRIBE_ID, &filters));
        }
        let earlier = std::mem::take(&mut self.in_flight);
        if self.profile.role == Role::Machine {
            let birth = journal.add_message(self.profile.status_topic(), "online");
            self.send(client, &mut journal, birth, false);
            return;
        }
        for index in earlier.into_values() {
            self.send(client, &mut journal, index, has_session);
        }
    }

    fn send(&mut self, client: &mut Client, journal: &mut Journal, index: usize, dup: bool) {
        let id = (index % 60_000) as u16 + 1;
        let message = &journal.messages[index];
        let (topic, payload) = (&message.topic, message.payload.as_bytes());
        let retain = !topic.starts_with(COMMANDS);
        let mut packet = publish(self.profile.version, topic, payload, 1, retain, id);
        packet[0] |= u8::from(dup) << 3;
        self.in_flight.insert(id, index);
        journal.note_exchange(index, "sends PUBLISH");
        client.send(&packet);
    }

    /// Exchanges packets until the connection ends.
    fn converse(&mut self, client: &mut Client) -> Ending {
        let mut drops_at = self.draw_moment(300..6000);
        let (mut ping_at, mut gives_up_at) = (Instant::now() + PING, None);
        loop {
            let now = Instant::now();
            if self.has_to_die() {
                return self.draw_ending();
            }
            if now >= drops_at {
                if self.profile.is_restless && lock(&self.journal).orders.is_busy {
                    return self.draw_ending();
                }
                drops_at = self.draw_moment(300..6000);
            }
            if now >= ping_at {
                client.send(&[0xc0, 0]);
                ping_at = now + PING;
                gives_up_at.get_or_insert(now + PINGRESP_MAX);
            }
            let timers = [self.send_due(client), gives_up_at, Some(drops_at)];
            let timers = timers.into_iter().flatten().chain([ping_at]);
            let wakes_at = timers.fold(now + POLL, Instant::min);
            match client.next(wakes_at.saturating_duration_since(now)) {
                Ok(packet) => {
                    gives_up_at = None;
                    self.handle(client, packet);
                }
                Err(End::Closed) => return Ending::ClosedByServer,
                Err(End::Silent) if gives_up_at.is_some_and(|at| at <= Instant::now()) => {
                    return Ending::NoPingresp;
                }
                Err(End::Silent) => {}
            }
        }
    }

    fn draw_moment(&mut self, from_now_ms: std::ops::Range<u64>) -> Instant {
        Instant::now() + Duration::from_millis(self.rng.u64(from_now_ms))
    }

    /// A machine sends no DISCONNECT, so its will is always due.
    fn draw_ending(&mut self) -> Ending {
        match self.rng.u8(..3) {
            0 => Ending::Abandoned,
            1 if self.profile.role != Role::Machine => Ending::Disconnect,
            _ => Ending::ClosedByClient,
        }
    }

    /// Publishes the messages that are due, and returns when the next one is.
    fn send_due(&mut self, client: &mut Client) -> Option<Instant> {
        let shared = self.journal.clone();
        let mut journal = lock(&shared);
        let mut speaking = std::mem::take(&mut journal.orders.speaking);
        let now = Instant::now();
        for one in speaking.iter_mut().filter(|one| one.next_at <= now) {
            let is_its = |index: &usize| journal.messages[*index].topic == one.topic;
            if !self.in_flight.values().any(is_its) {
                let index = journal.add_message(one.topic.clone(), "message");
                self.send(client, &mut journal, index, false);
                one.next_at = self.draw_moment(200..3000);
            }
        }
        speaking.retain(|one| one.next_at <= one.silent_at);
        let coming = speaking.iter().map(|one| one.next_at);
        let next_at = coming.filter(|at| *at > now).min();
        journal.orders.speaking = speaking;
        journal.is_idle = self.in_flight.is_empty() && !self.awaits_suback;
        next_at
    }

    fn handle(&mut self, client: &mut Client, packet: Packet) {
        let mut journal = lock(&self.journal);
        match packet {
            Packet::Publish {
                topic,
                payload,
                qos,
                retain,
                dup,
                id,
                ..
            } => {
                let payload = String::from_utf8_lossy(&payload).into_owned();
                journal.ends.insert(topic.clone(), payload.clone());
                journal.note(What::Delivery {
                    topic,
                    payload,
                    qos,
                    dup,
                    retain,
                });
                if qos == 1 {
                    client.ack(0x40, id);
                }
            }
            Packet::Puback { id, .. } if packet.is_taken() => {
                if let Some(index) = self.in_flight.remove(&id) {
                    journal.messages[index].is_acknowledged = true;
                    journal.note_exchange(index, "gets PUBACK");
                }
            }
            Packet::Suback { ref codes, .. } if codes.iter().all(|code| *code == 1) => {
                self.awaits_suback = false;
                journal.subscribed_at.get_or_insert_with(Instant::now);
                journal.note(What::Connection("SUBACK".to_owned()));
            }
            Packet::Disconnect { reason } => {
                journal.note(What::Connection(format!("gets DISCONNECT {reason:#x}")));
            }
            Packet::Pingresp => {}
            other => journal.note(What::Wrong(format!("it got {other:?}"))),
        }
    }

    fn end(&mut self, client: Client, ending: Ending) {
        // At the shared address, a reset may come from a gateway that never had the connection.
        if ending != Ending::ClosedByServer || matches!(self.servers, Servers::Shared(_)) {
            self.expect_will();
        }
        let mut journal = lock(&self.journal);
        journal.is_idle = false;
        let place = self.place;
        journal.note(What::Connection(format!("leaves gw{place}: {ending:?}")));
        for index in self.in_flight.values() {
            let copy = (place, Instant::now());
            journal.messages[*index].unanswered.push(copy);
        }
        match ending {
            // Otherwise its kernel could deliver a PUBLISH long after newer ones of the topic.
            _ if !self.in_flight.is_empty() => client.reset(),
            Ending::Disconnect => client.disconnect(),
            Ending::Abandoned => self.abandoned = Some(client),
            _ => {}
        }
    }

    /// Notes that a gateway may learn of the end of this connection only by its keep-alive.
    fn expect_will(&self) {
        if self.profile.role == Role::Machine {
            let limit = Duration::from_millis(1500) * self.profile.keep_alive_s().into();
            lock(&self.journal).wills_due_at = Instant::now() + limit;
        }
    }
}
