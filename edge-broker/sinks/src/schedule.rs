//! Decides which partitions are due, how large a batch may be, and when to try again. Pure.
//!
//! The records of a partition linger until there are enough for a batch, or until the oldest has
//! waited long enough. They also go before the log could drop them, by retention or when it fills.
//! A fault of the server delays all partitions, and a refusal only the one that it is about.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use alarm_codes::AlarmCode;
use edge_site::{Marks, Priority, StorageStatus, Topic, TopicId, TopicPartition};
use uplink::http::Unanswered;
use uplink::{
    Alarm, Backoff, CentralStatus, Failure, Label, Ms, Problem, Report, Stage, TopicState,
    TopicStatus, Tries, records_between,
};

const RETRY_MS_MIN: Ms = 250;
pub(crate) const RETRY_MS_MAX: Ms = 30_000;
/// A fault that is older than this is taken for more than a rate limit.
pub(crate) const BRIEF_MS: Ms = 60_000;
const PARKED_MS_MIN: Ms = 30_000;
const PARKED_MS_MAX: Ms = 900_000;
/// Records with doubtful timestamps wait so long for a time service, once the server answers.
const CLOCK_WAIT_MS: Ms = 120_000;
const CLOCK_POLL_MS: Ms = 5_000;
/// Batches get half the size after so many transfers in a row were cut, and twice the size again
/// after so many successes.
pub(crate) const CUTS_MAX: u32 = 3;
const SUCCESSES_TO_GROW: u32 = 16;
const BATCH_BYTES_MIN: usize = 4 << 10;
/// The size that a record is taken to have in a batch, until one of its partition was sent.
const RECORD_BYTES_ASSUMED: u64 = 256;

/// The settings of a schedule.
#[derive(Clone, Copy, Default)]
pub(crate) struct Limits {
    pub linger_ms: Ms,
    pub batch_bytes_max: usize,
}

/// A moment, by the monotonic clock and by the bytes that the log has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moment {
    pub ms: Ms,
    pub log_bytes: u64,
}

/// Offsets of a partition that are to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub tp: TopicPartition,
    pub from: i64,
    pub to: i64,
    /// The moment at which `to` was the end of the partition, if it was.
    pub end_at: Option<Moment>,
}

/// The first offsets of a span, as they were read into a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub span: Span,
    /// The offset after it.
    pub next: i64,
    /// The records in the batch, the offset of the first one, and their bytes before compression.
    pub records: u64,
    pub first: i64,
    pub bytes: usize,
    /// Records that were left out, for the ledger.
    pub undecodable: u64,
    pub without_fields: u64,
}

/// The reason why a span was not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unread {
    /// A time service may yet correct its timestamps.
    AwaitsClock,
    Failed(String),
}

/// A failure at the server or on the way to it.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub problem: Problem,
    pub kind: FaultKind,
    /// The server may have the request, or may yet get it.
    pub may_arrive: bool,
    /// The wait that the server has asked for.
    pub retry_after_ms: Ms,
    /// The server has responded, so a probe would only use up its rate limit.
    pub is_response: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// There was no connection, which costs next to nothing.
    Early,
    /// The connection ended or fell silent before the response.
    Cut,
    /// The server may take the requests for other topics.
    Refused,
    /// The server, or a proxy in front of it, takes only smaller requests.
    TooLarge,
    Other,
}

impl FaultKind {
    /// Whether the server has answered that it does not take the request.
    pub fn is_refusal(self) -> bool {
        matches!(self, FaultKind::Refused | FaultKind::TooLarge)
    }
}

struct TopicEntry {
    name: String,
    is_high: bool,
    /// The topic's records are due after so much time, or after so much growth of the log.
    linger: Moment,
    forwarded: u64,
    parked: Option<Parked>,
}

struct Parked {
    since: Ms,
    until: Ms,
    count: u32,
    reason: String,
}

struct Partition {
    mark: i64,
    /// The end of what may be sent, and the end with open transactions.
    end: i64,
    committed_end: i64,
    /// The moment at which the oldest record came that waits.
    since: Moment,
    /// Records below this offset do not linger.
    flush_below: i64,
    /// The server has refused its first records.
    is_blocked: bool,
    /// Records below this offset become dead letters as soon as they are refused.
    skip_below: i64,
    record_bytes: u64,
    hold: Option<Hold>,
}

struct Hold {
    since: Ms,
    until: Ms,
    count: u32,
    /// None while it waits for the clock.
    problem: Option<Problem>,
}

/// The state of one uplink.
#[derive(Default)]
pub(crate) struct Schedule {
    limits: Limits,
    topics: HashMap<TopicId, TopicEntry>,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The partitions take turns, and this one had the last.
    last: Option<TopicPartition>,
    log_bytes: u64,
    /// Records are due when the log has grown by so much since they came.
    growth_max: u64,
    batch_bytes: usize,
    cuts: u32,
    successes: u32,
    backoff: Backoff,
    tries: Tries,
    not_before: Ms,
    /// With whether a probe can show that it is over.
    failure: Option<(Failure, bool)>,
    changed_at: Ms,
    is_probed: bool,
    has_answered: bool,
    clock_awaited_since: Option<Ms>,
    delivered: Vec<Part>,
    forwarded: u64,
    dead_lettered: u64,
    requests: u64,
}

impl Part {
    /// Creates the part for a span of which nothing has been read yet.
    pub fn of(span: Span) -> Part {
        Part {
            span,
            next: span.from,
            records: 0,
            first: span.from,
            bytes: 0,
            undecodable: 0,
            without_fields: 0,
        }
    }
}

impl Fault {
    pub fn new(kind: FaultKind, problem: Problem) -> Fault {
        Fault {
            problem,
            kind,
            may_arrive: false,
            retry_after_ms: 0,
            is_response: false,
        }
    }

    pub fn unanswered(unanswered: &Unanswered, label: &Label) -> Fault {
        let kind = match unanswered.error.is_early() {
            _ if unanswered.has_begun => FaultKind::Cut,
            true => FaultKind::Early,
            false => FaultKind::Other,
        };
        Fault {
            may_arrive: unanswered.may_arrive,
            ..Fault::new(kind, unanswered.error.problem(label))
        }
    }

    /// The cause and the remedy on one line.
    pub fn describe(&self) -> String {
        format!("{}; {}", self.problem.message, self.problem.remedy())
    }
}

impl Partition {
    fn waiting_bytes(&self) -> u64 {
        records_between(self.mark, self.end) * self.record_bytes
    }
}

/// Changes of the log.
impl Schedule {
    pub fn new(limits: Limits, seed: u64) -> Schedule {
        Schedule {
            limits,
            growth_max: u64::MAX,
            batch_bytes: limits.batch_bytes_max,
            backoff: Backoff::new(RETRY_MS_MIN, RETRY_MS_MAX, seed),
            ..Schedule::default()
        }
    }

    /// Forgets all but the counters, because another gateway runs the uplink.
    pub fn handle_term_end(&mut self, now: Ms) {
        *self = Schedule {
            forwarded: self.forwarded,
            dead_lettered: self.dead_lettered,
            requests: self.requests,
            changed_at: now,
            ..Schedule::new(self.limits, self.backoff.random_below(u64::MAX))
        };
    }

    /// Takes all topics of the uplink.
    pub fn handle_topics(&mut self, topics: &[&Topic]) {
        let mut before = std::mem::take(&mut self.topics);
        for topic in topics {
            let (config, known) = (&topic.config, before.remove(&topic.id));
            let within = |own: u64, retention: i64| match u64::try_from(retention) {
                Ok(retention) if config.cleanup_policy.expires() => own.min(retention / 2),
                _ => own,
            };
            let entry = TopicEntry {
                name: topic.name.to_string(),
                is_high: config.priority == Priority::High,
                linger: Moment {
                    ms: within(self.limits.linger_ms, config.retention_ms),
                    log_bytes: within(u64::MAX, config.retention_bytes),
                },
                forwarded: known.as_ref().map_or(0, |it| it.forwarded),
                parked: known.and_then(|it| it.parked),
            };
            self.topics.insert(topic.id, entry);
        }
        let topics = &self.topics;
        (self.partitions).retain(|tp, _| topics.contains_key(&tp.topic));
    }

    /// Takes the bytes by which the log has grown since the start.
    pub fn handle_growth(&mut self, log_bytes: u64) {
        self.log_bytes = log_bytes;
    }

    /// Handles a report of the log's free space. Returns the growth after which the next one is
    /// due.
    pub fn handle_storage(&mut self, storage: &StorageStatus) -> u64 {
        let step = storage.bytes_max / 256;
        // New records have only the room that is neither a reserve nor taken by those that stay.
        let room = (storage.bytes_max / 4 * 3).saturating_sub(storage.bytes_kept);
        self.growth_max = (room / 6).max(step);
        step
    }

    pub fn handle_marks(&mut self, tp: TopicPartition, marks: &Marks, now: Ms) {
        if !self.topics.contains_key(&tp.topic) {
            return;
        }
        let (mark, since) = (marks.forwarded.unwrap_or(marks.start), self.moment(now));
        let partition = self.partitions.entry(tp).or_insert(Partition {
            mark,
            end: mark,
            committed_end: mark,
            since,
            flush_below: 0,
            is_blocked: false,
            skip_below: 0,
            record_bytes: RECORD_BYTES_ASSUMED,
            hold: None,
        });
        partition.mark = partition.mark.max(mark);
        if partition.mark >= partition.end {
            partition.since = since;
        }
        partition.end = marks.stable_end;
        partition.committed_end = marks.committed_end;
    }

    /// Makes all records due that wait now.
    pub fn handle_flush(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.flush_below = partition.end;
        }
    }

    /// Ends the waits of a topic, or of all. Returns false if the uplink has no such topic.
    pub fn handle_retry(&mut self, name: Option<&str>) -> bool {
        let mut is_taken = false;
        let is_meant = |topic: &TopicEntry| name.is_none_or(|name| name == topic.name);
        for (tp, partition) in &mut self.partitions {
            if let Some(topic) = self.topics.get_mut(&tp.topic).filter(|it| is_meant(it)) {
                partition.hold.iter_mut().for_each(|it| it.until = 0);
                topic.parked.iter_mut().for_each(|it| it.until = 0);
                is_taken = true;
            }
        }
        if is_taken {
            self.not_before = 0;
        }
        is_taken
    }

    /// Gives each record of a partition before `end` one more try.
    pub fn handle_skip(&mut self, name: &str, number: u32, end: i64) {
        for (tp, partition) in self
            .partitions
            .iter_mut()
            .filter(|it| it.0.partition == number)
        {
            if let Some(topic) = self.topics.get_mut(&tp.topic).filter(|it| it.name == name) {
                (partition.skip_below, partition.flush_below) = (end, partition.end);
                topic.parked = None;
            }
        }
    }

    fn moment(&self, ms: Ms) -> Moment {
        let log_bytes = self.log_bytes;
        Moment { ms, log_bytes }
    }
}

/// The next batch.
impl Schedule {
    /// The end of the wait after a fault, unless it is over.
    pub fn backoff_until(&self, now: Ms) -> Option<Ms> {
        Some(self.not_before).filter(|until| *until > now)
    }

    /// Whether the server has to answer before records are read for it. So an outage costs no
    /// reads, and the timestamps of a batch are as right as they can be when it is sent.
    pub fn needs_probe(&self) -> bool {
        !self.is_probed
    }

    pub fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    /// Whether doubtful timestamps are still worth waiting for.
    pub fn awaits_clock(&self, now: Ms) -> bool {
        (self.clock_awaited_since).is_none_or(|since| now < since + CLOCK_WAIT_MS)
    }

    pub fn topic_name(&self, tp: TopicPartition) -> &str {
        self.topics.get(&tp.topic).map_or("", |it| &it.name)
    }

    /// The offsets of a partition that wait, if the uplink takes it.
    pub fn span(&self, tp: TopicPartition, now: Ms) -> Option<Span> {
        self.partitions.get(&tp).map(|partition| Span {
            tp,
            from: partition.mark,
            to: partition.end.max(partition.mark),
            end_at: Some(self.moment(now)),
        })
    }

    /// The time from which a partition may be tried, if the uplink takes it.
    pub fn free_at(&self, tp: TopicPartition) -> Option<Ms> {
        let held = self.partitions.get(&tp)?.hold.as_ref().map(|it| it.until);
        let parked = self.topics.get(&tp.topic)?.parked.as_ref();
        Some(held.max(parked.map(|it| it.until)).unwrap_or(0))
    }

    /// The partitions that have records and may be tried now, in their turn. `in_flight` is the
    /// one that is having its turn now.
    pub fn waiting(&self, in_flight: Option<TopicPartition>, now: Ms) -> Vec<Span> {
        let last = in_flight.or(self.last);
        let after = last.map_or(Bound::Unbounded, Bound::Excluded);
        let earlier = last.map(|last| self.partitions.range(..=last));
        let all = self.partitions.range((after, Bound::Unbounded));
        let all = all.chain(earlier.into_iter().flatten());
        let (mut high, mut normal) = (Vec::new(), Vec::new());
        for (&tp, _) in all.filter(|(_, it)| it.mark < it.end) {
            let is_high = self.topics.get(&tp.topic).is_some_and(|it| it.is_high);
            let span = self.span(tp, now).filter(|_| self.free_at(tp) <= Some(now));
            if is_high { &mut high } else { &mut normal }.extend(span);
        }
        high.append(&mut normal);
        high
    }

    /// Whether these partitions together have a batch, or one of them must not wait any longer.
    pub fn are_due(&self, spans: &[Span], now: Ms) -> bool {
        let partitions = spans.iter().filter_map(|it| self.partitions.get(&it.tp));
        partitions.map(Partition::waiting_bytes).sum::<u64>() >= self.batch_bytes as u64
            || spans.iter().any(|it| self.due_at(it.tp) <= Some(now))
    }

    fn due_at(&self, tp: TopicPartition) -> Option<Ms> {
        let partition = self.partitions.get(&tp)?;
        let (since, linger) = (partition.since, self.topics.get(&tp.topic)?.linger);
        let grown = self.log_bytes.saturating_sub(since.log_bytes);
        let is_urgent = partition.mark < partition.flush_below
            || partition.hold.is_some()
            || grown > linger.log_bytes.min(self.growth_max);
        Some(if is_urgent { 0 } else { since.ms + linger.ms })
    }

    /// The next time after now at which a partition gets due or free.
    pub fn deadline(&self, now: Ms) -> Option<Ms> {
        let times = self.partitions.iter().flat_map(|(&tp, partition)| {
            let due_at = (partition.mark < partition.end).then(|| self.due_at(tp));
            [due_at.flatten(), self.free_at(tp)]
        });
        times.flatten().filter(|at| *at > now).min()
    }
}

/// Outcomes.
impl Schedule {
    /// Records that the server has answered a request without records.
    pub fn handle_probed(&mut self, now: Ms) {
        self.is_probed = true;
        if self.failure.as_ref().is_none_or(|(_, ends)| *ends) {
            self.clear_failure(now);
        }
    }

    /// Records that the server has taken a batch.
    pub fn handle_accepted(&mut self, now: Ms) {
        self.handle_answered(now);
        (self.cuts, self.successes) = (0, self.successes + 1);
        if self.successes >= SUCCESSES_TO_GROW {
            self.batch_bytes = (self.batch_bytes * 2).min(self.limits.batch_bytes_max);
            self.successes = 0;
        }
    }

    /// Records that the server has answered a batch, which shows that it is reachable.
    pub fn handle_answered(&mut self, now: Ms) {
        self.requests += 1;
        self.is_probed = true;
        self.clear_failure(now);
    }

    fn clear_failure(&mut self, now: Ms) {
        self.tries = Tries::default();
        self.has_answered = true;
        if self.failure.take().is_some() {
            self.changed_at = now;
        }
    }

    /// Takes a fault. `batch_bytes` is the size before compression, if the request had records.
    pub fn handle_fault(&mut self, fault: &Fault, batch_bytes: Option<usize>, now: Ms) {
        let is_early = fault.kind == FaultKind::Early;
        self.tries.failed(is_early);
        let wait_ms = self.backoff.wait_after(self.tries, is_early);
        self.not_before = now + wait_ms.max(fault.retry_after_ms);
        (self.is_probed, self.successes) = (self.is_probed && fault.is_response, 0);
        self.has_answered = fault.kind.is_refusal();
        let before = self.failure.take();
        if before.is_none() {
            self.changed_at = now;
        }
        let failure = Failure {
            stage: if is_early { Stage::Tcp } else { Stage::Refused },
            message: fault.problem.message.clone(),
            hint: fault.problem.remedy(),
            code: fault.problem.cause.as_str(),
            tries: before.map_or(0, |(it, _)| it.tries) + 1,
        };
        self.failure = Some((failure, batch_bytes.is_none() || is_early));
        if let Some(bytes) = batch_bytes.filter(|_| fault.kind == FaultKind::Cut) {
            self.cuts += 1;
            if self.cuts >= CUTS_MAX {
                self.shrink(bytes);
            }
        }
    }

    /// Extends the wait after a fault that has cost many bytes, as far as its age allows.
    pub fn charge(&mut self, bytes: usize, now: Ms) {
        let age_ms = self.failing_ms(now);
        let ms_max = Backoff::for_age(age_ms).min(age_ms);
        self.pause_until(now + Backoff::for_bytes(bytes).min(ms_max));
    }

    /// Sends nothing before this time.
    pub fn pause_until(&mut self, at: Ms) {
        self.not_before = self.not_before.max(at);
    }

    /// The time for which all requests have failed.
    pub fn failing_ms(&self, now: Ms) -> Ms {
        self.failure.as_ref().map_or(0, |_| now - self.changed_at)
    }

    /// Later batches have at most half the size of this one.
    pub fn shrink(&mut self, batch_bytes: usize) {
        self.batch_bytes = (batch_bytes / 2).max(BATCH_BYTES_MIN).min(self.batch_bytes);
        (self.cuts, self.successes) = (0, 0);
    }

    pub fn handle_unread(&mut self, tp: TopicPartition, unread: Unread, now: Ms) {
        match unread {
            Unread::AwaitsClock => {
                self.clock_awaited_since.get_or_insert(now);
                self.set_hold(tp, None, |_| CLOCK_POLL_MS, now);
            }
            Unread::Failed(why) => {
                let message = format!("the log cannot be read: {why}");
                let remedy = "it is tried again by itself";
                let problem = Problem::new(AlarmCode::CentralDegraded, message, remedy);
                self.hold(tp, problem, RETRY_MS_MAX, now);
            }
        }
    }

    /// Lets a partition wait, each time twice as long, while the others go on.
    pub fn hold(&mut self, tp: TopicPartition, problem: Problem, ms_max: Ms, now: Ms) {
        let wait_ms = |count| Backoff::doubled(RETRY_MS_MIN, ms_max, count);
        self.set_hold(tp, Some(problem), wait_ms, now);
        self.last = Some(tp);
    }

    fn set_hold(
        &mut self,
        tp: TopicPartition,
        problem: Option<Problem>,
        wait_ms: impl Fn(u32) -> Ms,
        now: Ms,
    ) {
        if let Some(partition) = self.partitions.get_mut(&tp) {
            let count = partition.hold.as_ref().map_or(0, |it| it.count) + 1;
            let since = partition.hold.as_ref().map_or(now, |it| it.since);
            partition.hold = Some(Hold {
                since,
                until: now + wait_ms(count).min(Backoff::for_age(now - since)),
                count,
                problem,
            });
        }
    }

    /// Records that the server has refused a part. Returns whether its first record is to be
    /// skipped.
    pub fn handle_refused(&mut self, part: Part) -> bool {
        self.partitions
            .get_mut(&part.span.tp)
            .is_some_and(|partition| {
                partition.is_blocked = true;
                part.first < partition.skip_below
            })
    }

    /// Ends the wait of a partition that is held.
    pub fn release(&mut self, tp: TopicPartition) {
        let hold = self.partitions.get_mut(&tp).and_then(|it| it.hold.as_mut());
        hold.into_iter().for_each(|hold| hold.until = 0);
    }

    /// The server refuses all records of a topic, and finding that out has cost so many bytes.
    pub fn park(&mut self, topic: TopicId, reason: String, bytes: usize, now: Ms) {
        let parked = self
            .topics
            .values()
            .filter(|it| it.parked.is_some())
            .count();
        let ms_max = PARKED_MS_MAX.max(Backoff::for_bytes(bytes) * parked as Ms);
        if let Some(topic) = self.topics.get_mut(&topic) {
            let before = topic.parked.take();
            let count = before.as_ref().map_or(0, |it| it.count) + 1;
            let since = before.map_or(now, |it| it.since);
            let ms_max = ms_max.min(Backoff::for_age(now - since));
            topic.parked = Some(Parked {
                since,
                until: now + Backoff::doubled(PARKED_MS_MIN, ms_max, count),
                count,
                reason,
            });
        }
    }

    /// Moves the mark of a part whose records the server now has.
    pub fn deliver(&mut self, part: Part) {
        self.forwarded += part.records;
        if let Some(topic) = self.topics.get_mut(&part.span.tp.topic) {
            topic.forwarded += part.records;
            topic.parked.take_if(|_| part.records > 0);
        }
        let partition = self.partitions.get_mut(&part.span.tp);
        if let Some(partition) = partition.filter(|_| part.records > 0 && part.bytes > 0) {
            partition.record_bytes = part.bytes as u64 / part.records;
        }
        self.pass(part);
    }

    /// The record of a part is in `_dead_letter`, so its mark moves.
    pub fn give_up(&mut self, part: Part) {
        self.dead_lettered += part.records;
        self.pass(part);
    }

    fn pass(&mut self, part: Part) {
        if let Some(partition) = self.partitions.get_mut(&part.span.tp) {
            partition.mark = partition.mark.max(part.next);
            partition.hold = None;
            partition.is_blocked = false;
            if let Some(at) = part.span.end_at.filter(|_| part.next >= part.span.to) {
                partition.since = at;
            }
        }
        self.last = Some(part.span.tp);
        self.delivered.push(part);
    }

    /// The parts whose marks have moved since the last call.
    pub fn take_progress(&mut self) -> Vec<Part> {
        std::mem::take(&mut self.delivered)
    }
}

/// Figures.
impl Schedule {
    /// The time until both the server and a partition with records may be tried.
    fn next_try_ms(&self, now: Ms) -> Option<Ms> {
        let waiting = self.partitions.iter().filter(|(_, it)| it.mark < it.end);
        let free_at = waiting.filter_map(|(tp, _)| self.free_at(*tp)).min();
        Some(self.backoff_until(now)?.max(free_at.unwrap_or(0)) - now)
    }

    pub fn report(&self, now: Ms) -> Report {
        let mut topics: Vec<TopicStatus> = Vec::new();
        let (mut held, mut blocked) = (None, Vec::new());
        for (tp, partition) in &self.partitions {
            let Some(topic) = self.topics.get(&tp.topic) else {
                continue;
            };
            if topics.last().is_none_or(|last| last.topic != topic.name) {
                topics.push(topic.status(now));
            }
            if (partition.is_blocked || topic.parked.is_some()) && partition.mark < partition.end {
                blocked.push(topic.name.clone());
            }
            let hold = partition.hold.as_ref();
            let hold = hold.filter(|_| partition.mark < partition.end);
            let problem = hold.and_then(|hold| hold.problem.as_ref());
            held = held.or(problem
                .map(|it| (topic, it))
                .filter(|_| topic.parked.is_none()));
            if let Some(status) = topics.last_mut() {
                status.waiting_records += records_between(partition.mark, partition.committed_end);
                status.forwarded.push((tp.partition, partition.mark));
                if status.state == TopicState::Idle && status.waiting_records > 0 {
                    status.state = TopicState::Waiting;
                }
                if hold.is_some() && status.reason.is_none() {
                    let clock = "its timestamps wait up to two minutes for a time service";
                    status.reason = Some(problem.map_or(clock, |it| &it.message).into());
                    status.state = TopicState::HeldUp;
                    status.retry_in_ms = problem.and(hold).map(|it| it.until.saturating_sub(now));
                }
            }
        }
        // The records of a failed request may have been deleted since.
        let is_over = self.is_probed && topics.iter().all(|it| it.waiting_records == 0);
        let failure = self.failure.as_ref().filter(|_| !is_over);
        let mut report = Report::new(CentralStatus {
            configured: true,
            reachable: self.has_answered || is_over,
            since_ms: now - self.changed_at,
            failure: failure.map(|(failure, _)| failure.clone()),
            next_try_ms: self.next_try_ms(now),
            topics,
            records_forwarded: self.forwarded,
            records_dead_lettered: self.dead_lettered,
            requests: self.requests,
            ..CentralStatus::default()
        });
        report.blocked = blocked;
        if let Some((topic, problem)) = held.filter(|_| self.failure.is_none()) {
            let message = format!("{} is held up: {}", topic.name, problem.message);
            let alarm = Alarm::new(AlarmCode::CentralDegraded, message, problem.remedy());
            report.alarms.push(alarm);
        }
        report
    }
}

impl TopicEntry {
    fn status(&self, now: Ms) -> TopicStatus {
        let parked = self.parked.as_ref();
        TopicStatus {
            topic: self.name.clone(),
            central_topic: self.name.clone(),
            state: parked.map_or(TopicState::Idle, |_| TopicState::Parked),
            reason: parked.map(|it| it.reason.clone()),
            parked_ms: parked.map(|it| now - it.since),
            retry_in_ms: parked.map(|it| it.until.saturating_sub(now)),
            waiting_records: 0,
            forwarded_records: self.forwarded,
            forwarded: Vec::new(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
