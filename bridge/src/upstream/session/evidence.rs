//! Decides whether a failure is the fault of a message, or that of the link or the broker.
//!
//! A close looks the same in all three cases, and behind a proxy the socket does not even show how
//! much of a message has arrived. So a message that two closes have followed is sent only on a
//! connection that has already lasted much longer than the last close took to come. A close is a
//! *strike* if it then comes about as late as the last. A cut during the wait clears all strikes.
//!
//! Three strikes may still be a busy broker, and one that takes a single message may be busy again.
//! So another message has to pass (`search`), the suspect has to fail, a second one has to pass,
//! and the suspect has to complete three more strikes.
//!
//! A message is also a suspect if the broker answers it with 0x80 or 0x83 for a minute, or ignores
//! it three times while it answers pings. For 0x83, the messages that pass must have the same MQTT
//! topic, since RabbitMQ gives that code for one full queue. After two dead letters, two closes are
//! enough for a further message, unless one of its MQTT topic and about its size has passed. A
//! broker that is busy three times, and takes exactly one new message in each gap, can still cost a
//! dead letter.
//!
//! A broker that fails at random meets all of that now and then. So a suspect gets many last tries,
//! unless the broker has lately been shown to refuse single messages.

use std::collections::HashMap;

use uplink::Ms;

use super::types::{Cause, Outcome, Outgoing, Suspicion};
use crate::codec::client::explain;
use crate::codec::packet::Reason;

/// After so many closes in a row, a message waits for a connection that lasts.
const CLOSES_MAX: u8 = 2;
const STRIKES_MAX: u8 = 3;
/// This many other messages have to pass, each between two failures of the suspect.
const PASSES_MIN: u8 = 2;
/// Fewer are needed if the delay of the closes doubles, since the link then has to last ever
/// longer. Some brokers, like this one, do that to a client that repeats a fault.
const LATE_STRIKES_MAX: u8 = 2;
/// More are needed after a suspicion has turned out to be wrong.
const CAUTIOUS_STRIKES_MAX: u8 = 4;
/// The delays of two closes for the same cause may differ by so much, however short they are.
const JITTER_MS: Ms = 500;
/// The least age of a connection for each strike. They differ, so that no period of cuts fits all.
const AGES_MS: [Ms; 4] = [750, 1500, 3000, 6000];
/// A broker that closes because of a packet's header does so within this time.
const PROMPT_MS: Ms = 2000;
/// Error codes that name no cause equal three strikes after so many answers and so much time.
/// Half of both is enough after each message that has passed.
const CODES_MAX: u8 = 10;
const CODES_MS: Ms = 60_000;
/// The bounds of the wait that is added after a suspicion has turned out to be wrong.
const CAUTION_MS_MIN: Ms = 4000;
const CAUTION_MS_MAX: Ms = 60_000;
/// A wrong suspicion and a message that was given up are remembered for so long.
const MEMORY_MS: Ms = 600_000;
/// At most this many kinds of messages that have passed are remembered. Beyond that, all count as
/// such.
const KINDS_MAX: usize = 4096;
/// After so many dead letters in a row, another message has to show that the broker takes any.
const LETTERS_IN_A_ROW_MAX: u32 = 200;
/// A broker that fails four of five messages fails so many in a row once in 600,000 times.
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

    /// Records that another message has passed while this one was held back. If that one had failed
    /// before, the broker does fail good messages, and the count begins again.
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

    /// Lets the messages that have passed so far be enough.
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
            true => Outcome::Unfit(format!("{reason}; other messages passed in between")),
            false => Outcome::Suspected(cause, reason),
        }
    }
}

/// A close, as the oldest message in flight has met it.
pub(super) struct Close {
    pub(super) was_alone: bool,
    /// The socket had taken all of the message, or the other side had stopped reading it.
    pub(super) was_written: bool,
    /// The age of the connection when the message was sent, and the time from then to the close.
    pub(super) before_ms: Ms,
    pub(super) after_ms: Ms,
    /// The code of the broker's DISCONNECT.
    pub(super) reason: Option<Reason>,
}

/// The outcome for a code that names a fault of the message.
pub(super) fn refusal(reason: Reason) -> Option<Outcome> {
    let words = || format!("the broker refuses it: {}", explain(reason));
    match reason {
        Reason::NOT_AUTHORIZED | Reason::TOPIC_NAME_INVALID => Some(Outcome::Denied(words())),
        Reason::PACKET_TOO_LARGE | Reason::PAYLOAD_FORMAT_INVALID => Some(Outcome::Unfit(words())),
        _ => None,
    }
}

/// The lessons of earlier suspects about the link and the broker.
#[derive(Default)]
pub(super) struct Evidence {
    caution_ms: Ms,
    caution_until: Ms,
    /// The messages that were lately given up with all the evidence of closes.
    given_up: u32,
    /// The kinds that have passed meanwhile, each with the number that were given up since.
    passed: HashMap<u64, u32>,
    letters_in_a_row: u32,
    given_up_until: Ms,
    given_up_close_ms: Ms,
    proven_until: Ms,
}

impl Evidence {
    /// Whether a message that would now be given up is sent once more instead.
    fn grants_last_try(&mut self, it: &mut Suspicion, cause: Cause, now: Ms) -> bool {
        if !it.have_others_passed(cause) || it.is_skipped {
            return false;
        }
        if it.last_tries < LAST_TRIES && now >= self.proven_until {
            it.last_tries += 1;
            return true;
        }
        self.proven_until = now + PROVEN_MS;
        false
    }

    /// The broker has answered pings behind the message, and has not answered the message.
    pub(super) fn handle_ignored(
        &mut self,
        it: &mut Suspicion,
        words: &str,
        now: Ms,
    ) -> Option<Outcome> {
        it.is_alone = true;
        it.strikes += 1;
        // One strike right after another message is too little, since a rate limit explains it.
        let strikes_max = STRIKES_MAX - u8::from(it.is_between_passes());
        let is_due = it.is_probe || it.is_skipped || it.strikes >= strikes_max;
        (is_due && !self.grants_last_try(it, Cause::Unknown, now))
            .then(|| it.outcome(Cause::Unknown, format!("again and again {words}")))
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
        let least = AGES_MS.get(usize::from(suspicion.strikes));
        let least = least.filter(|_| suspicion.closes >= CLOSES_MAX && suspicion.last_tries == 0);
        least.map_or(0, |ms| {
            ms + self.caution_ms(now).max(3 * suspicion.close_ms)
        })
    }

    /// Handles a connection that ended at this age before the next message was sent.
    pub(super) fn handle_cut(&mut self, next: &Suspicion, age_ms: Ms, now: Ms) {
        if next.closes >= CLOSES_MAX {
            self.raise_caution(2 * age_ms.max(next.close_ms), now);
        }
    }

    pub(super) fn handle_pass(&mut self, message: &Outgoing, now: Ms) {
        let it = &message.suspicion;
        if it.strikes > 0 || it.codes >= CODES_MAX / 2 || it.cause.is_some() {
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

    /// Takes a close. Returns whether it is a strike, and the outcome of the message if it has one.
    pub(super) fn handle_close(
        &mut self,
        message: &mut Outgoing,
        close: &Close,
        words: &str,
        now: Ms,
    ) -> (bool, Option<Outcome>) {
        let kind = message.kind();
        let it = &mut message.suspicion;
        let is_prompt = close.after_ms <= PROMPT_MS;
        let is_strike = close.was_alone
            && it.closes >= CLOSES_MAX
            && (close.was_written || is_prompt)
            && close.after_ms + JITTER_MS >= it.close_ms * 3 / 4
            && close.after_ms <= it.close_ms * 5 / 2 + JITTER_MS
            && close.before_ms >= close.after_ms + close.after_ms / 4;
        let has_doubled = !is_prompt && close.after_ms >= it.close_ms * 7 / 4;
        if !is_strike && it.closes >= CLOSES_MAX && it.close_ms.max(close.after_ms) > PROMPT_MS {
            // Closes that come at any time are a sign of cuts.
            self.raise_caution(close.before_ms, now);
        }
        it.strikes = if is_strike { it.strikes + 1 } else { 0 };
        it.closes = it.closes.saturating_add(1);
        it.close_ms = close.after_ms;
        if !close.was_alone || it.closes < CLOSES_MAX {
            return (false, None);
        }
        let reason = format!("it ends one connection after another, the last time with: {words}");
        let outcome = if let Some(named) = close.reason.and_then(refusal) {
            named
        } else if it.is_probe {
            return (false, Some(Outcome::Suspected(Cause::Unknown, reason)));
        } else if it.is_skipped {
            Outcome::Unfit(reason)
        } else if self.is_known(kind, close, now) {
            self.given_up_until = now + MEMORY_MS;
            self.letters_in_a_row += 1;
            Outcome::Unfit(format!("{reason}; so did others before it"))
        } else if it.last_tries > 0 || it.strikes >= self.strikes_max(it, has_doubled, now) {
            // With late closes, the last tries would hold up all topics for too long.
            let is_quick = close.after_ms <= JITTER_MS || is_prompt && it.last_tries > 0;
            if is_quick && self.grants_last_try(it, Cause::Unknown, now) {
                return (true, None);
            }
            if it.have_others_passed(Cause::Unknown) {
                self.given_up += 1;
                self.passed.entry(kind).and_modify(|count| *count += 1);
                self.given_up_close_ms = close.after_ms;
                self.given_up_until = now + MEMORY_MS;
            }
            it.outcome(Cause::Unknown, reason)
        } else {
            return (is_strike, None);
        };
        (true, Some(outcome))
    }

    fn strikes_max(&self, it: &Suspicion, has_doubled: bool, now: Ms) -> u8 {
        match self.caution_ms(now) {
            _ if it.is_between_passes() => 1,
            0 if has_doubled => LATE_STRIKES_MAX,
            0 => STRIKES_MAX,
            _ => CAUTIOUS_STRIKES_MAX,
        }
    }

    /// Whether two messages have shown that the broker closes for some, as a broker of MQTT 3.1.1
    /// does for a topic that it denies, and nothing speaks for this kind.
    fn is_known(&self, kind: u64, close: &Close, now: Ms) -> bool {
        *self.passed.get(&kind).unwrap_or(&self.given_up) >= 2
            && self.passed.len() < KINDS_MAX
            && self.letters_in_a_row < LETTERS_IN_A_ROW_MAX
            && close.after_ms <= PROMPT_MS + 2 * self.given_up_close_ms
            && now < self.given_up_until
            && self.caution_ms(now) == 0
    }

    /// Takes an error code that names no fault of the message.
    pub(super) fn handle_code(
        &mut self,
        it: &mut Suspicion,
        code: Reason,
        now: Ms,
    ) -> Option<Outcome> {
        let cause = match code {
            Reason::RATE_TOO_HIGH | Reason::QUOTA_EXCEEDED | Reason::SERVER_BUSY => {
                it.clear();
                return None;
            }
            Reason::IMPLEMENTATION_SPECIFIC => Cause::Busy,
            _ => Cause::Unknown,
        };
        if it.codes == 0 {
            it.first_code_at = now;
        }
        it.codes = it.codes.saturating_add(1);
        let halvings = it.passes.min(1);
        let is_long =
            now >= it.first_code_at + ((CODES_MS + 10 * self.caution_ms(now)) >> halvings);
        let is_due = it.is_probe || it.is_skipped || it.codes >= CODES_MAX >> halvings && is_long;
        (is_due && !self.grants_last_try(it, cause, now)).then(|| {
            let reason = format!(
                "the broker answers it again and again with {}",
                explain(code)
            );
            it.outcome(cause, reason)
        })
    }
}
