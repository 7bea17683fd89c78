//! Decides whether a failure was caused by a message, or by the link or the broker.
//!
//! A closed connection looks the same in all three cases, and behind a proxy the socket does not
//! even show how much of a message arrived. Once a message has been followed by two closes, it is a
//! *suspect*. It is then sent only on a connection that has already been up for much longer than
//! the delay between its last sending and the close. If the next close follows after a similar
//! delay, that counts as a *strike*. If the connection drops before the message is sent, all
//! strikes are cleared.
//!
//! Three strikes can still be due to a busy broker, even one that accepts a single message in
//! between. A dead letter therefore requires this sequence: another message *passes*, meaning that
//! the broker acknowledges it (see `search`), the suspect fails, a second message passes, and the
//! suspect completes three more strikes.
//!
//! A message also becomes a suspect if the broker answers it with 0x80 or 0x83 for a minute, or
//! ignores it three times while answering pings. For 0x83, the messages that pass must have the
//! same MQTT topic, since RabbitMQ returns that code when a single queue is full.
//!
//! After two dead letters, two closes are enough to give up a further message, unless a message
//! with the same MQTT topic and a similar size has passed. A broker that is busy three times and
//! accepts exactly one new message in each gap can still cause a wrong dead letter.
//!
//! A broker that fails at random occasionally meets all these conditions. A suspect therefore gets
//! many final attempts (`LAST_TRIES`), unless the broker has recently been shown to refuse
//! individual messages.

use std::collections::HashMap;

use mqtt_door::codec::client::explain;
use mqtt_door::codec::packet::Reason;
use uplink::Ms;

use super::types::{Cause, Outcome, Outgoing, Suspicion};

/// After this many consecutive closes, a message is sent only on a connection that has proved
/// stable.
const CLOSES_MAX: u8 = 2;
const STRIKES_MAX: u8 = 3;
/// This many other messages have to pass, each between two failures of the suspect.
const PASSES_MIN: u8 = 2;
/// The strikes needed if the delay before the close doubles each time, since the link must then
/// stay up ever longer. Some brokers, including edge-broker, delay a client that repeats a fault in
/// this way.
const LATE_STRIKES_MAX: u8 = 2;
/// The strikes needed after a suspicion has turned out to be wrong.
const CAUTIOUS_STRIKES_MAX: u8 = 4;
/// The tolerance when comparing the delays of two closes, however short they are.
const JITTER_MS: Ms = 500;
/// The minimum age of the connection for each strike. The ages differ, so that periodic link
/// failures cannot match them all.
const AGES_MS: [Ms; 4] = [750, 1500, 3000, 6000];
/// A broker that closes because of a packet's header does so within this time.
const PROMPT_MS: Ms = 2000;
/// Unspecific error codes count as three strikes after `CODES_MAX` responses over at least
/// `CODES_MS`. Both are halved once another message has passed.
const CODES_MAX: u8 = 10;
const CODES_MS: Ms = 60_000;
/// The bounds of the wait that is added after a suspicion has turned out to be wrong.
const CAUTION_MS_MIN: Ms = 4000;
const CAUTION_MS_MAX: Ms = 60_000;
/// How long a wrong suspicion or a dead letter influences later decisions.
const MEMORY_MS: Ms = 600_000;
/// The maximum number of message kinds (see `Outgoing::kind`) remembered as having passed. Beyond
/// that, every kind counts as having passed.
const KINDS_MAX: usize = 4096;
/// After this many consecutive dead letters, a message must pass to show that the broker accepts
/// any at all.
const LETTERS_IN_A_ROW_MAX: u32 = 200;
/// The number of final attempts for a suspect. A broker that randomly fails four out of five
/// messages fails this many in a row once in 600,000 times.
const LAST_TRIES: u8 = 60;
/// For this long after a dead letter, further suspects get no last tries.
const PROVEN_MS: Ms = 3_600_000;

impl Suspicion {
    /// Clears the suspicion. The link or the broker has failed by itself, which explains the
    /// earlier failures, too.
    pub(super) fn clear(&mut self) {
        *self = Suspicion {
            is_probe: self.is_probe,
            is_skipped: self.is_skipped,
            ..Suspicion::default()
        };
    }

    /// Holds the message back. Unless another message passes, one more strike holds it back again.
    pub(super) fn hold(&mut self, cause: Cause) {
        if self.cause.replace(cause) != Some(cause) {
            self.passes = 0;
        }
        self.is_alone = true;
        self.awaits_pass = true;
        self.strikes = self.strikes.saturating_sub(1);
        self.codes = 0;
    }

    /// Records that another message has passed while this one was held back. If the other message
    /// had failed before, the broker evidently fails good messages too, so the count restarts.
    pub(super) fn handle_other_pass(&mut self, other: &Suspicion) {
        let failures = other.closes.max(other.strikes).max(other.codes);
        if failures > 0 || other.cause.is_some() || other.has_failed_as_probe {
            self.clear();
            self.is_alone = true;
        } else if std::mem::take(&mut self.awaits_pass) {
            // The strike between the two passes still counts.
            self.strikes = self.passes;
            self.passes += 1;
        }
    }

    /// Treats the messages that have passed so far as sufficient evidence.
    pub(super) fn waive_passes(&mut self) {
        if self.is_between_passes() {
            self.passes = PASSES_MIN;
        }
    }

    fn is_between_passes(&self) -> bool {
        (1..PASSES_MIN).contains(&self.passes)
    }

    fn have_others_passed(&self, cause: Cause) -> bool {
        self.cause == Some(cause) && self.passes >= PASSES_MIN
    }

    fn outcome(&self, cause: Cause, reason: String) -> Outcome {
        match self.have_others_passed(cause) {
            true => Outcome::Undeliverable(format!("{reason}; other messages passed in between")),
            false => Outcome::Suspected(cause, reason),
        }
    }
}

/// The circumstances of a close, relative to the oldest message in flight.
pub(super) struct Close {
    pub(super) was_alone: bool,
    /// Whether the message was fully written to the socket, or the peer had stopped reading it.
    pub(super) was_written: bool,
    /// The age of the connection when the message was sent.
    pub(super) before_ms: Ms,
    /// The time from sending the message to the close.
    pub(super) after_ms: Ms,
    /// The code of the broker's DISCONNECT.
    pub(super) reason: Option<Reason>,
}

/// Returns the outcome for a reason code that blames the message, or `None` for any other code.
pub(super) fn refusal(reason: Reason) -> Option<Outcome> {
    let description = || format!("the broker refuses it: {}", explain(reason));
    match reason {
        Reason::NOT_AUTHORIZED | Reason::TOPIC_NAME_INVALID => Some(Outcome::Denied(description())),
        Reason::PACKET_TOO_LARGE | Reason::PAYLOAD_FORMAT_INVALID => {
            Some(Outcome::Undeliverable(description()))
        }
        _ => None,
    }
}

/// What earlier suspects have revealed about the link and the broker.
#[derive(Default)]
pub(super) struct Evidence {
    /// The extra connection age required until `caution_until`, after a wrong suspicion.
    caution_ms: Ms,
    caution_until: Ms,
    /// The number of messages recently given up after the full sequence of strikes.
    given_up: u32,
    /// The message kinds that have passed in that period, each with the number of messages of that
    /// kind given up since.
    passed: HashMap<u64, u32>,
    letters_in_a_row: u32,
    /// When `given_up` and `passed` expire.
    given_up_until: Ms,
    given_up_close_ms: Ms,
    /// Until when suspects get no final attempts (see `PROVEN_MS`).
    proven_until: Ms,
}

impl Evidence {
    /// Whether a message that would now be given up is sent once more instead.
    fn grants_last_try(&mut self, suspicion: &mut Suspicion, cause: Cause, now: Ms) -> bool {
        if !suspicion.have_others_passed(cause) || suspicion.is_skipped {
            return false;
        }
        if suspicion.last_tries < LAST_TRIES && now >= self.proven_until {
            suspicion.last_tries += 1;
            return true;
        }
        self.proven_until = now + PROVEN_MS;
        false
    }

    /// Handles a message that the broker has not acknowledged although it answered later pings.
    pub(super) fn handle_ignored(
        &mut self,
        suspicion: &mut Suspicion,
        description: &str,
        now: Ms,
    ) -> Option<Outcome> {
        suspicion.is_alone = true;
        suspicion.strikes += 1;
        // One strike right after another message is too little, since a rate limit explains it.
        let strikes_max = STRIKES_MAX - u8::from(suspicion.is_between_passes());
        let is_conclusive =
            suspicion.is_probe || suspicion.is_skipped || suspicion.strikes >= strikes_max;
        (is_conclusive && !self.grants_last_try(suspicion, Cause::Unknown, now))
            .then(|| suspicion.outcome(Cause::Unknown, format!("again and again {description}")))
    }

    fn caution_ms(&self, now: Ms) -> Ms {
        match now < self.caution_until {
            true => self.caution_ms,
            false => 0,
        }
    }

    fn raise_caution(&mut self, ms: Ms, now: Ms) {
        self.caution_ms = ms
            .max(self.caution_ms(now))
            .clamp(CAUTION_MS_MIN, CAUTION_MS_MAX);
        self.caution_until = now + MEMORY_MS;
    }

    /// The age that a connection must have before a suspect is sent on it.
    pub(super) fn age_ms_min(&self, suspicion: &Suspicion, now: Ms) -> Ms {
        let base_ms = AGES_MS.get(usize::from(suspicion.strikes));
        let base_ms =
            base_ms.filter(|_| suspicion.closes >= CLOSES_MAX && suspicion.last_tries == 0);
        base_ms.map_or(0, |ms| {
            ms + self.caution_ms(now).max(3 * suspicion.close_ms)
        })
    }

    /// Handles a connection that ended after `age_ms`, before the next message was sent.
    pub(super) fn handle_early_close(&mut self, next: &Suspicion, age_ms: Ms, now: Ms) {
        if next.closes >= CLOSES_MAX {
            self.raise_caution(2 * age_ms.max(next.close_ms), now);
        }
    }

    pub(super) fn handle_pass(&mut self, message: &Outgoing, now: Ms) {
        let suspicion = &message.suspicion;
        if suspicion.strikes > 0 || suspicion.codes >= CODES_MAX / 2 || suspicion.cause.is_some() {
            self.raise_caution(2 * self.caution_ms(now), now);
            self.proven_until = 0;
        }
        self.letters_in_a_row = 0;
        if now >= self.given_up_until {
            self.given_up = 0;
            self.passed.clear();
        } else if self.passed.len() < KINDS_MAX {
            self.passed.insert(message.kind(), 0);
        }
    }

    /// Handles a close. Returns whether it is a strike, and the message's outcome if that is now
    /// decided.
    pub(super) fn handle_close(
        &mut self,
        message: &mut Outgoing,
        close: &Close,
        description: &str,
        now: Ms,
    ) -> (bool, Option<Outcome>) {
        let kind = message.kind();
        let suspect = &mut message.suspicion;
        let is_prompt = close.after_ms <= PROMPT_MS;
        let is_strike = close.was_alone
            && suspect.closes >= CLOSES_MAX
            && (close.was_written || is_prompt)
            && close.after_ms + JITTER_MS >= suspect.close_ms * 3 / 4
            && close.after_ms <= suspect.close_ms * 5 / 2 + JITTER_MS
            && close.before_ms >= close.after_ms + close.after_ms / 4;
        let has_doubled = !is_prompt && close.after_ms >= suspect.close_ms * 7 / 4;
        if !is_strike
            && suspect.closes >= CLOSES_MAX
            && suspect.close_ms.max(close.after_ms) > PROMPT_MS
        {
            // Closes at irregular times suggest an unstable link.
            self.raise_caution(close.before_ms, now);
        }
        suspect.strikes = if is_strike { suspect.strikes + 1 } else { 0 };
        suspect.closes = suspect.closes.saturating_add(1);
        suspect.close_ms = close.after_ms;
        if !close.was_alone || suspect.closes < CLOSES_MAX {
            return (false, None);
        }
        let reason =
            format!("it ends one connection after another, the last time with: {description}");
        let outcome = if let Some(refused) = close.reason.and_then(refusal) {
            refused
        } else if suspect.is_probe {
            return (false, Some(Outcome::Suspected(Cause::Unknown, reason)));
        } else if suspect.is_skipped {
            Outcome::Undeliverable(reason)
        } else if self.can_give_up_early(kind, close, now) {
            self.given_up_until = now + MEMORY_MS;
            self.letters_in_a_row += 1;
            Outcome::Undeliverable(format!("{reason}; so did others before it"))
        } else if suspect.last_tries > 0
            || suspect.strikes >= self.strikes_max(suspect, has_doubled, now)
        {
            // With late closes, the last tries would hold up all topics for too long.
            let is_quick = close.after_ms <= JITTER_MS || is_prompt && suspect.last_tries > 0;
            if is_quick && self.grants_last_try(suspect, Cause::Unknown, now) {
                return (true, None);
            }
            if suspect.have_others_passed(Cause::Unknown) {
                self.given_up += 1;
                self.passed.entry(kind).and_modify(|count| *count += 1);
                self.given_up_close_ms = close.after_ms;
                self.given_up_until = now + MEMORY_MS;
            }
            suspect.outcome(Cause::Unknown, reason)
        } else {
            return (is_strike, None);
        };
        (true, Some(outcome))
    }

    fn strikes_max(&self, suspicion: &Suspicion, has_doubled: bool, now: Ms) -> u8 {
        match self.caution_ms(now) {
            _ if suspicion.is_between_passes() => 1,
            0 if has_doubled => LATE_STRIKES_MAX,
            0 => STRIKES_MAX,
            _ => CAUTIOUS_STRIKES_MAX,
        }
    }

    /// Whether a message of this kind can be given up early. That requires two earlier dead letters
    /// to have shown that the broker closes on certain messages, as an MQTT 3.1.1 broker does for a
    /// denied topic. No message of this kind may have passed since.
    fn can_give_up_early(&self, kind: u64, close: &Close, now: Ms) -> bool {
        *self.passed.get(&kind).unwrap_or(&self.given_up) >= 2
            && self.passed.len() < KINDS_MAX
            && self.letters_in_a_row < LETTERS_IN_A_ROW_MAX
            && close.after_ms <= PROMPT_MS + 2 * self.given_up_close_ms
            && now < self.given_up_until
            && self.caution_ms(now) == 0
    }

    /// Handles an error code that does not blame the message.
    pub(super) fn handle_code(
        &mut self,
        suspicion: &mut Suspicion,
        code: Reason,
        now: Ms,
    ) -> Option<Outcome> {
        let cause = match code {
            Reason::RATE_TOO_HIGH | Reason::QUOTA_EXCEEDED | Reason::SERVER_BUSY => {
                suspicion.clear();
                return None;
            }
            Reason::IMPLEMENTATION_SPECIFIC => Cause::Busy,
            _ => Cause::Unknown,
        };
        if suspicion.codes == 0 {
            suspicion.first_code_at = now;
        }
        suspicion.codes = suspicion.codes.saturating_add(1);
        let halvings = suspicion.passes.min(1);
        let has_persisted =
            now >= suspicion.first_code_at + ((CODES_MS + 10 * self.caution_ms(now)) >> halvings);
        let is_conclusive = suspicion.is_probe
            || suspicion.is_skipped
            || suspicion.codes >= CODES_MAX >> halvings && has_persisted;
        (is_conclusive && !self.grants_last_try(suspicion, cause, now)).then(|| {
            let reason = format!(
                "the broker answers it again and again with {}",
                explain(code)
            );
            suspicion.outcome(cause, reason)
        })
    }
}
