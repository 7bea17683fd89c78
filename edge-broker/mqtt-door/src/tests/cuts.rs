//! Anything may happen to two clients with sessions: each message arrives, at QoS 2 once and in
//! order.
//!
//! ```text
//! publisher ──▶ door on a disk in memory ──▶ subscriber
//!    connections break, answers come late or never, packets are wrong, the power goes
//! ```
//! The clients keep a notebook, as those of the crash tests do. Time is real, so a seed repeats the
//! events and not each interleaving: `EDGE_SEED=7 EDGE_WORLDS=1 cargo test --workspace --lib cuts`.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use edge_log::sim::MemDisk;
use edge_site::{Site, SiteConfig};
use test_support::mqtt::{self, Client, End, Hello, Packet};
use test_support::notebook::Notebook;

use super::client::{Door, route};

/// Worlds are made for so long.
const RUN: Duration = Duration::from_secs(3);
/// Events in one of them.
const EVENTS: u32 = 150;
/// Messages in flight to the gateway.
const WINDOW: usize = 20;
const TOPICS: u32 = 4;
/// Everything has to be there within this time when nothing happens any more.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client and what it knows.
struct Peer {
    hello: Hello,
    notebook: Notebook,
    link: Option<Client>,
    /// Answers that it does not give yet.
    owed: VecDeque<[u8; 4]>,
    /// The gateway has a session of it.
    is_known: bool,
}

impl Peer {
    fn new(id: &str) -> Peer {
        let hello = Hello::v3(id).persistent();
        Peer {
            notebook: Notebook::new(hello.version),
            hello,
            link: None,
            owed: VecDeque::new(),
            is_known: false,
        }
    }

    /// A new connection, also where the old one is still there.
    fn connect(&mut self, door: &Door) {
        let until = Instant::now() + TIMEOUT;
        let mut client = loop {
            let (client, answer) = Client::try_connect(door.address(), &self.hello);
            match answer {
                Ok(Packet::Connack {
                    code: 0,
                    session_present,
                    ..
                }) => {
                    assert!(session_present >= self.is_known, "its session is gone");
                    break client;
                }
                // An earlier connection is not done yet.
                Ok(Packet::Connack { code: 3, .. }) if Instant::now() < until => {}
                other => panic!("{} is not welcome: {other:?}", self.hello.id),
            }
        };
        client.send(&self.notebook.repeat());
        self.owed.clear();
        self.link = Some(client);
    }

    fn link(&mut self, door: &Door) -> &mut Client {
        if self.link.is_none() {
            self.connect(door);
        }
        self.link.as_mut().unwrap()
    }

    fn hang_up(&mut self) {
        self.link = None;
        self.owed.clear();
    }

    /// Takes what is there.
    fn listen(&mut self, door: &Door, time: Duration) {
        loop {
            let packet = self.link(door).next(time);
            match packet {
                Ok(packet) => self.owed.extend(self.notebook.handle(&packet)),
                Err(End::Silent) => return,
                Err(End::Closed) => return self.hang_up(),
            }
        }
    }

    /// Gives so many of its answers.
    fn answer(&mut self, count: usize) {
        let Some(link) = &mut self.link else { return };
        let count = count.min(self.owed.len());
        self.owed.drain(..count).for_each(|one| link.send(&one));
    }

    fn publish(&mut self, door: &Door, topic: &str, number: u32, qos: u8, retain: bool) {
        self.link(door);
        let payload = number.to_string();
        let packet = self
            .notebook
            .publish(topic, payload.as_bytes(), qos, retain);
        self.link(door).send(&packet);
    }

    /// True when the SUBACK came.
    fn subscribe(&mut self, door: &Door, filter: &str) -> bool {
        let link = self.link(door);
        link.send(&mqtt::subscribe(4, 9, &[(filter, 2)]));
        let answer = link.try_wait(TIMEOUT, |one| matches!(one, Packet::Suback { .. }));
        self.is_known |= answer.is_ok();
        answer.is_ok()
    }
}

struct World {
    seed: u64,
    rng: fastrand::Rng,
    disk: MemDisk,
    door: Door,
    publisher: Peer,
    subscriber: Peer,
    /// Messages by their number: topic and quality.
    said: Vec<(String, u8)>,
    /// The first message that a later subscription has to bring.
    late_from: Option<u32>,
    story: Vec<String>,
}

fn open(disk: &MemDisk) -> Door {
    let site_config = SiteConfig {
        commit_interval_ms_relaxed: 20,
        ..SiteConfig::default()
    };
    let (site, _) = Site::open_on(disk.clone(), site_config).unwrap();
    let mut config = Door::config();
    // Messages of several topics of the log have the same packet ids.
    config.routes = vec![route("+/+", "log-{2}")];
    Door::on(site, config)
}

impl World {
    fn new(seed: u64) -> World {
        let disk = MemDisk::new(seed);
        let door = open(&disk);
        let (publisher, mut subscriber) = (Peer::new("publisher"), Peer::new("subscriber"));
        assert!(subscriber.subscribe(&door, "now/#"));
        World {
            seed,
            rng: fastrand::Rng::with_seed(seed),
            disk,
            door,
            publisher,
            subscriber,
            said: Vec::new(),
            late_from: None,
            story: Vec::new(),
        }
    }

    /// One of the things that may happen.
    fn event(&mut self) {
        let dice = self.rng.u32(..100);
        let now = match dice {
            0..30 => self.say(),
            30..45 => self.hear(true),
            45..70 => self.hear(false),
            70..80 => {
                self.door.broker.hub.sessions.note_positions();
                "places are noted".to_owned()
            }
            80..84 => {
                self.publisher.hang_up();
                "the publisher is gone".to_owned()
            }
            84..89 => {
                self.subscriber.hang_up();
                "the subscriber is gone".to_owned()
            }
            89..91 => {
                self.subscriber.connect(&self.door);
                "the subscriber takes over".to_owned()
            }
            91..93 => self.break_a_rule(),
            93..95 => self.subscribe_late(),
            95..97 => self.restart(false),
            _ => self.restart(true),
        };
        self.story.push(now);
    }

    fn say(&mut self) -> String {
        let count = self.rng.u32(1..8);
        let from = self.said.len();
        for _ in 0..count {
            if self.publisher.notebook.in_flight() >= WINDOW {
                break;
            }
            let area = if self.rng.u8(..4) == 0 { "late" } else { "now" };
            let topic = format!("{area}/{}", self.rng.u32(..TOPICS));
            let qos = if self.rng.u8(..4) == 0 { 1 } else { 2 };
            let number = self.said.len() as u32;
            let retain = self.rng.u8(..8) == 0;
            let door = &self.door;
            self.publisher.publish(door, &topic, number, qos, retain);
            self.said.push((topic, qos));
        }
        format!("{from}..{} are published", self.said.len())
    }

    fn hear(&mut self, is_publisher: bool) -> String {
        let peer = match is_publisher {
            true => &mut self.publisher,
            false => &mut self.subscriber,
        };
        peer.listen(&self.door, Duration::ZERO);
        let count = match self.rng.u8(..3) {
            0 => 0,
            1 => self.rng.usize(..10),
            _ => usize::MAX,
        };
        let given = count.min(peer.owed.len());
        peer.answer(count);
        let has = peer.notebook.received.len();
        let id = &peer.hello.id;
        format!("the {id} has {has} messages and gives {given} answers")
    }

    /// Its connection closes, the other one goes on.
    fn break_a_rule(&mut self) -> String {
        let peer = match self.rng.bool() {
            true => &mut self.publisher,
            false => &mut self.subscriber,
        };
        let wrong: [&[u8]; 6] = [
            &[0x10, 2, 0, 4],
            &[0x36, 4, 0, 1, b'a', 0],
            &[0x30, 3, 0, 1, b'#'],
            &[0x82, 2, 0, 0],
            &[0xf0, 0],
            &[0xff; 9],
        ];
        let wrong = wrong[self.rng.usize(..wrong.len())];
        peer.link(&self.door).send(wrong);
        format!("the {} sends {wrong:02x?}", peer.hello.id)
    }

    fn subscribe_late(&mut self) -> String {
        if self.subscriber.subscribe(&self.door, "late/#") {
            let number = self.said.len() as u32;
            self.late_from.get_or_insert(number);
        }
        format!("subscribed to late/# from {:?} on", self.late_from)
    }

    fn restart(&mut self, is_power_cut: bool) -> String {
        let disk = match is_power_cut {
            true => self.disk.power_cut(),
            false => self.disk.restarted(),
        };
        // The last words of the old gateway arrive, or not.
        for peer in [&mut self.publisher, &mut self.subscriber] {
            if peer.link.is_some() && self.rng.bool() {
                peer.listen(&self.door, Duration::ZERO);
            }
            peer.hang_up();
        }
        let door = std::mem::replace(&mut self.door, open(&disk));
        // Its disk is gone: it takes a while to stop.
        std::thread::spawn(move || drop(door));
        self.disk = disk;
        let how = if is_power_cut { "power cut" } else { "kill" };
        format!("{how}: the gateway starts again")
    }

    /// Nothing happens any more: both clients do what they should.
    fn settle(&mut self) {
        let until = Instant::now() + TIMEOUT;
        while self.publisher.notebook.in_flight() > 0 || !self.missing().is_empty() {
            for peer in [&mut self.publisher, &mut self.subscriber] {
                peer.listen(&self.door, Duration::ZERO);
                peer.answer(usize::MAX);
            }
            if Instant::now() > until {
                self.fail(&format!(
                    "{} messages are not acknowledged, these are missing: {:?}",
                    self.publisher.notebook.in_flight(),
                    self.missing()
                ));
            }
        }
    }

    /// How often each message came. As a retained one it comes with each SUBSCRIBE.
    fn came(&self) -> BTreeMap<u32, u32> {
        let mut came = BTreeMap::new();
        for one in &self.subscriber.notebook.received {
            *came.entry(number(&one.payload)).or_default() += u32::from(!one.retain);
        }
        came
    }

    /// Whether the subscriber had its SUBACK when a message was published.
    fn is_due(&self, number: u32) -> bool {
        let is_late = self.late_from.is_some_and(|from| number >= from);
        is_late || self.said[number as usize].0.starts_with("now")
    }

    fn missing(&self) -> Vec<u32> {
        let came = self.came();
        let all = 0..self.said.len() as u32;
        all.filter(|number| self.is_due(*number) && !came.contains_key(number))
            .collect()
    }

    fn check(&mut self) {
        let exact = |number: &u32| self.said[*number as usize].1 == 2;
        let came = self.came().into_iter();
        let twice = came.filter(|(number, times)| *times > 1 && exact(number));
        let twice: Vec<_> = twice.map(|(number, _)| number).collect();
        let mut last: BTreeMap<&str, u32> = BTreeMap::new();
        let mut disordered = Vec::new();
        for one in &self.subscriber.notebook.received {
            let number = number(&one.payload);
            if exact(&number) && !one.retain && self.is_due(number) {
                let before = last.insert(&one.topic, number);
                disordered.extend(before.filter(|before| *before > number).map(|_| number));
            }
        }
        if !twice.is_empty() || !disordered.is_empty() {
            self.fail(&format!(
                "at QoS 2 these came twice: {twice:?}, these too late: {disordered:?}"
            ));
        }
    }

    fn fail(&self, what: &str) -> ! {
        let came: Vec<_> = self.subscriber.notebook.received.iter().collect();
        let story = self.story.join("\n");
        panic!("EDGE_SEED={}: {what}\n{story}\n{came:?}", self.seed);
    }
}

fn number(payload: &[u8]) -> u32 {
    std::str::from_utf8(payload).unwrap().parse().unwrap()
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
fn whatever_happens_to_two_clients_with_sessions_each_message_arrives() {
    let first = setting("EDGE_SEED").unwrap_or_else(|| fastrand::u64(..1 << 32));
    println!("EDGE_SEED={first}");
    let (begun, worlds) = (Instant::now(), setting("EDGE_WORLDS"));
    for seed in first.. {
        let mut world = World::new(seed);
        (0..EVENTS).for_each(|_| world.event());
        world.settle();
        // Messages that the client has stay with it.
        world.restart(true);
        world.settle();
        let (door, silence) = (&world.door, Duration::from_millis(30));
        world.subscriber.listen(door, silence);
        world.check();
        let is_last = match worlds {
            Some(count) => seed + 1 - first >= count,
            None => begun.elapsed() > RUN,
        };
        if is_last {
            return;
        }
    }
}
