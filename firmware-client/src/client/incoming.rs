//! Validates the frames that the client receives, and handles the gateway's packets in them.
//! `PROTOCOL.md` describes the packets.

use super::buffers::Inbox;
use super::session::{Session, Stage, Turn};
use super::{Event, Number};
use crate::outbox::Outbox;
use crate::wire::down::{Ack, Pong};
use crate::wire::link::Opened;
use crate::wire::{Down, Level};

impl<O: Outbox, const TOPICS: usize> Session<'_, O, TOPICS> {
    /// Handles the frame that was just received.
    pub(super) fn handle_frame<const N: usize>(&mut self, inbox: &mut Inbox<N>) {
        let has_pending = inbox.pending_command().is_some();
        let frame = inbox.frame();
        let (from, to) = match self.link.open(frame, Down::is_outside_session) {
            Opened::Foreign => return inbox.next(false),
            Opened::Damaged => return inbox.next(true),
            Opened::Packet(from, to) => (from, to),
        };
        let packet = Down::parse(frame.get(from..to).unwrap_or_default());
        match packet {
            // Command ids increase, so only an id above `received` is new. A new command is dropped
            // while another is pending, and the gateway retransmits it.
            Some(Down::Command { id, .. }) if id > self.received && has_pending => {}
            Some(Down::Command { id, .. }) if id > self.received && self.is_open() => {
                self.has_command = true;
                self.timers.command_at = self.now();
                return inbox.keep(from, to);
            }
            Some(packet) => self.handle(&packet),
            None => {}
        }
        inbox.next(false);
    }

    fn handle(&mut self, packet: &Down<'_>) {
        match packet {
            Down::Challenge {
                is_sealed,
                nonce,
                proof,
            } => {
                return self.handle_challenge(*is_sealed, *nonce, proof);
            }
            Down::Poll => self.turn = Turn::Polled,
            Down::Who if matches!(self.stage, Stage::Proof | Stage::Open) => self.begin(),
            Down::Denied(reason) => self.push_event(Event::Denied(*reason)),
            Down::Welcome(welcome) => self.handle_welcome(welcome),
            _ => {}
        }
        if self.is_open() {
            self.timers.heard_at = self.now();
            self.timers.silent_retries = 0;
            self.handle_answer(packet);
        }
    }

    fn handle_answer(&mut self, packet: &Down<'_>) {
        match packet {
            Down::Ack(ack) => self.handle_ack(ack),
            Down::Refused { number, reason } => {
                if let Some(entry) = self.in_flight(*number) {
                    self.outbox.free(entry.number);
                    self.push_event(Event::Refused(entry.number, *reason));
                }
            }
            Down::Want(number) => self.handle_want(*number),
            Down::Command { id, .. } => self.owes_got |= *id == self.received,
            Down::Pong(pong) => self.handle_pong(pong),
            _ => return,
        }
        self.awaits_pong = false;
        self.advance();
    }

    fn handle_ack(&mut self, ack: &Ack) {
        // An ACK for no messages is the response to SKIP.
        if ack.count == 0 {
            return self.handle_skipped(ack.from);
        }
        for at in 0..ack.count {
            let Some(entry) = self.in_flight(ack.from.wrapping_add(at)) else {
                continue;
            };
            if self
                .timers
                .rtt_probe
                .is_some_and(|(rtt_probe, _)| rtt_probe <= entry.number)
            {
                self.note_round_trip();
            }
            if ack.is_final || ack.level >= entry.level {
                self.release(entry.number, ack.level);
            } else {
                self.marks.stored |= 1 << ((entry.number - self.marks.base) & 31);
            }
        }
        self.timers.repeats = 0;
        self.restart_retry_timer();
    }

    /// Removes a message that has reached its final level from the outbox, and reports that.
    pub(super) fn release(&mut self, number: Number, level: Level) {
        self.outbox.free(number);
        self.push_event(Event::Reached(number, level));
    }

    /// Releases all messages below `to`, which have reached `level`. Those published at
    /// `Level::Central` are released only if `is_last` says that no higher level will follow.
    pub(super) fn release_below(&mut self, to: Number, level: Level, is_last: bool) {
        let mut at = 0;
        while let Some(entry) = self.outbox.find(at).filter(|entry| entry.number < to) {
            at = entry.number + 1;
            if is_last || entry.level != Level::Central {
                self.release(entry.number, level);
            }
        }
    }

    /// Resumes sending after a gap in the message numbers, once the gateway has acknowledged SKIP.
    fn handle_skipped(&mut self, low_byte: u8) {
        if let Some(to) = self.skipping_to.take_if(|to| *to as u8 == low_byte) {
            self.marks.sent_to = to;
        }
    }

    /// Retransmits from the number that the gateway requests, at most once per round trip.
    fn handle_want(&mut self, low_byte: u8) {
        let Some(entry) = self.in_flight(low_byte) else {
            return;
        };
        let (wanted, at) = self.timers.wanted;
        if entry.number != wanted || self.since(at) >= self.timers.round_trip_ms {
            self.marks.cursor = entry.number;
            self.timers.rtt_probe = None;
            self.timers.wanted = (entry.number, self.now());
        }
    }

    fn handle_pong(&mut self, pong: &Pong) {
        self.timers.pong_at = self.now();
        self.note_time(pong.time_ms);
        let central = pong.central.min(self.marks.sent_to.into()) as Number;
        self.release_below(central, pong.level, true);
    }
}
