//! Polls the devices on a shared bus such as RS-485, so that only one transmits at a time.
//!
//! ```text
//!  gateway: frames for 7, POLL 7 ─▶          frames for 8, POLL 8 ─▶
//!  device 7:                     ─▶ frames, OVER
//! ```
//!
//! A device that does not respond is polled less often, so that it does not slow the others down.

mod turn_ends;

use std::vec::Vec;

use self::turn_ends::TurnEnds;
use super::{Counters, Output, Rules, Session};
use crate::hash::hmac;
use crate::wire::Down;

/// The maximum number of rounds for which a silent device is skipped.
const BACKOFF_MAX: u32 = 32;

/// The size of a turn in which a device sends only OVER.
const OVER_BYTES: usize = 9;

/// If a tick is at least this late, the gateway was busy and may not have read the response in
/// time.
const STALL_MS: u64 = 10;

/// Settings of a line.
#[derive(Clone, Copy, Debug)]
pub struct LineRules {
    /// Settings of each device's session.
    pub rules: Rules,
    /// The bit rate, used to allow for transmission time in each turn.
    pub baud: u32,
    /// Time in which a device has to begin its answer.
    pub answer_ms: u64,
    /// The pause after a round in which no device had anything to send.
    pub idle_ms: u64,
}

impl Default for LineRules {
    fn default() -> Self {
        Self {
            rules: Rules::default(),
            baud: 115_200,
            answer_ms: 50,
            idle_ms: 20,
        }
    }
}

/// All devices of one line.
pub struct Line {
    rules: LineRules,
    devices: Vec<Slot>,
    /// The index of the device whose turn it is, and the deadline of that turn.
    turn: Option<(usize, u64)>,
    /// The index of the next device to poll.
    next: usize,
    /// No device is polled before this time.
    pause_until: u64,
    /// Whether any device has sent data in this round.
    is_busy: bool,
    out: Vec<u8>,
    turn_ends: TurnEnds,
    /// The address of the last device that answered after its turn.
    late: Option<u8>,
}

struct Slot {
    address: u8,
    session: Session,
    /// The number of rounds still to skip before the device is polled again.
    skip: u32,
    /// The current backoff in rounds, which roughly doubles with each missed turn.
    backoff: u32,
    /// Whether the device's last turn ended without OVER, although the gateway was not stalled.
    has_timed_out: bool,
}

impl Line {
    /// Creates a line with devices at `addresses`. `nonce` must be 8 random bytes that are never
    /// reused.
    pub fn new(rules: LineRules, addresses: &[u8], nonce: [u8; 8], now_ms: u64) -> Self {
        let slot = |address: &u8| {
            let [a, b, c, d, e, f, g, h, ..] = hmac(&nonce, &[&[*address]]);
            let session = Session::new(rules.rules, [a, b, c, d, e, f, g, h], now_ms);
            let session = session.with_address(*address);
            Slot {
                address: *address,
                session,
                skip: 0,
                backoff: 0,
                has_timed_out: false,
            }
        };
        Self {
            rules,
            devices: addresses.iter().map(slot).collect(),
            turn: None,
            next: 0,
            pause_until: now_ms,
            is_busy: false,
            out: Vec::new(),
            turn_ends: TurnEnds::default(),
            late: None,
        }
    }

    /// Session of the device at this address.
    pub fn session(&mut self, address: u8) -> Option<&mut Session> {
        let mut slots = self.devices.iter_mut();
        slots
            .find(|slot| slot.address == address)
            .map(|slot| &mut slot.session)
    }

    /// Processes bytes received from the line, attributing them to the device whose turn it is.
    pub fn handle_bytes(&mut self, now_ms: u64, bytes: &[u8]) {
        for address in bytes.iter().filter_map(|byte| self.turn_ends.push(*byte)) {
            let mut devices = self.devices.iter();
            if devices.any(|device| device.address == address && device.has_timed_out) {
                self.late = Some(address);
            }
        }
        let Some((at, end)) = self.turn.as_mut().filter(|_| !bytes.is_empty()) else {
            return;
        };
        *end = (*end).max(now_ms + self.rules.answer_ms);
        if let Some(slot) = self.devices.get_mut(*at) {
            slot.backoff = 0;
            self.is_busy |= bytes.len() > OVER_BYTES;
            slot.session.handle_bytes(now_ms, bytes);
        }
        self.handle_tick(now_ms);
    }

    /// Ends the current turn after OVER or a timeout, and starts the next one.
    pub fn handle_tick(&mut self, now_ms: u64) {
        for slot in &mut self.devices {
            slot.session.handle_tick(now_ms);
        }
        if let Some((at, end)) = self.turn {
            let Some(slot) = self.devices.get_mut(at) else {
                return;
            };
            let turn_ended = slot.session.take_turn_ended();
            if !turn_ended && now_ms < end {
                return;
            }
            if !turn_ended {
                slot.has_timed_out = now_ms < end + STALL_MS;
                slot.backoff = (slot.backoff * 2 + 1).min(BACKOFF_MAX);
                slot.skip = slot.backoff;
            }
            self.turn = None;
        }
        if now_ms >= self.pause_until {
            self.give_turn(now_ms);
        }
    }

    fn give_turn(&mut self, now_ms: u64) {
        while let Some(slot) = self.devices.get_mut(self.next) {
            let at = self.next;
            self.next += 1;
            if slot.skip > 0 {
                slot.skip -= 1;
                continue;
            }
            slot.session.take_turn_ended();
            slot.has_timed_out = false;
            slot.session.send_packet(&Down::Poll);
            let mut bytes = slot.session.take_bytes();
            // A leading zero terminates any partial frame that the devices have received.
            bytes.insert(0, 0);
            self.turn = Some((at, now_ms + self.turn_ms(bytes.len())));
            self.out.extend_from_slice(&bytes);
            return;
        }
        self.next = 0;
        self.pause_until = if self.is_busy {
            now_ms
        } else {
            now_ms + self.rules.idle_ms.max(1)
        };
        self.is_busy = false;
    }

    /// Returns the time to send `len` bytes at ten bits each, plus the time allowed for the
    /// response to start.
    fn turn_ms(&self, len: usize) -> u64 {
        len as u64 * 10_000 / u64::from(self.rules.baud.max(1)) + 1 + self.rules.answer_ms
    }

    /// Like `take_bytes`, but restarts the turn's timer at `now_ms`, in case the door has been busy
    /// since the tick.
    #[doc(hidden)]
    pub fn take_bytes_at(&mut self, now_ms: u64) -> Vec<u8> {
        if let Some((at, _)) = self.turn.filter(|_| !self.out.is_empty()) {
            self.turn = Some((at, now_ms + self.turn_ms(self.out.len())));
        }
        self.take_bytes()
    }

    /// The address of a device that has answered after the end of its turn, since the last call.
    #[doc(hidden)]
    pub fn poll_late(&mut self) -> Option<u8> {
        self.late.take()
    }

    /// Moment at which `handle_tick` should be called.
    pub fn deadline_ms(&self) -> u64 {
        self.turn.map_or(self.pause_until, |(_, end)| end)
    }

    /// Returns the next output for the door to handle, with the address of its device.
    pub fn poll_output(&mut self) -> Option<(u8, Output)> {
        let output = |slot: &mut Slot| Some((slot.address, slot.session.poll_output()?));
        self.devices.iter_mut().find_map(output)
    }

    /// Returns the counters of each session.
    pub fn counters(&self) -> impl Iterator<Item = Counters> {
        self.devices.iter().map(|slot| slot.session.counters())
    }

    /// Takes the bytes to write to the line.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.out)
    }
}

#[cfg(test)]
mod tests;
