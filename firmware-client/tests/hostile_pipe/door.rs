//! Stand-in for the gateway's door and its log, part of which is lost when it restarts.

use firmware_client::Level;
use firmware_client::gateway::{Message, Output, Rules, Session};

use super::pipe::Dice;

pub const KEY: [u8; 16] = *b"a key of 16 byte";
pub const COMMANDS: u32 = 5;

pub struct Record {
    pub boot: u64,
    pub message: Message,
}

pub struct Door {
    pub session: Session,
    pub log: Vec<Record>,
    /// Records that are on the disk; the others are lost in a restart.
    durable: usize,
    boot: u64,
    /// Commands that are done, on the disk.
    pub done: u32,
    /// Commands that were published.
    pub commands: u32,
    pub is_central_down: bool,
    sync_at: Option<u64>,
    pub repeats: u64,
    pub damaged: u64,
    /// Whether every output is printed.
    pub is_told: bool,
}

fn session(dice: &mut Dice, now_ms: u64) -> Session {
    let window = 1 + dice.below(40) as u8;
    let rules = Rules {
        seal: dice.once_in(2),
        window,
        ..Rules::default()
    };
    Session::new(rules, dice.next().to_le_bytes(), now_ms)
}

impl Door {
    pub fn new(dice: &mut Dice) -> Self {
        Self {
            session: session(dice, 0),
            log: Vec::new(),
            durable: 0,
            boot: 0,
            done: 0,
            commands: COMMANDS,
            is_central_down: false,
            sync_at: None,
            repeats: 0,
            damaged: 0,
            is_told: std::env::var_os("SEED").is_some(),
        }
    }

    pub fn restart(&mut self, dice: &mut Dice, now_ms: u64) {
        self.note_counters();
        self.log.truncate(self.durable);
        self.sync_at = None;
        self.session = session(dice, now_ms);
    }

    pub fn note_counters(&mut self) {
        self.repeats += self.session.counters().repeats;
        self.damaged += self.session.counters().damaged;
    }

    /// The serial number in the payload of the last record on the disk.
    pub fn durable_serial(&self) -> Option<u32> {
        let payload = &self.log[..self.durable].last()?.message.payload;
        Some(u32::from_le_bytes(*payload.first_chunk()?))
    }

    fn next_number(&self) -> u64 {
        let mine = self
            .log
            .iter()
            .rev()
            .find(|record| record.boot == self.boot);
        mine.map_or(0, |record| record.message.number + 1)
    }

    pub fn handle_outputs(&mut self, dice: &mut Dice, now_ms: u64) {
        self.session.watch(self.is_told);
        while let Some(output) = self.session.poll_output() {
            if self.is_told {
                println!("{now_ms:7} {output:?}");
            }
            match output {
                Output::WantKey { name } => {
                    self.session.handle_key((name == "press-7").then_some(&KEY));
                }
                Output::Opened {
                    boot,
                    first,
                    received,
                    ..
                } => {
                    self.done = self.done.max(received);
                    self.boot = boot;
                    self.durable = self.log.len();
                    let next = self.next_number().max(first);
                    self.session.handle_opened(next, 1_800_000_000_000, 0);
                    if !self.is_central_down {
                        self.session.handle_central(next);
                    }
                    self.send_command();
                }
                Output::Message(message) => {
                    let to = message.number + 1;
                    self.log.push(Record {
                        boot: self.boot,
                        message,
                    });
                    self.session.handle_stored(to, Level::Memory, false);
                    self.sync_at = self.sync_at.or(Some(now_ms + dice.below(40)));
                }
                Output::Done { id } => {
                    self.done = id;
                    self.send_command();
                }
                Output::Closed(_) | Output::Heard(_) | Output::Said(_) => {}
            }
        }
    }

    fn send_command(&mut self) {
        if self.done < self.commands {
            let payload = (self.done + 1).to_le_bytes();
            // Refused while the last one still waits.
            let _ = self.session.command(self.done + 1, "valve", &payload);
        }
    }

    pub fn handle_time(&mut self, dice: &mut Dice, now_ms: u64) {
        self.session.handle_tick(now_ms);
        if self.sync_at.is_some_and(|at| at <= now_ms) {
            self.sync_at = None;
            self.durable = self.log.len();
            let to = self.next_number();
            if self.is_central_down {
                return self.session.handle_stored(to, Level::Site, false);
            }
            match dice.below(3) {
                0 => self.session.handle_stored(to, Level::Disk, true),
                1 => self.session.handle_stored(to, Level::Site, false),
                _ => {
                    self.session.handle_stored(to, Level::Disk, false);
                    self.session.handle_stored(to, Level::Site, false);
                }
            }
            self.session.handle_central(to);
        }
    }

    pub fn next_at(&self) -> Option<u64> {
        self.session
            .deadline_ms()
            .into_iter()
            .chain(self.sync_at)
            .min()
    }
}
