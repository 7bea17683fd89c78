//! Decides which QoS 0 messages get a commit of their own, so that a rule can act on them at once.
//!
//! Such messages otherwise wait up to a second to share a commit. Each extra commit wears the card,
//! so it is spent only on a message that is likely to give an output, and each rule has a limited
//! number. A wrong guess costs a write or a second, and never changes a result.

use edge_site::{Now, Uncommitted};

use super::deadband::{Comparison, Deadband};
use super::message::keyed;
use super::steps::{Step, Steps};
use super::{Delay, Reduction, Rule, Shape};
use crate::expr::Row;

/// The number of commits that a rule can have in a row, as for a person who works a dimmer.
const BURST: u32 = 30;
/// All rules together earn one more commit in this time.
const REFILL_MS: u64 = 4000;
/// After a start, every sensor's first reading is a change. A rule gives one of these a commit in
/// this time, which suffices for a sensor that a person sets off.
const NEW_KEY_INTERVAL_MS: u64 = 5000;
/// A larger payload is not parsed here, because that would hold up other clients.
const PAYLOAD_BYTES_MAX: usize = 4096;
/// The number of keys whose last values are compared here. Further keys count as new.
const KEYS_MAX: usize = 1000;

/// The triggers of all rules of a gateway.
#[derive(Default)]
pub struct Triggers {
    all: Vec<Trigger>,
    /// The position of the rule that is the first to be offered the next commit.
    turn: usize,
    refilled_ms: u64,
}

struct Trigger {
    from: String,
    shape: Shape,
    reads_payload: bool,
    /// Whether the outcome depends on more than the message: on births, or on `latest`.
    needs_context: bool,
    /// The rule's deadband, with the values that have passed this gateway's door.
    deadband: Option<Deadband>,
    has_silence: bool,
    /// When the first reading of a key may get a commit again.
    new_key_at_ms: u64,
    commits_left: u32,
}

impl Triggers {
    /// Adds a rule that reads the topic `from`, if it publishes without a delay of its own.
    pub fn add(&mut self, from: &str, rule: Rule) {
        let Some(publishing) = rule.publishing.filter(|it| it.delay != Delay::Hold) else {
            return;
        };
        let deadband = match rule.reduction {
            Reduction::Window { .. } => return,
            Reduction::None => None,
            // After `silence_s`, the same value can give an output again.
            Reduction::Deadband { bands, .. } => {
                Some(Deadband::new(bands, "", publishing.delay_ms, KEYS_MAX))
            }
        };
        let needs_context = rule.shape.decodes_sparkplug || !rule.needs.latest.is_empty();
        // Such a rule watches steady readings, of which nothing here could tell the changes.
        if needs_context && deadband.is_some() {
            return;
        }
        self.all.push(Trigger {
            needs_context,
            from: from.to_owned(),
            shape: rule.shape,
            reads_payload: publishing.reads_payload,
            deadband,
            has_silence: publishing.delay == Delay::Silence,
            new_key_at_ms: 0,
            commits_left: BURST,
        });
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether a message gets a commit, and charges it to one of the rules that want it.
    pub fn handle_input(&mut self, now: Now, input: &Uncommitted<'_>) -> bool {
        self.refill(now.mono_ms);
        let mut is_granted = false;
        for trigger in &mut self.all {
            if trigger.expects_output(now, input) && !is_granted && trigger.commits_left > 0 {
                trigger.commits_left -= 1;
                is_granted = true;
            }
        }
        is_granted
    }

    /// Gives the earned commits in turn to the rules that have spent some, so that a busy rule
    /// cannot take the share of another.
    fn refill(&mut self, mono_ms: u64) {
        while self.refilled_ms + REFILL_MS <= mono_ms {
            let count = self.all.len();
            let mut in_turn = (self.turn..self.turn + count).map(|it| it % count);
            let Some(position) = in_turn.find(|it| self.all[*it].commits_left < BURST) else {
                self.refilled_ms = mono_ms;
                return;
            };
            self.all[position].commits_left += 1;
            self.turn = position + 1;
            self.refilled_ms += REFILL_MS;
        }
    }
}

impl Trigger {
    fn expects_output(&mut self, now: Now, input: &Uncommitted<'_>) -> bool {
        let row = Row {
            topic: Some(input.mqtt_topic),
            key: Some(input.key),
            client: Some(input.client),
            timestamp_ms: now.wall_ms,
            ..Row::default()
        };
        let has_topic = (self.shape.topics.as_ref()).is_none_or(|it| it.contains(input.mqtt_topic));
        if !has_topic || input.topic != self.from || self.shape.excludes_unread(&row) {
            return false;
        }
        if self.shape.decodes_sparkplug {
            return true;
        }
        let mut payload = None;
        if self.reads_payload {
            if self.shape.each.is_some() || input.payload.len() > PAYLOAD_BYTES_MAX {
                return true;
            }
            let parsed = self.shape.payload(input.payload, &row);
            payload = parsed.ok().map(|it| it.json);
            if payload.is_none() {
                return false;
            }
        }
        let row = Row {
            payload: payload.as_ref(),
            ..row
        };
        if self.needs_context {
            return !self.shape.excludes_unread(&row);
        }
        !self.shape.excludes(&row) && self.is_change(now.mono_ms, &row)
    }

    fn is_change(&mut self, mono_ms: u64, row: &Row<'_>) -> bool {
        let Some(deadband) = &mut self.deadband else {
            return true;
        };
        let key = self.shape.key(row);
        let row = keyed(row, key.as_deref());
        let key = deadband.hash(&row);
        if !deadband.read(key, &row) {
            return false;
        }
        let now_ms = mono_ms as i64;
        let is_new_key = deadband.written_ms(key).is_none();
        let is_change = deadband.compare(key, now_ms) != Comparison::Same;
        // A silence counts from the last message, so each one is noted.
        if is_change || self.has_silence {
            // Nothing is stored of this deadband, so its steps are dropped.
            deadband.write(key, now_ms, &mut Step::default(), &mut Steps::default());
        }
        if is_new_key {
            if mono_ms < self.new_key_at_ms {
                return false;
            }
            self.new_key_at_ms = mono_ms + NEW_KEY_INTERVAL_MS;
        }
        is_change
    }
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
