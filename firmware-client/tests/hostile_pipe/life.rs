//! The life of a device on a battery: thousands of messages, sleep, commands, outages and updates.

use std::collections::BTreeSet;

use firmware_client::{Level, PublishError};

use super::pipe::Dice;
use super::rig::Rig;
use super::store::Store;
use super::world::TOPICS;

/// The conditions of some wakes in a row.
#[derive(Clone, Copy, Default)]
struct Season {
    is_offline: bool,
    /// Messages that are queued at once after waking.
    burst: u64,
    /// Messages that follow while the device stays on.
    stream: u64,
    /// Whether the firmware lacks the last topic.
    lacks_topic: bool,
    trusts_random: bool,
    confirms_first: bool,
    linger_ms: u16,
}

pub struct Life {
    rig: Rig,
    season: Season,
    /// The sectors of the flash, or 0 for an outbox in RAM.
    sectors: usize,
    payload_bytes_max: u64,
    /// Messages that have to be in the log at the end.
    owed: BTreeSet<u32>,
    /// Whether the next message has to fit, because the gateway has all others.
    is_drained: bool,
    last_command: u32,
    /// Whether the gateway may have missed the confirmation of that command.
    may_repeat: bool,
}

impl Life {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let sectors = [0, 0, 2, 3, 4, 8][dice.below(6) as usize];
        let store = match sectors {
            0 => Store::ram(),
            _ => Store::CHIPS[dice.below(6) as usize](sectors),
        };
        let mut rig = Rig::new(seed, store, [0, 3, 50, 400][dice.below(4) as usize]);
        rig.retains_ram = dice.once_in(2);
        Self {
            rig,
            season: Season::default(),
            sectors,
            payload_bytes_max: [8, 60, 200][dice.below(3) as usize],
            owed: BTreeSet::new(),
            is_drained: true,
            last_command: 0,
            may_repeat: false,
        }
    }

    /// Returns the number of stored messages.
    pub fn run(mut self) -> usize {
        while self.rig.serial < 2000 {
            for _ in 0..self.change_season() {
                self.wake();
            }
        }
        self.season = Season {
            linger_ms: 5000,
            ..Season::default()
        };
        (self.rig.is_hostile, self.rig.door.is_central_down) = (false, false);
        self.wake();
        let (seed, stored) = (self.rig.seed, self.rig.stored());
        let twice = stored.windows(2).find(|pair| pair[0] >= pair[1]);
        assert_eq!(twice, None, "seed {seed}: twice or out of order");
        let lost = self
            .owed
            .iter()
            .find(|it| stored.binary_search(it).is_err());
        assert_eq!(lost, None, "seed {seed}: lost");
        assert_eq!(self.last_command, self.rig.door.commands, "seed {seed}");
        stored.len()
    }

    /// Draws a season, and returns the number of its wakes.
    fn change_season(&mut self) -> u64 {
        let dice = &mut self.rig.dice;
        let kinds = [(1, 0, 300), (0, 0, 5), (3, 0, 20), (300, 0, 3), (1, 300, 3)];
        let (burst, stream, wakes_max) = kinds[dice.below(5) as usize];
        self.season = Season {
            is_offline: dice.once_in(5),
            burst,
            stream,
            lacks_topic: dice.once_in(5),
            trusts_random: dice.once_in(2),
            confirms_first: dice.once_in(3),
            linger_ms: 1000 * dice.below(2) as u16,
        };
        self.rig.is_hostile = dice.once_in(2);
        self.rig.door.is_central_down = dice.once_in(4);
        if dice.once_in(2) {
            self.rig.door.commands += dice.below(8) as u32;
        }
        let wakes = 1 + dice.below(wakes_max);
        if self.season.lacks_topic && !self.is_drained {
            let stored = self.rig.door.durable_serial();
            self.owed.retain(|it| it % 3 != 2 || Some(*it) <= stored);
        }
        wakes
    }

    fn is_volatile(&self) -> bool {
        self.sectors == 0 && !self.rig.retains_ram
    }

    fn wake(&mut self) {
        let (season, first) = (self.season, self.rig.serial);
        self.rig
            .wake(&TOPICS[..3 - usize::from(season.lacks_topic)]);
        self.rig.client.wait_for_commands(season.linger_ms);
        if season.trusts_random {
            self.rig.client.trust_random();
        }
        (0..season.burst).for_each(|_| self.publish());
        let has_finished = !season.is_offline && self.talk();
        if self.is_volatile() && !has_finished {
            self.owed.split_off(&first);
        }
        // With two sectors, a few messages that are freed only in RAM can fill the outbox.
        let is_tight = self.sectors == 2 && season.stream > 0;
        self.is_drained = has_finished && self.rig.client.is_empty() && !is_tight;
    }

    fn publish(&mut self) {
        let rig = &mut self.rig;
        rig.serial += u32::from(self.season.lacks_topic && rig.serial % 3 == 2);
        let len = 4 + rig.dice.below(self.payload_bytes_max - 3) as usize;
        let level = Level::from_bits(rig.dice.below(4) as u8);
        let must_fit = std::mem::take(&mut self.is_drained);
        match rig.publish(len, level) {
            Ok(()) if level == Level::Memory => {}
            Ok(()) => drop(self.owed.insert(rig.serial - 1)),
            Err(PublishError::Full) if !must_fit => {}
            Err(error) => panic!("seed {}: {error}", rig.seed),
        }
    }

    /// Drives until the client is idle. Returns false if the board is reset before.
    fn talk(&mut self) -> bool {
        let mut is_confirming = false;
        for step in 0..100_000 {
            match step < self.season.stream {
                true => self.publish(),
                false => self.rig.client.finish(),
            }
            let rig = &mut self.rig;
            rig.drive();
            if rig.is_hostile && rig.dice.once_in(200) {
                rig.door.restart(&mut rig.dice, rig.now_ms);
            }
            if rig.is_hostile && rig.dice.once_in(200) {
                return false;
            }
            if is_confirming && rig.client.is_confirmed() {
                self.may_repeat = false;
                return false;
            }
            is_confirming |= self.obey() && self.season.confirms_first;
            if self.rig.client.is_idle() {
                return true;
            }
        }
        panic!("seed {}: the device never sleeps", self.rig.seed);
    }

    /// Carries out a command, if one has come.
    fn obey(&mut self) -> bool {
        let Some(id) = self.rig.client.command().map(|command| command.id) else {
            return false;
        };
        let (seed, last) = (self.rig.seed, self.last_command);
        let is_due = id == last + 1 || id == last && self.may_repeat;
        assert!(is_due, "seed {seed}: command {id} after {last}");
        self.last_command = id;
        self.may_repeat = self.rig.is_hostile && self.is_volatile();
        match self.season.confirms_first {
            true => self.rig.client.confirm_command(),
            false => self.rig.client.command_done(),
        }
        true
    }
}
