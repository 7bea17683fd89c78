//! Remembers the messages that the server accepted ahead of their turn, during a search.
//!
//! A server with a unique key refuses a message that it already has. Such a refusal must not make
//! a witness the next suspect, or each search would cause another one.

use std::collections::BTreeMap;

use edge_site::TopicPartition;

use crate::schedule::{Part, Span};

/// Further witnesses are not remembered. A search usually needs only one.
const WITNESSES_MAX: usize = 1000;

/// The witnesses that the cursor has not passed yet, by partition and offset.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<(TopicPartition, i64), Order>);

/// Where a witness stands in the order in which the server accepted messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// No older message was accepted after it, so it need not be sent again.
    Kept,
    /// An older message was accepted after it. It is sent again, so that the newer value wins.
    Broken,
}

impl Witnesses {
    /// Adds the single record of a part that the server has just accepted.
    pub fn add(&mut self, part: Part) {
        if self.0.len() < WITNESSES_MAX {
            self.0.insert((part.span.tp, part.first), Order::Kept);
        }
    }

    /// Notes that the server has accepted a part after the witnesses that follow it in the log.
    pub fn handle_accepted(&mut self, part: Part) {
        let tp = part.span.tp;
        for (_, order) in self.0.range_mut((tp, part.next)..(tp, i64::MAX)) {
            *order = Order::Broken;
        }
    }

    /// Looks up the first record of a part. `None` means that it is no witness.
    pub fn get(&self, part: Part) -> Option<Order> {
        self.0.get(&(part.span.tp, part.first)).copied()
    }

    /// The offset of the first witness in a span.
    pub fn first_in(&self, span: &Span) -> Option<i64> {
        let mut within = self.0.range((span.tp, span.from)..(span.tp, span.to));
        within.next().map(|((_, offset), _)| *offset)
    }

    /// Forgets the witnesses before the next offset to forward, which `mark` gives.
    pub fn forget_passed(&mut self, mark: impl Fn(TopicPartition) -> i64) {
        self.0.retain(|&(tp, offset), _| offset >= mark(tp));
    }
}
