//! Sends the receipts for spooled messages ahead of those messages.
//!
//! ```text
//! the spool          17: OPEN      18 …      the gate acknowledges OPEN
//! to the leader      17: its receipt, OPEN   18 …
//! ```
//! As an ordinary note, a receipt would enter the log behind the whole spool. By then another
//! gateway would have sent the messages again. Receipts wait in memory, so a restart loses them.

use std::collections::BTreeMap;

use crate::model::clients::{ClientChange, DeliveryChange, SpoolReceipt};
use crate::model::{Control, Now};

/// One proposal takes receipts of about this size. The others go with the next ones.
const PROPOSAL_BYTES_MAX: usize = 128 << 10;

/// The receipts that the log may lack, by client id and first proposal.
#[derive(Default)]
pub(super) struct Receipts {
    waiting: BTreeMap<(String, u64), Waiting>,
    /// The highest number of a proposal that was ever submitted.
    submitted: u64,
}

struct Waiting {
    receipt: SpoolReceipt,
    /// When the client had the messages.
    received_ms: u64,
    /// The proposal that takes it into the log.
    carrier: Option<u64>,
}

impl Waiting {
    fn entry(&self, now: Now, client: &str) -> Control {
        let change = DeliveryChange::Received {
            receipt: self.receipt.clone(),
            age_ms: now.mono_ms.saturating_sub(self.received_ms),
        };
        Control::Client {
            client: client.to_owned(),
            changes: vec![ClientChange::Delivery(change)],
        }
    }
}

impl Receipts {
    pub(super) fn add(&mut self, client: String, mut receipt: SpoolReceipt, received_ms: u64) {
        let key = (client, *receipt.proposals.start());
        if let Some(earlier) = self.waiting.get(&key) {
            receipt.position = receipt.position.min(earlier.receipt.position);
        }
        let waiting = Waiting {
            receipt,
            received_ms,
            carrier: None,
        };
        self.waiting.insert(key, waiting);
    }

    /// Returns the entries that go with a proposal which is submitted now.
    ///
    /// The leader ignores a proposal that it has had before. So one that is submitted again takes
    /// the receipts for its own messages, but cannot be relied on.
    pub(super) fn poll_for(&mut self, now: Now, proposal: u64) -> Vec<Control> {
        let is_new = proposal > self.submitted;
        self.submitted = self.submitted.max(proposal);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for ((client, _), waiting) in &mut self.waiting {
            let is_its_own = waiting.receipt.proposals.contains(&proposal);
            let has_room = bytes < PROPOSAL_BYTES_MAX;
            let is_due = match waiting.carrier {
                Some(carrier) if carrier <= proposal => carrier == proposal,
                Some(_) => is_its_own && has_room,
                None => (is_new || is_its_own) && has_room,
            };
            if is_due {
                bytes += client.len() + size_of::<SpoolReceipt>();
                entries.push(waiting.entry(now, client));
                waiting.carrier = waiting.carrier.or(is_new.then_some(proposal));
            }
        }
        entries
    }

    /// Forgets the receipts that the log has, now that it has the proposals up to `seen`.
    pub(super) fn handle_seen(&mut self, seen: u64) {
        (self.waiting).retain(|_, waiting| waiting.carrier.is_none_or(|it| it > seen));
    }

    /// Takes all receipts, when there is no spool left to overtake.
    pub(super) fn drain(&mut self, now: Now) -> Vec<Control> {
        let all = std::mem::take(&mut self.waiting).into_iter();
        all.map(|((client, _), waiting)| waiting.entry(now, &client))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Now = Now {
        mono_ms: 0,
        wall_ms: 0,
    };

    #[test]
    fn a_receipt_goes_with_its_own_proposal_and_with_one_that_no_leader_has_had() {
        let mut receipts = Receipts::default();
        receipts.poll_for(NOW, 17);
        let receipt = SpoolReceipt {
            gateway: 1,
            proposals: 17..=19,
            filters: 0,
            position: 0,
        };
        receipts.add("gate".into(), receipt, 0);
        let mut submit = || [16, 17, 18, 19].map(|it| receipts.poll_for(NOW, it).len());
        assert_eq!(submit(), [0, 1, 1, 0]);
        assert_eq!(submit(), [0, 1, 1, 0]);
        receipts.handle_seen(18);
        assert_eq!(receipts.drain(NOW), []);
    }
}
