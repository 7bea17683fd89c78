//! The client's side of the handshake, in which both ends prove that they know the device's key.
//!
//! The client sends HELLO and receives CHALLENGE. It then sends PROOF and receives WELCOME.
//! `PROTOCOL.md` describes the packets.

use super::buffers::Outgoing;
use super::session::{REPEATS_MAX, Session, Stage, WINDOW_MAX};
use super::{Event, Number};
use crate::hash::hmac;
use crate::outbox::Outbox;
use crate::proof::{Greeting, is_equal};
use crate::wire::down::{Denial, Refusal, Welcome};
use crate::wire::up::{Hello, PROOF_HEAD, RetainedRequest};
use crate::wire::{KEEP_ALIVE_MS, Level, VERSION};

/// The maximum encoded size of a PROOF frame without its filters, including the leading zero.
/// It allows 15 bytes for the three numbers, and the three optional bytes use what those leave.
pub(super) const PROOF_BYTES: usize = 51;

/// Message numbers that differ by less than this can be told apart by their low byte.
const EARLY_SPAN_MAX: u32 = 128;

impl<O: Outbox, const TOPICS: usize> Session<'_, O, TOPICS> {
    /// Starts a new session with a fresh nonce.
    pub(super) fn begin(&mut self) {
        self.attempts = self.attempts.wrapping_add(1);
        let pieces = [&self.random[..], &self.attempts.to_le_bytes()];
        let [a, b, c, d, e, f, g, h, ..] = hmac(&self.device.key, &pieces);
        self.nonce = [a, b, c, d, e, f, g, h];
        note!("session {}: hello", self.attempts);
        self.stage = Stage::Hello;
        self.mismatch_reported = false;
        self.timers.repeats = 0;
        self.timers.silent_retries = 0;
        self.timers.repeat_at = self.now();
        self.timers.rtt_probe = None;
        self.rewind(self.marks.base);
    }

    /// Starts a new session if PROOF may have been sent, so that the gateway learns of a change to
    /// its fields.
    pub(super) fn renew(&mut self) {
        if matches!(self.stage, Stage::Proof | Stage::Open) {
            self.begin();
        }
    }

    /// Restarts sending at `number`, as if nothing had been sent in this session.
    fn rewind(&mut self, number: Number) {
        self.skipping_to = None;
        self.marks.cursor = number;
        self.marks.sent_to = number;
        self.topics
            .iter_mut()
            .for_each(|topic| topic.name_sent = false);
    }

    /// Writes HELLO if it is due.
    pub(super) fn fill_hello<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        if self.until(self.timers.repeat_at) > 0 {
            return;
        }
        let hello = Hello {
            version: VERSION,
            boot: self.boot,
            nonce: self.nonce,
            name: self.device.name,
        };
        let mut frame = out.begin(&self.link, false);
        hello.write(&mut frame);
        let len = self.link.finish(frame, false);
        out.end(len);
        // Time the round trip from the first HELLO, even if the response is to a retransmission. An
        // overestimate is safe, but an underestimate is not.
        self.timers.rtt_probe.get_or_insert((0, self.now()));
        self.restart_retry_timer();
        self.timers.repeats = self.timers.repeats.saturating_add(1);
    }

    fn greeting(&self) -> Greeting<'_> {
        Greeting {
            boot: &self.boot,
            device_nonce: &self.nonce,
            gateway_nonce: &self.gateway_nonce,
            name: self.device.name,
        }
    }

    /// Verifies that the gateway knows the key, and moves on to PROOF if it does.
    pub(super) fn handle_challenge(&mut self, is_sealed: bool, nonce: [u8; 8], proof: &[u8; 16]) {
        if self.stage != Stage::Hello {
            return;
        }
        self.gateway_nonce = nonce;
        let expected = self.greeting().prove_gateway(&self.device.key, is_sealed);
        if !is_equal(&expected.proof, proof) {
            // The challenge may be a response to an older HELLO, so report a wrong key only after a
            // retransmission, and only once.
            if self.timers.repeats > 1 && !core::mem::replace(&mut self.mismatch_reported, true) {
                self.push_event(Event::Denied(Denial::Unknown));
            }
            return;
        }
        if !self.seal(is_sealed) {
            return self.push_event(Event::Denied(Denial::NotSealed));
        }
        self.outbox.note_start();
        self.marks.sent_before = self.marks.ever_sent_to;
        if self.is_known {
            // Messages are sent with PROOF, so they must keep their numbers if the device resets
            // before WELCOME.
            self.outbox.note_known();
        }
        self.note_round_trip();
        self.link.salt = expected.salt;
        self.stage = Stage::Proof;
        self.timers.repeats = 0;
        self.timers.repeat_at = self.now();
        self.timers.heard_at = self.now();
    }

    /// Derives the keys if the session is sealed. Returns false if the two ends disagree about
    /// sealing.
    #[cfg(feature = "seal")]
    fn seal(&mut self, is_sealed: bool) -> bool {
        let key = &self.device.key;
        let sealer = || crate::seal::Sealer::new(key, &self.nonce, &self.gateway_nonce, true);
        self.link.sealer = is_sealed.then(sealer);
        is_sealed || !self.is_sealed_only
    }

    #[cfg(not(feature = "seal"))]
    fn seal(&mut self, is_sealed: bool) -> bool {
        !is_sealed
    }

    /// Writes PROOF if it is due, followed by the first messages.
    pub(super) fn fill_proof<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        if self.until(self.timers.repeat_at) == 0 {
            if self.timers.repeats > REPEATS_MAX {
                self.begin();
                return self.fill_hello(out);
            }
            self.rewind(self.marks.base);
            self.marks.early_from = self.marks.base;
            self.write_proof(out);
            self.restart_retry_timer();
            self.timers.repeats += 1;
        }
        self.fill_messages(out);
    }

    /// Whether messages may be sent with PROOF. They carry only the low byte of their number, which
    /// the gateway resolves relative to the number that it expects. That number lies between the
    /// lowest one in the outbox and the highest one ever sent, so this range must be small.
    pub(super) fn may_send_early(&mut self) -> bool {
        self.is_known && self.marks.ever_sent_to < self.lowest(0) + EARLY_SPAN_MAX
    }

    fn write_proof<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        let mut frame = out.begin(&self.link, true);
        frame.byte(PROOF_HEAD);
        let start = frame.position();
        frame.number(self.marks.early_from.into());
        frame.number(self.lowest(0).into());
        frame.number(self.received.into());
        frame.number(N as u64);
        frame.byte(self.filters.len() as u8);
        self.filters
            .iter()
            .for_each(|filter| frame.counted(filter.as_bytes()));
        let retained = self.retained.map_or(0, |request| request as u8);
        if self.keep_alive_ms != KEEP_ALIVE_MS {
            let [low, high, ..] = (self.keep_alive_ms / 1000).to_le_bytes();
            frame.raw(&[retained, low, high]);
        } else if retained != 0 {
            frame.byte(retained);
        }
        let proved = self
            .greeting()
            .prove_device(&self.device.key, frame.written(start));
        frame.raw(&proved.proof);
        let len = self.link.finish(frame, true);
        out.end(len);
    }

    /// Opens the session, and resumes from the message number that the gateway expects.
    pub(super) fn handle_welcome(&mut self, welcome: &Welcome) {
        if self.stage != Stage::Proof {
            return;
        }
        note!(
            "session {}: open, next message is {}",
            self.attempts,
            welcome.next
        );
        self.stage = Stage::Open;
        self.window = welcome.window.clamp(1, WINDOW_MAX);
        self.timers.repeats = 0;
        self.timers.opened_at = self.now();
        self.timers.command_at = self.now();
        self.timers.pong_at = self.now();
        self.timers.ping_at = self.now();
        self.note_time(welcome.time_ms);
        self.resume_from(welcome.next as Number);
        self.awaits_pong = self.lowest(0) < self.marks.base;
        self.restart_retry_timer();
        self.is_known = true;
        self.retained = self.retained.and(Some(RetainedRequest::Rest));
        self.outbox.note_known();
        self.push_event(Event::Opened {
            refused_filters: welcome.refused_filters,
        });
    }

    /// Aligns the outbox and the send position with `next`, the number that the gateway expects.
    fn resume_from(&mut self, next: Number) {
        if next > self.marks.sent_before {
            self.leave_used_numbers(next);
        }
        self.release_below(next, Level::Disk, false);
        self.marks.base = next;
        self.marks.stored = 0;
        // If the gateway expects an older message, it has discarded those sent with PROOF.
        if next < self.marks.early_from || next > self.marks.sent_to {
            self.rewind(next);
        }
        self.advance();
    }

    /// Handles a gateway that has the numbers below `next` from another run with this `boot` value:
    /// a clone, the board before its image was restored, or a start with the same random bytes.
    fn leave_used_numbers(&mut self, next: Number) {
        // If the gateway has taken a message that came with PROOF, the numbers have to stay.
        let may_renumber = next >= self.marks.ever_sent_to;
        let kept_from = if may_renumber {
            self.marks.sent_before
        } else {
            next
        };
        // The gateway may have other messages under these numbers.
        while let Some(entry) = self.outbox.find(0).filter(|it| it.number < kept_from) {
            self.outbox.free(entry.number);
            self.push_event(Event::Refused(entry.number, Refusal::Store));
        }
        if may_renumber {
            self.outbox.renumber(kept_from, next - kept_from);
            self.marks.ever_sent_to = next;
        }
    }

    /// Records the gateway's time. 0 means that the gateway does not know it.
    pub(super) fn note_time(&mut self, time_ms: u64) {
        if time_ms > 0 {
            self.time_at_zero = Some(time_ms.wrapping_sub(self.now_ms));
        }
    }
}
