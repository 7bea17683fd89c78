//! The thread of a device: it chooses a gateway, connects, and exchanges packets.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::device::{Conduct, Message, Order, Profile, State, text};
use test_support::lan::Lan;
use test_support::mqtt::{Client, End, Hello, Packet, subscribe};

/// The longest time for which the thread does not look at its orders and its queue.
const POLL: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_millis(40);
const DIAL_MAX: Duration = Duration::from_millis(700);
const CONNACK_MAX: Duration = Duration::from_secs(8);
const KEEP_ALIVE_S: u16 = 3;
const PING: Duration = Duration::from_secs(1);
/// A connection on which nothing arrives for this long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const IN_FLIGHT_MAX: usize = 20;
const SUBSCRIBE_ID: u16 = u16::MAX;
/// The MQTT 5 property Session Expiry Interval, with a value of one day.
const KEPT_FOR_A_DAY: [u8; 5] = [0x11, 0, 1, 0x51, 0x80];

/// The part of a device that only its thread uses.
pub struct Connector {
    profile: Profile,
    state: Arc<Mutex<State>>,
    gateways: u8,
    rng: fastrand::Rng,
    /// The gateway of the next connection; none while the device stays away.
    place: Option<u8>,
    has_session: bool,
    is_subscribed: bool,
    numbered: u32,
    next_message: Instant,
    /// The payloads of unfinished exchanges by packet id, in each direction.
    sent: HashMap<u16, String>,
    unreleased: HashMap<u16, String>,
    /// A socket that was left open, as a device does that changes its network.
    abandoned: Option<Client>,
}

impl Connector {
    pub fn new(
        profile: Profile,
        state: Arc<Mutex<State>>,
        gateways: u8,
        rng: fastrand::Rng,
    ) -> Connector {
        Connector {
            profile,
            state,
            gateways,
            rng,
            place: None,
            has_session: false,
            is_subscribed: false,
            numbered: 0,
            next_message: Instant::now(),
            sent: HashMap::new(),
            unreleased: HashMap::new(),
            abandoned: None,
        }
    }

    /// Connects again and again, until the order to die.
    pub fn run(mut self) {
        loop {
            let order = self.state().order.take();
            match order {
                Some(Order::Die) => return,
                Some(Order::Leave) => self.place = None,
                Some(Order::GoTo(place)) => self.place = Some(place),
                Some(Order::Try {
                    first,
                    timeout,
                    then,
                }) => {
                    self.give_up_on(first, timeout);
                    self.place = Some(then);
                }
                None => {}
            }
            match self.place {
                Some(place) => self.visit(place),
                None => std::thread::sleep(POLL),
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, text: &str) {
        self.state().history.note(text);
    }

    fn roams(&self) -> bool {
        self.profile.conduct == Conduct::Roams && self.state().is_busy
    }

    /// Makes one attempt at a gateway, stays as long as it can, and chooses the next gateway.
    fn visit(&mut self, place: u8) {
        if self.roams() && self.rng.u8(..4) == 0 {
            let timeout = Duration::from_millis(self.rng.u64(..200));
            self.give_up_on(place, timeout);
        } else if let Some(client) = self.connect(place) {
            let why = self.converse(client);
            self.note(&format!("the connection to gw{place} ends: {why}"));
            self.state().connected_to = None;
        } else {
            std::thread::sleep(RETRY);
        }
        self.place = Some(match self.profile.conduct {
            Conduct::Stays => place,
            Conduct::Roams if self.rng.u8(..5) == 0 => place,
            Conduct::Roams => (place + self.rng.u8(..self.gateways - 1)) % self.gateways + 1,
            Conduct::FailsOver => place % self.gateways + 1,
        });
    }

    /// Sends a CONNECT, and closes the socket without reading the answer.
    fn give_up_on(&mut self, place: u8, timeout: Duration) {
        if let Some(_client) = self.send_connect(place) {
            std::thread::sleep(timeout);
            self.note(&format!("gives up on gw{place} after {timeout:?}"));
        }
    }

    fn send_connect(&mut self, place: u8) -> Option<Client> {
        let client = Client::dial_within(Lan::door(place), DIAL_MAX).ok()?;
        let mut client = client.speaking(self.profile.version);
        let number = self.state().connects + 1;
        self.state().connects = number;
        let port = client.port();
        self.note(&format!("CONNECT {number} to gw{place} from port {port}"));
        client.send(&self.hello(number).packet());
        Some(client)
    }

    fn hello(&self, number: u32) -> Hello {
        let profile = &self.profile;
        let mut hello = Hello {
            version: profile.version,
            clean: !profile.keeps_session,
            keep_alive_s: KEEP_ALIVE_S,
            ..Hello::v3(&profile.name)
        };
        if profile.keeps_session {
            hello.properties = KEPT_FOR_A_DAY.into();
        }
        let will = format!("offline {number}");
        match profile.has_will {
            true => hello.will(&profile.status_topic(), &will, 1, true),
            false => hello,
        }
    }

    fn connect(&mut self, place: u8) -> Option<Client> {
        let timeout = match self.roams() {
            true => Duration::from_millis(self.rng.u64(500..5000)),
            false => CONNACK_MAX,
        };
        let mut client = self.send_connect(place)?;
        let until = Instant::now() + timeout;
        let mut answer = Err(End::Silent);
        while answer == Err(End::Silent) && Instant::now() < until && self.state().order.is_none() {
            answer = client.next(POLL);
        }
        let Ok(Packet::Connack {
            session_present,
            code: 0,
            ..
        }) = answer
        else {
            self.note(&format!("gw{place} does not accept it: {answer:?}"));
            return None;
        };
        self.note(&format!("CONNACK of gw{place}, session {session_present}"));
        self.check_session(place, session_present);
        self.resume(&mut client);
        self.state().connected_to = Some(place);
        Some(client)
    }

    /// Without its session, a client discards its own half of it, too.
    fn check_session(&mut self, place: u8, is_present: bool) {
        let had_session = std::mem::replace(&mut self.has_session, self.profile.keeps_session);
        if is_present {
            return;
        }
        self.is_subscribed = false;
        self.sent.clear();
        self.unreleased.clear();
        let mut state = self.state();
        state.notebook.forget_session();
        state.unreleased = 0;
        if had_session {
            let line = format!("gw{place} had no session at CONNECT {}", state.connects);
            state.sessions_gone.push(line);
        }
    }

    /// Repeats what has no answer, subscribes if it must, and announces the device.
    fn resume(&mut self, client: &mut Client) {
        client.send(&self.state().notebook.repeat());
        for (id, payload) in &self.sent {
            let line = format!("repeats its PUBLISH or PUBREL {id}");
            self.state().history.note_packet(&line, payload);
        }
        let Profile { version, qos, .. } = self.profile;
        if let Some(filter) = self.profile.filter.as_ref().filter(|_| !self.is_subscribed) {
            client.send(&subscribe(version, SUBSCRIBE_ID, &[(filter, qos)]));
            self.state().awaits_suback = true;
        }
        if self.profile.has_will {
            let announcement = Message {
                topic: self.profile.status_topic(),
                payload: format!("online {}", self.state().connects),
                qos: 1,
                retain: true,
            };
            self.send(client, announcement);
        }
    }

    /// Exchanges packets until the connection ends, and says why it did.
    fn converse(&mut self, mut client: Client) -> &'static str {
        let (mut heard, mut pinged) = (Instant::now(), Instant::now());
        let moves_at = heard + Duration::from_millis(self.rng.u64(100..8000));
        loop {
            let order = self.state().order;
            match order {
                Some(Order::Leave) => return disconnect(client),
                Some(_) => return "the device closes the socket",
                None if self.roams() && Instant::now() > moves_at => return self.move_on(client),
                None => self.send_due(&mut client),
            }
            if pinged.elapsed() > PING {
                client.send(&[0xc0, 0]);
                pinged = Instant::now();
            }
            match client.next(POLL) {
                Ok(packet) => {
                    heard = Instant::now();
                    self.handle(&mut client, &packet);
                }
                Err(End::Closed) => return "the gateway closed it",
                Err(End::Silent) if heard.elapsed() > SILENCE_MAX => return "no answer to pings",
                Err(End::Silent) => {}
            }
        }
    }

    fn move_on(&mut self, client: Client) -> &'static str {
        match self.rng.u8(..3) {
            0 => disconnect(client),
            1 => "the device closes the socket",
            _ => {
                self.abandoned = Some(client);
                "the device leaves the socket open"
            }
        }
    }

    /// Sends what is queued, and the next numbered message if it is due.
    fn send_due(&mut self, client: &mut Client) {
        while self.sent.len() < IN_FLIGHT_MAX {
            // The test must not find the device idle between its queue and its notebook.
            let shared = self.state.clone();
            let mut state = shared.lock().unwrap();
            let queued = state.queue.pop_front();
            let is_busy = state.is_busy;
            let Some(message) = queued.or_else(|| is_busy.then(|| self.next_numbered())?) else {
                return;
            };
            let packet = self.write_down(&mut state, message);
            drop(state);
            client.send(&packet);
        }
    }

    /// The payload is `qQOS NAME NUMBER`.
    fn next_numbered(&mut self) -> Option<Message> {
        let Profile { name, qos, .. } = &self.profile;
        let now = Instant::now();
        self.next_message = now + self.profile.period.filter(|_| now >= self.next_message)?;
        self.numbered += 1;
        Some(Message {
            topic: format!("data/{name}"),
            payload: format!("q{qos} {name} {}", self.numbered),
            qos: *qos,
            retain: false,
        })
    }

    fn send(&mut self, client: &mut Client, message: Message) {
        let shared = self.state.clone();
        let packet = self.write_down(&mut shared.lock().unwrap(), message);
        client.send(&packet);
    }

    fn write_down(&mut self, state: &mut State, message: Message) -> Vec<u8> {
        let (topic, payload) = (message.topic, message.payload);
        let notebook = &mut state.notebook;
        let packet = notebook.publish(&topic, payload.as_bytes(), message.qos, message.retain);
        let id = notebook.last_id();
        let line = format!("sends PUBLISH {id}");
        state.history.note_packet(&line, &payload);
        self.sent.insert(id, payload);
        packet
    }

    fn handle(&mut self, client: &mut Client, packet: &Packet) {
        let shared = self.state.clone();
        let mut state = shared.lock().unwrap();
        if let Some((line, payload)) = self.follow(packet) {
            state.history.note_packet(&line, &payload);
        }
        match packet {
            Packet::Suback { codes, .. } if codes[0] < 0x80 => {
                (self.is_subscribed, state.awaits_suback) = (true, false);
                state.history.note("SUBACK");
            }
            Packet::Suback { .. }
            | Packet::Puback { reason: 0x80.., .. }
            | Packet::Pubrec { reason: 0x80.., .. } => state.refusals.push(format!("{packet:?}")),
            Packet::Disconnect { reason } => state.history.note(&format!("DISCONNECT {reason:#x}")),
            _ => {}
        }
        if let Some(answer) = state.notebook.handle(packet) {
            client.send(&answer);
        }
        state.unreleased = self.unreleased.len();
    }

    /// Tracks the message that a packet belongs to. Gives a line about it, and the payload.
    fn follow(&mut self, packet: &Packet) -> Option<(String, String)> {
        let (name, id, payload) = match packet {
            Packet::Publish {
                payload,
                qos,
                dup,
                id,
                ..
            } => {
                let mut line = format!("gets PUBLISH {id} at QoS {qos}, DUP {dup}");
                if let Some(earlier) = self.unreleased.get(id).filter(|_| *qos == 2) {
                    line += &format!(", and ignores it as a repeat of {earlier:?}");
                } else if *qos == 2 {
                    self.unreleased.insert(*id, text(payload));
                }
                return Some((line, text(payload)));
            }
            Packet::Pubrel { id } => ("PUBREL", id, self.unreleased.remove(id)),
            Packet::Pubrec { id, .. } => ("PUBREC", id, self.sent.get(id).cloned()),
            Packet::Puback { id, .. } => ("PUBACK", id, self.sent.remove(id)),
            Packet::Pubcomp { id } => ("PUBCOMP", id, self.sent.remove(id)),
            _ => return None,
        };
        Some((format!("gets {name} {id}"), payload.unwrap_or_default()))
    }
}

fn disconnect(client: Client) -> &'static str {
    client.disconnect();
    "the device sends DISCONNECT"
}
