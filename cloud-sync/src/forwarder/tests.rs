//! The forwarder by its outputs: what it asks for, in which order, after which input.
//!
//! [`Bench`] plays a friendly cluster that answers queries and reads at once; a test says what
//! is committed, lets time pass and looks at the requests.

mod brokers;
mod clock;
mod identity;
mod policies;
mod reading_back;
mod refusals;
mod scale;

use std::collections::BTreeMap;

use edge_site::{CleanupPolicy, Compression, Record, TopicId, TopicPartition};
use kafka_wire::BatchBuilder;
use uplink::TopicState;
use uplink::{ConnectError, Stage};

use super::{
    Forwarder,
    reach::Source,
    types::{
        Broker, Chunk, Class, Control, ControlAnswer, CreateAnswer, Finding, Identity, Leader,
        LinkId, LocalTopic, Marks, Metadata, Ms, NewTopic, Note, Output, Packed, PartAnswer,
        ProduceRequest, Query, ReadOutcome, ReadRequest, Settings, TopicLimits, TopicMetadata,
        Unreadable,
    },
};
use crate::config::OnRejected;

fn settings() -> Settings {
    Settings {
        label: uplink::Label::central(),
        in_flight_max: 5,
        request_bytes_max: 10_000,
        linger_ms: 500,
        message_bytes_max: usize::MAX,
        linger_ms_high: 20,
        bytes_per_s_max: 0,
        drain_jitter_ms: 0,
        retry_ms_min: 100,
        retry_ms_max: 1_000,
        denied_ms_max: uplink::DENIED_MS_MAX,
        park_after_ms: 60_000,
        create_topics: true,
        on_rejected: OnRejected::DeadLetter,
        producer_idle_ms: 600_000,
        held_bytes_max: 1 << 20,
        is_exactly_once: false,
        read_back_bytes_max: 4 << 20,
    }
}

fn parking() -> Settings {
    Settings {
        on_rejected: OnRejected::Park,
        ..settings()
    }
}

#[derive(Default)]
struct Bench {
    core: Forwarder,
    now: Ms,
    /// Requests as they were sent, with their time.
    sent: Vec<(Ms, ProduceRequest)>,
    others: Vec<Output>,
    /// Answer of the metadata query for each topic; none = it has leaders.
    missing: Vec<&'static str>,
    leaderless: bool,
    /// The same for partition 0 of each topic alone.
    first_leaderless: bool,
    in_sync: usize,
    /// Brokers whose replicas are not.
    lacking: Vec<i32>,
    /// When `CreateTopics` was asked, and what it answers.
    created: Vec<Ms>,
    new_topics: Vec<NewTopic>,
    creation: i16,
    records_per_read: i64,
    /// Records were stamped by a clock that nobody had set.
    clock_is_unset: bool,
    /// Stamp of record 0; the others follow a millisecond apart.
    stamped_ms: i64,
    /// Central is away: every connection is refused.
    nobody_answers: bool,
    /// Record at which a batch of two begins that cannot be decoded.
    unreadable: Option<i64>,
    /// It is found out only where records are looked at.
    unreadable_inside: bool,
    /// A record of 2 MB.
    oversized: Option<i64>,
    /// The limit that central tells; none = it does not tell.
    limit: Option<usize>,
    retention_ms: Option<i64>,
    /// The configured codec; none = batches are not compressed.
    codec: Option<Compression>,
    /// The topics that central has; none = all.
    existing: Option<Vec<String>>,
    /// How long a query takes, and the answer that is on its way.
    query_ms: Ms,
    late_answer: Option<(Ms, ControlAnswer)>,
    ends: BTreeMap<TopicPartition, i64>,
    /// Why there is no producer id; none = each query brings the next.
    no_producer: Option<i16>,
    producers: i64,
    /// Topics are there, and the broker that is asked does not know of them.
    unknown: bool,
    queries: u64,
    /// Another broker was asked.
    switch_broker: bool,
    /// The answer of a read whose topic was deleted.
    gone: bool,
    /// Inquiries go to `others`, and the test answers them.
    keeps_inquiries: bool,
    /// The same for reads and for writes of plans.
    keeps_disk: bool,
}

fn tp(topic: u128, partition: u32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(topic),
        partition,
    }
}

fn topic(id: u128, name: &str, class: Class) -> LocalTopic {
    let central = Ok(name.to_owned());
    LocalTopic {
        id: TopicId::from_u128(id),
        name: name.into(),
        central,
        partitions: 2,
        class,
        cleanup_policy: CleanupPolicy::Delete,
        accepts: Default::default(),
    }
}

/// A forwarder of the normal topic `a` and the high topic `h`.
fn forwarder(settings: Settings) -> Forwarder {
    let mut core = Forwarder::new(settings, 1, 0);
    let topics = vec![topic(1, "a", Class::Normal), topic(2, "h", Class::High)];
    core.handle_topics(topics, 0);
    core
}

impl Default for Forwarder {
    fn default() -> Self {
        forwarder(settings())
    }
}

/// The marks of a partition that is committed and stable up to `end`.
fn committed_to(end: i64) -> Marks {
    Marks {
        committed_end: end,
        stable_end: end,
        ..Marks::default()
    }
}

impl Bench {
    fn new() -> Self {
        let mut bench = Self {
            in_sync: 3,
            creation: 36,
            records_per_read: 1000,
            limit: Some(1 << 20),
            ..Self::default()
        };
        for tp in [tp(1, 0), tp(1, 1), tp(2, 0), tp(2, 1)] {
            bench.commit(tp, 0);
        }
        bench.pass(1);
        bench
    }

    fn commit(&mut self, tp: TopicPartition, end: i64) {
        self.core.handle_marks(tp, committed_to(end));
        self.ends.insert(tp, end);
        self.settle();
    }

    /// Commits the first partition of `a` up to `end`, and waits for longer than records linger.
    fn commit_and_linger(&mut self, end: i64) {
        self.commit(tp(1, 0), end);
        self.pass(600);
    }

    /// A backlog that is due at once, as after a start.
    fn backlog(settings: Settings, tp: TopicPartition, end: i64, per_read: i64) -> Self {
        let mut bench = Self {
            core: forwarder(settings),
            records_per_read: per_read,
            ..Self::new()
        };
        bench.now = 0;
        bench.sent.clear();
        for (idle, _) in bench.ends.clone() {
            if idle != tp {
                bench.commit(idle, 0);
            }
        }
        bench.commit(tp, end);
        bench.pass(1);
        bench
    }

    /// Lets time pass, a millisecond at a time.
    fn pass(&mut self, ms: Ms) {
        for _ in 0..ms {
            self.now += 1;
            self.settle();
        }
    }

    fn settle(&mut self) {
        if let Some((_, answer)) = self.late_answer.take_if(|(at, _)| *at <= self.now) {
            self.core.handle_control_answer(answer, self.now);
        }
        while let Some(output) = self.core.poll_output(self.now) {
            match output {
                Output::Control(query) if self.query_ms > 0 => {
                    self.late_answer = Some((self.now + self.query_ms, self.answer(&query)));
                }
                Output::Control(query) => {
                    let answer = self.answer(&query);
                    self.core.handle_control_answer(answer, self.now);
                }
                Output::Connect { link, .. } if self.nobody_answers => {
                    let error = ConnectError::new(Stage::Tcp, "b", "refused");
                    self.core.handle_disconnected(link, Some(error), self.now);
                    self.others.push(output);
                }
                Output::Connect { link, .. } => self.core.handle_connected(link, self.now),
                Output::Read(_) | Output::Plan(_) if self.keeps_disk => self.others.push(output),
                Output::Read(request) => self.answer_read(&request),
                Output::Send(request) => self.sent.push((self.now, request)),
                Output::Plan(write) => self.core.handle_planned(write.number, Ok(())),
                Output::Inquire(it) if it.query == Query::Topic => {
                    let ids = vec![Finding::Topic(Default::default()); it.subjects.len()];
                    self.core.handle_findings(it.link, it.number, ids, self.now);
                }
                Output::Inquire(it) if !self.keeps_inquiries => {
                    let ends = it.subjects.iter().map(|_| Finding::End(0)).collect();
                    self.core
                        .handle_findings(it.link, it.number, ends, self.now);
                }
                other => self.others.push(other),
            }
        }
    }

    fn answer_read(&mut self, request: &ReadRequest) {
        let outcome = self.read(request);
        (self.core).handle_read(request.tp, request.number, outcome, self.now);
    }

    fn read(&self, request: &ReadRequest) -> ReadOutcome {
        if self.gone {
            return ReadOutcome::Gone;
        }
        let end = self.ends[&request.tp];
        let next = end.min(request.from + self.records_per_read);
        let looks = |bad: &i64| request.from <= *bad && self.looks_at(request, *bad);
        if let Some(bad) = self.unreadable.filter(looks) {
            return ReadOutcome::Packed(with_a_hole(request.from, bad, next));
        }
        if let Some(at) = self.oversized
            && (request.from..next).contains(&at)
            && request.batch_bytes_max < 2_000_000
        {
            return ReadOutcome::Packed(with_an_oversized(request.from, at, next));
        }
        let fits = (request.chunk_bytes_max.saturating_sub(61) / 17).max(1) as i64;
        let limit = i64::from(request.chunk_records_max).min(fits);
        let next_chunk = next.min(request.from.saturating_add(limit));
        let mut chunk = stamped(self.stamped_ms, request.from, next_chunk);
        if let Some(codec) = request.fallback_codec.or(self.codec) {
            chunk.batch = kafka_wire::merge(chunk.batch.as_slice(), codec, 1 << 20, 1 << 20).pop();
        }
        ReadOutcome::Packed(Packed {
            stored_bytes: chunk.bytes(),
            records: chunk.records().into(),
            chunks: vec![chunk],
            waits_for_clock: self.clock_is_unset,
            ..Packed::default()
        })
    }

    fn looks_at(&self, request: &ReadRequest, offset: i64) -> bool {
        !self.unreadable_inside || offset < request.decode_before
    }

    fn producer_id(&mut self) -> ControlAnswer {
        if let Some(code) = self.no_producer {
            return ControlAnswer::ProducerId(Err(code));
        }
        self.producers += 1;
        ControlAnswer::ProducerId(Ok(Identity {
            producer_id: self.producers,
            epoch: 0,
        }))
    }

    fn answer(&mut self, query: &Control) -> ControlAnswer {
        self.queries += 1;
        self.switch_broker |=
            matches!(query, Control::Metadata { switch_broker, .. } if *switch_broker);
        match query {
            _ if self.nobody_answers => {
                ControlAnswer::Failed(ConnectError::new(Stage::Tcp, "b", "refused"))
            }
            Control::Metadata { topics, .. } => {
                let leader = |partition, is_known: bool| Leader {
                    partition,
                    node: (is_known && !self.leaderless).then_some(1),
                    in_sync: self.in_sync,
                    missing: self.lacking.clone(),
                };
                let topic = |name: &String| TopicMetadata {
                    name: name.clone(),
                    id: Default::default(),
                    error_code: if self.unknown
                        || self
                            .existing
                            .as_ref()
                            .is_some_and(|all| !all.contains(name))
                    {
                        3
                    } else if self.missing.contains(&name.as_str()) {
                        29
                    } else {
                        0
                    },
                    leaders: vec![leader(0, !self.first_leaderless), leader(1, true)],
                };
                ControlAnswer::Metadata(Metadata {
                    cluster_id: None,
                    brokers: vec![Broker {
                        node: 1,
                        host: "b".into(),
                        port: 9,
                    }],
                    controller: None,
                    topics: topics.iter().map(topic).collect(),
                })
            }
            Control::InitProducerId => self.producer_id(),
            Control::CreateTopics { topics } => {
                self.created.push(self.now);
                self.unknown &= self.creation != 0;
                self.new_topics.clone_from(topics);
                if let Some(existing) = &mut self.existing {
                    existing.extend(topics.iter().map(|topic| topic.name.clone()));
                }
                let answers = topics.iter().map(|topic| CreateAnswer {
                    name: topic.name.clone(),
                    error_code: self.creation,
                    error_message: None,
                });
                ControlAnswer::Created(answers.collect())
            }
            Control::DescribeConfigs { topics } => {
                let limits = self.limit.map(|batch_bytes_max| TopicLimits {
                    batch_bytes_max,
                    retention_ms: self.retention_ms,
                });
                let known = topics.iter().map(|name| (name.clone(), limits));
                ControlAnswer::Configs(known.collect())
            }
        }
    }

    /// Answers the oldest request with this code for all its parts.
    fn answer_next(&mut self, error_code: i16) {
        self.answer_by_partition(|_| error_code);
    }

    /// Answers the oldest request with a code for each partition.
    fn answer_by_partition(&mut self, code: impl Fn(u32) -> i16) {
        let (_, request) = self.sent.remove(0);
        let answers = request.parts.iter().map(|part| PartAnswer {
            error_code: code(part.tp.partition),
            ..PartAnswer::default()
        });
        self.respond(&request, &answers.collect::<Vec<_>>());
        self.settle();
    }

    fn respond(&mut self, request: &ProduceRequest, answers: &[PartAnswer]) {
        self.core
            .handle_produce_response(request.link, request.number, answers, 0, self.now);
    }

    /// Tells the core whether dead letters of the first partition of `a` were written.
    fn dead_lettered(&mut self, number: u64, written: Result<(), String>) {
        self.core
            .handle_dead_lettered(tp(1, 0), number, written, self.now);
    }

    fn break_link(&mut self) {
        let error = ConnectError::new(Stage::Broken, "b", "gone");
        let link = LinkId {
            class: Class::Normal,
            node: 1,
        };
        self.sent.clear();
        self.core.handle_disconnected(link, Some(error), self.now);
        self.settle();
    }

    /// (topic-partition, sequence, epoch, records) of what is in flight.
    fn in_flight(&self) -> Vec<(u32, i32, i16, u32)> {
        let parts = self.sent.iter().flat_map(|(_, request)| &request.parts);
        parts
            .map(|part| {
                let epoch = part.identity.unwrap().epoch;
                (
                    part.tp.partition,
                    part.base_sequence,
                    epoch,
                    part.batch.record_count(),
                )
            })
            .collect()
    }

    fn progress(&self) -> Vec<i64> {
        let marks = self.others.iter().filter_map(|output| match output {
            Output::Progress(_, next) => Some(*next),
            _ => None,
        });
        marks.collect()
    }

    fn state(&self, name: &str) -> (TopicState, Option<Ms>) {
        let list = self.core.topic_status(self.now);
        let topic = list.into_iter().find(|topic| topic.topic == name).unwrap();
        (topic.state, topic.retry_in_ms)
    }
}

fn chunk(from: i64, next: i64) -> Chunk {
    stamped(0, from, next)
}

fn stamped(stamped_ms: i64, from: i64, next: i64) -> Chunk {
    let mut builder = BatchBuilder::new(Compression::None);
    for offset in from..next {
        builder.push(&Record {
            timestamp_ms: stamped_ms + offset,
            key: None,
            value: Some(vec![b'x'; 10].into()),
            headers: Vec::new(),
        });
    }
    let batch = builder.build(0, -1);
    Chunk {
        from,
        next,
        runs: vec![(from, (next - from) as u32)],
        batch: Some(batch),
        unreadable: 0,
    }
}

/// Chunks of `from..next` without the records of `hole`, of which so many are unreadable.
fn around(from: i64, hole: std::ops::Range<i64>, next: i64, unreadable: u64) -> Vec<Chunk> {
    let before = (from < hole.start).then(|| chunk(from, hole.start));
    let after = (hole.end < next).then(|| chunk(hole.end, next));
    let hole = Chunk {
        from: hole.start,
        next: hole.end,
        runs: Vec::new(),
        batch: None,
        unreadable,
    };
    before.into_iter().chain([hole]).chain(after).collect()
}

/// Chunks of `from..next` where the two records from `bad` on cannot be decoded.
fn with_a_hole(from: i64, bad: i64, next: i64) -> Packed {
    Packed {
        chunks: around(from, bad..bad + 2, next, 2),
        unreadable: vec![Unreadable {
            from: bad,
            next: bad + 2,
            reason: "garbage".into(),
        }],
        ..Packed::default()
    }
}

/// Chunks of `from..next` where the record at `at` is left out as too large.
fn with_an_oversized(from: i64, at: i64, next: i64) -> Packed {
    Packed {
        chunks: around(from, at..at + 1, next, 0),
        oversized: vec![(at, 2_000_000)],
        ..Packed::default()
    }
}

/// A bench that has sent and seen acknowledged one record, so that it is connected and proven.
fn live() -> Bench {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 1, 1000);
    bench.answer_next(0);
    bench.pass(5);
    bench
}

#[test]
fn records_wait_for_company_and_then_go_in_one_request() {
    let mut bench = live();
    let begin = bench.now;
    bench.commit(tp(1, 0), 2);
    bench.pass(300);
    bench.commit(tp(1, 1), 3);
    assert!(bench.sent.is_empty());
    bench.pass(300);
    let (at, request) = &bench.sent[0];
    assert_eq!(*at - begin, 500);
    assert_eq!(
        request.parts.len(),
        2,
        "all partitions of a broker together"
    );
    assert_eq!(bench.sent.len(), 1);
}

#[test]
fn as_much_as_a_request_takes_does_not_wait() {
    let mut bench = live();
    bench.commit(tp(1, 0), 500);
    assert_eq!(bench.sent.len(), 1, "500 records are more than 10 kB");
}

#[test]
fn a_high_topic_has_its_own_link_and_its_own_wait() {
    let mut bench = live();
    bench.commit(tp(2, 0), 1);
    bench.pass(21);
    let (_, request) = &bench.sent[0];
    assert_eq!(request.link.class, Class::High);
}

#[test]
fn one_batch_goes_first_and_five_follow_once_it_is_taken() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 1000, 100);
    bench
        .core
        .links
        .values_mut()
        .for_each(|link| link.pace.learn(1 << 20, 1, 1 << 20));
    bench.pass(50);
    assert_eq!(bench.in_flight(), [(0, 0, 0, 100)]);
    bench.answer_next(0);
    bench.pass(50);
    let sequences: Vec<_> = bench
        .in_flight()
        .iter()
        .map(|(_, sequence, ..)| *sequence)
        .collect();
    assert_eq!(sequences, [100, 200, 300, 400, 500]);
}

#[test]
fn a_lost_answer_is_repeated_as_it_was() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 300, 100);
    bench.answer_next(0);
    bench.pass(50);
    let before = bench.in_flight();
    assert_eq!(before.len(), 2);
    bench.break_link();
    bench.pass(1_000);
    assert_eq!(
        bench.in_flight(),
        before[..1],
        "the first alone, under its number"
    );
    bench.answer_next(0);
    bench.pass(50);
    assert_eq!(bench.in_flight(), before[1..]);
}

#[test]
fn a_forgotten_producer_begins_the_next_epoch_at_sequence_zero() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 300, 100);
    bench.answer_next(0);
    bench.pass(50);
    bench.answer_next(45);
    bench.answer_next(45);
    bench.pass(1_000);
    assert_eq!(bench.in_flight(), [(0, 0, 1, 100)]);
    bench.answer_next(0);
    bench.pass(50);
    assert_eq!(bench.in_flight(), [(0, 100, 1, 100)]);
    assert_eq!(bench.progress(), [100, 200]);
}

#[test]
fn what_is_refused_behind_a_refusal_is_sent_again_in_order() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 300, 100);
    bench.answer_next(0);
    bench.pass(50);
    bench.answer_next(19);
    assert_eq!(
        bench.in_flight().len(),
        1,
        "nothing new while something is in flight"
    );
    bench.answer_next(45);
    bench.pass(1_000);
    assert_eq!(bench.in_flight(), [(0, 100, 0, 100)]);
}

#[test]
fn a_refused_topic_is_parked_and_tried_again_after_thirty_seconds_then_a_minute() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 10, 100);
    bench.answer_next(29);
    assert_eq!(bench.state("a"), (TopicState::Parked, Some(30_000)));
    bench.commit(tp(2, 0), 1);
    bench.pass(30);
    assert_eq!(bench.sent.len(), 1, "others go on");
    bench.answer_next(0);
    bench.pass(30_000);
    bench.answer_next(29);
    let (state, retry_in_ms) = bench.state("a");
    assert_eq!(state, TopicState::Parked);
    assert!(retry_in_ms.unwrap() > 59_000);
    assert!(bench.core.handle_retry("a", bench.now));
    bench.pass(2);
    bench.answer_next(0);
    assert_eq!(bench.state("a").0, TopicState::Idle);
    assert_eq!(bench.progress().last(), Some(&10));
}

#[test]
fn a_topic_that_may_not_be_seen_is_parked_by_its_metadata() {
    let mut bench = Bench::new();
    bench.missing = vec!["a"];
    bench.commit(tp(1, 0), 5);
    bench.pass(1_000);
    assert_eq!(bench.state("a").0, TopicState::Parked);
    assert!(bench.sent.is_empty());
}

#[test]
fn a_mark_waits_for_the_dead_letter_of_the_record_before_it() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 10, 100);
    let (_, request) = bench.sent.remove(0);
    let record_errors = vec![(3, Some("bad".to_owned()))];
    let answer = PartAnswer {
        error_code: 87,
        record_errors,
        ..PartAnswer::default()
    };
    bench.respond(&request, &[answer]);
    bench.pass(100);
    let asked = bench.others.iter().find_map(|output| match output {
        Output::DeadLetter {
            number, letters, ..
        } => Some((*number, letters.clone())),
        _ => None,
    });
    let (number, letters) = asked.unwrap();
    assert_eq!(letters, [(3, "INVALID_RECORD (87): bad".to_owned())]);
    assert!(bench.sent.is_empty() && bench.progress().is_empty());
    bench.dead_lettered(number, Ok(()));
    bench.pass(100);
    bench.answer_next(0);
    assert_eq!(bench.progress(), [10]);
}

#[test]
fn a_batch_too_large_is_halved_down_to_the_record() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 40, 100);
    let mut sizes = Vec::new();
    for _ in 0..4 {
        sizes.push(bench.in_flight()[0].3);
        bench.answer_next(10);
        bench.pass(10);
    }
    assert_eq!(sizes, [40, 18, 7, 1]);
    assert!(
        bench
            .others
            .iter()
            .any(|output| matches!(output, Output::DeadLetter { .. }))
    );
}

#[test]
fn a_link_held_to_a_rate_is_held_to_it() {
    let limited = Settings {
        bytes_per_s_max: 20_000,
        ..settings()
    };
    let mut bench = Bench::backlog(limited, tp(1, 0), 20_000, 400);
    let mut bytes = 0;
    while bench.now < 10_000 {
        for (_, request) in std::mem::take(&mut bench.sent) {
            bytes += request
                .parts
                .iter()
                .map(|p| p.batch.bytes().len())
                .sum::<usize>();
            bench.respond(&request, &[PartAnswer::default()]);
        }
        bench.pass(1);
    }
    assert!(
        (180_000..=230_000).contains(&bytes),
        "{bytes} bytes in 10 s at 20 kB/s"
    );
}

#[test]
fn with_nothing_to_send_nothing_is_sent() {
    let mut bench = live();
    bench.others.clear();
    bench.pass(600_000);
    assert!(bench.others.is_empty() && bench.sent.is_empty());
    assert_eq!(bench.core.deadline_ms(), None, "not even a timer");
}

#[test]
fn records_of_1970_wait_for_the_clock_but_not_for_ever() {
    let mut bench = live();
    bench.clock_is_unset = true;
    bench.commit(tp(1, 0), 5);
    bench.pass(60_000);
    assert!(bench.sent.is_empty());
    bench.clock_is_unset = false;
    bench.pass(1_001);
    assert_eq!(bench.sent.len(), 1, "the clock was set");
    bench.answer_next(0);

    bench.clock_is_unset = true;
    bench.commit(tp(1, 0), 6);
    bench.pass(58_000);
    assert!(bench.sent.is_empty());
    bench.pass(4_000);
    assert_eq!(
        bench.sent.len(),
        1,
        "two minutes after the first could have gone"
    );
}

#[test]
fn while_no_address_answers_only_the_query_probes() {
    let mut bench = live();
    bench.nobody_answers = true;
    bench.break_link();
    bench.commit(tp(1, 0), 5);
    bench.pass(60_000);
    let dials = |output: &&Output| matches!(output, Output::Connect { .. });
    let dialled = bench.others.iter().filter(dials).count();
    assert!(dialled <= 1, "{dialled} times");
    bench.nobody_answers = false;
    bench.pass(200);
    assert_eq!(
        bench.sent.len(),
        1,
        "what the query found is dialled at once"
    );
}

#[test]
fn the_next_try_is_that_of_the_query_while_no_address_answers() {
    let mut bench = live();
    bench.nobody_answers = true;
    bench.break_link();
    bench.commit(tp(1, 0), 5);
    bench.pass(60_000);
    let wait_ms = bench.core.status(bench.now).next_try_ms;
    assert!(wait_ms > Some(0), "{wait_ms:?}");
}

#[test]
fn silence_gets_advice_about_the_protocol_only_if_central_has_never_answered() {
    let hint = |mut core: Forwarder| {
        let error = ConnectError::new(Stage::Protocol, "b", "no answer").silent();
        core.note_unreached(Source::Control, error, 5000);
        core.reachability(5000).2.unwrap().hint
    };
    assert!(hint(forwarder(settings())).contains("TLS"));
    assert!(hint(live().core).starts_with("check the uplink and this broker"));
}

#[test]
fn a_connection_that_broke_while_idle_does_not_leave_central_unreachable() {
    let mut bench = live();
    bench.break_link();
    bench.pass(2_000);
    let (reachable, _, failure) = bench.core.reachability(bench.now);
    assert!(
        reachable && failure.is_none(),
        "its brokers answer, and nothing waits for it"
    );
}

fn lost(bench: &Bench) -> Vec<Output> {
    let lost = |output: &&Output| matches!(output, Output::Lost(..) | Output::Progress(..));
    bench.others.iter().filter(lost).cloned().collect()
}

#[test]
fn what_cannot_be_decoded_counts_as_lost_and_holds_nothing_up() {
    let mut bench = live();
    bench.others.clear();
    bench.unreadable = Some(4);
    bench.commit_and_linger(10);
    assert_eq!(bench.in_flight(), [(0, 1, 0, 3), (0, 4, 0, 4)]);
    assert!(
        lost(&bench).is_empty(),
        "not before what is ahead of it is there"
    );
    bench.answer_next(0);
    bench.answer_next(0);
    let told = lost(&bench);
    assert!(matches!(told[0], Output::Lost(_, 2)), "{told:?}");
    assert!(
        matches!(told.last(), Some(Output::Progress(_, 10))),
        "{told:?}"
    );
    bench.pass(60_000);
    assert_eq!(lost(&bench).len(), told.len(), "once");
}

#[test]
fn it_parks_its_topic_with_the_offsets_where_the_operator_wants_that() {
    let mut bench = Bench::backlog(parking(), tp(1, 0), 1, 1000);
    bench.answer_next(0);
    bench.unreadable = Some(4);
    bench.commit_and_linger(10);
    assert_eq!(
        bench.in_flight(),
        [(0, 1, 0, 3)],
        "what is before it goes first"
    );
    bench.answer_next(0);
    bench.pass(600);
    let status = bench.core.topic_status(bench.now);
    let reason = status[0].reason.clone().unwrap();
    assert!(
        reason.contains("partition 0: records 4 to 5 cannot be decoded: garbage"),
        "{reason}"
    );
    assert_eq!(bench.state("a").0, TopicState::Parked);
    assert_eq!(bench.progress().last(), Some(&4));
    assert!(!lost(&bench).iter().any(|o| matches!(o, Output::Lost(..))));
}

#[test]
fn records_of_an_open_transaction_count_as_waiting_and_are_not_sent_before_it_ends() {
    let mut bench = Bench::new();
    let marks = Marks {
        committed_end: 9,
        stable_end: 0,
        ..Marks::default()
    };
    bench.core.handle_marks(tp(1, 0), marks);
    bench.pass(1_000);
    assert_eq!((bench.core.waiting_records(), bench.sent.len()), (9, 0));
    bench.commit(tp(1, 0), 10);
    bench.pass(1_000);
    assert_eq!((bench.core.waiting_records(), bench.sent.len()), (10, 1));
}
