//! The gateway's end of one connection, as a core: bytes and answers go in, outputs come out.
//!
//! ```text
//!  line ─ handle_bytes ─▶ Session ─ poll_output ─▶ WantKey, Opened, Message, Done, Closed
//!  line ◀─ take_bytes ──     ▲
//!                            └─ handle_key, handle_opened, handle_stored, command
//! ```
//!
//! It knows neither sockets nor the log. Several devices on one line are `Line`'s work. Whatever a
//! device sends, a session holds at most one frame, one window and the names of 64 topics.

mod handshake;
mod line;
mod open;
mod receiving;

use core::fmt;
use std::collections::VecDeque;
use std::string::String;
use std::sync::Arc;
use std::vec::Vec;

pub use line::{Line, LineRules};

use handshake::Attempt;
use open::Open;

use crate::proof::Key;
use crate::wire::cobs::Cobs;
use crate::wire::down::{Denial, Refusal};
use crate::wire::link::Link;
use crate::wire::{Down, FRAME_BYTES_MAX, Level, WINDOW_MAX};

/// Bytes for the line that a session keeps if nobody takes them. Frames beyond are not written;
/// the protocol repeats them.
const OUT_BYTES_MAX: usize = 64 * 1024;

/// Bytes that a command leaves free in the device's buffer: 7 for its own fields, and 30 for
/// CHALLENGE, the longest frame that has to fit beside it while it waits.
const COMMAND_BYTES: usize = 37;

/// Settings of a session.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether frames have to be sealed.
    pub seal: bool,
    /// Messages that a device may have in flight, 1 to 64.
    pub window: u8,
    /// Largest frame that is taken, before COBS; at most 4,096.
    pub frame_bytes_max: u16,
    /// Silence after which a device asks for a sign of life. After three times as long the
    /// session is closed.
    pub keep_alive_ms: u64,
    /// Whether other gateways may take a copy. Without them, messages for the level `site` are
    /// answered at the level `disk`.
    pub has_site: bool,
    /// Whether messages go on to a central cluster. Without one, those for the level `central` are
    /// answered at the level `disk`.
    pub has_central: bool,
}

impl Default for Rules {
    fn default() -> Self {
        let frame_bytes_max = FRAME_BYTES_MAX as u16;
        Self {
            seal: false,
            window: 32,
            frame_bytes_max,
            keep_alive_ms: 30_000,
            has_site: false,
            has_central: true,
        }
    }
}

/// One message of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message's number under the device's boot value. Numbers grow; some may be left out.
    pub number: u64,
    /// Name of its topic.
    pub topic: Arc<str>,
    /// Key, if there is one.
    pub key: Option<Vec<u8>>,
    /// Age when the message was sent. Nothing if the device was reset meanwhile.
    pub age_ms: Option<u64>,
    /// Level that the device waits for.
    pub level: Level,
    /// Payload.
    pub payload: Vec<u8>,
}

/// Something that the door has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Answer with `handle_key`. Until then the session takes no more frames.
    ///
    /// This output comes with each HELLO, also with a repeat. Several without `Opened` between them
    /// mean that the device ignores the answers: its key is another one, or it hears nothing.
    WantKey {
        /// Name that the device gives itself. Nothing is proved yet.
        name: String,
    },
    /// The device proved its key. Answer with `handle_opened`, or with `deny`. Until then the
    /// session takes no more frames.
    Opened {
        /// Name of the device.
        name: String,
        /// Value under which it numbers its messages.
        boot: u64,
        /// Lowest number that it still has.
        first: u64,
        /// Last command that it carried out, 0 for none.
        received: u32,
        /// Filters for commands.
        filters: Vec<String>,
    },
    /// The next message, in order, each once in this session.
    Message(Message),
    /// The device carried out this command.
    Done {
        /// Number of the command.
        id: u32,
    },
    /// The session ended. The line may begin a new one.
    Closed(Reason),
    /// A packet of the device as text, or a damaged frame with its length, after `watch`.
    Heard(String),
    /// A packet to the device as text, after `watch`.
    Said(String),
}

/// Reason for the end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The device hung up.
    Bye,
    /// Nothing was heard for three times `keep_alive_ms`.
    Silent,
}

/// Reason why a command was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// Another command waits for the device.
    Busy,
    /// The device takes no frame as large as this.
    TooLarge,
    /// The device carried out a command with this id or a higher one: see `Output::Opened`.
    Old,
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "another command waits for the device: try again after Output::Done",
            Self::TooLarge => "the command does not fit into a frame of the device: shorten it",
            Self::Old => "the device has had this id: use one above `received` of Output::Opened",
        })
    }
}

impl core::error::Error for CommandError {}

/// Sums since the session was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Whole frames.
    pub frames: u64,
    /// Frames that were damaged, or none at all.
    pub damaged: u64,
    /// Messages that came again.
    pub repeats: u64,
    /// Messages that came before one that was lost.
    pub gaps: u64,
    /// Proofs that were wrong.
    pub wrong_proofs: u64,
}

/// One connection, or one device of a line.
pub struct Session {
    rules: Rules,
    /// Secret start of the random values that the gateway gives out.
    seed: [u8; 8],
    hellos: u64,
    address: Option<u8>,
    now_ms: u64,
    cobs: Cobs,
    frame: Vec<u8>,
    is_too_long: bool,
    /// Bytes that came while the door was asked something.
    held: Vec<u8>,
    attempt: Option<Attempt>,
    open: Option<Open>,
    command: Option<Waiting>,
    /// Moment of the last WHO.
    who_at: Option<u64>,
    outputs: VecDeque<Output>,
    out: Vec<u8>,
    is_watched: bool,
    /// Whether the device ended its turn.
    is_over: bool,
    counters: Counters,
}

/// Command that the device has not confirmed.
struct Waiting {
    id: u32,
    topic: String,
    payload: Vec<u8>,
    again_at: u64,
    wait_ms: u64,
}

impl Session {
    /// A session that waits for HELLO. `nonce` are 8 random bytes that are never used again.
    pub fn new(rules: Rules, nonce: [u8; 8], now_ms: u64) -> Self {
        Self {
            rules: Rules {
                window: rules.window.clamp(1, WINDOW_MAX),
                ..rules
            },
            seed: nonce,
            hellos: 0,
            address: None,
            now_ms,
            cobs: Cobs::default(),
            frame: Vec::new(),
            is_too_long: false,
            held: Vec::new(),
            attempt: None,
            open: None,
            command: None,
            who_at: None,
            outputs: VecDeque::new(),
            out: Vec::new(),
            is_watched: false,
            is_over: false,
            counters: Counters::default(),
        }
    }

    /// Sets the session's address, for one device on a line with many.
    pub fn with_address(self, address: u8) -> Self {
        Self {
            address: Some(address),
            ..self
        }
    }

    /// Takes bytes from the line.
    pub fn handle_bytes(&mut self, now_ms: u64, bytes: &[u8]) {
        self.now_ms = now_ms;
        for (at, byte) in bytes.iter().enumerate() {
            if self.awaits_door() {
                return self.hold(&bytes[at..]);
            }
            self.push(*byte);
        }
    }

    /// Answers `Output::WantKey`. Nothing: there is no such device.
    pub fn handle_key(&mut self, key: Option<&Key>) {
        match key {
            Some(key) => self.challenge(key),
            None => self.deny(Denial::Unknown),
        }
        self.resume();
    }

    /// Answers `Output::Opened`.
    ///
    /// `next` is the lowest number from `first` on that the log has not; everything below has to
    /// be on the disk. `time_ms` are milliseconds since 1970, 0 if they are not known.
    pub fn handle_opened(&mut self, next: u64, time_ms: u64, refused_filters: u8) {
        self.open_from(next, time_ms, refused_filters);
        self.resume();
    }

    /// Refuses the device, instead of `handle_key` or `handle_opened`.
    pub fn deny(&mut self, reason: Denial) {
        self.attempt = None;
        self.held.clear();
        self.say(&Down::Denied(reason));
    }

    /// Notes that all numbers below `to` reached this level, and whether a better one will come.
    pub fn handle_stored(&mut self, to: u64, level: Level, is_final: bool) {
        if let Some(open) = &mut self.open {
            open.note_stored(to, level, is_final);
            let acks = open.settle();
            acks.into_iter().for_each(|ack| self.say(&Down::Ack(ack)));
        }
    }

    /// Notes that the central cluster has all numbers below `to`.
    pub fn handle_central(&mut self, to: u64) {
        let pong = self
            .open
            .as_mut()
            .and_then(|open| open.note_central(to, self.now_ms));
        if let Some(pong) = pong {
            self.say(&Down::Pong(pong));
        }
    }

    /// Refuses a message for ever.
    pub fn handle_refused(&mut self, number: u64, reason: Refusal) {
        if let Some(open) = &mut self.open {
            open.note_refused(number, reason);
            self.say(&Down::Refused {
                number: number as u8,
                reason,
            });
        }
    }

    /// Sends a command, again and again until `Output::Done`.
    ///
    /// Ids grow, beginning at 1, and are higher than `received` in `Output::Opened`. One command at
    /// a time: call it for the next one when `Done` is durable.
    pub fn command(&mut self, id: u32, topic: &str, payload: &[u8]) -> Result<(), CommandError> {
        if self.command.is_some() {
            return Err(CommandError::Busy);
        }
        if self.open.as_ref().is_some_and(|open| id <= open.received) {
            return Err(CommandError::Old);
        }
        let len = topic.len() + payload.len() + COMMAND_BYTES;
        if self
            .open
            .as_ref()
            .is_some_and(|open| len > open.frame_bytes_max)
        {
            return Err(CommandError::TooLarge);
        }
        let (topic, payload) = (topic.into(), payload.to_vec());
        let again_at = self.now_ms;
        self.command = Some(Waiting {
            id,
            topic,
            payload,
            again_at,
            wait_ms: 1000,
        });
        self.repeat_command();
        Ok(())
    }

    /// Does what is due at `deadline_ms`.
    pub fn handle_tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        if self.silent_at().is_some_and(|at| now_ms >= at) {
            self.close(Reason::Silent);
        }
        self.repeat_command();
    }

    /// Moment at which `handle_tick` should be called.
    pub fn deadline_ms(&self) -> Option<u64> {
        let silent_at = self.silent_at()?;
        let again_at = self
            .command
            .as_ref()
            .map_or(silent_at, |command| command.again_at);
        Some(again_at.min(silent_at))
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Bytes for the line.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.out)
    }

    /// Whether a device is logged in.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Sums of this session.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Begins or ends the outputs `Heard` and `Said`.
    pub fn watch(&mut self, is_on: bool) {
        self.is_watched = is_on;
    }

    /// Whether the device ended its turn since the last call.
    fn take_over(&mut self) -> bool {
        core::mem::take(&mut self.is_over)
    }

    fn silent_at(&self) -> Option<u64> {
        self.open
            .as_ref()
            .map(|open| open.heard_at + 3 * self.rules.keep_alive_ms)
    }

    fn close(&mut self, reason: Reason) {
        if self.open.take().is_some() {
            self.outputs.push_back(Output::Closed(reason));
        }
    }

    fn repeat_command(&mut self) {
        let due = self
            .command
            .as_ref()
            .is_some_and(|command| command.again_at <= self.now_ms);
        if !due || self.open.is_none() {
            return;
        }
        if let Some(mut command) = self.command.take() {
            let Waiting {
                id, topic, payload, ..
            } = &command;
            self.say(&Down::Command {
                id: *id,
                topic: topic.as_bytes(),
                payload,
            });
            command.again_at = self.now_ms + command.wait_ms;
            command.wait_ms = (command.wait_ms * 2).min(30_000);
            self.command = Some(command);
        }
    }

    /// Writes a packet behind the others.
    fn say(&mut self, packet: &Down<'_>) {
        if self.out.len() > OUT_BYTES_MAX {
            return;
        }
        if self.is_watched {
            self.outputs
                .push_back(Output::Said(std::format!("{packet:?}")));
        }
        let room = match packet {
            Down::Command { topic, payload, .. } => (topic.len() + payload.len()) * 256 / 254 + 64,
            _ => 64,
        };
        let start = self.out.len();
        self.out.resize(start + room, 0);
        let is_outside = matches!(
            packet,
            Down::Challenge { .. } | Down::Who | Down::Poll | Down::Denied(_)
        );
        let mut link = Link::new(self.address);
        let link = self.open.as_mut().map_or(&mut link, |open| &mut open.link);
        let mut frame = link.begin(&mut self.out[start..], !is_outside);
        packet.write(&mut frame);
        let len = link.finish(frame, !is_outside).unwrap_or_default();
        self.out.truncate(start + len);
    }
}

#[cfg(test)]
mod tests;
