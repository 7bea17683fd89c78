//! Decides which requests to send, and which message a refusal is about. Pure.
//!
//! A server refuses a whole request for one bad message, and every request if it is set up wrongly.
//! So a message is given up only if it is refused alone after another one was accepted.
//!
//! ```text
//! a request is refused ─▶ half as many ─▶ … ─▶ one is refused
//!   scan:     the next ones alone, then the newest, until one is accepted; or else park the topic
//!   confirm:  all before that, alone ─▶ refused: a dead letter
//!                                    └▶ accepted: all behind it are sent again, in order
//! ```
//! A status such as 500 is more often the server's own fault. It counts as a refusal only when it
//! has come six times in a row, its scan has two messages, and it never parks a topic.

use std::collections::{BTreeMap, HashMap};

use alarm_codes::AlarmCode;
use edge_site::{TopicId, TopicPartition};
use uplink::{Backoff, Ms, Problem};

use super::body::Body;
use crate::schedule::{Fault, FaultKind, Part, RETRY_MS_MAX, Schedule, Span, Unread};

/// After so many refused messages in a row, only the newest ones can keep their topic from parking.
pub(super) const REFUSALS_MAX: u32 = 100;
/// The offsets that count as the newest. The very last one may have nothing to send.
const NEWEST: u32 = 10;
/// About the bytes of a request and its response beside the body.
const HEADERS_BYTES: usize = 1000;
/// So many errors in a row count as a refusal.
const ERRORS_MAX: u32 = 6;
/// One accepted message speaks against at most so many that get errors.
const ERROR_LETTERS_MAX: i64 = 10;

/// The next thing to do. Each but `Wait` is answered before the next poll.
#[derive(Debug)]
pub(super) enum Action {
    /// Opens a connection.
    Probe,
    Read(ReadRequest),
    /// Sends a request, and meanwhile reads the one that follows it if it is accepted.
    Post(Body, Option<ReadRequest>),
    /// Writes the record at an offset to `_dead_letter`.
    Letter(TopicPartition, i64, String),
    Wait(Option<Ms>),
}

/// The records for one request are the first ones of these spans.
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
    /// A limit has ended it.
    pub is_full: bool,
    pub body: Body,
}

/// The meaning of a response.
#[derive(Debug)]
pub(super) enum Answer {
    Accepted,
    Refused {
        said: String,
        is_for_size: bool,
    },
    /// A fault that one message may cause.
    Error(Fault),
    Failed(Fault),
}

/// The records of a partition from its mark on, the first of which was refused alone.
struct Suspects {
    tp: TopicPartition,
    below: i64,
    /// The server's last words about them.
    said: String,
}

#[derive(Default)]
enum Mode {
    #[default]
    Normal,
    /// With their number.
    Scan(Suspects, u32),
    /// With the record behind them, if that is the one that was accepted.
    Confirm(Suspects, Option<Part>),
}

/// The state of one term.
#[derive(Default)]
pub(super) struct Poster {
    records_max: u64,
    /// It halves with each refusal, and doubles with each acceptance.
    records: u64,
    /// The requests in a row that got an error.
    errors: u32,
    /// The bytes that were sent since the last acceptance, and that no wait has made up for.
    wasted_bytes: usize,
    mode: Mode,
    /// The batch that is to be sent, or is in flight.
    batch: Option<Batch>,
    /// The record that is to become a dead letter.
    guilty: Option<Part>,
    /// Suspects without a record behind them. They wait until any other request is accepted.
    unconfirmed: BTreeMap<TopicPartition, Suspects>,
    /// The dead letters of each topic since one of its records was accepted.
    letters: HashMap<TopicId, u32>,
}

impl Batch {
    fn records(&self) -> u64 {
        self.parts.iter().map(|part| part.records).sum()
    }

    /// The part with its record, if it has only one.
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
        if let (Some(part), Mode::Confirm(suspects, _)) = (&self.guilty, &self.mode) {
            return Action::Letter(part.span.tp, part.first, suspects.said.clone());
        }
        if let Some(batch) = &self.batch {
            let reads_ahead = batch.is_full && matches!(self.mode, Mode::Normal);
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
        match self.next_read(schedule, &[], now) {
            Some(request) => Action::Read(request),
            None => Action::Wait(schedule.deadline(now)),
        }
    }

    /// The read that follows once these parts are delivered.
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
        (!spans.is_empty()).then(|| ReadRequest {
            spans,
            bytes_max: schedule.batch_bytes(),
            records_max: self.records,
            awaits_clock: schedule.awaits_clock(now),
        })
    }

    /// The span whose first record is to be tried alone. Without one, the mode is normal again.
    fn next_alone(&mut self, schedule: &mut Schedule, now: Ms) -> Option<Span> {
        let (span, ended) = match std::mem::take(&mut self.mode) {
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
        match ended {
            mode if span.from < span.to => {
                self.mode = mode;
                return Some(span);
            }
            Mode::Scan(suspects, REFUSALS_MAX..) => {
                self.park(schedule, suspects.tp.topic, &suspects.said, now)
            }
            Mode::Scan(suspects, _) => self.await_witness(schedule, suspects, now),
            Mode::Confirm(_, Some(witness)) => self.deliver(schedule, witness),
            _ => {}
        }
        None
    }

    fn await_witness(&mut self, schedule: &mut Schedule, suspects: Suspects, now: Ms) {
        let message = format!("the server says {}", suspects.said);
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
        match &mut self.mode {
            _ if batch.records() > 0 => self.batch = Some(batch),
            // A mark must not pass the suspects.
            Mode::Scan(suspects, _) => {
                suspects.below = batch.parts.last().map_or(suspects.below, |part| part.next);
            }
            _ => batch.parts.into_iter().for_each(|it| schedule.deliver(it)),
        }
    }

    /// Takes the answer to a request, and the batch that was read meanwhile.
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
                problem: Problem { message: said, .. },
                ..
            })
            | Answer::Refused { said, .. }
                if batch
                    .single()
                    .is_some_and(|part| schedule.handle_refused(part)) =>
            {
                schedule.handle_answered(now);
                self.skip(&batch, said);
            }
            Answer::Error(fault) => self.handle_error(schedule, &batch, fault, now),
            Answer::Failed(fault) => {
                self.fail(schedule, &batch, &fault, now);
                self.mode = Mode::Normal;
            }
            Answer::Refused { said, is_for_size } => {
                schedule.handle_answered(now);
                if is_for_size && batch.records() > 1 {
                    schedule.shrink(batch.bytes());
                }
                self.handle_refusal(schedule, &batch, said, now);
            }
            Answer::Accepted => {
                (self.errors, self.wasted_bytes) = (0, 0);
                schedule.handle_accepted(now);
                self.handle_acceptance(schedule, batch);
                if let Some(ahead) = ahead.filter(|_| matches!(self.mode, Mode::Normal)) {
                    self.handle_read(schedule, ahead, now);
                }
            }
        }
    }

    fn handle_acceptance(&mut self, schedule: &mut Schedule, batch: Batch) {
        if let Mode::Scan(suspects, _) = std::mem::take(&mut self.mode) {
            self.mode = Mode::Confirm(suspects, batch.parts.first().copied());
            return;
        }
        if batch.is_full {
            self.records = (self.records * 2).min(self.records_max);
        }
        for part in batch.parts {
            self.deliver(schedule, part);
        }
        // A topic that has been parked must show by one of its own records that it is not at fault.
        let letters = |tp: &TopicPartition| self.letters.get(&tp.topic).copied().unwrap_or(0);
        let next = (self.unconfirmed.keys()).find(|tp| letters(tp) < REFUSALS_MAX);
        if let Some(suspects) = next.copied().and_then(|tp| self.unconfirmed.remove(&tp)) {
            self.mode = Mode::Confirm(suspects, None);
        }
    }

    fn deliver(&mut self, schedule: &mut Schedule, part: Part) {
        if part.records > 0 {
            self.letters.remove(&part.span.tp.topic);
            self.unconfirmed.remove(&part.span.tp);
        }
        schedule.deliver(part);
    }

    fn fail(&mut self, schedule: &mut Schedule, batch: &Batch, fault: &Fault, now: Ms) {
        schedule.handle_fault(fault, Some(batch.bytes()), now);
        let bytes = std::mem::take(&mut self.wasted_bytes);
        if matches!(fault.kind, FaultKind::Early | FaultKind::Cut) {
            return;
        }
        // One record shows when the server has recovered. But a quota may count requests.
        let is_quota = fault.problem.cause == AlarmCode::CentralQuota;
        if is_quota || batch.records() == 1 {
            schedule.charge(bytes, now);
        }
        if !is_quota && schedule.keeps_failing(now) {
            self.records = 1;
        }
    }

    /// Gives a record up without a witness. A scan has to return to the mark for that.
    fn skip(&mut self, batch: &Batch, said: String) {
        let is_at_mark = !matches!(std::mem::take(&mut self.mode), Mode::Scan(..));
        self.guilty = batch.single().filter(|_| is_at_mark);
        if let Some(part) = self.guilty {
            let (tp, below) = (part.span.tp, part.next);
            self.letters.remove(&tp.topic);
            self.mode = Mode::Confirm(Suspects { tp, below, said }, None);
        }
    }

    fn handle_error(&mut self, schedule: &mut Schedule, batch: &Batch, mut fault: Fault, now: Ms) {
        self.errors += 1;
        if self.errors > 1 {
            self.records = 1;
        }
        let Some(part) = batch.single().filter(|_| self.errors >= ERRORS_MAX) else {
            // A confirmation does not wait, or the server could break down in between.
            if !matches!(self.mode, Mode::Confirm(..)) {
                self.fail(schedule, batch, &fault, now);
            }
            return;
        };
        let (tp, said) = (part.span.tp, fault.problem.message.clone());
        let has_later = part.next < part.span.to;
        match &mut self.mode {
            Mode::Confirm(suspects, witness) => {
                suspects.below = suspects.below.min(part.first + ERROR_LETTERS_MAX);
                witness.take_if(|it| it.span.from > suspects.below);
                self.errors = 0;
                schedule.handle_answered(now);
                self.handle_refusal(schedule, batch, said, now);
            }
            Mode::Normal if has_later => self.handle_refusal(schedule, batch, said, now),
            Mode::Scan(suspects, count @ 1) if has_later => {
                (suspects.below, *count) = (part.span.to - 1, 2);
            }
            mode => {
                if matches!(mode, Mode::Scan(..)) && fault.kind == FaultKind::Refused {
                    // Other messages fail as well.
                    fault.kind = FaultKind::Other;
                    fault.problem.cause = AlarmCode::CentralUnreachable;
                }
                *mode = Mode::Normal;
                self.fail(schedule, batch, &fault, now);
                let below = part.next;
                self.await_witness(schedule, Suspects { tp, below, said }, now);
            }
        }
    }

    fn handle_refusal(&mut self, schedule: &mut Schedule, batch: &Batch, said: String, now: Ms) {
        let Some(part) = batch.single() else {
            self.records = batch.records() / 2;
            return;
        };
        let (tp, below) = (part.span.tp, part.next);
        self.unconfirmed.remove(&tp);
        self.mode = match std::mem::take(&mut self.mode) {
            Mode::Normal => Mode::Scan(Suspects { tp, below, said }, 1),
            Mode::Scan(_, count) if count + 1 < REFUSALS_MAX + NEWEST => {
                let below = match count + 1 {
                    REFUSALS_MAX => below.max(part.span.to - i64::from(NEWEST)),
                    _ => below,
                };
                Mode::Scan(Suspects { tp, below, said }, count + 1)
            }
            Mode::Scan(..) => {
                self.park(schedule, tp.topic, &said, now);
                Mode::Normal
            }
            Mode::Confirm(suspects, witness) => {
                self.guilty = Some(part);
                Mode::Confirm(Suspects { said, ..suspects }, witness)
            }
        };
    }

    pub fn handle_letter(&mut self, schedule: &mut Schedule, written: Result<(), String>, now: Ms) {
        let (Some(part), Mode::Confirm(suspects, witness)) = (self.guilty.take(), &self.mode)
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
        let letters = self.letters.entry(tp.topic).or_default();
        *letters += 1;
        if *letters >= REFUSALS_MAX && witness.is_none() {
            self.park(schedule, tp.topic, &suspects.said.clone(), now);
            self.mode = Mode::Normal;
        }
    }

    fn park(&mut self, schedule: &mut Schedule, topic: TopicId, said: &str, now: Ms) {
        let reason = format!("the server refuses {REFUSALS_MAX} messages in a row: {said}");
        schedule.park(topic, reason, std::mem::take(&mut self.wasted_bytes), now);
    }
}

#[cfg(test)]
mod simulation;
