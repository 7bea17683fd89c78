//! Handles connection events and Produce responses, and applies them to the affected partitions.

use edge_site::TopicPartition;
use uplink::{Backoff, ConnectError, Denial, Stage, Tries, timeout::transit_ms};

use super::{
    Forwarder, Producer,
    doubt::LATE_MS,
    link::{InFlight, LinkState},
    outcome::{self, Outcome},
    partition::{Partition, Sent},
    reach::Source,
    topic::Limits,
    types::{Class, LinkId, Ms, Output, PartAnswer, PartitionNote, Rewind},
};

/// After a chunk has lost its connection this many times, it is split, because no connection may
/// last long enough to carry it. Until then it is resent unchanged, so that central can deduplicate
/// it.
const LOST_ANSWERS_MAX: u32 = 8;
/// How often central may fail on a batch before we check whether it can be decoded at all.
const FAILED_MAX: u32 = 2;
/// The longest backoff for a batch that must be resent unchanged. Below this limit it waits up to a
/// millisecond per byte, so 80 kB wait 80 s.
const RESEND_MS_MAX: Ms = 120_000;
/// After this many consecutive failures, the backoff grows with the batch size beyond
/// `RESEND_MS_MAX`.
const BRIEF_FAILURES_MAX: u32 = 20;

impl Forwarder {
    /// Records that a connection is established and authenticated.
    pub fn handle_connected(&mut self, id: LinkId, now: Ms) {
        self.dirty = true;
        let backlog_bytes: f64 = self
            .partitions
            .values()
            .map(|p| p.unread() as f64 * p.estimate.bytes_per_record)
            .sum();
        let jitter = self.waits.random_below(self.settings.drain_jitter_ms + 1);
        let request_bytes = self.settings.request_bytes_max as f64;
        let Some(link) = self.links.get_mut(&id) else {
            return self.outputs.push_back(Output::Close(id));
        };
        link.state = LinkState::Up {
            in_flight: Vec::new(),
        };
        link.drain_at = now;
        link.tries.denial = Denial::default();
        self.inquiries.remove(&id);
        let down_ms = link.down_since.take().map_or(0, |since| now - since);
        let was_long_outage =
            down_ms >= self.settings.drain_jitter_ms || self.counters.requests == 0;
        if was_long_outage && id.class == Class::Normal && backlog_bytes > request_bytes {
            link.drain_at = now + jitter;
        }
        // A new connection ends the backoff of the partitions that its broker leads.
        let led = |p: &&mut Partition| p.leader == Some(id.node);
        for partition in self.partitions.values_mut().filter(led) {
            partition.not_before = partition.not_before.min(now);
            let topic = self.topics.get(&partition.tp.topic);
            if topic.is_some_and(|topic| topic.local.class == id.class) {
                partition.restart_check(now);
            }
        }
        self.is_producer_stale = true;
        self.note_reached(Source::Link(id), now);
        self.end_query_backoff(now);
    }

    /// Handles a connection that was closed at the end of its lease. Its open requests were never
    /// written.
    pub fn handle_expired(&mut self, id: LinkId, now: Ms) {
        self.dirty = true;
        let unwritten = self.links.get_mut(&id).map(|link| link.close(now));
        for request in unwritten.unwrap_or_default() {
            for tp in request.parts {
                if let Some(partition) = self.partitions.get_mut(&tp)
                    && let Some(index) = partition.in_request(request.number)
                {
                    partition.held[index].sent = Sent::No;
                }
                self.rewind(tp, Rewind::Resend);
            }
        }
    }

    /// Handles a connection that failed or was closed. `error` is `None` if an idle connection was
    /// closed.
    pub fn handle_disconnected(&mut self, id: LinkId, error: Option<ConnectError>, now: Ms) {
        self.dirty = true;
        let early = error.as_ref().is_some_and(ConnectError::is_early);
        let is_timeout = error.as_ref().is_some_and(|it| it.stage == Stage::Request);
        let mut tries = self.links.get(&id).map_or(Tries::default(), |l| l.tries);
        tries.failed(early, error.as_ref().is_some_and(|it| it.is_denied), now);
        let wait = self.waits.wait_after(tries, early);
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        let unanswered = link.disconnected(now + wait);
        let split_bytes = link.pace.request_bytes_max();
        match error {
            Some(error) => {
                link.tries = tries;
                link.down_since.get_or_insert(now);
                self.refresh_metadata(now + wait);
                self.note_unreached(Source::Link(id), error, now);
            }
            None if unanswered.is_empty() => link.state = LinkState::Down { not_before: now },
            None => link.tries = tries,
        }
        for request in &unanswered {
            self.handle_lost_response(request, split_bytes, is_timeout, now);
        }
        self.settle_lost(id, &unanswered);
    }

    /// Keeps the batches of a request with an unknown outcome, to be sent again unchanged.
    ///
    /// After many attempts, a batch larger than `split_bytes` is reread instead, to split it.
    fn handle_lost_response(
        &mut self,
        request: &InFlight,
        split_bytes: usize,
        is_timeout: bool,
        now: Ms,
    ) {
        for tp in &request.parts {
            let Some(partition) = self.partitions.get_mut(tp) else {
                continue;
            };
            let Some(index) = partition.in_request(request.number) else {
                continue;
            };
            let held = &mut partition.held[index];
            let proof = &mut partition.proof;
            if is_timeout {
                held.timeouts += 1;
                proof.in_transit_until = now + transit_ms(request.bytes, held.timeouts);
            }
            proof.late_until = proof.in_transit_until.max(now + LATE_MS);
            held.sent = Sent::No;
            held.lost_answers += 1;
            held.maybe_stored = true;
            let can_split = held.chunk.records() > 1 && held.chunk.bytes() > split_bytes;
            let rewind = if can_split && held.lost_answers >= LOST_ANSWERS_MAX {
                Rewind::Reread
            } else {
                Rewind::Resend
            };
            partition.rewind(rewind);
        }
    }

    /// Performs the pending rewinds after a link has gone down, and frees the batches that were
    /// only read ahead.
    fn settle_lost(&mut self, id: LinkId, unanswered: &[InFlight]) {
        for tp in unanswered.iter().flat_map(|request| &request.parts) {
            self.settle(*tp);
        }
        self.forget_failing(|p| p.leader == Some(id.node));
        for partition in self
            .partitions
            .values_mut()
            .filter(|p| p.leader == Some(id.node))
        {
            let topic = self.topics.get(&partition.tp.topic);
            if topic.is_some_and(|topic| topic.local.class == id.class) {
                partition.drop_read_ahead();
            }
        }
    }

    /// Requests a rewind of a partition, and performs it immediately if possible.
    pub(super) fn rewind(&mut self, tp: TopicPartition, rewind: Rewind) {
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.rewind(rewind);
        }
        self.settle(tp);
    }

    /// Performs a partition's pending rewind if possible, and updates the plans, the producer id
    /// and the progress accordingly.
    pub(super) fn settle(&mut self, tp: TopicPartition) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let used = partition.identity;
        let needs_producer = partition.settle();
        if std::mem::take(&mut partition.plan_is_outdated) {
            self.plans.note_outdated(tp);
        }
        if needs_producer && self.idempotent() {
            // Request a new id only if the partition has used the current one.
            let current = match self.producer {
                Producer::Have(identity) => Some(identity.producer_id),
                _ => None,
            };
            if used.map(|identity| identity.producer_id) == current {
                self.producer = Producer::Wanted;
            }
        }
        self.note_progress(tp);
    }

    /// Records that the peer's TCP stack has acknowledged all requests of a connection up to
    /// `number`.
    ///
    /// This distinguishes a slow link from a slow broker, and may be omitted if the response
    /// arrives quickly.
    pub fn handle_transmitted(&mut self, id: LinkId, number: u64, now: Ms) {
        if let Some(link) = self.links.get_mut(&id) {
            link.note_transmitted(number, now);
        }
    }

    /// Handles a Produce response. `answers` are in the order of the request's partitions.
    pub fn handle_produce_response(
        &mut self,
        id: LinkId,
        number: u64,
        answers: &[PartAnswer],
        throttle_ms: Ms,
        now: Ms,
    ) {
        self.dirty = true;
        // Size the window for at least four requests, so that a single one can reach the configured
        // size.
        let requests_max = self.settings.in_flight_max.max(4);
        let window_max = requests_max * self.settings.request_bytes_max;
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        let Some(request) = link.answered(number, window_max, now) else {
            return;
        };
        link.throttle(throttle_ms, now);
        self.note_reached(Source::Link(id), now);
        let no_answer = PartAnswer {
            error_code: outcome::NO_ANSWER,
            ..PartAnswer::default()
        };
        for (index, tp) in request.parts.iter().enumerate() {
            let answer = answers.get(index).unwrap_or(&no_answer);
            self.apply_answer(*tp, number, answer, now);
            self.settle(*tp);
        }
    }

    fn apply_answer(&mut self, tp: TopicPartition, number: u64, answer: &PartAnswer, now: Ms) {
        let Some(topic) = self.topics.get(&tp.topic) else {
            return;
        };
        let outcome = outcome::classify(answer, topic.central_name(), &self.settings.label);
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let follows_refusal = partition.rewind.is_some();
        let Some(index) = partition.in_request(number) else {
            return;
        };
        if outcome == Outcome::Appended {
            if partition.reject_foreign_ack(index, answer) {
                return partition.restart_check(now);
            }
            partition.note_repeated(index, answer.base_offset, now);
            partition.note_acknowledged(index, answer, now);
            partition.note_stored(index, answer.base_offset);
            self.plans.note_receipt(now);
            let was_refused = partition.failures > 0 || partition.refusal.is_some();
            if !follows_refusal {
                partition.note_success(now);
            }
            self.note_progress(tp);
            return self.note_accepted(tp, was_refused, now);
        }
        partition.note_refused(index, &outcome, now);
        if follows_refusal && !matches!(outcome, Outcome::Park(_) | Outcome::NoIdempotence) {
            // This batch was refused because of the sequence gap before it. Only the first refusal
            // matters.
            return;
        }
        self.apply_refusal(tp, outcome, answer.error_code, now);
    }

    fn apply_refusal(&mut self, tp: TopicPartition, outcome: Outcome, code: i16, now: Ms) {
        // A broker that got as far as validating records is the leader and has enough replicas.
        if let Outcome::TooLarge | Outcome::Rejected(_) = outcome
            && let Some(partition) = self.partitions.get_mut(&tp)
        {
            partition.failing = None;
        }
        let partition = self.partitions.get(&tp);
        let is_in_doubt = partition.is_some_and(Partition::is_oldest_in_doubt);
        match outcome {
            Outcome::Appended => {}
            // Central validates records before it checks for duplicates, so it may refuse records
            // that it already has. If it lacks them, they are sent and refused once more.
            Outcome::TooLarge | Outcome::Rejected(_) if is_in_doubt => {
                self.rewind(tp, Rewind::Reread);
            }
            // The broker may no longer lead other partitions either, so refresh the metadata.
            Outcome::Moved | Outcome::Retry | Outcome::Unknown => {
                self.fail_transiently(tp, Rewind::Resend, code, now);
                self.refresh_metadata(now);
            }
            Outcome::Failed => self.failed_at_central(tp, code, now),
            Outcome::Resequence => self.new_sequence(tp, Rewind::Resequence, code, now),
            Outcome::NewProducer => self.new_sequence(tp, Rewind::NewProducer, code, now),
            Outcome::NoIdempotence if self.idempotent() => self.disable_idempotence(now),
            // Idempotence is already off. The batch predates that, or was refused for another
            // reason.
            Outcome::NoIdempotence => self.fail_transiently(tp, Rewind::NewProducer, code, now),
            Outcome::CodecRefused(why) => self.codec_refused(tp, why, code, now),
            Outcome::TooLarge => self.too_large(tp, now),
            Outcome::Rejected(records) => self.rejected(tp, &records, code, now),
            Outcome::Park(reason) => self.park_for(tp, reason, now),
        }
    }

    /// Handles a batch that failed at central. After two failures it may be corrupt, so it is
    /// decoded locally before the next attempt. Undecodable records are then skipped, or the topic
    /// is parked with their offsets in the reason.
    fn failed_at_central(&mut self, tp: TopicPartition, code: i16, now: Ms) {
        let mut rewind = Rewind::Resend;
        if let Some(partition) = self.partitions.get_mut(&tp)
            && let Some(front) = partition.held.front()
            && front.failed >= FAILED_MAX
            && partition.decode_before < front.chunk.next
        {
            partition.decode_before = front.chunk.next;
            rewind = Rewind::Reread;
        }
        self.fail_transiently(tp, rewind, code, now);
    }

    /// Handles a transient failure by rewinding the partition and backing off.
    pub(super) fn fail_transiently(
        &mut self,
        tp: TopicPartition,
        rewind: Rewind,
        code: i16,
        now: Ms,
    ) {
        let Some(partition) = self.partitions.get(&tp) else {
            return;
        };
        // A batch that central may already have must be resent unchanged, so each attempt costs its
        // full size.
        let must_resend = partition.held.iter().any(|held| held.maybe_stored);
        let front = partition.held.front().filter(|_| must_resend);
        let resend_ms = front.map_or(0, |held| held.chunk.bytes() as Ms);
        let failures = partition.failures + 1;
        let for_bytes = match partition.held.front() {
            Some(held) if failures > BRIEF_FAILURES_MAX => Backoff::for_bytes(held.chunk.bytes()),
            _ => resend_ms.min(RESEND_MS_MAX),
        };
        let for_age = Backoff::for_age(partition.failing.map_or(0, |it| now - it.since));
        let wait_ms_max = for_bytes.min(for_age).max(self.settings.retry_ms_max);
        let wait = self.waits.wait_within(failures, wait_ms_max);
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        partition.note_failure(now, wait);
        partition.rewind(rewind);
        // Records that central certainly lacks need not stay in memory. Retry with a single record
        // as a probe.
        let is_probing = partition.chunk_records_max == 1 && partition.is_exactly_once;
        if partition.failures > 1 && !must_resend && !is_probing {
            partition.chunk_records_max = 1;
            partition.rewind(Rewind::Reread);
        }
        self.note_transient_refusal(tp, code, now);
    }

    fn new_sequence(&mut self, tp: TopicPartition, rewind: Rewind, code: i16, now: Ms) {
        let reason = match rewind {
            Rewind::NewProducer => "producer id refused",
            _ => "sequence unknown to central",
        };
        let failures = self.partitions.get(&tp).map_or(0, |p| p.failures);
        let wait = if failures == 0 {
            0
        } else {
            self.backoff(failures)
        };
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        partition.note_failure(now, wait);
        partition.note_failing(code, now);
        partition.rewind(rewind);
        if partition.continuity.history.receipt.is_some() {
            partition.restart_check(now);
        }
        if partition.is_in_doubt() {
            return; // the batch may well be there, and then the sequence goes on
        }
        self.emit_note(tp, PartitionNote::Rewound(reason));
    }

    /// Handles a batch that is too large by halving it. A single record that is too large is
    /// rejected.
    fn too_large(&mut self, tp: TopicPartition, now: Ms) {
        let Some(topic) = self.topics.get_mut(&tp.topic) else {
            return;
        };
        topic.limits = Limits::Unknown;
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let Some(front) = partition.held.front() else {
            return;
        };
        let bytes = front.chunk.bytes();
        if front.chunk.records() > 1 {
            topic.note_too_large(bytes, now);
            return partition.rewind(Rewind::Reread);
        }
        let offset = front.chunk.offset_of(0).unwrap_or(front.chunk.from);
        let text = format!("central refuses a record of {bytes} bytes as too large");
        self.refuse_records(tp, vec![(offset, text)], true, now);
    }

    fn rejected(&mut self, tp: TopicPartition, records: &[(u32, String)], code: i16, now: Ms) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let Some(front) = partition.held.front() else {
            return;
        };
        let named = records.iter().filter_map(|(index, text)| {
            Some((
                front.chunk.offset_of(*index)?,
                format!("{}: {text}", outcome::name(code)),
            ))
        });
        let mut letters: Vec<(i64, String)> = named.collect();
        if letters.is_empty() && front.chunk.records() > 1 {
            // The broker does not say which record is at fault, so halve the batch until one is
            // left.
            partition.chunk_records_max = front.chunk.records() / 2;
            return partition.rewind(Rewind::Reread);
        }
        if letters.is_empty() {
            let offset = front.chunk.offset_of(0).unwrap_or(front.chunk.from);
            letters.push((offset, outcome::name(code)));
        }
        if code == outcome::INVALID_TIMESTAMP && self.defer_for_clock(tp, records, now) {
            return;
        }
        if code != outcome::CORRUPT_MESSAGE || !self.retry_corrupt(tp, letters[0].0, now) {
            self.refuse_records(tp, letters, true, now);
        }
    }
}
