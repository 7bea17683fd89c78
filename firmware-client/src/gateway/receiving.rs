//! Decodes the bytes from a device into packets, and dispatches them to the handshake or the open
//! session.

use std::format;
use std::string::String;
use std::vec::Vec;

use super::{Output, Reason, Session};
use crate::wire::cobs::Step;
use crate::wire::down::{Ack, Down};
use crate::wire::link::{Link, Opened};
use crate::wire::up::{Publish, Up};
use crate::wire::{FRAME_BYTES_MAX, Level};

/// The maximum number of bytes buffered while waiting for the door. The excess is dropped, and the
/// device retransmits it.
const HELD_BYTES_MAX: usize = 8 * 1024;
/// The minimum interval between WHO packets.
const WHO_MS: u64 = 200;

impl Session {
    pub(super) fn hold(&mut self, bytes: &[u8]) {
        let free_bytes = HELD_BYTES_MAX.saturating_sub(self.held.len());
        self.held
            .extend_from_slice(&bytes[..free_bytes.min(bytes.len())]);
    }

    /// Processes the bytes that were buffered while waiting for the door.
    pub(super) fn resume(&mut self) {
        let held = core::mem::take(&mut self.held);
        self.handle_bytes(self.now_ms, &held);
    }

    pub(super) fn push(&mut self, byte: u8) {
        let limit = usize::from(self.rules.frame_bytes_max).min(FRAME_BYTES_MAX);
        match self.cobs.push(byte) {
            Step::Nothing => {}
            Step::Byte(byte) if self.frame.len() < limit => self.frame.push(byte),
            Step::Byte(_) => self.is_too_long = true,
            Step::End if self.frame.is_empty() => {}
            Step::End if !self.is_too_long => {
                let mut frame = core::mem::take(&mut self.frame);
                self.handle_frame(&mut frame);
                frame.clear();
                self.frame = frame;
            }
            Step::End | Step::Broken => {
                self.note_damaged(self.frame.len());
                self.is_too_long = false;
                self.frame.clear();
            }
        }
    }

    fn handle_frame(&mut self, frame: &mut Vec<u8>) {
        let (opened, in_handshake) = self.open_frame(frame);
        let (from, to) = match opened {
            Opened::Packet(from, to) => (from, to),
            Opened::Foreign => return,
            Opened::Damaged if self.open.is_none() && self.attempt.is_none() => {
                self.trace_received(|| format!("a frame of no session, length {}", frame.len()));
                return self.ask_who();
            }
            Opened::Damaged => return self.note_damaged(frame.len()),
        };
        let Some(packet) = Up::parse(frame.get(from..to).unwrap_or_default()) else {
            return self.note_damaged(frame.len());
        };
        self.counters.frames += 1;
        self.trace_received(|| format!("{packet:?}"));
        self.handle(&packet, in_handshake);
    }

    fn note_damaged(&mut self, len: usize) {
        self.counters.damaged += 1;
        self.trace_received(|| format!("a damaged frame, length {len}"));
    }

    /// Emits a trace of received data, if `watch` is on.
    fn trace_received(&mut self, text: impl FnOnce() -> String) {
        if self.is_watched {
            self.outputs.push_back(Output::Heard(text()));
        }
    }

    /// Verifies a frame against the handshake in progress, and then against the open session. The
    /// flag is true if it belongs to the handshake.
    fn open_frame(&mut self, frame: &mut Vec<u8>) -> (Opened, bool) {
        let mut link = Link::new(self.address);
        let attempt = self.attempt.as_mut().map(|attempt| &mut attempt.link);
        let open = self.open.as_mut().map(|open| &mut open.link);
        match (attempt, open) {
            (Some(attempt), Some(open)) => {
                let copy = frame.clone();
                match attempt.open(frame, Up::is_outside_session) {
                    Opened::Damaged => {
                        *frame = copy;
                        (open.open(frame, Up::is_outside_session), false)
                    }
                    opened => (opened, true),
                }
            }
            (attempt, open) => {
                let in_handshake = attempt.is_some();
                let link = attempt.or(open).unwrap_or(&mut link);
                (link.open(frame, Up::is_outside_session), in_handshake)
            }
        }
    }

    /// Sends WHO, which makes the device start a new handshake.
    pub(super) fn ask_who(&mut self) {
        if self.who_at.is_none_or(|at| self.now_ms >= at + WHO_MS) {
            self.who_at = Some(self.now_ms);
            self.send_packet(&Down::Who);
        }
    }

    fn handle(&mut self, packet: &Up<'_>, in_handshake: bool) {
        match packet {
            Up::Hello(hello) => return self.handle_hello(hello),
            // Ignore a delayed PROOF from the previous session.
            Up::Proof(_) if self.attempt.is_some() && !in_handshake => return,
            Up::Proof(proof) => return self.handle_proof(proof),
            Up::Over { .. } => self.turn_ended = true,
            // The new session is not authenticated yet, and its messages must not reach the
            // previous one.
            _ if in_handshake => return,
            _ => {}
        }
        let now_ms = self.now_ms;
        let Some(open) = &mut self.open else { return };
        open.heard_at = now_ms;
        match *packet {
            Up::Publish(publish) => match open.restart_at {
                None => self.handle_publish(&publish),
                Some(at) if now_ms >= at => self.ask_who(),
                Some(_) => {}
            },
            Up::Got(id) => {
                if self.command.take_if(|command| command.id == id).is_some() {
                    self.outputs.push_back(Output::Done { id });
                }
            }
            Up::Ping => {
                let pong = open.pong(now_ms);
                self.send_packet(&Down::Pong(pong));
            }
            Up::Skip { from, to } => self.handle_skip(from, to),
            Up::Bye => self.close(Reason::Bye),
            Up::Over { .. } | Up::Hello(_) | Up::Proof(_) => {}
        }
    }

    fn handle_skip(&mut self, from: u64, to: u64) {
        if self.open.as_mut().is_some_and(|open| open.skip(from, to)) {
            let (level, from) = (Level::Disk, to as u8);
            self.send_packet(&Down::Ack(Ack {
                level,
                is_final: false,
                from,
                count: 0,
            }));
        } else {
            self.want();
        }
    }

    fn handle_publish(&mut self, publish: &Publish<'_>) {
        use super::open::Receipt;
        let Some(open) = &mut self.open else { return };
        match open.take(publish, self.rules.window) {
            Receipt::New(message) => self.outputs.push_back(Output::Message(message)),
            Receipt::Answered(answer) => {
                self.counters.repeats += 1;
                self.send_packet(&answer);
            }
            Receipt::Pending => {
                self.counters.repeats += 1;
                self.want();
            }
            Receipt::Gap => {
                self.counters.gaps += 1;
                self.want();
            }
            Receipt::TooMany => {}
        }
    }

    /// Sends WANT with the next expected message number.
    fn want(&mut self) {
        let want = self.open.as_mut().and_then(|open| open.want(self.now_ms));
        if let Some(number) = want {
            self.send_packet(&Down::Want(number as u8));
        }
    }
}
