//! A poster against a server that refuses some messages, at times all of them, or does not answer.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::Topic;
use fastrand::Rng;
use uplink::TopicState;

use super::*;
use crate::schedule::tests::{Busy, fault, marks, seeds, topic};
use crate::schedule::{FaultKind, Limits};

const RECORD_BYTES: usize = 100;
const HOUR_MS: Ms = 3_600_000;

/// A record, by the number of its topic and its offset.
type Id = (usize, i64);

struct World {
    rng: Rng,
    now: Ms,
    topics: [Topic; 2],
    ends: [i64; 2],
    marks: [i64; 2],
    bad: BTreeSet<Id>,
    without_fields: BTreeSet<Id>,
    /// The server refuses everything until then.
    broken_until: Ms,
    faults: u32,
    busy: Busy,
    /// It refuses with 500 instead of 400.
    has_errors: bool,
    has_wrong_token: bool,
    /// It refuses a request with a message that it already has.
    has_unique_key: bool,
    schedule: Schedule,
    poster: Poster,
    received: Vec<Id>,
    letters: Vec<Id>,
    requests: u64,
    record_bytes: usize,
    sent_bytes: usize,
}

impl World {
    fn new(seed: u64) -> World {
        let limits = Limits {
            linger_ms: 1000,
            batch_bytes_max: 500 * RECORD_BYTES,
        };
        let mut world = World {
            rng: Rng::with_seed(seed),
            now: 0,
            topics: [topic(0, 1), topic(1, 1)],
            ends: [0; 2],
            marks: [0; 2],
            bad: BTreeSet::new(),
            without_fields: BTreeSet::new(),
            broken_until: 0,
            faults: 0,
            busy: Busy::default(),
            has_errors: false,
            schedule: Schedule::new(limits, seed),
            poster: Poster::new(u32::MAX.into()),
            received: Vec::new(),
            letters: Vec::new(),
            requests: 0,
            record_bytes: 0,
            sent_bytes: 0,
            has_wrong_token: false,
            has_unique_key: false,
        };
        world.restart();
        world
    }

    fn restart(&mut self) {
        self.poster = Poster::new(u32::MAX.into());
        self.schedule.handle_term_end(self.now);
        self.schedule.handle_topics(&self.topics.each_ref());
    }

    fn append(&mut self, topic: usize, count: i64, bad_percent: u32) {
        for offset in self.ends[topic]..self.ends[topic] + count {
            if self.rng.u32(..100) < bad_percent {
                self.bad.insert((topic, offset));
            } else if self.faults > 0 && self.rng.u8(..10) == 0 {
                self.without_fields.insert((topic, offset));
            }
        }
        self.ends[topic] += count;
    }

    fn read(&self, request: ReadRequest) -> Batch {
        let (mut batch, mut ids) = (Batch::default(), Vec::new());
        let room = (request.bytes_max / RECORD_BYTES).min(request.records_max as usize);
        for span in request.spans {
            let mut part = Part::of(span);
            while part.next < span.to && ids.len() < room {
                let id = (span.tp.topic.as_u128() as usize, part.next);
                if !self.without_fields.contains(&id) {
                    part.first = if part.records == 0 { id.1 } else { part.first };
                    (part.records, part.bytes) = (part.records + 1, part.bytes + RECORD_BYTES);
                    ids.push(id);
                }
                part.next += 1;
            }
            batch.parts.extend((part.next > span.from).then_some(part));
        }
        batch.is_full = ids.len() == room;
        let padding = vec![0; ids.len() * self.record_bytes];
        batch.body.bytes = [postcard::to_vec(&ids).unwrap(), padding].concat().into();
        batch
    }

    fn post(&mut self, body: &Body) -> Answer {
        let ids: Vec<Id> = postcard::from_bytes(&body.bytes).unwrap();
        self.requests += 1;
        self.sent_bytes += body.bytes.len() + HEADERS_BYTES;
        if self.busy.refuses(&mut self.rng, self.now) {
            return match self.has_errors {
                true => Answer::Error(fault(FaultKind::Refused, false)),
                false => Answer::Failed(fault(FaultKind::Other, false)),
            };
        }
        let fails = self.rng.u32(..100) < self.faults;
        let is_repeat = self.has_unique_key && ids.iter().any(|it| self.received.contains(it));
        let is_bad = ids.iter().any(|it| self.bad.contains(it));
        let is_refused = self.now < self.broken_until || is_bad || is_repeat;
        if !is_refused && (!fails || self.rng.bool()) {
            self.received.extend(ids);
        }
        match is_refused {
            _ if fails => Answer::Failed(fault(FaultKind::Cut, true)),
            true if self.has_wrong_token => Answer::Failed(fault(FaultKind::Other, false)),
            true if self.has_errors => Answer::Error(fault(FaultKind::Refused, false)),
            true => Answer::Refused {
                server_message: "400".into(),
                is_too_large: false,
            },
            false => Answer::Accepted,
        }
    }

    /// Goes on until the poster waits, and returns the end of that wait.
    fn work(&mut self) -> Option<Ms> {
        loop {
            for (at, topic) in self.topics.iter().enumerate() {
                let marks = marks(self.marks[at], self.ends[at]);
                (self.schedule).handle_marks(topic.partition(0), &marks, self.now);
            }
            let now = self.now;
            match self.poster.poll(&mut self.schedule, now) {
                Action::Probe => {
                    self.busy.refuses(&mut self.rng, now);
                    self.schedule.handle_probed(now);
                }
                Action::Read(request) => {
                    let batch = self.read(request);
                    self.poster.handle_read(&mut self.schedule, batch, now);
                }
                Action::Post(body, ahead) => {
                    let (answer, ahead) = (self.post(&body), ahead.map(|it| self.read(it)));
                    (self.poster).handle_answer(&mut self.schedule, answer, ahead, now);
                    self.now += 5;
                }
                Action::DeadLetter(tp, offset, _) => {
                    self.letters.push((tp.topic.as_u128() as usize, offset));
                    self.poster
                        .handle_dead_letter(&mut self.schedule, Ok(()), now);
                }
                Action::Wait(until) => return until,
            }
            for part in self.schedule.take_progress() {
                self.marks[part.span.tp.topic.as_u128() as usize] = part.next;
            }
        }
    }

    fn work_for(&mut self, ms: Ms) {
        let end = self.now + ms;
        while let Some(until) = self.work().filter(|until| *until < end) {
            self.now = until;
        }
        self.now = self.now.max(end);
    }

    /// Each good message has arrived, and its last copy came after that of the one before it.
    fn check(&self, seed: u64) {
        let last = BTreeMap::from_iter(self.received.iter().copied().zip(0..));
        for (topic, end) in self.ends.into_iter().enumerate() {
            let ids = (0..end).map(|offset| (topic, offset));
            let good = ids.filter(|id| !self.bad.contains(id) && !self.without_fields.contains(id));
            let places = Vec::from_iter(good.map(|id| last.get(&id)));
            assert!(!places.contains(&None) && places.is_sorted(), "seed {seed}");
        }
        let letters = BTreeSet::from_iter(self.letters.iter().copied());
        assert_eq!(letters, self.bad, "seed {seed}");
    }
}

#[test]
fn only_bad_messages_are_given_up_and_the_others_arrive_in_order() {
    for seed in seeds().step_by(4) {
        let mut world = World::new(seed);
        world.faults = world.rng.u32(1..20);
        world.has_errors = seed % 8 == 4;
        for _ in 0..30 {
            let (topic, count) = (world.rng.usize(..2), world.rng.i64(1..30));
            world.append(topic, count, 2);
            match world.rng.u8(..20) {
                0 => world.restart(),
                1 => world.broken_until = world.now + world.rng.u64(..30_000),
                _ => {}
            }
            let ms = world.rng.u64(..5000);
            world.work_for(ms);
        }
        world.faults = 0;
        world.work_for(1_000_000);
        world.append(0, 1, 0);
        world.append(1, 1, 0);
        world.work_for(HOUR_MS);
        world.check(seed);
    }
}

#[test]
fn one_bad_message_in_a_thousand_costs_few_requests_and_no_copies() {
    let mut world = World::new(1);
    world.append(0, 1000, 0);
    world.bad.insert((0, 600));
    world.work_for(10_000);
    world.check(1);
    assert_eq!((world.received.len(), world.letters.len()), (999, 1));
    assert!(world.requests < 50, "{}", world.requests);
}

#[test]
fn a_server_that_refuses_everything_parks_the_topic_and_blames_no_message() {
    let mut world = World::new(1);
    world.broken_until = 3_600_000;
    world.append(0, 1000, 0);
    world.work_for(3_000_000);
    let state = |world: &World| world.schedule.status(world.now).topics[0].state;
    assert_eq!(state(&world), TopicState::Parked);
    assert!(world.requests < 3500, "{}", world.requests);
    world.work_for(2_000_000);
    assert_eq!(state(&world), TopicState::Idle);
    world.check(1);
}

#[test]
fn a_topic_that_is_refused_beside_a_good_one_loses_a_hundred_messages_at_most() {
    let mut world = World::new(1);
    for _ in 0..300 {
        world.append(0, 1, 100);
        world.append(1, 1, 0);
        world.work_for(10_000);
    }
    assert!(world.letters.len() <= 100 && world.received.len() == 300);
    let status = world.schedule.status(world.now);
    assert_eq!(status.topics[0].state, TopicState::Parked);
}

#[test]
fn good_messages_pass_any_number_of_bad_ones() {
    for (count, has_errors) in [
        (99, false),
        (100, false),
        (5000, false),
        (1, true),
        (35, true),
    ] {
        let mut world = World::new(1);
        world.has_errors = has_errors;
        world.append(0, count, 100);
        world.append(0, 20, 0);
        world.work_for(if has_errors { HOUR_MS } else { 400_000 });
        world.check(1);
        let each = if has_errors { 70 } else { 1 };
        assert!(
            world.requests < count as u64 * each + 300,
            "{}",
            world.requests
        );
    }
}

#[test]
fn a_lasting_refusal_costs_less_than_50_mb_a_day() {
    const DAY_MS: Ms = 86_400_000;
    for (count, record_bytes) in [(1000, 1000), (50, 20_000), (1, 500_000)] {
        for status in [400, 401, 500] {
            let mut world = World::new(1);
            (world.has_wrong_token, world.has_errors) = (status == 401, status == 500);
            (world.broken_until, world.record_bytes) = (Ms::MAX, record_bytes);
            world.append(0, count, 0);
            world.work_for(DAY_MS);
            world.sent_bytes = 0;
            world.work_for(DAY_MS);
            assert!(
                world.sent_bytes < 50_000_000,
                "{status} {count}: {}",
                world.sent_bytes
            );
            world.broken_until = 0;
            world.schedule.handle_retry(None);
            world.work_for(1000);
            world.check(1);
        }
    }
}

#[test]
fn a_busy_server_costs_no_message() {
    for seed in seeds().take(seeds().count().div_ceil(10)) {
        let mut world = World::new(seed);
        (world.busy, world.has_errors) = (Busy::random(&mut world.rng), seed % 4 > 0);
        if seed % 4 == 1 {
            world.broken_until = world.rng.u64(..HOUR_MS);
        }
        for round in 0..20 {
            world.append(round % 2, 8, 0);
            let ms = world.rng.u64(..100_000);
            world.work_for(ms);
        }
        world.work_for(2 * HOUR_MS);
        world.check(seed);
    }
}

#[test]
fn after_a_repair_messages_flow_soon_and_none_has_gone_ahead() {
    for (count, record_bytes) in [(300, 0), (2, 500_000)] {
        for (status, minutes) in [400, 401, 500]
            .into_iter()
            .flat_map(|it| [3, 20, 100].map(|n| (it, n)))
        {
            let mut world = World::new(minutes);
            (world.has_wrong_token, world.has_errors) = (status == 401, status == 500);
            (world.broken_until, world.record_bytes) = (Ms::MAX, record_bytes);
            world.append(0, count, 0);
            world.work_for(minutes * 60_000);
            world.broken_until = 0;
            let status_now = world.schedule.status(world.now);
            let wait_ms = status_now
                .next_try_ms
                .or(status_now.topics[0].retry_in_ms)
                .unwrap();
            assert!(wait_ms <= minutes.max(10) * 6000, "{wait_ms}");
            world.work_for(wait_ms + 1000);
            assert_eq!(
                world.received,
                Vec::from_iter((0..count).map(|n| (0, n))),
                "{status} {minutes}"
            );
        }
    }
}

#[test]
fn five_bad_payloads_an_hour_starve_nothing() {
    let mut world = World::new(1);
    world.has_errors = true;
    for minute in 0..180 {
        world.append(0, 1, if minute % 12 == 0 { 100 } else { 0 });
        world.append(0, 10, 0);
        world.append(1, 1, 0);
        world.work_for(60_000);
        assert!(
            minute < 3 || world.ends[1] - world.marks[1] <= 1,
            "{minute}"
        );
        assert!(minute < 20 || world.marks == world.ends, "{minute}");
    }
    world.check(1);
}

#[test]
fn a_bad_message_is_found_behind_a_rate_limit() {
    let mut world = World::new(1);
    world.busy.interval_ms = 3000;
    world.append(0, 100, 0);
    world.bad.insert((0, 60));
    world.work_for(300_000);
    world.check(1);
}

#[test]
fn a_server_with_a_unique_key_costs_only_the_repeats() {
    for (repeats, has_errors) in [(1, false), (60, false), (150, false), (1, true), (20, true)] {
        let mut world = World::new(1);
        world.has_unique_key = true;
        world.has_errors = has_errors;
        world.append(0, 400, 0);
        let repeated = Vec::from_iter((0..repeats).map(|offset| (0, offset)));
        world.received.clone_from(&repeated);
        world.work_for(if has_errors { HOUR_MS } else { 10_000 });
        assert_eq!(world.letters, repeated, "{repeats} {has_errors}");
        assert_eq!(world.received.len(), 400);
        assert_eq!(world.marks, world.ends);
    }
}
