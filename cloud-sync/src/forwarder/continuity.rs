//! Checks that central still has the log that a partition was written to, before more is sent.
//!
//! A cluster that was reformatted or restored from an older disk lacks records that it has
//! acknowledged. It also reissues producer ids, and then drops one holder's batches as duplicates
//! of the other's. So on each new connection and after each leader change, a partition verifies
//! that its newest acknowledged batch, the [`Receipt`], is still there:
//!
//! ```text
//! Metadata ─────────── another topic id, or without those another cluster id ──▶ lost
//! DescribeProducers ── the producer's last batch is ours ──────────────────────▶ intact
//! ListOffsets ──────── the log ends before the receipt ────────────────────────▶ lost
//! Fetch ────────────── the batch at the receipt's offset is ours, or another ──▶ intact, or lost
//! ```
//!
//! Finding the batch proves that the cluster remembers issuing its producer id. Without that proof
//! the id is *retired*, which means that it is used only to resend batches that central may already
//! have. [`super::ownership`] ensures that those are not confused with another producer's batches.
//!
//! After eight connections in a row that ended before a batch was stored, only the ids are
//! compared, unless central has shown a shorter log or a foreign batch. At a server without
//! DescribeProducers, such as Kafka before 2.8, a log that has grown back to exactly the same end
//! counts as intact. With `guarantee = "at-least-once"`, the receipt does not outlive a restart.

use super::{
    outcome::UNSUPPORTED_VERSION,
    partition::{Held, Partition, Sent},
    proof::{Continuity, ProducerIdState, Step},
    sequence::sequence_after,
    stored::{Loss, Receipt},
    types::{
        Cause, FetchedHeader, Finding, Identity, LastBatch, Ms, PartAnswer, Query, Rewind, Settings,
    },
};

/// If central's log is too short, its end is requested again after this time, because the broker
/// may only be lagging.
const LAG_MS: Ms = 2_000;
/// After this many checks without a stored batch, connections may be too short-lived for both a
/// check and a batch. Only the ids are then compared, and the producer id is retired.
const FRUITLESS_MAX: u32 = 8;
/// Checks that are further apart do not count as a series.
const SERIES_MS: Ms = 120_000;

/// What follows from the response to a query of the check.
enum Conclusion {
    /// The check goes on with this query.
    Ask(Step),
    /// The producer's last batch is not ours, although we have sent none after the receipt.
    ForeignBatch,
    /// The log ends before the receipt, but the broker may only be lagging.
    ShortLog,
    /// Central has the receipt's batch.
    Intact,
    /// Central lacks the receipt's batch.
    Lost,
    /// Nothing proves either.
    Unproven,
}

impl Continuity {
    pub fn is_checked(&self) -> bool {
        self.step == Step::Done
    }

    /// Returns the next query of the check, or `None` once the check is complete.
    pub fn query(&self) -> Option<Query> {
        Some(match self.step {
            Step::Topic => Query::Topic,
            Step::Producer => Query::Producers,
            Step::End | Step::EndAlone | Step::EndAgain => Query::End,
            // A Fetch always returns its first batch, whatever the size limit.
            Step::Batch => Query::Batches {
                from: self
                    .history
                    .receipt
                    .as_ref()
                    .map_or(0, |it| it.offsets.start),
                bytes_max: 1,
            },
            Step::Done => return None,
        })
    }

    /// The producer id that the check asks about.
    pub fn producer_id(&self) -> Option<i64> {
        let receipt = self.history.receipt.as_ref();
        Some(receipt.filter(|_| !self.is_checked())?.producer?.0)
    }
}

impl Partition {
    /// Restarts the continuity check.
    pub fn restart_check(&mut self, now: Ms) {
        let check = &mut self.continuity;
        check.fruitless = match check.asked_at.take() {
            Some(at) if now - at < SERIES_MS => check.fruitless + 1,
            _ => 0,
        };
        check.step = Step::Topic;
        self.proof.asked = None;
    }

    /// Compares the cluster id and topic id that central reports, if any, with the known ones, and
    /// records them.
    pub fn apply_ids(&mut self, cluster: Option<u32>, topic_id: Option<[u8; 16]>) {
        let history = &mut self.continuity.history;
        let is_other_cluster = history.cluster.zip(cluster).is_some_and(|(a, b)| a != b);
        // An edge-broker that founds a site gets another cluster id, and keeps its topics.
        let topic_ids = self.proof.topic_id.zip(topic_id);
        let is_other_log = topic_ids.map_or(is_other_cluster, |(a, b)| a != b);
        history.cluster = cluster.or(history.cluster);
        self.proof.topic_id = topic_id.or(self.proof.topic_id);
        match (is_other_log, is_other_cluster) {
            (true, true) => self.note_lost(Loss::OtherCluster),
            (true, false) => self.note_lost(Loss::OtherTopic),
            (false, true) => self.retire_identity(),
            (false, false) => {}
        }
    }

    /// Continues the check after the ids have been compared.
    pub fn note_ids_compared(&mut self) {
        let check = &mut self.continuity;
        match &check.history.receipt {
            _ if check.fruitless >= FRUITLESS_MAX => self.end_check(None),
            Some(receipt) if receipt.producer.is_some() => check.step = Step::Producer,
            Some(_) => check.step = Step::End,
            None => self.end_check(None),
        }
    }

    /// Handles the response to a query of the check.
    pub fn advance_check(&mut self, finding: &Finding, now: Ms, settings: &Settings) {
        let step = self.continuity.step;
        let receipt = self.continuity.history.receipt.clone();
        let Some(receipt) = receipt.filter(|_| step != Step::Topic) else {
            return self.note_ids_compared();
        };
        match self.conclude_from(&receipt, finding, settings) {
            Conclusion::Ask(next) => self.continuity.step = next,
            // These two point to a loss, so the check must not be given up.
            Conclusion::ForeignBatch => {
                self.continuity.fruitless = 0;
                self.continuity.step = Step::End;
            }
            Conclusion::ShortLog => {
                self.continuity.fruitless = 0;
                self.continuity.step = Step::EndAgain;
                self.not_before = now + LAG_MS;
            }
            Conclusion::Intact => self.end_check(receipt.producer),
            Conclusion::Lost => self.note_lost(Loss::Truncated),
            Conclusion::Unproven => self.end_check(None),
        }
    }

    fn conclude_from(
        &self,
        receipt: &Receipt,
        finding: &Finding,
        settings: &Settings,
    ) -> Conclusion {
        let end = receipt.offsets.end;
        match (self.continuity.step, finding) {
            (_, Finding::Producer(Some(last))) if self.is_ours(receipt, last) => Conclusion::Intact,
            (_, Finding::Producer(Some(_))) if self.has_sent_nothing_after(receipt) => {
                Conclusion::ForeignBatch
            }
            (Step::Producer, Finding::Refused(UNSUPPORTED_VERSION)) => {
                Conclusion::Ask(Step::EndAlone)
            }
            (Step::Producer, _) => Conclusion::Ask(Step::End),
            (Step::EndAgain, Finding::End(central_end)) if *central_end < end => Conclusion::Lost,
            (_, Finding::End(central_end)) if *central_end < end => Conclusion::ShortLog,
            (Step::EndAlone, Finding::End(central_end)) if *central_end == end => {
                Conclusion::Intact
            }
            (_, Finding::End(_)) if settings.read_back_bytes_max > 0 => {
                Conclusion::Ask(Step::Batch)
            }
            (_, Finding::Batches(seen, _)) => {
                match seen.first().and_then(|seen| receipt.is_same(seen)) {
                    Some(true) => Conclusion::Intact,
                    Some(false) => Conclusion::Lost,
                    None => Conclusion::Unproven,
                }
            }
            _ => Conclusion::Unproven,
        }
    }

    /// Whether a producer's last batch is the receipt's batch or one that we sent later. The
    /// timestamp distinguishes it from a batch of another holder of the id with the same sequence
    /// numbers.
    fn is_ours(&self, receipt: &Receipt, last: &LastBatch) -> bool {
        let records = (receipt.offsets.end - receipt.offsets.start) as i32;
        let is_receipt = sequence_after(receipt.sequence, records - 1) == last.sequence
            && receipt.stamp_ms == last.stamp_ms;
        receipt
            .producer
            .is_some_and(|(_, epoch)| epoch == last.epoch)
            && (is_receipt || self.held.iter().any(|held| held.is_last(last)))
    }

    /// Whether the receipt's batch is certainly the last one sent under its producer id.
    fn has_sent_nothing_after(&self, receipt: &Receipt) -> bool {
        receipt.is_stamp_certain
            && !self.is_inherited
            && self.identity.map(Identity::pair) == receipt.producer
            && !self.held.iter().any(|held| held.maybe_stored)
    }

    /// Ends the check. `proven` is the producer id and epoch of our batch, if it was found at
    /// central.
    fn end_check(&mut self, proven: Option<(i64, i16)>) {
        self.continuity.step = Step::Done;
        if self.identity.map(|it| it.producer_id) != proven.map(|(id, _)| id) {
            self.retire_identity();
        }
    }

    /// Retires the producer id. An id inherited from an earlier term is never used for new batches
    /// anyway.
    fn retire_identity(&mut self) {
        self.continuity.is_id_unproven = self.identity.is_some();
        if self.identity.is_some() && !self.is_inherited {
            self.continuity.id_state = self.continuity.id_state.max(ProducerIdState::Retired);
        }
    }

    /// Records that central's log is not the one that was written to. This invalidates the plan and
    /// its producer id.
    fn note_lost(&mut self, loss: Loss) {
        let check = &mut self.continuity;
        if check.history.receipt.take().is_some() {
            check.history.loss = Some(loss);
            self.plan_is_outdated |= self.is_exactly_once;
        }
        check.history.has_append_time = None;
        if check.step != Step::Topic {
            check.step = Step::Done;
        }
        self.void_identity();
    }

    /// Forces all held batches to be sent under a new producer id, whatever central has under the
    /// old one.
    pub fn void_identity(&mut self) {
        self.continuity.id_state = ProducerIdState::Void;
        // Acknowledged batches that follow an unacknowledged one may be gone too.
        for held in self.held.iter_mut().filter(|it| it.sent == Sent::Acked) {
            held.sent = Sent::No;
            held.maybe_stored = true;
        }
        self.repetitions.clear();
        self.rewind(Rewind::NewProducer);
    }

    /// Abandons a void or retired producer id once it is no longer needed. Nothing may be in
    /// flight.
    pub fn settle_identity(&mut self) {
        let needs_it = |held: &Held| held.is_open() && held.maybe_stored;
        match self.continuity.id_state {
            ProducerIdState::Void => self.give_up_proof(Cause::OtherTopic),
            ProducerIdState::Retired if !self.held.iter().any(needs_it) => {
                self.rewind(Rewind::NewProducer)
            }
            ProducerIdState::Retired | ProducerIdState::Valid => {}
        }
    }

    /// Records the acknowledgement of a batch as the new receipt.
    pub fn note_acknowledged(&mut self, index: usize, answer: &PartAnswer, now: Ms) {
        let Some(offset) = answer.base_offset else {
            return;
        };
        let held = &self.held[index];
        if !held.maybe_stored {
            self.continuity.history.has_append_time = Some(answer.append_time_ms.is_some());
        }
        let stamp_ms = answer
            .append_time_ms
            .or(held.chunk.stamps().map(|it| it.max_ms));
        let receipt = Receipt {
            offsets: offset..offset.saturating_add(held.records.into()),
            producer: self.identity.map(Identity::pair),
            sequence: held.sequence.unwrap_or_default(),
            stamp_ms: stamp_ms.unwrap_or_default(),
            is_stamp_certain: held.stamps.is_some(),
        };
        // A server that only imitates Kafka may answer every batch with offset 0.
        let reports_offsets = self.identity.is_some() && self.proof.topic_id.is_some();
        let previous = self.continuity.history.receipt.as_ref();
        let previous = previous.filter(|it| reports_offsets || it.offsets.start > 0);
        if !held.maybe_stored && previous.is_some_and(|it| offset < it.offsets.end) {
            // The topic was created anew, or truncated, while the connection stayed up.
            self.note_lost(Loss::Truncated);
            self.restart_check(now);
        }
        self.keep_receipt(receipt);
    }

    /// Stores a receipt if its offsets come after those of the current one.
    pub fn keep_receipt(&mut self, receipt: Receipt) {
        let check = &mut self.continuity;
        check.asked_at = None;
        let previous = check.history.receipt.as_ref();
        let is_newer = previous.is_none_or(|it| it.offsets.end <= receipt.offsets.start);
        if is_newer && check.id_state != ProducerIdState::Void {
            check.history.receipt = Some(receipt);
            check.is_unsaved = self.is_exactly_once;
        }
    }
}

impl Receipt {
    /// The receipt for a batch of ours that was read back.
    pub fn of(seen: &FetchedHeader) -> Self {
        Self {
            offsets: seen.offsets.clone(),
            producer: Some(seen.identity.pair()),
            sequence: seen.base_sequence,
            stamp_ms: seen.stamp_ms,
            is_stamp_certain: seen.is_as_sent,
        }
    }

    /// Whether the batch read at the receipt's offset is the receipt's batch. Returns `None` if
    /// that cannot be decided, because compaction has removed the batch, the server rebuilds
    /// batches without their producer ids, or only an unreliable timestamp differs.
    fn is_same(&self, seen: &FetchedHeader) -> Option<bool> {
        if !seen.offsets.contains(&self.offsets.start) || seen.identity.producer_id < 0 {
            return None;
        }
        let has_same_numbers = self.producer == Some(seen.identity.pair())
            && (self.sequence, &self.offsets) == (seen.base_sequence, &seen.offsets);
        if has_same_numbers && self.stamp_ms != seen.stamp_ms {
            return (self.is_stamp_certain && seen.is_as_sent).then_some(false);
        }
        Some(has_same_numbers)
    }
}
