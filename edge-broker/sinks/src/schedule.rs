//! Decides which partitions are due to be sent, how large a batch may be, and when to retry. This
//! module does no I/O.
//!
//! A partition's records linger until there are enough for a batch, or until the oldest has waited
//! long enough. They are also sent before retention or a full log could delete them. A server fault
//! delays all partitions, whereas a refusal delays only the partition concerned.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use alarm_codes::AlarmCode;
use edge_site::{Marks, Priority, StorageStatus, Topic, TopicId, TopicPartition};
use uplink::http::Unanswered;
use uplink::resend::Setback;
use uplink::{
    Alarm, Backoff, ConnectError, DENIED_MS_MAX, Denial, Failure, IdleCloses, Label, Ms, Problem,
    RETRY_MS_MAX, RETRY_MS_MIN, Stage, TopicState, TopicStatus, Tries, UplinkStatus,
    records_between,
};

/// A fault that lasts longer than this is assumed not to be a mere rate limit.
pub(crate) const BRIEF_MS: Ms = 60_000;
/// How long records with doubtful timestamps wait for a time service once the server is reachable.
const CLOCK_WAIT_MS: Ms = 120_000;
const CLOCK_POLL_MS: Ms = 5_000;
/// The batch size halves after this many consecutive interrupted transfers, and doubles again after
/// `SUCCESSES_TO_GROW` successes.
pub(crate) const CUTS_MAX: u32 = 3;
const SUCCESSES_TO_GROW: u32 = 16;
const BATCH_BYTES_MIN: usize = 4 << 10;
/// The assumed encoded size of a record, until a record of its partition has been sent.
const RECORD_BYTES_ASSUMED: u64 = 256;

/// The settings of a schedule.
#[derive(Clone, Copy, Default)]
pub(crate) struct Limits {
    pub linger_ms: Ms,
    pub batch_bytes_max: usize,
}

/// A point in time, measured both by the monotonic clock and by the bytes committed to the log.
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
    /// The moment at which `to` was the end of the partition, or `None` if `to` is some other
    /// offset.
    pub end_at: Option<Moment>,
}

/// The prefix of a span that was read into a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub span: Span,
    /// The first offset that was not read.
    pub next: i64,
    /// The number of records added to the batch.
    pub records: u64,
    /// The offset of the first of those records.
    pub first: i64,
    /// The encoded size of the records before compression.
    pub bytes: usize,
    /// The number of records skipped because they could not be decoded, for the ledger.
    pub undecodable: u64,
    /// The number of records skipped because they have no fields for InfluxDB, for the ledger.
    pub without_fields: u64,
    pub flaws: Flaws,
}

/// What InfluxDB does not get of the records that it is sent, for the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flaws {
    /// The number of messages from which fields were omitted because of a limit.
    pub shortened: u64,
    /// The number of lines in payloads of line protocol that could not be parsed.
    pub bad_lines: u64,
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
    /// Whether the server may have received the request, or may still receive it.
    pub may_arrive: bool,
    /// The wait that the server has asked for.
    pub retry_after_ms: Ms,
    /// Whether the server responded, in which case a probe would only use up its rate limit.
    pub is_response: bool,
    pub denied: Option<Denied>,
}

/// What was explicitly refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// The login or a certificate, which all partitions need.
    Login,
    /// A right, which other partitions may have or may not need.
    Right,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// No connection was established, so a retry costs almost no traffic.
    Early,
    /// The connection closed or timed out before the response.
    Cut,
    /// The server refused this request, but may accept those for other topics.
    Refused,
    /// The request is too large for the server, or for a proxy in front of it.
    TooLarge,
    Other,
}

impl FaultKind {
    /// Whether the server explicitly rejected the request.
    pub fn is_refusal(self) -> bool {
        matches!(self, FaultKind::Refused | FaultKind::TooLarge)
    }
}

struct TopicEntry {
    name: String,
    is_high: bool,
    /// The topic's records are due after this much time or this much growth of the log.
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
    /// The next offset to forward.
    mark: i64,
    /// The end of the records that may be sent, which excludes open transactions.
    end: i64,
    /// The end of all committed records, including open transactions.
    committed_end: i64,
    /// When the oldest pending record arrived.
    since: Moment,
    /// Records below this offset do not linger.
    flush_below: i64,
    /// Whether the server has refused the oldest pending records.
    is_blocked: bool,
    /// Records below this offset become dead letters as soon as they are refused.
    skip_below: i64,
    record_bytes: u64,
    hold: Option<Hold>,
}

/// A backoff that applies to a single partition.
struct Hold {
    since: Ms,
    until: Ms,
    count: u32,
    /// The cause, or `None` if the partition is waiting for a time service.
    problem: Option<Problem>,
    denial: Denial,
}

/// The state of one uplink.
#[derive(Default)]
pub(crate) struct Schedule {
    limits: Limits,
    topics: HashMap<TopicId, TopicEntry>,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The partition that was served last in the round robin.
    last: Option<TopicPartition>,
    log_bytes: u64,
    /// Records are due once the log has grown by this many bytes since they arrived.
    growth_max: u64,
    batch_bytes: usize,
    cuts: u32,
    successes: u32,
    backoff: Backoff,
    tries: Tries,
    not_before: Ms,
    /// The current failure, and whether a successful probe is enough to clear it.
    failure: Option<(Failure, bool)>,
    changed_at: Ms,
    is_probed: bool,
    closes: IdleCloses,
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
            flaws: Flaws::default(),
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
            denied: None,
        }
    }

    /// The fault of a connection that could not be opened.
    pub fn unconnected(error: &ConnectError, label: &Label) -> Fault {
        let kind = if error.is_early() {
            FaultKind::Early
        } else {
            FaultKind::Other
        };
        Fault {
            denied: error.is_denied.then_some(Denied::Login),
            ..Fault::new(kind, error.problem(label))
        }
    }

    pub fn unanswered(unanswered: &Unanswered, label: &Label) -> Fault {
        let mut fault = Fault::unconnected(&unanswered.error, label);
        if unanswered.has_begun {
            fault.kind = FaultKind::Cut;
        }
        fault.may_arrive = unanswered.may_arrive;
        fault
    }

    /// The cause and the remedy on one line.
    pub fn describe(&self) -> String {
        format!("{}; {}", self.problem.message, self.problem.remedy())
    }
}

impl From<Fault> for Setback {
    fn from(fault: Fault) -> Setback {
        Setback {
            message: fault.describe(),
            is_early: fault.kind == FaultKind::Early,
            is_denied: fault.denied.is_some(),
        }
    }
}

impl Partition {
    fn waiting_bytes(&self) -> u64 {
        records_between(self.mark, self.end) * self.record_bytes
    }
}

/// Handling of changes to the log and of commands.
impl Schedule {
    pub fn new(limits: Limits, seed: u64) -> Schedule {
        Schedule {
            limits,
            growth_max: u64::MAX,
            batch_bytes: limits.batch_bytes_max,
            backoff: Backoff::standard(seed),
            ..Schedule::default()
        }
    }

    /// Resets everything except the counters when this gateway stops running the uplink.
    pub fn handle_term_end(&mut self, now: Ms) {
        *self = Schedule {
            forwarded: self.forwarded,
            dead_lettered: self.dead_lettered,
            requests: self.requests,
            changed_at: now,
            ..Schedule::new(self.limits, self.backoff.random_below(u64::MAX))
        };
    }

    /// Replaces the set of topics that the uplink forwards.
    pub fn handle_topics(&mut self, topics: &[&Topic]) {
        let mut before = std::mem::take(&mut self.topics);
        for topic in topics {
            let (config, previous) = (&topic.config, before.remove(&topic.id));
            let capped = |limit: u64, retention: i64| match u64::try_from(retention) {
                Ok(retention) if config.cleanup_policy.expires() => limit.min(retention / 2),
                _ => limit,
            };
            let entry = TopicEntry {
                name: topic.name.to_string(),
                is_high: config.priority == Priority::High,
                linger: Moment {
                    ms: capped(self.limits.linger_ms, config.retention_ms),
                    log_bytes: capped(u64::MAX, config.retention_bytes),
                },
                forwarded: previous.as_ref().map_or(0, |it| it.forwarded),
                parked: previous.and_then(|it| it.parked),
            };
            self.topics.insert(topic.id, entry);
        }
        let topics = &self.topics;
        (self.partitions).retain(|tp, _| topics.contains_key(&tp.topic));
    }

    /// Sets the number of bytes committed to the log since start-up.
    pub fn handle_growth(&mut self, log_bytes: u64) {
        self.log_bytes = log_bytes;
    }

    /// Handles a report of the log's free space. Returns by how many bytes the log may grow before
    /// the next report is due.
    pub fn handle_storage(&mut self, storage: &StorageStatus) -> u64 {
        let step = storage.bytes_max / 256;
        // The space for new records excludes the reserve and the records that cannot be deleted.
        let free_bytes = (storage.bytes_max / 4 * 3).saturating_sub(storage.bytes_kept);
        self.growth_max = (free_bytes / 6).max(step);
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

    /// Makes all pending records due immediately.
    pub fn handle_flush(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.flush_below = partition.end;
        }
    }

    /// Cancels the backoff of one topic, or of all topics. Returns false if the uplink has no such
    /// topic.
    pub fn handle_retry(&mut self, name: Option<&str>) -> bool {
        let mut is_found = false;
        let is_selected = |topic: &TopicEntry| name.is_none_or(|name| name == topic.name);
        for (tp, partition) in &mut self.partitions {
            if let Some(topic) = self.topics.get_mut(&tp.topic).filter(|it| is_selected(it)) {
                partition.hold.iter_mut().for_each(|it| it.until = 0);
                topic.parked.iter_mut().for_each(|it| it.until = 0);
                is_found = true;
            }
        }
        if is_found {
            self.not_before = 0;
        }
        is_found
    }

    /// Cancels the backoffs after a refused login, right or certificate.
    pub fn retry_denied(&mut self) {
        let holds = self.partitions.values_mut().flat_map(|it| &mut it.hold);
        for hold in holds.filter(|it| it.denial.is_current()) {
            hold.until = 0;
            self.not_before = 0;
        }
        if self.tries.denial.is_current() {
            self.not_before = 0;
        }
    }

    /// Gives each record of a partition before `end` one more try, after which it becomes a dead
    /// letter.
    pub fn handle_skip(&mut self, name: &str, number: u32, end: i64) {
        for (tp, partition) in self
            .partitions
            .iter_mut()
            .filter(|it| it.0.partition == number)
        {
            if let Some(topic) = self.topics.get_mut(&tp.topic).filter(|it| it.name == name) {
                partition.skip_below = end;
                partition.flush_below = partition.end;
                topic.parked = None;
            }
        }
    }

    fn moment(&self, ms: Ms) -> Moment {
        let log_bytes = self.log_bytes;
        Moment { ms, log_bytes }
    }
}

/// Selection of the next batch.
impl Schedule {
    /// Returns the end of the current backoff, if there is one.
    pub fn backoff_until(&self, now: Ms) -> Option<Ms> {
        Some(self.not_before).filter(|until| *until > now)
    }

    /// Whether a probe must succeed before records are read. This avoids reads during an outage,
    /// and gives a batch the latest timestamp corrections.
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

    /// The pending offsets of a partition, if the uplink forwards it.
    pub fn span(&self, tp: TopicPartition, now: Ms) -> Option<Span> {
        self.partitions.get(&tp).map(|partition| Span {
            tp,
            from: partition.mark,
            to: partition.end.max(partition.mark),
            end_at: Some(self.moment(now)),
        })
    }

    /// The earliest time at which a partition may be tried, if the uplink forwards it.
    pub fn free_at(&self, tp: TopicPartition) -> Option<Ms> {
        let held = self.partitions.get(&tp)?.hold.as_ref().map(|it| it.until);
        let parked = self.topics.get(&tp.topic)?.parked.as_ref();
        Some(held.max(parked.map(|it| it.until)).unwrap_or(0))
    }

    /// The partitions that have records and may be tried now, in round-robin order with
    /// high-priority topics first. `in_flight` is the partition currently being sent.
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

    /// Whether these partitions together fill a batch, or one of them must not wait any longer.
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

    /// The next time at which a partition becomes due or its backoff ends.
    pub fn deadline(&self, now: Ms) -> Option<Ms> {
        let times = self.partitions.iter().flat_map(|(&tp, partition)| {
            let due_at = (partition.mark < partition.end).then(|| self.due_at(tp));
            [due_at.flatten(), self.free_at(tp)]
        });
        times.flatten().filter(|at| *at > now).min()
    }
}

/// Handling of the outcomes of reads and requests.
impl Schedule {
    /// Records that the server has answered a request without records.
    pub fn handle_probed(&mut self, now: Ms) {
        self.is_probed = true;
        if self
            .failure
            .as_ref()
            .is_none_or(|(_, probe_clears)| *probe_clears)
        {
            self.clear_failure(now);
        }
    }

    /// Makes an idle uplink probe its server. During a failure, the next try has its time already.
    pub fn request_probe(&mut self) {
        self.is_probed &= self.failure.is_some();
    }

    /// Handles the end of a connection that was idle for `idle_ms`. During a failure, the next try
    /// has its time already.
    pub fn handle_idle_close(&mut self, idle_ms: Ms, now: Ms) {
        if self.failure.is_none()
            && let Some(at) = self.closes.handle_close(idle_ms, now)
        {
            self.is_probed = false;
            self.pause_until(at);
        }
    }

    /// Records that the server has accepted a batch.
    pub fn handle_accepted(&mut self, now: Ms) {
        self.handle_answered(now);
        self.cuts = 0;
        self.successes += 1;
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

    /// Records a fault and starts a backoff. `batch_bytes` is the uncompressed size, if the request
    /// had records.
    pub fn handle_fault(&mut self, fault: &Fault, batch_bytes: Option<usize>, now: Ms) {
        let is_early = fault.kind == FaultKind::Early;
        let is_denied = fault.denied == Some(Denied::Login);
        self.tries.failed(is_early, is_denied, now);
        if batch_bytes.is_none() {
            self.closes.handle_failure();
        }
        let wait_ms = self.backoff.wait_after(self.tries, is_early);
        self.not_before = now + wait_ms.max(fault.retry_after_ms);
        self.is_probed &= fault.is_response;
        self.successes = 0;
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

    /// Extends the backoff according to the bytes that a failed request wasted. The longer the
    /// failure has lasted, the longer the backoff may be.
    pub fn charge(&mut self, bytes: usize, now: Ms) {
        let age_ms = self.failing_ms(now);
        let ms_max = Backoff::for_age(age_ms).min(age_ms);
        self.pause_until(now + Backoff::for_bytes(bytes).min(ms_max));
    }

    /// Sends nothing before this time.
    pub fn pause_until(&mut self, at: Ms) {
        self.not_before = self.not_before.max(at);
    }

    /// How long requests have been failing without a success.
    pub fn failing_ms(&self, now: Ms) -> Ms {
        self.failure.as_ref().map_or(0, |_| now - self.changed_at)
    }

    /// Limits later batches to half of `batch_bytes`.
    pub fn shrink(&mut self, batch_bytes: usize) {
        self.batch_bytes = (batch_bytes / 2).max(BATCH_BYTES_MIN).min(self.batch_bytes);
        self.cuts = 0;
        self.successes = 0;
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

    /// Backs off one partition exponentially, while the others continue.
    pub fn hold(&mut self, tp: TopicPartition, problem: Problem, ms_max: Ms, now: Ms) {
        let wait_ms = |count| Backoff::doubled(RETRY_MS_MIN, ms_max, count);
        self.set_hold(tp, Some(problem), wait_ms, now);
        self.last = Some(tp);
    }

    /// Like `hold`, but the wait grows further while the partition lacks a right.
    pub fn hold_after(&mut self, tp: TopicPartition, fault: Fault, ms_max: Ms, now: Ms) {
        let is_denied = fault.denied == Some(Denied::Right);
        self.hold(tp, fault.problem, ms_max, now);
        if let Some(hold) = self.partitions.get_mut(&tp).and_then(|it| it.hold.as_mut()) {
            hold.denial.handle_failure(is_denied, now);
            hold.until = hold.until.max(now + hold.denial.wait_ms(DENIED_MS_MAX));
        }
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
            let denial = partition.hold.as_ref().map(|it| it.denial);
            partition.hold = Some(Hold {
                since,
                until: now + wait_ms(count).min(Backoff::for_age(now - since)),
                count,
                problem,
                denial: denial.unwrap_or_default(),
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

    /// Ends the backoff that `hold` put on a partition.
    pub fn release(&mut self, tp: TopicPartition) {
        let hold = self.partitions.get_mut(&tp).and_then(|it| it.hold.as_mut());
        hold.into_iter().for_each(|hold| hold.until = 0);
    }

    /// Parks a topic whose records the server all refuses. `bytes` is the traffic spent on finding
    /// that out, and can lengthen the wait.
    pub fn park(&mut self, topic: TopicId, reason: String, bytes: usize, now: Ms) {
        let parked = self.topics.values().filter(|it| it.parked.is_some());
        let bytes = bytes.saturating_mul(parked.count());
        if let Some(topic) = self.topics.get_mut(&topic) {
            let before = topic.parked.take();
            let count = before.as_ref().map_or(0, |it| it.count) + 1;
            let since = before.map_or(now, |it| it.since);
            topic.parked = Some(Parked {
                since,
                until: now + Backoff::for_parked(count, now - since, bytes),
                count,
                reason,
            });
        }
    }

    /// Advances a partition's mark past records that the server has accepted.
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
        self.advance_mark(part);
    }

    /// Advances a partition's mark past a record that was written to `_dead_letter`.
    pub fn give_up(&mut self, part: Part) {
        self.dead_lettered += part.records;
        self.advance_mark(part);
    }

    fn advance_mark(&mut self, part: Part) {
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

    /// Returns the parts that were delivered or given up since the last call.
    pub fn take_progress(&mut self) -> Vec<Part> {
        std::mem::take(&mut self.delivered)
    }
}

/// Status reporting.
impl Schedule {
    /// The time until both the server and a partition with records may be tried.
    fn next_try_ms(&self, now: Ms) -> Option<Ms> {
        let waiting = self.partitions.iter().filter(|(_, it)| it.mark < it.end);
        let free_at = waiting.filter_map(|(tp, _)| self.free_at(*tp)).min();
        Some(self.backoff_until(now)?.max(free_at.unwrap_or(0)) - now)
    }

    pub fn status(&self, now: Ms) -> UplinkStatus {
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
        let is_caught_up = self.is_probed && topics.iter().all(|it| it.waiting_records == 0);
        let failure = self.failure.as_ref().filter(|_| !is_caught_up);
        let mut status = UplinkStatus {
            reachable: self.has_answered || is_caught_up,
            since_ms: now - self.changed_at,
            failure: failure.map(|(failure, _)| failure.clone()),
            next_try_ms: self.next_try_ms(now),
            topics,
            records_forwarded: self.forwarded,
            records_dead_lettered: self.dead_lettered,
            requests: self.requests,
            blocked,
            ..UplinkStatus::default()
        };
        if let Some((topic, problem)) = held.filter(|_| self.failure.is_none()) {
            let message = format!("{} is held up: {}", topic.name, problem.message);
            let alarm = Alarm::new(AlarmCode::CentralDegraded, message, problem.remedy());
            status.alarms.push(alarm);
        }
        status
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
