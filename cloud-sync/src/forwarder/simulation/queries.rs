//! Queries to the simulated cluster: which broker answers, and how long others keep us waiting.

use super::world::{SILENCE_MS, World};
use crate::{
    control::turns::Address,
    forwarder::{
        outcome,
        types::{Control, ControlAnswer, Ms},
    },
};

impl World {
    /// The broker that will answer a query, and for how long others say nothing before: the
    /// steps of `control.rs`.
    pub(super) fn ask(&mut self, query: &Control) -> (Ms, Option<Address>) {
        if !self.turns.handle_query(query, self.asks.as_ref()) {
            self.asks = None;
        }
        if let Some(at) = self.asks.take() {
            if self.central.serves(node_of(&at)) {
                self.asks = Some(at.clone());
                return (0, Some(at));
            }
            self.turns.handle_failure(&at);
            if self.central.hung.contains(&node_of(&at)) {
                return (SILENCE_MS, None);
            }
        }
        let mut silence = 0;
        for at in self.turns.order() {
            if self.central.serves(node_of(&at)) {
                self.asks = Some(at.clone());
                return (silence, Some(at));
            }
            if self.central.hung.contains(&node_of(&at)) {
                silence += SILENCE_MS;
            }
        }
        (silence, None)
    }

    pub(super) fn answer(&mut self, at: &Address, query: &Control) -> ControlAnswer {
        let (central, chance) = (&mut self.central, &mut self.chance);
        let mut answer = central.answer(node_of(at), query, chance);
        if let ControlAnswer::Created(created) = &answer
            && created
                .iter()
                .any(|t| t.error_code == outcome::NOT_CONTROLLER)
            && let Some(controller) = self.turns.controller()
        {
            answer = central.answer(node_of(&controller), query, chance);
        }
        self.turns.handle_answer(at, &answer);
        answer
    }
}

pub(super) fn address(node: i32) -> Address {
    (format!("b{node}"), 9092)
}

fn node_of(at: &Address) -> i32 {
    at.0[1..].parse().unwrap()
}
