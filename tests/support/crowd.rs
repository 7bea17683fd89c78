//! Clients whose sessions outlive connections and gateways: talkers that publish numbered messages,
//! and listeners of every manner.
//!
//! ```text
//! talker a   a 0   a 1   a 2 …     one of four MQTT topics each
//! listener   has to have them all, at QoS 2 once and in the order of their topic
//! ```
//! Each client is a thread with its [`Notebook`]. What it does follows from the packets that it
//! got: so [`Person::after`] can say what it knew when the power went. Called by the crash tests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::eventually;
use super::mqtt::{Client, End, Hello, Packet, SOON, decode, split_frame, subscribe};
use super::notebook::Notebook;

/// A client and its part in the play.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub name: &'static str,
    /// 4 = MQTT 3.1.1, 5 = MQTT 5.
    pub version: u8,
    pub qos: u8,
    pub manner: Manner,
}

/// The things that clients do as long as they may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// Publishes.
    Talks,
    /// Publishes with the retain flag.
    TalksToKeep,
    /// Listens and answers at once.
    Listens,
    /// Answers one packet after the other, with a pause.
    ListensSlowly,
    /// Never answers one PUBLISH in seven.
    IgnoresMessages,
    /// Never answers one PUBREL in seven.
    IgnoresReleases,
    /// Leaves every now and then without a word, and comes back.
    ComesAndGoes,
    /// Leaves soon.
    StaysAway,
    /// Subscribes when others have talked for a while.
    ComesLate,
    /// Takes part in a shared subscription, and comes and goes.
    Shares,
}

/// A message: its talker and its number.
pub type Word = (&'static str, u32);

/// A client and what it knows.
#[derive(Clone, Debug)]
pub struct Person {
    pub part: Part,
    pub notebook: Notebook,
    /// Number of the next message.
    pub next: u32,
    /// The SUBACK came.
    pub has_subscribed: bool,
    /// Ports of its connections.
    ports: Vec<u16>,
    /// Packets that it got.
    packets: u32,
    /// Messages that its group has.
    shared: BTreeSet<(String, u32)>,
}

/// The filter of all listeners, and that of a group.
const FILTER: &str = "said/#";
const SHARED_FILTER: &str = "$share/team/said/#";
/// Topics of one talker.
pub const TOPICS: u32 = 4;
/// Messages of one talker that are in flight.
const WINDOW: usize = 10;

impl Part {
    pub fn talks(&self) -> bool {
        matches!(self.manner, Manner::Talks | Manner::TalksToKeep)
    }

    fn hello(&self) -> Hello {
        let mut hello = Hello::v3(self.name).persistent();
        if self.version == 5 {
            hello.version = 5;
            hello.properties = vec![0x11, 0, 0, 0xff, 0xff];
        }
        hello
    }
}

impl Part {
    fn subscribe(&self) -> Vec<u8> {
        let filter = match self.manner {
            Manner::Shares => SHARED_FILTER,
            _ => FILTER,
        };
        subscribe(self.version, 1, &[(filter, self.qos)])
    }
}

impl Person {
    /// Knows nothing yet.
    pub fn new(part: Part) -> Person {
        Person {
            part,
            notebook: Notebook::new(part.version),
            next: 0,
            has_subscribed: false,
            ports: Vec::new(),
            packets: 0,
            shared: BTreeSet::new(),
        }
    }

    /// The MQTT topic of a message.
    pub fn topic(&self, number: u32) -> String {
        format!("said/{}/{}", self.part.name, number % TOPICS)
    }

    /// Publishes the next message, if few are in flight.
    fn speak(&mut self, count: u32) -> Option<Vec<u8>> {
        let may = self.part.talks() && self.next < count && self.notebook.in_flight() < WINDOW;
        may.then(|| {
            let (topic, keep) = (
                self.topic(self.next),
                self.part.manner == Manner::TalksToKeep,
            );
            let payload = format!("{} {} {}", self.part.name, self.next, "x".repeat(300));
            self.next += 1;
            let qos = self.part.qos;
            self.notebook.publish(&topic, payload.as_bytes(), qos, keep)
        })
    }

    fn take(&mut self, packet: &Packet) -> Option<[u8; 4]> {
        self.has_subscribed |= matches!(packet, Packet::Suback { .. });
        self.packets += 1;
        self.notebook.handle(packet)
    }

    /// The client as it is when the gateway has sent this, by port, and the power goes. It has it
    /// all, and has said as much as it could.
    pub fn after(&self, sent: &BTreeMap<u16, Vec<u8>>) -> Person {
        let mut then = Person::new(self.part);
        let streams = self.ports.iter().filter_map(|port| sent.get(port));
        for mut stream in streams.map(|stream| &stream[..]) {
            while let Some((first, body, rest)) = split_frame(stream) {
                while then.speak(u32::MAX).is_some() {}
                then.take(&decode(self.part.version, first, body));
                stream = rest;
            }
        }
        while then.speak(u32::MAX).is_some() {}
        then
    }

    /// Messages that it has, in their order, and whether they came as retained ones.
    pub fn heard(&self) -> Vec<(String, u32, bool)> {
        let received = self.notebook.received.iter();
        let words = received.map(|one| {
            let text = String::from_utf8_lossy(&one.payload);
            let mut words = text.split(' ');
            let talker = words.next().expect("a name").to_owned();
            let number = words.next().and_then(|word| word.parse().ok());
            (talker, number.expect("a number"), one.retain)
        });
        words.collect()
    }

    /// The same without their order.
    fn words(&self) -> impl Iterator<Item = (String, u32)> + use<> {
        let heard = self.heard().into_iter();
        heard.map(|(talker, number, _)| (talker, number))
    }

    /// Messages that are due and that neither it nor its group has.
    pub fn misses(&self, due: &BTreeSet<Word>) -> Vec<Word> {
        let mut heard = self.shared.clone();
        heard.extend(self.words());
        let has = |(talker, number): &Word| heard.contains(&((*talker).to_owned(), *number));
        due.iter().filter(|one| !has(one)).copied().collect()
    }

    /// One more connection: subscribes where it has not yet, and gives every answer until nothing
    /// comes for so long.
    pub fn come_back(&mut self, address: SocketAddr, silence: Duration) {
        let hello = self.part.hello();
        let mut client = eventually("its connection before is done", SOON, || {
            let (client, answer) = Client::try_connect(address, &hello);
            matches!(answer, Ok(Packet::Connack { code: 0, .. })).then_some(client)
        });
        if !self.has_subscribed {
            client.send(&self.part.subscribe());
        }
        loop {
            let timeout = if self.has_subscribed { silence } else { SOON };
            let Ok(packet) = client.next(timeout) else {
                return;
            };
            let answer = self.take(&packet);
            answer.inspect(|answer| client.send(answer));
        }
    }

    /// At QoS 2 no message comes twice, nor behind a later one of its topic.
    pub fn insist_on_order(&self) {
        let mut last: BTreeMap<(String, u32), u32> = BTreeMap::new();
        let mut once = BTreeSet::new();
        let exact = self.notebook.received.iter().map(|one| one.qos == 2);
        let heard = self.heard().into_iter().zip(exact);
        for ((talker, number, is_retained), _) in heard.filter(|(_, is_exact)| *is_exact) {
            let who = self.part.name;
            let is_new = once.insert((talker.clone(), number));
            assert!(
                is_new,
                "{who} got {talker} {number} twice: {:?}",
                self.heard()
            );
            if !is_retained {
                let before = last.insert((talker.clone(), number % TOPICS), number);
                let is_late = before.is_some_and(|before| before > number);
                assert!(!is_late, "{who} got {talker} {number} after {before:?}");
            }
        }
    }
}

/// Things that all clients have to know.
pub struct Stage {
    address: Mutex<SocketAddr>,
    /// Messages of each talker, and the time between two.
    count: u32,
    pause: Duration,
    /// Everybody does what a client should.
    is_calm: AtomicBool,
    is_over: AtomicBool,
    /// Clients that have their SUBACK.
    subscribed: AtomicUsize,
    /// Messages that the group has.
    shared: Mutex<BTreeSet<(String, u32)>>,
    /// Messages that each listener has to have; then it is done.
    due: Mutex<BTreeMap<&'static str, BTreeSet<Word>>>,
}

/// Clients that run.
pub struct Crowd {
    stage: Arc<Stage>,
    people: Vec<JoinHandle<Person>>,
}

impl Crowd {
    /// Begins; each talker says so many messages, with a pause between two.
    pub fn start(
        address: SocketAddr,
        people: Vec<Person>,
        (count, pause): (u32, Duration),
    ) -> Crowd {
        let sharing = people
            .iter()
            .filter(|one| one.part.manner == Manner::Shares);
        let shared = sharing.flat_map(Person::words);
        let stage = Arc::new(Stage {
            address: Mutex::new(address),
            count,
            pause,
            is_calm: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            subscribed: AtomicUsize::new(0),
            shared: Mutex::new(shared.collect()),
            due: Mutex::default(),
        });
        let begin = |person: Person| {
            let stage = stage.clone();
            std::thread::spawn(move || live(person, &stage))
        };
        let people = people.into_iter().map(begin).collect();
        Crowd { stage, people }
    }

    /// The gateway is at another address now.
    pub fn moved_to(&self, address: SocketAddr) {
        *self.stage.address.lock().unwrap() = address;
    }

    /// Clients that have subscribed.
    pub fn subscribed(&self) -> usize {
        self.stage.subscribed.load(Ordering::SeqCst)
    }

    /// From now on everybody does what a client should, and ends when it has what is due.
    pub fn calm_down(&self, due: BTreeMap<&'static str, BTreeSet<Word>>) {
        *self.stage.due.lock().unwrap() = due;
        self.stage.is_calm.store(true, Ordering::SeqCst);
    }

    /// Waits for all of them.
    pub fn finish(self, time: Duration) -> Vec<Person> {
        let until = Instant::now() + time;
        while !self.people.iter().all(JoinHandle::is_finished) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(2));
        }
        self.stop()
    }

    /// Stops them where they are.
    pub fn stop(self) -> Vec<Person> {
        self.stage.is_over.store(true, Ordering::SeqCst);
        let join = |one: JoinHandle<Person>| match one.join() {
            Ok(person) => person,
            Err(panic) => std::panic::resume_unwind(panic),
        };
        self.people.into_iter().map(join).collect()
    }
}

impl Stage {
    fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::SeqCst)
    }

    fn is_over_for(&self, person: &mut Person) -> bool {
        if person.part.manner == Manner::Shares {
            let mut shared = self.shared.lock().unwrap();
            shared.extend(person.words());
            person.shared.clone_from(&shared);
        }
        if self.is_over.load(Ordering::SeqCst) {
            return true;
        }
        let nothing_is_in_flight = person.notebook.in_flight() == 0;
        self.is_calm()
            && match person.part.talks() {
                true => person.next >= self.count && nothing_is_in_flight,
                false => {
                    let due = self.due.lock().unwrap();
                    let due = due
                        .get(person.part.name)
                        .expect("what is due to a listener");
                    person.has_subscribed && person.misses(due).is_empty()
                }
            }
    }
}

/// One client, from connection to connection.
fn live(mut person: Person, stage: &Stage) -> Person {
    while !stage.is_over_for(&mut person) {
        if person.part.manner == Manner::StaysAway && person.packets > 60 && !stage.is_calm() {
            std::thread::sleep(Duration::from_millis(10));
            continue;
        }
        if let Some(client) = connect(&mut person, stage) {
            converse(&mut person, stage, client);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    person
}

/// Whether no client has reached this gateway from this port before. A recording tells connections
/// apart by their ports, and the kernel may hand one out again within seconds.
fn is_first_use(gateway: SocketAddr, port: u16) -> bool {
    static USED: Mutex<BTreeSet<(SocketAddr, u16)>> = Mutex::new(BTreeSet::new());
    USED.lock().unwrap().insert((gateway, port))
}

/// A connection, if the gateway is there.
fn connect(person: &mut Person, stage: &Stage) -> Option<Client> {
    let address = *stage.address.lock().unwrap();
    let mut client = Client::dial(address).ok()?;
    if !is_first_use(address, client.port()) {
        return None;
    }
    let answer = client.greet(&person.part.hello()).ok()?;
    let Packet::Connack {
        session_present,
        code,
        ..
    } = answer
    else {
        panic!("{} gets {answer:?} for its CONNECT", person.part.name);
    };
    // Its connection before is not done yet.
    let is_busy = matches!(code, 3 | 0x89);
    assert!(
        code == 0 || is_busy,
        "{} is refused: {code}",
        person.part.name
    );
    if is_busy {
        return None;
    }
    let is_known = person.has_subscribed || !person.notebook.acknowledged.is_empty();
    let name = person.part.name;
    assert!(
        session_present || !is_known,
        "the session of {name} is gone"
    );
    person.ports.push(client.port());
    client.send(&person.notebook.repeat());
    Some(client)
}

/// One connection, until it ends.
fn converse(person: &mut Person, stage: &Stage, mut client: Client) {
    let (came, was_calm) = (person.packets, stage.is_calm());
    let mut next_due = Instant::now();
    if !person.part.talks() && !person.has_subscribed {
        if person.part.manner == Manner::ComesLate && !stage.is_calm() {
            std::thread::sleep(stage.pause * stage.count / 3);
        }
        client.send(&person.part.subscribe());
    }
    while !stage.is_over.load(Ordering::SeqCst) {
        if next_due <= Instant::now()
            && let Some(packet) = person.speak(stage.count)
        {
            client.send(&packet);
            next_due += stage.pause;
        }
        match client.next(Duration::from_millis(2)) {
            Ok(packet) => {
                if matches!(packet, Packet::Suback { .. }) {
                    stage.subscribed.fetch_add(1, Ordering::SeqCst);
                }
                let answer = person.take(&packet);
                let is_given = stage.is_calm() || person.may_answer(&packet);
                if let Some(answer) = answer.filter(|_| is_given) {
                    client.send(&answer);
                }
            }
            Err(End::Silent) if stage.is_over_for(person) => return,
            Err(End::Silent) => {}
            Err(End::Closed) => return,
        }
        let goes = match person.part.manner {
            Manner::ComesAndGoes | Manner::Shares => person.packets - came > 40,
            Manner::StaysAway => person.packets > 60,
            _ => false,
        };
        // Answers that were left out are owed on the next connection.
        if (goes && !was_calm) || stage.is_calm() != was_calm {
            return;
        }
    }
}

impl Person {
    /// Some clients do not say everything that they should.
    fn may_answer(&self, packet: &Packet) -> bool {
        match (self.part.manner, packet) {
            (Manner::IgnoresMessages, Packet::Publish { id, .. }) => id % 7 != 0,
            (Manner::IgnoresReleases, Packet::Pubrel { id }) => id % 7 != 0,
            (Manner::ListensSlowly, _) => {
                std::thread::sleep(Duration::from_millis(5));
                true
            }
            _ => true,
        }
    }
}
