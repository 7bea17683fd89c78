//! Finds out whether central has stored a partition's batches that are *in doubt*, meaning sent but
//! never acknowledged.
//!
//! ```text
//! DescribeProducers ── it remembers the producer ───────────────▶ send the same batches again
//!        │ it does not, or the batches need other numbers
//!        ▼
//! ListOffsets, Fetch ── seen in the log ────────────────────────▶ they are there
//!        │           └─ not seen up to the end ─────────────────▶ send them
//!        └───────────── no right, no budget, a gap in the log ──▶ send them, and count them
//! ```
//!
//! A batch counts as stored only if central acknowledged it or it was found in central's log. A
//! later batch proves nothing about an earlier one, because a leader that has forgotten a producer
//! accepts any sequence number.
//!
//! An unanswered request may still be in transit. That is harmless while the batch keeps its
//! sequence number, since central stores only the first copy. Missing batches therefore keep their
//! numbers if possible. Otherwise central's log is read again once such a request can no longer
//! arrive.

use uplink::timeout::transit_ms;

use super::{
    outcome::{self, Outcome},
    partition::{Held, Partition, Sent},
    proof::{ProducerMemory, Proof, Search},
    sequence::has_reached,
    stored::Receipt,
    types::{Cause, FetchedHeader, Finding, Identity, Ms, Query, Rewind, Settings},
};

/// After this time, a request from a broken connection or an earlier term is assumed never to
/// arrive.
pub(super) const LATE_MS: Ms = 30_000;
/// The longest time that a finding stays valid, since central may forget the producer in the
/// meantime.
const FINDING_AGE_MS_MAX: Ms = 60_000;
/// The pause between two checks for a batch that may be on its way over a slow link.
const TRANSIT_POLL_MS: Ms = 10_000;
/// After this many consecutive queries without a result, the batches are sent without proof.
const UNANSWERED_MAX: u32 = 8;
/// The size of a Fetch doubles from this minimum to the maximum, because the batches are usually
/// near the start of the search.
const FETCH_BYTES_MIN: usize = 32 << 10;
const FETCH_BYTES_MAX: usize = 512 << 10;

impl Proof {
    /// Discards the findings, because a later failure has invalidated them.
    pub fn forget_findings(&mut self) {
        (self.search, self.checked_at, self.asked) = (None, None, None);
    }

    /// Records that central has responded, even if only with a retriable error.
    pub fn note_answered(&mut self) {
        self.unanswered = 0;
    }

    /// Forgets the end offset of central's log, so that it is requested again before the next batch
    /// is planned.
    pub fn forget_position(&mut self) {
        (self.search_from, self.position_error) = (None, None);
    }

    /// Whether central's end offset is known, or known to be unavailable. Plans and the first batch
    /// of a producer id wait for this.
    pub fn has_position(&self) -> bool {
        self.search_from.is_some() || self.position_error.is_some()
    }
}

impl Held {
    /// Whether the batch has timed out, and is large enough for a slow link to be the reason.
    fn is_slow(&self) -> bool {
        self.timeouts > 0 && transit_ms(self.chunk.bytes(), self.timeouts) > TRANSIT_POLL_MS
    }

    fn is_in_doubt(&self) -> bool {
        self.maybe_stored && self.sent != Sent::Acked
    }
}

impl Partition {
    /// Whether central may have stored unacknowledged batches that must not be duplicated.
    pub fn is_in_doubt(&self) -> bool {
        self.is_exactly_once && self.held.iter().any(Held::is_in_doubt)
    }

    /// Whether the oldest unacknowledged batch, which is the one that a refusal refers to, is in
    /// doubt.
    pub fn is_oldest_in_doubt(&self) -> bool {
        let oldest = self.held.iter().find(|held| held.is_open());
        self.is_exactly_once && oldest.is_some_and(Held::is_in_doubt)
    }

    /// Notes that central did not confirm a batch. It may have appended it all the same.
    pub fn note_refused(&mut self, index: usize, outcome: &Outcome, now: Ms) {
        let held = &mut self.held[index];
        held.sent = Sent::No;
        held.failed += u32::from(*outcome == Outcome::Failed);
        held.maybe_stored |= outcome.is_perhaps_appended();
        if *outcome == Outcome::Unknown {
            self.proof.late_until = now + LATE_MS;
        }
    }

    /// Whether central has recently shown that a resent batch would not be stored twice.
    pub fn may_repeat(&self, now: Ms, idle_ms: Ms) -> bool {
        let newest = self.proof.checked_at.max(self.proven_at);
        newest.is_some_and(|at| now - at < idle_ms.min(FINDING_AGE_MS_MAX))
    }

    /// The query that central has to answer before the partition can go on.
    pub fn query(&self, now: Ms, settings: &Settings) -> Option<Query> {
        if self.not_before > now || self.in_flight() > 0 {
            return None;
        }
        if !self.continuity.is_checked() {
            return self.continuity.query();
        }
        if let Some(repetition) = self.repetitions.last() {
            return Some(repetition.query());
        }
        if !self.is_in_doubt() {
            return (!self.proof.has_position()).then_some(Query::End);
        }
        if !self.will_renumber() && self.may_repeat(now, settings.producer_idle_ms) {
            return None;
        }
        let read_bytes = self.proof.read_bytes;
        let budget_left = settings.read_back_bytes_max.saturating_sub(read_bytes);
        Some(match self.proof.search {
            None => Query::Producers,
            Some(Search { end: None, .. }) => Query::End,
            Some(Search { next, .. }) => Query::Batches {
                from: next,
                bytes_max: read_bytes
                    .clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX)
                    .min(budget_left),
            },
        })
    }

    /// Records that the partition's query is being sent. Returns false if too many have gone
    /// unanswered.
    pub fn note_asked(&mut self, number: u64, now: Ms) -> bool {
        if self.continuity.is_checked() {
            self.proof.unanswered += 1
        } else {
            self.continuity.asked_at = Some(now)
        }
        if self.proof.unanswered > UNANSWERED_MAX {
            if self.repetitions.is_empty() {
                self.send_unproven(Cause::Unanswered, now)
            } else {
                self.count_repetition(Cause::Unanswered)
            }
            self.proof.unanswered = 0;
            return false;
        }
        self.proof.asked = Some(number);
        true
    }

    /// Handles the response to the partition's query, which was sent at `asked_at`.
    pub fn apply_finding(&mut self, finding: Finding, asked_at: Ms, now: Ms, settings: &Settings) {
        if !self.continuity.is_checked() {
            let is_same_producer =
                self.continuity.producer_id() == self.identity.map(|it| it.producer_id);
            self.advance_check(&finding, now, settings);
            // The next query may be the one that was just answered.
            let answers_next = matches!(finding, Finding::Producer(_))
                && self.query(now, settings) == Some(Query::Producers);
            if !answers_next || !is_same_producer {
                return;
            }
        }
        let budget_bytes = settings.read_back_bytes_max;
        if !matches!(&finding, Finding::Batches(seen, _) if seen.is_empty()) {
            self.proof.note_answered();
        }
        if !self.repetitions.is_empty() {
            return self.scan_for_copy(&finding, budget_bytes);
        }
        let is_first = self.is_in_doubt() && self.proof.search.is_none();
        match finding {
            Finding::Topic(_) => {}
            Finding::Producer(Some(last)) => {
                self.begin_search(ProducerMemory::Knows(last), asked_at, now);
            }
            Finding::Producer(None) => self.begin_search(ProducerMemory::Forgotten, asked_at, now),
            Finding::Refused(_) if is_first => {
                self.begin_search(ProducerMemory::Unreported, asked_at, now)
            }
            Finding::Refused(outcome::OFFSET_OUT_OF_RANGE) => {
                self.send_unproven(Cause::Removed, now);
            }
            Finding::Refused(code) => self.send_unproven(Cause::Refused(code), now),
            Finding::End(end) => match &mut self.proof.search {
                // The log has been truncated, so its offsets prove nothing.
                Some(search) if end < search.next => self.send_unproven(Cause::Removed, now),
                Some(search) => search.end = Some((end, now)),
                None => self.proof.search_from = Some(end),
            },
            Finding::Batches(seen, bytes) => {
                seen.iter().for_each(|batch| self.apply_seen(batch));
                self.proof.read_bytes += bytes;
            }
        }
        self.conclude(now, budget_bytes);
    }

    fn begin_search(&mut self, memory: ProducerMemory, began_at: Ms, now: Ms) {
        // If a batch has arrived but its responses keep getting lost, search for it instead of
        // resending it.
        let has_arrived = |held: &Held| {
            let is_unanswered = held.timeouts > 0 || held.lost_answers > 1;
            held.is_in_doubt() && is_unanswered && memory.has(self.identity, held.sequence)
        };
        if self.is_recognised(memory)
            && !self.may_be_foreign(memory)
            && !self.held.iter().any(has_arrived)
        {
            self.proof.checked_at = Some(now);
            return;
        }
        self.proof.search = Some(Search {
            began_at,
            memory,
            end: None,
            next: self.proof.search_from.unwrap_or_default(),
            has_gap: false,
        });
        if self.proof.search_from.is_none() {
            self.send_unproven(self.proof.position_error.unwrap_or(Cause::Unanswered), now);
        }
    }

    /// Whether central would deduplicate the batches in doubt if they were resent.
    fn is_recognised(&self, memory: ProducerMemory) -> bool {
        matches!(memory, ProducerMemory::Knows(..)) && !self.will_renumber()
    }

    /// Whether central has already seen the sequence numbers of a batch in doubt, possibly from
    /// another holder of the producer id.
    fn may_be_foreign(&self, memory: ProducerMemory) -> bool {
        let is_covered = |it: &Held| it.is_in_doubt() && memory.has(self.identity, it.sequence);
        matches!(memory, ProducerMemory::Knows(last) if !self.owns_last(&last))
            && self.held.iter().any(is_covered)
    }

    /// Voids an unproven producer id if the search has not shown who used those sequence numbers.
    /// Returns whether it did.
    fn void_if_foreign(&mut self, memory: ProducerMemory) -> bool {
        let voids = self.continuity.is_id_unproven && self.may_be_foreign(memory);
        if voids {
            self.void_identity();
        }
        voids
    }

    /// Processes the next batch read from central's log.
    fn apply_seen(&mut self, seen: &FetchedHeader) {
        let Some(search) = &mut self.proof.search else {
            return;
        };
        search.has_gap |= seen.offsets.start > search.next;
        search.next = search.next.max(seen.offsets.end);
        if !search.has_gap {
            self.proof.search_from = Some(search.next);
        }
        let has_our_id = self.identity == Some(seen.identity);
        let is_match =
            |held: &Held| held.is_in_doubt() && held.sequence == Some(seen.base_sequence);
        if let Some(index) = self
            .held
            .iter()
            .position(|held| has_our_id && is_match(held))
        {
            if !self.owns_seen(&self.held[index], seen) {
                return self.void_identity();
            }
            self.keep_receipt(Receipt::of(seen));
            self.note_found(index);
        }
    }

    fn note_found(&mut self, index: usize) {
        // One copy is stored, and central may forget the producer again before a second copy
        // arrives.
        let held = &self.held[index];
        if self.proof.has_blind_copy && held.lost_answers > 1 {
            self.tally.count(
                held.chunk.from..held.chunk.next,
                held.records,
                Cause::Expired,
            );
        }
        // The refusal concerned the oldest batch. Since that is stored, the others keep their
        // sequence numbers.
        if self.is_oldest(index) && !self.needs_new_producer && self.will_renumber() {
            self.rewind = Some(Rewind::Resend);
            self.drop_read_ahead();
        }
        if let Some(reading) = self.reading.as_mut().filter(|one| one.is_repacking) {
            reading.stale = true;
        }
        self.note_stored(index, None);
        (self.failures, self.failing) = (0, None);
    }

    /// Records that central has stored a batch, at `offset` if the response included one.
    pub fn note_stored(&mut self, index: usize, offset: Option<i64>) {
        let is_oldest = self.is_oldest(index);
        let held = &mut self.held[index];
        held.sent = Sent::Acked;
        self.proof.read_bytes = 0;
        self.proof.has_blind_copy = false;
        // If the batch directly follows the previous one, there can be no earlier copy of it.
        let is_first_copy = offset.is_some() && offset == self.proof.search_from;
        if let Some(cause) = held.unchecked.take().filter(|_| !is_first_copy) {
            let offsets = held.chunk.from..held.chunk.next;
            self.tally.count(offsets, held.records, cause);
        }
        let next = offset.map(|offset| offset + i64::from(held.records));
        // If this is a second copy, batches in doubt may lie before it.
        if next.is_some() && is_oldest && (is_first_copy || !self.is_in_doubt()) {
            self.proof.search_from = next;
        }
    }

    fn is_oldest(&self, index: usize) -> bool {
        !self.held.range(..index).any(Held::is_open)
    }

    /// Ends the search if all batches are found, the end is reached, or the read budget is spent.
    fn conclude(&mut self, now: Ms, budget_bytes: usize) {
        let Some(search) = self.proof.search else {
            return;
        };
        let Some((end, reported_at)) = search.end else {
            return;
        };
        if !self.is_in_doubt() {
            self.proof.search = None;
        } else if search.next < end {
            if self.proof.read_bytes >= budget_bytes {
                self.send_unproven(Cause::Budget, now);
            }
        } else if search.has_gap {
            self.send_unproven(Cause::Removed, now);
        } else if !self.void_if_foreign(search.memory) {
            self.proof.search = None;
            self.note_not_found(&search, reported_at);
        }
    }

    /// Records that the batches in doubt were not in central's log at `reported_at`.
    fn note_not_found(&mut self, search: &Search, reported_at: Ms) {
        if !self.will_renumber() {
            let until = self.proof.in_transit_until;
            let will_deduplicate = self.is_recognised(search.memory);
            if will_deduplicate || reported_at >= until {
                self.proof.checked_at = Some(reported_at);
                self.proof.has_blind_copy |=
                    !will_deduplicate && self.held.iter().any(|it| it.is_slow());
            } else {
                // Central may forget the producer between two copies, so give the first one time to
                // arrive.
                self.not_before = until.min(reported_at + TRANSIT_POLL_MS);
            }
            return;
        }
        if search.began_at < self.proof.late_until {
            self.not_before = self.not_before.max(self.proof.late_until);
            return;
        }
        for held in self.held.iter_mut().filter(|held| held.is_in_doubt()) {
            held.maybe_stored = search.memory.has(self.identity, held.sequence);
            held.unchecked = None;
        }
        self.give_up_proof(Cause::Uncommitted);
    }

    /// Releases the batches for sending although it is unknown whether central has them.
    fn send_unproven(&mut self, cause: Cause, now: Ms) {
        let memory = self.proof.search.take().map(|search| search.memory);
        (self.proof.unanswered, self.proof.asked) = (0, None);
        self.proof.checked_at = Some(now);
        if !self.is_in_doubt() {
            self.proof.position_error = Some(cause);
        } else if memory.is_some_and(|it| self.void_if_foreign(it)) || self.will_renumber() {
            self.give_up_proof(cause);
        } else if !memory.is_some_and(|memory| self.is_recognised(memory)) {
            // Central probably remembers the producer, and its answers may still be proof.
            let ack_may_prove =
                memory == Some(ProducerMemory::Unreported) && matches!(cause, Cause::Refused(_));
            for held in self.held.iter_mut().filter(|held| held.is_in_doubt()) {
                let offsets = held.chunk.from..held.chunk.next;
                if !ack_may_prove {
                    self.tally.count(offsets, held.records, cause);
                } else if held.unchecked.replace(cause).is_none() {
                    self.tally.note_unchecked(offsets);
                }
            }
        }
    }

    /// Counts the batches in doubt as possible duplicates, and treats them as new from now on.
    pub fn give_up_proof(&mut self, cause: Cause) {
        if !self.is_exactly_once {
            return;
        }
        for held in self.held.iter_mut().filter(|held| held.is_in_doubt()) {
            (held.maybe_stored, held.unchecked) = (false, None);
            let offsets = held.chunk.from..held.chunk.next;
            self.tally.count(offsets, held.records, cause);
        }
    }
}

impl ProducerMemory {
    /// Whether the leader's producer state covers a batch's sequence number. That happens before
    /// the batch is replicated.
    fn has(self, identity: Option<Identity>, sequence: Option<i32>) -> bool {
        match (self, identity, sequence) {
            (Self::Knows(last), Some(identity), Some(first)) => {
                last.epoch == identity.epoch && has_reached(last.sequence, first)
            }
            _ => false,
        }
    }
}
