//! Resends a chunk of records that the cursor has already passed, alternating with live messages.

use std::collections::VecDeque;

use uplink::resend::Outcome as Resent;

use super::Session;
use super::types::{Freshness, Outcome, Outgoing};

/// The chunk being resent. The `offset` of each of its messages is its index in the chunk.
#[derive(Default)]
pub(super) struct Resend {
    /// The number of the chunk, which is never 0.
    number: u64,
    waiting: VecDeque<Outgoing>,
    outcomes: Vec<Option<Resent>>,
    /// Why one of the chunk's messages is held back as a suspect (see `evidence`).
    pub(super) suspicion: Option<String>,
    /// Whether that suspect's backoff ended without any other message being acknowledged.
    pub(super) is_stuck: bool,
    has_turn: bool,
}

impl Resend {
    pub(super) fn is_wanted(&self, message: &Outgoing) -> bool {
        message.chunk == 0 || message.chunk == self.number
    }

    /// Alternates between the chunk and live messages. Returns whether it is the chunk's turn.
    pub(super) fn takes_turn(&mut self) -> bool {
        self.has_turn = !self.has_turn && !self.waiting.is_empty();
        self.has_turn
    }

    pub(super) fn take(&mut self) -> Option<Outgoing> {
        self.waiting.pop_front()
    }

    fn set(&mut self, message: &Outgoing, outcome: Resent) {
        let slot = self.outcomes.get_mut(message.offset as usize);
        if let Some(slot) = slot.filter(|_| message.chunk == self.number) {
            *slot = Some(outcome);
        }
    }

    pub(super) fn settle(&mut self, message: &Outgoing, outcome: Outcome) {
        let outcome = match outcome {
            Outcome::Acknowledged | Outcome::Written => Resent::Delivered,
            Outcome::Expired => Resent::Skipped,
            Outcome::Undeliverable(why) | Outcome::Denied(why) => Resent::Refused(why),
            Outcome::Suspected(..) => return,
        };
        self.set(message, outcome);
    }

    /// Clears the retain flag of a message that is not the newest of its topic. Returns whether to
    /// send it anyway, which is pointless if it only deletes the retained value.
    pub(super) fn handle_outdated(&mut self, message: &mut Outgoing) -> bool {
        message.unretain();
        if message.publish.payload.is_empty() {
            self.set(message, Resent::Superseded);
        }
        !message.publish.payload.is_empty()
    }
}

impl Session {
    /// Starts resending a chunk of `count` records, and ends any previous chunk. Records without an
    /// entry in `messages` count as skipped.
    pub(crate) fn begin_resend(&mut self, number: u64, count: usize, messages: Vec<Outgoing>) {
        self.end_resend(self.resend.number);
        self.resend.number = number;
        self.resend.outcomes = vec![Some(Resent::Skipped); count];
        for mut message in messages {
            message.chunk = number;
            self.resend.outcomes[message.offset as usize] = None;
            let freshness = message.retention.as_ref().map(|it| it.freshness);
            let is_outdated = message.publish.retain && freshness != Some(Freshness::Current);
            if !is_outdated || self.resend.handle_outdated(&mut message) {
                self.resend.waiting.push_back(message);
            }
        }
    }

    /// Returns the outcomes of a chunk once it is done. If the chunk cannot continue, returns the
    /// outcomes of its leading finished records, or an error if there are none.
    pub(crate) fn poll_resend(&self, number: u64) -> Option<Result<Vec<Resent>, String>> {
        let resend = &self.resend;
        if resend.number != number {
            return Some(Err("the uplink has started again".to_owned()));
        }
        let failure = self
            .reconnect
            .failure
            .as_ref()
            .map(|it| it.message.as_str());
        let obstacle = failure
            .or(resend.suspicion.as_deref().filter(|_| resend.is_stuck))
            .or(self.is_stopping.then_some("the uplink stops"));
        if obstacle.is_none() && resend.outcomes.iter().any(Option::is_none) {
            return None;
        }
        let finished: Vec<_> = resend.outcomes.iter().map_while(Clone::clone).collect();
        Some(match obstacle {
            Some(why) if finished.is_empty() => Err(why.to_owned()),
            _ => Ok(finished),
        })
    }

    /// Sends no further message of a chunk.
    pub(crate) fn end_resend(&mut self, number: u64) {
        if self.resend.number == number {
            self.resend = Resend::default();
            self.aside.held.retain(|message| message.chunk == 0);
        }
    }
}
