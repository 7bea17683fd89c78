//! Decides which packets the client sends next, and writes them to the transmit buffer.
//! `PROTOCOL.md` describes the packets.

use super::buffers::Outgoing;
use super::session::{REPEATS_MAX, Session, Stage, Turn, topic_checksum};
use super::{Event, Number};
use crate::outbox::{Entry, Outbox};
use crate::wire::AGE_UNKNOWN;
use crate::wire::down::Refusal;
use crate::wire::up::{BYE_HEAD, PING_HEAD, PublishHead, over_head, write_got, write_skip};

/// The maximum overhead of a PUBLISH frame beyond its topic, key and payload. It includes the
/// burst's leading zero, but not the byte that COBS adds per 254 bytes.
pub(super) const PUBLISH_BYTES: usize = 26;

/// How long after WELCOME the firmware may still register the topic of a queued message.
const REGISTER_MS: u32 = 30_000;

/// How long BYE is delayed to wait for `command_done`.
const COMMAND_MS: u32 = 1000;

impl<O: Outbox, const TOPICS: usize> Session<'_, O, TOPICS> {
    /// Fills the buffer with all packets that are due. On a shared bus, it does so only during this
    /// device's turn.
    pub(super) fn fill<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        if self.attempts == 0 {
            // Load the outbox without waiting for a turn, because a flash outbox appears empty
            // until then.
            self.wake();
        }
        if self.link.address.is_none() || self.turn == Turn::Polled {
            self.turn = Turn::Sent;
            self.fill_any(out);
        }
        if self.link.address.is_some() && self.turn == Turn::Sent && out.unsent().is_empty() {
            self.turn = Turn::No;
            let has_more = self.is_open() && self.sendable().is_some();
            self.write_bare_packet(out, over_head(has_more), false);
        }
    }

    fn fill_any<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        if self.is_open() {
            self.check_silence();
        }
        match self.stage {
            Stage::Idle => {}
            Stage::Hello => self.fill_hello(out),
            Stage::Proof => self.fill_proof(out),
            Stage::Open => self.fill_open(out),
        }
    }

    /// Retransmits unacknowledged messages after a timeout, and starts a new session if the gateway
    /// stays silent.
    fn check_silence(&mut self) {
        if self.has_unanswered() && self.until(self.timers.repeat_at) == 0 {
            self.timers.repeats = self.timers.repeats.saturating_add(1);
            self.timers.silent_retries += 1;
            self.marks.cursor = self.marks.base;
            self.skipping_to = None;
            self.restart_retry_timer();
        }
        if self.timers.silent_retries > REPEATS_MAX || self.until_lost() == 0 {
            note!("session {}: the gateway is silent", self.attempts);
            self.begin();
        }
    }

    fn fill_open<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        // GOT confirms a command to the gateway.
        if self.owes_got {
            let id = self.received;
            let mut frame = out.begin(&self.link, true);
            write_got(&mut frame, id);
            let len = self.link.finish(frame, true);
            // GOT fits, because it is the first frame of its burst.
            out.end(len);
            self.owes_got = false;
            self.timers.command_at = self.now();
            if core::mem::take(&mut self.is_confirming) {
                // GOT is not acknowledged, so start a new session. Its PROOF also carries the
                // command's id, and WELCOME acknowledges that.
                return self.begin();
            }
        }
        self.fill_messages(out);
        if self.until_ping() == 0 && self.write_bare_packet(out, PING_HEAD, true) {
            self.timers.ping_at = self.now();
        }
        if self.until_bye() == 0 && self.write_bare_packet(out, BYE_HEAD, true) {
            self.is_finishing = false;
            self.stage = Stage::Idle;
        }
    }

    /// Writes a one-byte packet, and returns whether it fitted.
    fn write_bare_packet<const N: usize>(
        &mut self,
        out: &mut Outgoing<N>,
        head: u8,
        in_session: bool,
    ) -> bool {
        let mut frame = out.begin(&self.link, in_session);
        frame.byte(head);
        let len = self.link.finish(frame, in_session);
        out.end(len)
    }

    /// Returns the milliseconds until BYE is due, or `u32::MAX` if `finish` has not been called or
    /// messages are unacknowledged.
    fn until_bye(&self) -> u32 {
        let is_done = self.marks.base == self.outbox.next_number();
        if !self.is_finishing || !is_done {
            return u32::MAX;
        }
        // If central has earlier messages, PONG follows WELCOME. A device whose outbox is full has
        // no ACK to wait for, and would hang up between the two at every wake.
        let pong_ms = self.until(self.timers.repeat_at);
        if self.awaits_pong && pong_ms > 0 {
            return pong_ms;
        }
        let work_ms = if self.has_command { COMMAND_MS } else { 0 };
        (u32::from(self.linger_ms) + work_ms).saturating_sub(self.since(self.timers.command_at))
    }

    /// Writes messages until the send window or the buffer is full.
    pub(super) fn fill_messages<const N: usize>(&mut self, out: &mut Outgoing<N>) {
        while let Some(entry) = self.sendable() {
            if !self.has_topic(&entry) {
                return self.refuse(entry.number, Refusal::BadTopic);
            }
            if entry.number > self.marks.sent_to {
                let (from, to) = (self.marks.sent_to.into(), entry.number.into());
                let mut frame = out.begin(&self.link, true);
                write_skip(&mut frame, from, to);
                let len = self.link.finish(frame, true);
                if out.end(len) {
                    self.skipping_to = Some(entry.number);
                    self.restart_retry_timer();
                }
                return;
            }
            if !self.is_stored(entry.number) && !self.write_message(out, &entry) {
                if self.is_open() && out.unsent().is_empty() {
                    self.refuse(entry.number, Refusal::TooLarge);
                }
                return;
            }
            self.marks.cursor = entry.number + 1;
        }
    }

    fn has_topic(&self, entry: &Entry) -> bool {
        (entry.topic as usize) < self.topics.len()
    }

    /// Drops a message that earlier firmware queued and this firmware cannot send. SKIP later
    /// reports the gap to the gateway.
    fn refuse(&mut self, number: Number, reason: Refusal) {
        self.outbox.free(number);
        self.push_event(Event::Refused(number, reason));
        self.marks.sent_to = self.marks.sent_to.min(number);
        self.marks.ever_sent_to = self.marks.ever_sent_to.max(number + 1);
        self.advance();
    }

    /// Returns the next message to send, if the window allows it. If its topic is registered,
    /// `topic` is the id that this firmware has given to it.
    fn sendable(&mut self) -> Option<Entry> {
        if !self.is_open() && !self.may_send_early() {
            return None;
        }
        let end = self.marks.base + u32::from(self.window);
        let mut entry = self.outbox.find(self.marks.cursor)?;
        for (id, topic) in self.topics.iter().enumerate() {
            if entry.topic == topic_checksum(topic.name) {
                entry.topic = id as u32;
            }
        }
        let may_skip = self.is_open() && self.skipping_to.is_none();
        let is_due = match self.has_topic(&entry) {
            true => may_skip || entry.number <= self.marks.sent_to,
            false => {
                may_skip && (self.is_finishing || self.since(self.timers.opened_at) >= REGISTER_MS)
            }
        };
        (entry.number < end && is_due).then_some(entry)
    }

    fn write_message<const N: usize>(&mut self, out: &mut Outgoing<N>, entry: &Entry) -> bool {
        let number = entry.number;
        let (now, is_repeat) = (self.now(), number < self.marks.sent_to);
        let Some(topic) = self.topics.get_mut(entry.topic as usize) else {
            return false;
        };
        let head = PublishHead {
            level: entry.level,
            has_key: entry.has_key,
            number: number as u8,
            topic: entry.topic as u8,
            name: (is_repeat || !topic.name_sent).then_some(topic.name),
            age: entry
                .queued_ms
                .map_or(AGE_UNKNOWN, |at| now.wrapping_sub(at) / 100),
        };
        let mut frame = out.begin(&self.link, true);
        head.write(&mut frame);
        frame.fill(|rest| self.outbox.read(number, rest));
        let len = self.link.finish(frame, true);
        if !out.end(len) {
            return false;
        }
        topic.name_sent = true;
        self.note_sent(number);
        true
    }

    fn note_sent(&mut self, number: Number) {
        if number >= self.marks.sent_to {
            self.marks.sent_to = number + 1;
            self.marks.ever_sent_to = self.marks.ever_sent_to.max(number + 1);
            self.timers.rtt_probe.get_or_insert((number, self.now()));
        }
        if self.is_open() {
            self.restart_retry_timer();
        }
    }

    /// Returns the milliseconds until the client next has work to do if no bytes arrive.
    pub(super) fn until_wakeup(&mut self) -> Option<u32> {
        let is_due = match self.stage {
            _ if self.link.address.is_some() => return (self.turn != Turn::No).then_some(0),
            Stage::Idle => return None,
            Stage::Hello => self.attempts == 0,
            Stage::Proof => self.sendable().is_some(),
            Stage::Open => self.owes_got || self.sendable().is_some(),
        };
        if is_due {
            return Some(0);
        }
        let repeat = self.until(self.timers.repeat_at);
        if !self.is_open() {
            return Some(repeat);
        }
        let quiet = self
            .until_ping()
            .min(self.until_lost())
            .min(self.until_bye());
        Some(if self.has_unanswered() {
            repeat.min(quiet)
        } else {
            quiet
        })
    }
}
