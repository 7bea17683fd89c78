//! The state machine that decides which HTTP requests to send, and finds the message that caused a
//! refusal. It does no I/O.
//!
//! A server refuses a whole request because of one bad message, but a misconfigured server refuses
//! every request. So a message that is refused on its own is only a *suspect*. It becomes a dead
//! letter if it is refused again after the server has accepted another message, the *witness*.
//!
//! ```text
//! a request is refused ─▶ half as many ─▶ … ─▶ one is refused
//!   scan:     the next ones alone, then the newest, until one is accepted; or else park the topic
//!   confirm:  all before that, alone ─▶ refused: a dead letter
//!                                    └▶ accepted: all later ones are sent again, in order
//! ```
//! An error such as 500 is more often the server's own fault, so at first the batch is only
//! retried. After 15 minutes it is halved down to one message. From then on, each error for that
//! message is followed by a try of one later message. In this order, a server that has recovered
//! gets the oldest message first.

mod witnesses;

use std::collections::{BTreeMap, HashMap};

use alarm_codes::AlarmCode;
use edge_site::{TopicId, TopicPartition};
use uplink::{Backoff, Ms, Problem, RETRY_MS_MAX};

use self::witnesses::{Order, Witnesses};
use super::body::Body;
use crate::schedule::{BRIEF_MS, Fault, FaultKind, Part, Schedule, Span, Unread};

/// After this many consecutive refusals, the scan skips to the newest messages. If those are
/// refused too, the topic is parked.
pub(super) const REFUSALS_MAX: u32 = 100;
/// How many of the newest offsets the scan tries. The very last one alone may have nothing to send.
const NEWEST_TRIES: u32 = 10;
/// The approximate size of a request and its response, excluding the body.
const HEADERS_BYTES: usize = 1000;
/// The search for a bad message starts once a partition has been failing for this long, with at
/// least `ERRORS_MIN` errors.
const LASTING_MS: Ms = 900_000;
const ERRORS_MIN: u32 = 6;
/// For this long after a bad message was found, a new search does not wait for `LASTING_MS`.
const PROVEN_MS: Ms = 3_600_000;
/// The number of consecutive errors that confirm a suspect. Even if a server fails four in five
/// requests at random, the chance of this many in a row is below one in a million.
const CONFIRMATIONS: u32 = 64;
/// The pause between confirmation attempts.
const CONFIRM_MS: Ms = 1000;
/// The shorter pause used within `PROVEN_MS` of finding a bad message.
const PROVEN_CONFIRM_MS: Ms = 125;

/// The next thing for the caller to do. Except for `Wait`, the result must be reported before the
/// next poll.
#[derive(Debug)]
pub(super) enum Action {
    /// Opens a connection.
    Probe,
    Read(ReadRequest),
    /// Sends a request, and meanwhile reads the records to send next if it is accepted.
    Post(Body, Option<ReadRequest>),
    /// Writes the record at an offset to `_dead_letter`.
    DeadLetter(TopicPartition, i64, String),
    Wait(Option<Ms>),
}

/// Asks for the records of one request, read from the start of these spans up to the limits.
#[derive(Debug)]
pub(super) struct ReadRequest {
    pub spans: Vec<Span>,
    pub bytes_max: usize,
    pub records_max: u64,
    pub awaits_clock: bool,
}

/// The records of one request.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub parts: Vec<Part>,
    pub unread: Vec<(TopicPartition, Unread)>,
    /// Whether the batch has reached its size or record limit.
    pub is_full: bool,
    pub body: Body,
}

/// The meaning of a response.
#[derive(Debug)]
pub(super) enum Answer {
    Accepted,
    /// The server rejected the content of the request.
    Refused {
        server_message: String,
        is_too_large: bool,
    },
    /// An error that a single bad message may have caused.
    Error(Fault),
    /// A failure that has nothing to do with the messages.
    Failed(Fault),
}

/// A partition's unsent records up to `below`. The first of them was refused on its own.
struct Suspects {
    tp: TopicPartition,
    below: i64,
    /// The server's most recent error message for these records.
    server_message: String,
}

/// Tracks a partition whose requests keep ending in `Answer::Error`.
#[derive(Default)]
struct Stall {
    since: Ms,
    errors: u32,
    /// The stall is over once the partition has been forwarded up to this offset.
    below: i64,
    /// Whether the search for a bad message has started.
    is_searching: bool,
    /// The offset of the record that failed on its own during the search.
    suspect: Option<i64>,
    /// The number of errors for the suspect since a witness was accepted.
    confirmations: u32,
    /// The offset at which the scan resumes, and the number of messages tried so far.
    scan: Option<(i64, u32)>,
}

#[derive(Default)]
enum Mode {
    #[default]
    Normal,
    /// Later records are sent singly to find a witness. Holds the number of messages refused so
    /// far.
    Scan(Suspects, u32),
    /// The suspects are sent again singly. Holds the witness if it is the record that follows them.
    Confirm(Suspects, Option<Part>),
}

/// The poster's state during one leader term.
#[derive(Default)]
pub(super) struct Poster {
    records_max: u64,
    /// The current record limit per request. It halves with each refusal, and doubles with each
    /// accepted full batch.
    records: u64,
    stalls: BTreeMap<TopicPartition, Stall>,
    proven_until: Ms,
    /// The bytes sent since the last accepted request that have not yet been charged to a backoff.
    wasted_bytes: usize,
    mode: Mode,
    /// The batch that is to be sent, or is in flight.
    batch: Option<Batch>,
    /// The record that is to become a dead letter.
    culprit: Option<Part>,
    /// Suspects with no later record to serve as a witness. They wait until any other request is
    /// accepted.
    unconfirmed: BTreeMap<TopicPartition, Suspects>,
    /// The number of dead letters for each topic since one of its records was last accepted.
    dead_letters: HashMap<TopicId, u32>,
    witnesses: Witnesses,
}

impl Batch {
    fn records(&self) -> u64 {
        self.parts.iter().map(|part| part.records).sum()
    }

    /// If the batch has exactly one record, returns the part that contains it.
    fn single(&self) -> Option<Part> {
        let part = self.parts.iter().find(|part| part.records > 0);
        part.copied().filter(|_| self.records() == 1)
    }

    fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

impl Poster {
    pub fn new(records_max: u64) -> Poster {
        Poster {
            records_max,
            records: records_max,
            ..Poster::default()
        }
    }

    pub fn poll(&mut self, schedule: &mut Schedule, now: Ms) -> Action {
        if let (Some(part), Mode::Confirm(suspects, _)) = (&self.culprit, &self.mode) {
            return Action::DeadLetter(part.span.tp, part.first, suspects.server_message.clone());
        }
        if let Some(batch) = &self.batch {
            let reads_ahead =
                batch.is_full && matches!(self.mode, Mode::Normal) && self.stalls.is_empty();
            let ahead = reads_ahead.then(|| self.next_read(schedule, &batch.parts, now));
            return Action::Post(batch.body.clone(), ahead.flatten());
        }
        if let Some(until) = schedule.backoff_until(now) {
            return Action::Wait(Some(until));
        }
        if schedule.needs_probe() {
            return Action::Probe;
        }
        if let Some(span) = self.next_alone(schedule, now) {
            return Action::Read(ReadRequest {
                spans: vec![span],
                bytes_max: usize::MAX,
                records_max: 1,
                awaits_clock: false,
            });
        }
        self.unconfirmed.retain(|&tp, suspects| {
            let span = schedule.span(tp, now).filter(|it| it.from < suspects.below);
            if span.is_some_and(|span| span.to > suspects.below) {
                schedule.release(tp);
            }
            span.is_some_and(|span| span.to <= suspects.below)
        });
        let mark_of = |tp| schedule.span(tp, now).map_or(i64::MAX, |span| span.from);
        self.witnesses.forget_passed(mark_of);
        self.stalls.retain(|&tp, stall| {
            let mark = mark_of(tp);
            if stall.suspect.take_if(|offset| *offset < mark).is_some() {
                stall.confirmations = 0;
            }
            mark < stall.below
        });
        match self.next_read(schedule, &[], now) {
            Some(request) => Action::Read(request),
            None => Action::Wait(schedule.deadline(now)),
        }
    }

    /// Returns the next read, assuming that the parts in `sent` will be delivered.
    fn next_read(&self, schedule: &Schedule, sent: &[Part], now: Ms) -> Option<ReadRequest> {
        let mut spans = schedule.waiting(sent.last().map(|part| part.span.tp), now);
        if !schedule.are_due(&spans, now) {
            return None;
        }
        let sent = HashMap::<_, _>::from_iter(sent.iter().map(|part| (part.span.tp, part.next)));
        for span in &mut spans {
            span.from = sent
                .get(&span.tp)
                .map_or(span.from, |next| span.from.max(*next));
        }
        spans.retain(|span| span.from < span.to);
        // A partition that keeps failing gets its own requests, so that it does not block the
        // others.
        let is_lasting = |it: &Stall| it.is_searching || now - it.since > BRIEF_MS;
        let is_stalled = |span: &Span| self.stalls.get(&span.tp).is_some_and(is_lasting);
        // A witness goes alone, because the server may refuse any request that repeats it.
        let is_at_witness = |span: &Span| self.witnesses.first_in(span) == Some(span.from);
        if let Some(at) = spans
            .iter()
            .position(|it| is_stalled(it) || is_at_witness(it))
        {
            spans.truncate(at.max(1));
        }
        let first = spans.first()?;
        let is_alone = self.has_suspect(first.tp) || is_at_witness(first);
        for span in &mut spans {
            if !is_alone && let Some(witness) = self.witnesses.first_in(span) {
                span.to = witness;
                span.end_at = None;
            }
        }
        Some(ReadRequest {
            spans,
            bytes_max: schedule.batch_bytes(),
            records_max: if is_alone { 1 } else { self.records },
            awaits_clock: schedule.awaits_clock(now),
        })
    }

    fn has_suspect(&self, tp: TopicPartition) -> bool {
        self.stalls.get(&tp).is_some_and(|it| it.suspect.is_some())
    }

    /// Returns the span whose first record must be sent on its own. If there is none, returns to
    /// normal mode.
    fn next_alone(&mut self, schedule: &mut Schedule, now: Ms) -> Option<Span> {
        let (span, current) = match std::mem::take(&mut self.mode) {
            Mode::Normal => return None,
            Mode::Scan(suspects, count) => {
                let span = schedule.span(suspects.tp, now)?;
                let from = suspects.below.max(span.from);
                (Span { from, ..span }, Mode::Scan(suspects, count))
            }
            Mode::Confirm(suspects, witness) => {
                let span = schedule.span(suspects.tp, now)?;
                let (to, end_at) = (suspects.below, None);
                (
                    Span { to, end_at, ..span },
                    Mode::Confirm(suspects, witness),
                )
            }
        };
        match current {
            mode if span.from < span.to => {
                self.mode = mode;
                return Some(span);
            }
            Mode::Scan(suspects, REFUSALS_MAX..) => {
                self.park(schedule, suspects.tp.topic, &suspects.server_message, now)
            }
            Mode::Scan(suspects, _) => self.await_witness(schedule, suspects, now),
            Mode::Confirm(_, Some(witness)) => self.deliver(schedule, witness),
            _ => {}
        }
        None
    }

    fn await_witness(&mut self, schedule: &mut Schedule, suspects: Suspects, now: Ms) {
        let message = format!("the server says {}", suspects.server_message);
        let remedy = "the message becomes a dead letter once the server accepts another one; if it \
                      accepts none, check the uplink's URL and format";
        let problem = Problem::new(AlarmCode::CentralDegraded, message, remedy);
        let bytes = std::mem::take(&mut self.wasted_bytes);
        let ms_max = Backoff::for_bytes(bytes) * (self.unconfirmed.len() as Ms + 1);
        schedule.hold(suspects.tp, problem, ms_max.max(RETRY_MS_MAX), now);
        self.unconfirmed.insert(suspects.tp, suspects);
    }

    pub fn handle_read(&mut self, schedule: &mut Schedule, mut batch: Batch, now: Ms) {
        for (tp, unread) in batch.unread.drain(..) {
            schedule.handle_unread(tp, unread, now);
            self.mode = Mode::Normal;
        }
        if let Some((part, Order::Kept)) = self.due_witness(&batch) {
            return self.deliver(schedule, part);
        }
        match &mut self.mode {
            _ if batch.records() > 0 => self.batch = Some(batch),
            // Do not deliver the empty parts, because that would move the cursor past the suspects.
            Mode::Scan(suspects, _) => {
                suspects.below = batch.parts.last().map_or(suspects.below, |part| part.next);
            }
            _ => batch.parts.into_iter().for_each(|it| schedule.deliver(it)),
        }
    }

    /// Returns the batch's only record if that is a witness whose turn has come.
    fn due_witness(&self, batch: &Batch) -> Option<(Part, Order)> {
        if matches!(self.mode, Mode::Scan(..)) {
            return None;
        }
        let part = batch.single()?;
        Some((part, self.witnesses.get(part)?))
    }

    /// Handles the response to a request, and the batch that was read ahead in the meantime.
    pub fn handle_answer(
        &mut self,
        schedule: &mut Schedule,
        answer: Answer,
        ahead: Option<Batch>,
        now: Ms,
    ) {
        let Some(batch) = self.batch.take() else {
            return;
        };
        self.wasted_bytes += batch.body.bytes.len() + HEADERS_BYTES;
        match answer {
            Answer::Error(Fault {
                problem:
                    Problem {
                        message: server_message,
                        ..
                    },
                ..
            })
            | Answer::Refused { server_message, .. }
                if batch
                    .single()
                    .is_some_and(|part| schedule.handle_refused(part)) =>
            {
                schedule.handle_answered(now);
                match self.due_witness(&batch) {
                    Some((part, _)) => self.deliver(schedule, part),
                    None => self.skip(&batch, server_message),
                }
            }
            Answer::Error(fault) => self.handle_error(schedule, &batch, fault, now),
            Answer::Failed(fault) => self.fail(schedule, &batch, &fault, now),
            Answer::Refused {
                server_message,
                is_too_large,
            } => {
                schedule.handle_answered(now);
                if is_too_large && batch.records() > 1 {
                    schedule.shrink(batch.bytes());
                }
                self.handle_refusal(schedule, &batch, server_message, now);
            }
            Answer::Accepted => {
                self.wasted_bytes = 0;
                schedule.handle_accepted(now);
                self.handle_acceptance(schedule, batch);
                if let Some(ahead) = ahead.filter(|_| matches!(self.mode, Mode::Normal)) {
                    self.handle_read(schedule, ahead, now);
                }
            }
        }
    }

    fn handle_acceptance(&mut self, schedule: &mut Schedule, batch: Batch) {
        for part in batch.parts.iter().filter(|part| part.records > 0) {
            self.witnesses.handle_accepted(*part);
        }
        if let Mode::Scan(suspects, _) = std::mem::take(&mut self.mode) {
            if let Some(part) = batch.single() {
                self.witnesses.add(part);
            }
            self.mode = Mode::Confirm(suspects, batch.parts.first().copied());
            return;
        }
        if batch.is_full {
            self.records = (self.records * 2).min(self.records_max);
        }
        for part in batch.parts {
            let tp = part.span.tp;
            if self.has_suspect(tp) {
                // The suspect was accepted after all, so the server itself was at fault.
                (self.records, self.proven_until) = (self.records_max, 0);
                self.stalls.remove(&tp);
                self.stalls.keys().for_each(|tp| schedule.release(*tp));
            } else if self.stalls.get(&tp).is_some_and(|it| !it.is_searching) {
                self.stalls.remove(&tp);
            }
            self.deliver(schedule, part);
        }
        // A topic that has been parked needs one of its own records as the witness.
        let dead_letters =
            |tp: &TopicPartition| self.dead_letters.get(&tp.topic).copied().unwrap_or(0);
        let next = (self.unconfirmed.keys()).find(|tp| dead_letters(tp) < REFUSALS_MAX);
        if let Some(suspects) = next.copied().and_then(|tp| self.unconfirmed.remove(&tp)) {
            self.mode = Mode::Confirm(suspects, None);
        }
    }

    fn deliver(&mut self, schedule: &mut Schedule, part: Part) {
        if part.records > 0 {
            self.dead_letters.remove(&part.span.tp.topic);
            self.unconfirmed.remove(&part.span.tp);
        }
        schedule.deliver(part);
    }

    fn fail(&mut self, schedule: &mut Schedule, batch: &Batch, fault: &Fault, now: Ms) {
        schedule.handle_fault(fault, Some(batch.bytes()), now);
        let bytes = std::mem::take(&mut self.wasted_bytes);
        // Keep the mode during brief errors. With a rate limit, a scan that restarted after each
        // failure would never finish.
        if !fault.is_response || schedule.failing_ms(now) > BRIEF_MS {
            self.mode = Mode::Normal;
        }
        if matches!(fault.kind, FaultKind::Early | FaultKind::Cut) {
            return;
        }
        // A single record is enough to detect recovery. But a quota may count requests, so batches
        // stay large in that case.
        let is_quota = fault.problem.cause == AlarmCode::CentralQuota;
        if is_quota || batch.records() == 1 {
            schedule.charge(bytes, now);
        }
        if !is_quota && schedule.failing_ms(now) > LASTING_MS {
            self.records = 1;
        }
    }

    /// Makes a record a dead letter without a witness, because the user asked to skip it. During a
    /// scan this only ends the scan, since the oldest record must be skipped first.
    fn skip(&mut self, batch: &Batch, server_message: String) {
        let is_at_mark = !matches!(std::mem::take(&mut self.mode), Mode::Scan(..));
        self.culprit = batch.single().filter(|_| is_at_mark);
        if let Some(part) = self.culprit {
            let (tp, below) = (part.span.tp, part.next);
            self.dead_letters.remove(&tp.topic);
            self.mode = Mode::Confirm(
                Suspects {
                    tp,
                    below,
                    server_message,
                },
                None,
            );
        }
    }

    fn handle_error(&mut self, schedule: &mut Schedule, batch: &Batch, fault: Fault, now: Ms) {
        let server_message = fault.problem.message.clone();
        let Some(part) = batch
            .single()
            .filter(|_| !matches!(self.mode, Mode::Normal))
        else {
            return self.handle_stall(schedule, batch, fault, now);
        };
        let stall = self.stalls.get_mut(&part.span.tp);
        match (&mut self.mode, stall.filter(|it| it.suspect.is_some())) {
            (Mode::Scan(_, count), Some(stall)) => {
                stall.scan = Some((part.next, *count + 1)).filter(|it| it.1 < REFUSALS_MAX);
                self.mode = Mode::Normal;
                self.retry_later(schedule, batch, fault, now);
            }
            (Mode::Confirm(suspects, witness), Some(stall)) => {
                stall.scan = witness.map(|it| (it.span.from, 1));
                stall.below = stall.below.max(suspects.below);
                stall.confirmations += 1;
                if stall.confirmations < CONFIRMATIONS {
                    let pause_ms =
                        [CONFIRM_MS, PROVEN_CONFIRM_MS][usize::from(now < self.proven_until)];
                    schedule.hold(part.span.tp, fault.problem, pause_ms, now);
                    return schedule.pause_until(now + pause_ms);
                }
                // The server may have broken down since, so the next suspect needs a new witness.
                suspects.below = part.next;
                witness.take_if(|it| it.span.from > part.next);
                self.proven_until = now + PROVEN_MS;
                self.handle_refusal(schedule, batch, server_message, now);
            }
            (mode, _) => {
                if let Mode::Scan(suspects, _) = mode {
                    suspects.below = part.next;
                }
                self.fail(schedule, batch, &fault, now);
            }
        }
    }

    /// Handles an error for records that were sent in normal mode.
    fn handle_stall(&mut self, schedule: &mut Schedule, batch: &Batch, fault: Fault, now: Ms) {
        let mut is_searching = false;
        for part in batch.parts.iter().filter(|part| part.records > 0) {
            let (tp, server_message) = (part.span.tp, fault.problem.message.clone());
            let stall = self.stalls.entry(tp).or_insert(Stall {
                since: now,
                ..Stall::default()
            });
            (stall.errors, stall.below) = (stall.errors + 1, stall.below.max(part.next));
            let is_due = now - stall.since >= LASTING_MS || now < self.proven_until;
            stall.is_searching |= is_due && stall.errors >= ERRORS_MIN;
            is_searching |= schedule.handle_refused(*part) || stall.is_searching;
            if stall.is_searching && batch.records() == 1 {
                let (later, had_suspect) = (part.next..part.span.to, stall.suspect.is_some());
                stall.suspect = Some(part.first);
                if had_suspect && !later.is_empty() {
                    let scan = stall.scan.take().filter(|it| later.contains(&it.0));
                    let (below, count) = scan.unwrap_or((part.next, 1));
                    self.mode = Mode::Scan(
                        Suspects {
                            tp,
                            below,
                            server_message,
                        },
                        count,
                    );
                    return;
                }
            }
        }
        match batch.records() {
            records @ 2.. if is_searching => self.records = records / 2,
            _ => self.retry_later(schedule, batch, fault, now),
        }
    }

    fn retry_later(&mut self, schedule: &mut Schedule, batch: &Batch, fault: Fault, now: Ms) {
        schedule.handle_fault(&fault, Some(batch.bytes()), now);
        let bytes = std::mem::take(&mut self.wasted_bytes) * self.stalls.len();
        if let [Part { span, .. }] = batch.parts[..] {
            let ms_max = Backoff::for_bytes(bytes) * Ms::from(self.has_suspect(span.tp));
            schedule.hold_after(span.tp, fault, ms_max.max(RETRY_MS_MAX), now);
        }
    }

    fn handle_refusal(
        &mut self,
        schedule: &mut Schedule,
        batch: &Batch,
        server_message: String,
        now: Ms,
    ) {
        if let Some((part, _)) = self.due_witness(batch) {
            return self.deliver(schedule, part);
        }
        let Some(part) = batch.single() else {
            self.records = batch.records() / 2;
            return;
        };
        let (tp, below) = (part.span.tp, part.next);
        self.unconfirmed.remove(&tp);
        self.mode = match std::mem::take(&mut self.mode) {
            Mode::Normal => Mode::Scan(
                Suspects {
                    tp,
                    below,
                    server_message,
                },
                1,
            ),
            Mode::Scan(_, count) if count + 1 < REFUSALS_MAX + NEWEST_TRIES => {
                let below = match count + 1 {
                    REFUSALS_MAX => below.max(part.span.to - i64::from(NEWEST_TRIES)),
                    _ => below,
                };
                Mode::Scan(
                    Suspects {
                        tp,
                        below,
                        server_message,
                    },
                    count + 1,
                )
            }
            Mode::Scan(..) => {
                self.park(schedule, tp.topic, &server_message, now);
                Mode::Normal
            }
            Mode::Confirm(suspects, witness) => {
                self.culprit = Some(part);
                Mode::Confirm(
                    Suspects {
                        server_message,
                        ..suspects
                    },
                    witness,
                )
            }
        };
    }

    pub fn handle_dead_letter(
        &mut self,
        schedule: &mut Schedule,
        written: Result<(), String>,
        now: Ms,
    ) {
        let (Some(part), Mode::Confirm(suspects, witness)) = (self.culprit.take(), &self.mode)
        else {
            return;
        };
        let tp = part.span.tp;
        if let Err(why) = written {
            let message = format!("_dead_letter cannot be written: {why}");
            let problem = Problem::new(AlarmCode::CentralDegraded, message, "free up disk space");
            schedule.hold(tp, problem, RETRY_MS_MAX, now);
            self.mode = Mode::Normal;
            return;
        }
        schedule.give_up(part);
        let dead_letters = self.dead_letters.entry(tp.topic).or_default();
        *dead_letters += 1;
        if *dead_letters >= REFUSALS_MAX && witness.is_none() {
            self.park(schedule, tp.topic, &suspects.server_message.clone(), now);
            self.mode = Mode::Normal;
        }
    }

    fn park(&mut self, schedule: &mut Schedule, topic: TopicId, server_message: &str, now: Ms) {
        let reason =
            format!("the server refuses {REFUSALS_MAX} messages in a row: {server_message}");
        schedule.park(topic, reason, std::mem::take(&mut self.wasted_bytes), now);
    }
}

#[cfg(test)]
mod simulation;
