//! A board that can sleep, with its line and its gateway. The caller plays the firmware.

use firmware_client::{Client, Device, Event, Level, PublishError};

use super::door::{Door, KEY};
use super::pipe::{Dice, Pipe};
use super::store::Store;
use super::world::{check_message, key, topic};

const DEVICE: Device = Device {
    name: "press-7",
    key: KEY,
};

pub struct Rig {
    pub seed: u64,
    pub dice: Dice,
    pub now_ms: u64,
    pub client: Client<'static, Store>,
    pub door: Door,
    pub is_hostile: bool,
    /// Whether an outbox in RAM survives sleep.
    pub retains_ram: bool,
    pub events: Vec<Event>,
    /// The serial number of the next message, which also chooses its topic.
    pub serial: u32,
    up: Pipe,
    down: Pipe,
}

impl Rig {
    pub fn new(seed: u64, store: Store, delay_ms: u64) -> Self {
        let mut dice = Dice::new(!seed);
        let mut door = Door::new(&mut dice);
        door.commands = 0;
        Self {
            seed,
            dice,
            now_ms: 0,
            client: Client::with_outbox(DEVICE, [0; 8], store),
            door,
            is_hostile: false,
            retains_ram: false,
            events: Vec::new(),
            serial: 0,
            up: Pipe::new(delay_ms, true),
            down: Pipe::new(delay_ms, true),
        }
    }

    /// Sleeps for an hour, and starts firmware that has these topics.
    pub fn wake(&mut self, topics: &[&'static str]) {
        while let Some(at) = self.up.next_at() {
            self.now_ms = self.now_ms.max(at);
            self.serve();
        }
        self.now_ms += 3_600_000;
        self.serve();
        while self.down.arrived(u64::MAX).is_some() {}
        let off = Client::with_outbox(DEVICE, [0; 8], Store::ram());
        let store = std::mem::replace(&mut self.client, off).into_outbox();
        let random = self.dice.next().to_le_bytes();
        self.client = Client::with_outbox(DEVICE, random, store.restarted(self.retains_ram));
        for name in topics {
            self.client.topic(name).unwrap();
        }
        self.client.subscribe("valve").unwrap();
        self.events.clear();
    }

    pub fn publish(&mut self, len: usize, level: Level) -> Result<(), PublishError> {
        let serial = self.serial;
        let mut payload = serial.to_le_bytes().to_vec();
        payload.resize(len, serial as u8);
        self.client
            .publish(topic(serial), &key(serial), &payload, level, self.now_ms)?;
        self.serial += 1;
        Ok(())
    }

    fn serve(&mut self) {
        while let Some(bytes) = self.up.arrived(self.now_ms) {
            self.door.session.handle_bytes(self.now_ms, &bytes);
            self.door.handle_outputs(&mut self.dice, self.now_ms);
        }
        self.door.handle_time(&mut self.dice, self.now_ms);
        let bytes = self.door.session.take_bytes();
        let dice = self.is_hostile.then_some(&mut self.dice);
        self.down.send(self.now_ms, &bytes, dice);
    }

    /// Waits for the next thing to happen, and then reads and writes as `Client::drive` does.
    pub fn drive(&mut self) {
        let wakeup = self.client.next_wakeup(self.now_ms);
        let times = [
            self.up.next_at(),
            self.down.next_at(),
            self.door.next_at(),
            wakeup,
        ];
        let next = times.into_iter().flatten().min();
        self.now_ms = next.unwrap_or_default().max(self.now_ms + 1);
        self.serve();
        while let Some(bytes) = self.down.arrived(self.now_ms) {
            self.client.receive(&bytes, self.now_ms);
        }
        while let bytes @ [_, ..] = self.client.transmit(self.now_ms) {
            let (len, dice) = (bytes.len(), self.is_hostile.then_some(&mut self.dice));
            self.up.send(self.now_ms, bytes, dice);
            self.client.sent(len);
        }
        self.events
            .extend(std::iter::from_fn(|| self.client.event()));
    }

    /// Drives until `is_done`, and returns the milliseconds that this took.
    pub fn drive_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) -> u64 {
        let begun_ms = self.now_ms;
        while !is_done(self) {
            assert!(
                self.now_ms < begun_ms + 7_200_000,
                "seed {}: it never ends",
                self.seed
            );
            self.drive();
        }
        self.now_ms - begun_ms
    }

    /// The serial numbers in the gateway's log.
    pub fn stored(&self) -> Vec<u32> {
        let log = self.door.log.iter();
        log.map(|record| check_message(self.seed, &record.message))
            .collect()
    }
}
