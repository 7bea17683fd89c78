//! The gateway's side of a device connection, as a state machine without I/O. The caller passes in
//! bytes and the door's decisions, and polls for outputs. `PROTOCOL.md` describes the packets.
//!
//! ```text
//!  line ─ handle_bytes ─▶ Session ─ poll_output ─▶ WantKey, Opened, Message, Done, Closed
//!  line ◀─ take_bytes ──     ▲
//!                            └─ handle_key, handle_opened, handle_stored, command
//! ```
//!
//! A session has no access to sockets or the log. `Line` handles several devices on a shared bus.
//! Whatever a device sends, a session holds at most one frame, one window of messages and 64 topic
//! names.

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
use crate::wire::{Down, FRAME_BYTES_MAX, KEEP_ALIVE_MS, Level, WINDOW_MAX};

/// The limit on buffered output that the caller has not taken. Further frames are dropped, and the
/// protocol retransmits them.
const OUT_BYTES_MAX: usize = 64 * 1024;

/// The space that a command needs in the device's buffer besides its topic and payload: 7 bytes for
/// its own fields, and 30 for CHALLENGE, the longest frame that must fit while the command is
/// pending.
const COMMAND_BYTES: usize = 37;

/// Settings of a session.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether frames must be sealed (encrypted).
    pub seal: bool,
    /// Messages that a device may have in flight, 1 to 64.
    pub window: u8,
    /// The largest accepted frame, before COBS encoding. It can be at most 4,096.
    pub frame_bytes_max: u16,
    /// The period of silence after which a device sends PING, unless it announces its own. After
    /// three times as long, the session is closed.
    pub keep_alive_ms: u64,
    /// Whether there are other gateways to replicate to. If not, messages for the level `site` are
    /// acknowledged at the level `disk`.
    pub has_site: bool,
    /// Whether messages are forwarded to a central cluster. If not, messages for the level
    /// `central` are acknowledged at the level `disk`.
    pub has_central: bool,
}

impl Default for Rules {
    fn default() -> Self {
        let frame_bytes_max = FRAME_BYTES_MAX as u16;
        Self {
            seal: false,
            window: 32,
            frame_bytes_max,
            keep_alive_ms: KEEP_ALIVE_MS.into(),
            has_site: false,
            has_central: true,
        }
    }
}

/// One message of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message's sequence number for the device's `boot` value. Numbers increase, but may have
    /// gaps.
    pub number: u64,
    /// The name of the topic.
    pub topic: Arc<str>,
    /// Key, if there is one.
    pub key: Option<Vec<u8>>,
    /// The message's age when it was sent, or `None` if the device was reset after queueing it.
    pub age_ms: Option<u64>,
    /// The acknowledgement level that the device requested.
    pub level: Level,
    /// Payload.
    pub payload: Vec<u8>,
}

/// An event or request for the door to handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The session needs the device's key. It processes no more frames until the door calls
    /// `handle_key`.
    ///
    /// This is emitted for every HELLO, including retransmissions. Several in a row without
    /// `Opened` mean that the device has a different key or is not receiving the responses.
    WantKey {
        /// The name that the device claims. It is not authenticated yet.
        name: String,
    },
    /// The device has authenticated. The session processes no more frames until the door calls
    /// `handle_opened` or `deny`.
    Opened {
        /// Name of the device.
        name: String,
        /// The random value that identifies the device's current sequence of message numbers.
        boot: u64,
        /// The lowest message number that the device still has.
        first: u64,
        /// The id of the last command that the device carried out, or 0 for none.
        received: u32,
        /// Filters for commands.
        filters: Vec<String>,
    },
    /// The next message. Messages are emitted in order, and only once per session.
    Message(Message),
    /// The device carried out this command.
    Done {
        /// Number of the command.
        id: u32,
    },
    /// The session has ended. The device may start a new one on the same line.
    Closed(Reason),
    /// A trace of a received packet, or of a damaged frame with its length. Enabled by `watch`.
    Heard(String),
    /// A trace of a packet sent to the device. Enabled by `watch`.
    Said(String),
}

/// Reason for the end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The device closed the session.
    Bye,
    /// Nothing was received for three times the keep-alive.
    Silent,
}

/// The reason why a command was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The device has not yet confirmed the previous command.
    Busy,
    /// The command exceeds the device's maximum frame size.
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

/// Totals since the session was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Intact frames received.
    pub frames: u64,
    /// Corrupt or invalid frames received.
    pub damaged: u64,
    /// Duplicate messages received.
    pub repeats: u64,
    /// Messages that arrived while an earlier one was still missing.
    pub gaps: u64,
    /// Invalid PROOF packets received.
    pub wrong_proofs: u64,
}

/// The protocol state for one connection, or for one device on a shared bus.
pub struct Session {
    rules: Rules,
    /// The secret seed from which the gateway's nonces are derived.
    seed: [u8; 8],
    hellos: u64,
    address: Option<u8>,
    now_ms: u64,
    cobs: Cobs,
    frame: Vec<u8>,
    is_too_long: bool,
    /// Bytes received while waiting for the door to respond to `WantKey` or `Opened`.
    held: Vec<u8>,
    attempt: Option<Attempt>,
    open: Option<Open>,
    command: Option<PendingCommand>,
    /// When WHO, which makes the device restart its handshake, was last sent.
    who_at: Option<u64>,
    outputs: VecDeque<Output>,
    out: Vec<u8>,
    is_watched: bool,
    /// Whether the device ended its turn.
    turn_ended: bool,
    counters: Counters,
}

/// Command that the device has not confirmed.
struct PendingCommand {
    id: u32,
    topic: String,
    payload: Vec<u8>,
    /// When the command is next sent.
    retry_at: u64,
    /// The current retransmission interval.
    wait_ms: u64,
}

impl Session {
    /// Creates a session that waits for HELLO. `nonce` must be 8 random bytes that are never
    /// reused.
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
            turn_ended: false,
            counters: Counters::default(),
        }
    }

    /// Sets the address of the session's device on a shared bus.
    pub fn with_address(self, address: u8) -> Self {
        Self {
            address: Some(address),
            ..self
        }
    }

    /// Processes bytes received from the line.
    pub fn handle_bytes(&mut self, now_ms: u64, bytes: &[u8]) {
        self.now_ms = now_ms;
        for (at, byte) in bytes.iter().enumerate() {
            if self.awaits_door() {
                return self.hold(&bytes[at..]);
            }
            self.push(*byte);
        }
    }

    /// Responds to `Output::WantKey`. `None` means that the device is unknown.
    pub fn handle_key(&mut self, key: Option<&Key>) {
        match key {
            Some(key) => self.challenge(key),
            None => self.deny(Denial::Unknown),
        }
        self.resume();
    }

    /// Answers `Output::Opened`.
    ///
    /// `next` is the lowest number from `first` on that is not in the log. All lower ones must be
    /// on disk. `time_ms` is the Unix time in milliseconds, or 0 if it is unknown.
    pub fn handle_opened(&mut self, next: u64, time_ms: u64, refused_filters: u8) {
        self.open_from(next, time_ms, refused_filters);
        self.resume();
    }

    /// Refuses the device, instead of `handle_key` or `handle_opened`.
    pub fn deny(&mut self, reason: Denial) {
        self.attempt = None;
        self.held.clear();
        self.send_packet(&Down::Denied(reason));
    }

    /// Records that all messages below `to` have reached `level`. `is_final` means that no higher
    /// level will follow.
    pub fn handle_stored(&mut self, to: u64, level: Level, is_final: bool) {
        if let Some(open) = &mut self.open {
            open.note_stored(to, level, is_final);
            let acks = open.take_due_acks();
            acks.into_iter()
                .for_each(|ack| self.send_packet(&Down::Ack(ack)));
        }
    }

    /// Records that the central cluster has all messages below `to`.
    pub fn handle_central(&mut self, to: u64) {
        let pong = self
            .open
            .as_mut()
            .and_then(|open| open.note_central(to, self.now_ms));
        if let Some(pong) = pong {
            self.send_packet(&Down::Pong(pong));
        }
    }

    /// Refuses a message permanently.
    pub fn handle_refused(&mut self, number: u64, reason: Refusal) {
        if let Some(open) = &mut self.open {
            open.note_refused(number, reason);
            self.send_packet(&Down::Refused {
                number: number as u8,
                reason,
            });
        }
    }

    /// Sends a command, and retransmits it until `Output::Done`.
    ///
    /// Ids start at 1, must increase, and must be higher than `received` in `Output::Opened`. Only
    /// one command can be pending, so send the next one after its `Done` has been stored durably.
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
        let retry_at = self.now_ms;
        self.command = Some(PendingCommand {
            id,
            topic,
            payload,
            retry_at,
            wait_ms: 1000,
        });
        self.repeat_command();
        Ok(())
    }

    /// Handles expired timers. Call it at `deadline_ms`.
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
        let retry_at = self
            .command
            .as_ref()
            .map_or(silent_at, |command| command.retry_at);
        Some(retry_at.min(silent_at))
    }

    /// Returns the next output for the door to handle.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Takes the bytes to write to the line.
    pub fn take_bytes(&mut self) -> Vec<u8> {
        core::mem::take(&mut self.out)
    }

    /// Whether a device is logged in.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the session's counters.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Turns the tracing outputs `Heard` and `Said` on or off.
    pub fn watch(&mut self, is_on: bool) {
        self.is_watched = is_on;
    }

    /// Whether the device ended its turn since the last call.
    fn take_turn_ended(&mut self) -> bool {
        core::mem::take(&mut self.turn_ended)
    }

    fn silent_at(&self) -> Option<u64> {
        self.open
            .as_ref()
            .map(|open| open.heard_at + 3 * open.keep_alive_ms)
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
            .is_some_and(|command| command.retry_at <= self.now_ms);
        if !due || self.open.is_none() {
            return;
        }
        if let Some(mut command) = self.command.take() {
            let PendingCommand {
                id, topic, payload, ..
            } = &command;
            self.send_packet(&Down::Command {
                id: *id,
                topic: topic.as_bytes(),
                payload,
            });
            command.retry_at = self.now_ms + command.wait_ms;
            command.wait_ms = (command.wait_ms * 2).min(30_000);
            self.command = Some(command);
        }
    }

    /// Encodes a packet and appends it to the output buffer.
    fn send_packet(&mut self, packet: &Down<'_>) {
        if self.out.len() > OUT_BYTES_MAX {
            return;
        }
        if self.is_watched {
            self.outputs
                .push_back(Output::Said(std::format!("{packet:?}")));
        }
        let capacity = match packet {
            Down::Command { topic, payload, .. } => (topic.len() + payload.len()) * 256 / 254 + 64,
            _ => 64,
        };
        let start = self.out.len();
        self.out.resize(start + capacity, 0);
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
