//! A device, a gateway and the line between them, with invented time.

use firmware_client::gateway::Message;
use firmware_client::{Client, Device, Level, PublishError};

use super::door::{COMMANDS, Door, KEY};
use super::pipe::{Dice, Pipe};
use super::store::Store;

pub const TOPICS: [&str; 3] = ["dev/press-7/temperature", "dev/press-7/state", "alarm"];
const MESSAGES: u32 = 40;
/// The line gets better then, so that everything can arrive.
const HOSTILE_MS: u64 = 30_000;
const END_MS: u64 = 600_000;

/// Sums of many runs.
#[derive(Debug, Default)]
pub struct Seen {
    pub messages: u64,
    pub lost_in_memory: u64,
    pub restarts: u64,
    pub repeats: u64,
    pub damaged: u64,
    pub simulated_s: u64,
}

impl Seen {
    pub fn add(&mut self, other: &Self) {
        self.messages += other.messages;
        self.lost_in_memory += other.lost_in_memory;
        self.restarts += other.restarts;
        self.repeats += other.repeats;
        self.damaged += other.damaged;
        self.simulated_s += other.simulated_s;
    }
}

pub struct World {
    seed: u64,
    dice: Dice,
    start_ms: u64,
    now_ms: u64,
    up: Pipe,
    down: Pipe,
    client: Option<Client<'static, Store>>,
    door: Door,
    has_random: bool,
    /// Whether the device keeps its outbox when it restarts.
    is_kept: bool,
    published: u32,
    /// Messages that may be missing: of level memory, or lost with the device's memory.
    excused: Vec<u32>,
    done: Vec<u32>,
    publish_at: u64,
    restarts: u64,
}

fn client(random: [u8; 8], outbox: Store) -> Client<'static, Store> {
    let device = Device {
        name: "press-7",
        key: KEY,
    };
    let mut client = Client::with_outbox(device, random, outbox);
    for name in TOPICS {
        client.topic(name).unwrap();
    }
    client.subscribe("valve").unwrap();
    client
}

fn random(dice: &mut Dice, has_random: bool) -> [u8; 8] {
    if has_random {
        dice.next().to_le_bytes()
    } else {
        [0; 8]
    }
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let delay_ms = [0, 3, 50, 1000][dice.below(4) as usize];
        // Some devices always have the same random value. They cannot tell a replayed session from
        // a new one, so their line replays nothing.
        let has_random = !dice.once_in(4);
        let random = random(&mut dice, has_random);
        let (is_flash, is_kept) = (dice.once_in(6), !dice.once_in(3));
        let store = if is_flash {
            Store::flash::<1024, 4, 2>(4)
        } else {
            Store::ram()
        };
        let is_kept = is_flash || is_kept;
        // Clocks that have run for a while, some of them just before 32 bits are full.
        let start_ms = dice.below(3) * (1 << 31) + dice.below(5000);
        let start_ms = start_ms.saturating_sub(dice.below(2) * 20_000);
        Self {
            seed,
            start_ms,
            now_ms: start_ms,
            up: Pipe::new(delay_ms, has_random),
            down: Pipe::new(delay_ms, has_random),
            client: Some(client(random, store)),
            door: Door::new(&mut dice),
            has_random,
            is_kept,
            published: 0,
            excused: Vec::new(),
            done: Vec::new(),
            publish_at: 0,
            restarts: 0,
            dice,
        }
    }

    pub fn run(mut self) -> Seen {
        while !self.is_over() {
            assert!(
                self.now_ms < self.start_ms + END_MS,
                "seed {}: it never ends",
                self.seed
            );
            self.step();
        }
        self.check();
        self.door.note_counters();
        Seen {
            messages: self.published.into(),
            lost_in_memory: u64::from(self.published) - self.door.log.len() as u64,
            restarts: self.restarts,
            repeats: self.door.repeats,
            damaged: self.door.damaged,
            simulated_s: (self.now_ms - self.start_ms) / 1000,
        }
    }

    fn client(&mut self) -> &mut Client<'static, Store> {
        self.client.as_mut().unwrap()
    }

    fn is_over(&mut self) -> bool {
        let is_said = self.published == MESSAGES && self.done.contains(&COMMANDS);
        is_said && self.client().is_empty()
    }

    fn step(&mut self) {
        let now_ms = self.now_ms;
        let is_hostile = now_ms < self.start_ms + HOSTILE_MS;
        if is_hostile && self.dice.once_in(200) {
            self.restart_something();
        }
        if self.published < MESSAGES && now_ms >= self.publish_at {
            self.publish();
        }
        while let Some(bytes) = self.down.arrived(now_ms) {
            self.client().receive(&bytes, now_ms);
            self.carry_out();
        }
        while let Some(bytes) = self.up.arrived(now_ms) {
            self.door.session.handle_bytes(now_ms, &bytes);
            self.door.handle_outputs(&mut self.dice, now_ms);
        }
        self.door.handle_time(&mut self.dice, now_ms);
        self.transmit(is_hostile);
        self.now_ms = self.next_at();
    }

    /// Sends what both ends have to say; the device's line takes a part at a time.
    fn transmit(&mut self, is_hostile: bool) {
        let now_ms = self.now_ms;
        let client = self.client.as_mut().unwrap();
        for _ in 0..1 + self.dice.below(4) {
            let bytes = client.transmit(now_ms);
            let len = (1 + self.dice.below(300) as usize).min(bytes.len());
            self.up
                .send(now_ms, &bytes[..len], is_hostile.then_some(&mut self.dice));
            client.sent(len);
        }
        let bytes = self.door.session.take_bytes();
        self.down
            .send(now_ms, &bytes, is_hostile.then_some(&mut self.dice));
    }

    fn next_at(&mut self) -> u64 {
        let now_ms = self.now_ms;
        let publish_at = (self.published < MESSAGES).then_some(self.publish_at);
        let wakeup = self.client().next_wakeup(now_ms);
        let times = [
            self.up.next_at(),
            self.down.next_at(),
            self.door.next_at(),
            wakeup,
        ];
        let next = times.into_iter().chain([publish_at]).flatten().min();
        next.unwrap_or(now_ms + 1000).max(now_ms + 1)
    }

    fn publish(&mut self) {
        let serial = self.published;
        let level = Level::from_bits(self.dice.below(4) as u8);
        let (now_ms, len) = (self.now_ms, self.dice.below(60) as usize);
        let mut payload = serial.to_le_bytes().to_vec();
        payload.resize(4 + len, serial as u8);
        let client = self.client();
        // Topics have the ids in which they were registered.
        let topic = topic(serial);
        match client.publish(topic, &key(serial), &payload, level, now_ms) {
            Ok(_) => {
                self.published += 1;
                if level == Level::Memory {
                    self.excused.push(serial);
                }
            }
            Err(error) => assert_eq!(error, PublishError::Full),
        }
        let pause_ms = if self.dice.once_in(3) {
            self.dice.below(3000)
        } else {
            0
        };
        self.publish_at = now_ms + pause_ms;
    }

    fn carry_out(&mut self) {
        let client = self.client.as_mut().unwrap();
        if let Some(command) = client.command() {
            assert_eq!(
                (command.topic, command.payload),
                (&b"valve"[..], &command.id.to_le_bytes()[..])
            );
            self.done.push(command.id);
            client.command_done();
        }
        while client.event().is_some() {}
    }

    fn restart_something(&mut self) {
        self.restarts += 1;
        if self.dice.once_in(2) {
            return self.door.restart(&mut self.dice, self.now_ms);
        }
        let old = self.client.take().unwrap().into_outbox();
        let random = random(&mut self.dice, self.has_random);
        let outbox = old.restarted(self.is_kept);
        if !self.is_kept {
            // Everything that was not in the log by now may be missing.
            self.excused.extend(0..self.published);
        }
        self.client = Some(client(random, outbox));
    }

    fn check(&self) {
        let seed = self.seed;
        let mut expected = 0;
        for record in &self.door.log {
            let serial = check_message(seed, &record.message);
            assert!(serial >= expected, "seed {seed}: {serial} after {expected}");
            let missing = (expected..serial).find(|serial| !self.excused.contains(serial));
            assert_eq!(missing, None, "seed {seed}: missing");
            expected = serial + 1;
        }
        let missing = (expected..MESSAGES).find(|serial| !self.excused.contains(serial));
        assert_eq!(missing, None, "seed {seed}: missing at the end");
        let mut done = self.done.clone();
        if !self.is_kept {
            done.dedup();
        }
        assert_eq!(
            done,
            (1..=COMMANDS).collect::<Vec<u32>>(),
            "seed {seed}: commands"
        );
    }
}

pub fn key(serial: u32) -> Vec<u8> {
    if serial.is_multiple_of(5) {
        Vec::new()
    } else {
        vec![serial as u8; 3]
    }
}

pub fn topic(serial: u32) -> firmware_client::client::Topic {
    firmware_client::client::Topic::by_id((serial % 3) as u8)
}

pub fn check_message(seed: u64, message: &Message) -> u32 {
    let serial = u32::from_le_bytes(message.payload[..4].try_into().unwrap());
    let key = Some(key(serial)).filter(|key| !key.is_empty());
    assert!(
        message.payload[4..]
            .iter()
            .all(|byte| *byte == serial as u8),
        "seed {seed}"
    );
    assert_eq!(*message.topic, *TOPICS[serial as usize % 3], "seed {seed}");
    assert_eq!(message.key, key, "seed {seed}");
    serial
}
