//! Writers against a model of the log and of a bucket, with a seeded series of faults.
//!
//! Gateways are killed between any two steps. A deposed leader goes on until a plan tells it that
//! its term is over. Requests are cut, answers get lost, and a PUT may arrive much later. In some
//! runs the key may only write, the log drops or compacts records, or the disk refuses writes.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::Topic;
use fastrand::Rng;

use super::*;
use crate::schedule::Limits;
use crate::schedule::tests::{Busy, fault, marks, seeds, topic};

const PARTITIONS: u32 = 2;
const RECORD_BYTES: usize = 1000;
const STEPS: usize = 400;

#[derive(Default)]
struct Partition {
    /// The records that are left.
    offsets: BTreeSet<i64>,
    end: i64,
    mark: i64,
    plan: Option<Plan>,
    written: Vec<i64>,
    /// Those that the log has dropped.
    dropped: BTreeSet<i64>,
}

struct Gateway {
    term: u64,
    schedule: Schedule,
    writer: Writer,
}

struct World {
    rng: Rng,
    now: Ms,
    /// The timestamp of all records.
    date_ms: i64,
    topic: Topic,
    log: Vec<Partition>,
    term: u64,
    gateways: Vec<Gateway>,
    bucket: BTreeMap<Name, Vec<i64>>,
    on_their_way: Vec<(Name, Vec<i64>)>,
    indexed: BTreeSet<Name>,
    perhaps_twice: u64,
    /// How many of a hundred requests fail.
    faults: u32,
    busy: Busy,
    /// The end of the last wait.
    wakes_at: Ms,
    /// A larger object always meets the fault `of_larger`.
    records_max: usize,
    of_larger: FaultKind,
    may_read: bool,
    drops: bool,
    fails_writes: bool,
    commits_plans: bool,
}

fn offsets_in(body: &[u8]) -> Vec<i64> {
    postcard::from_bytes(body).unwrap()
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::with_seed(seed);
        World {
            now: 0,
            date_ms: 0,
            topic: topic(1, PARTITIONS),
            log: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            term: 0,
            gateways: Vec::new(),
            bucket: BTreeMap::new(),
            on_their_way: Vec::new(),
            indexed: BTreeSet::new(),
            perhaps_twice: 0,
            faults: rng.u32(..40),
            busy: Busy::default(),
            wakes_at: 0,
            records_max: usize::MAX,
            of_larger: FaultKind::Cut,
            may_read: rng.u8(..4) > 0,
            drops: rng.u8(..4) == 0,
            fails_writes: rng.u8(..10) == 0,
            commits_plans: true,
            rng,
        }
    }

    fn fails(&mut self) -> bool {
        self.rng.u32(..100) < self.faults
    }

    fn elect(&mut self) {
        self.term += 1;
        let limits = Limits {
            linger_ms: 5000,
            batch_bytes_max: 32 * RECORD_BYTES,
        };
        let mut schedule = Schedule::new(limits, self.rng.u64(..));
        schedule.handle_topics(&[&self.topic]);
        self.show_marks(&mut schedule);
        schedule.handle_flush();
        let plans = self.log.iter().filter_map(|it| it.plan.clone());
        let writer = Writer::new("s".into(), plans.collect(), self.rng.u64(..));
        self.gateways.push(Gateway {
            term: self.term,
            schedule,
            writer,
        });
    }

    fn show_marks(&self, schedule: &mut Schedule) {
        for (number, partition) in (0..).zip(&self.log) {
            let marks = marks(partition.mark, partition.end);
            schedule.handle_marks(self.topic.partition(number), &marks, self.now);
        }
    }

    fn append(&mut self, count: usize) {
        let partition = &mut self.log[self.rng.usize(..PARTITIONS as usize)];
        for _ in 0..count {
            // A marker, or an aborted record.
            if self.rng.u8(..10) > 0 {
                partition.offsets.insert(partition.end);
                partition.written.push(partition.end);
            }
            partition.end += 1;
        }
    }

    /// A deletion takes the first records, and compaction any.
    fn drop_records(&mut self) {
        let partition = &mut self.log[self.rng.usize(..PARTITIONS as usize)];
        let offset = self.rng.i64(partition.mark..=partition.end);
        let from = if self.rng.bool() { 0 } else { offset - 1 };
        for offset in from..offset {
            (partition.dropped).extend(partition.offsets.take(&offset));
        }
        if from == 0 {
            partition.mark = offset;
        }
    }

    fn build(&self, span: Span, bytes_max: Option<usize>) -> Built {
        let all = self.log[span.tp.partition as usize]
            .offsets
            .range(span.from..span.to);
        let mut offsets = Vec::from_iter(all.copied());
        let room = bytes_max.map_or(usize::MAX, |bytes| bytes / RECORD_BYTES);
        let part = Part {
            next: offsets.get(room).copied().unwrap_or(span.to),
            records: offsets.len().min(room) as u64,
            first: offsets.first().copied().unwrap_or(span.from),
            bytes: offsets.len().min(room) * RECORD_BYTES,
            ..Part::of(span)
        };
        offsets.truncate(room);
        let body = postcard::to_vec(&offsets).unwrap().into();
        let latest_ms = self.date_ms;
        Built {
            part,
            latest_ms,
            body,
        }
    }

    fn put(&mut self, name: Name, offsets: Vec<i64>) -> Result<(), Fault> {
        if self.busy.refuses(&mut self.rng, self.now) {
            return Err(fault(FaultKind::Other, true));
        }
        if offsets.len() > self.records_max {
            let may_arrive = !self.of_larger.is_refusal() && self.rng.bool();
            return Err(fault(self.of_larger, may_arrive));
        }
        let fate = if self.fails() { self.rng.u8(..5) } else { 5 };
        match fate {
            0 => return Err(fault(FaultKind::Cut, false)),
            1 => return Err(fault(FaultKind::Refused, false)),
            2 => {}
            3 => self.on_their_way.push((name, offsets)),
            _ => drop(self.bucket.insert(name, offsets)),
        }
        (fate == 5)
            .then_some(())
            .ok_or_else(|| fault(FaultKind::Cut, true))
    }

    fn stat(&mut self, name: &Name) -> Result<Presence, Fault> {
        match self.bucket.contains_key(name) {
            _ if self.fails() => Err(fault(FaultKind::Early, false)),
            _ if self.busy.refuses(&mut self.rng, self.now) => Err(fault(FaultKind::Other, false)),
            _ if !self.may_read => Ok(Presence::Unknown),
            true => Ok(Presence::Present),
            false => Ok(Presence::Absent),
        }
    }

    fn move_mark(&mut self, tp: TopicPartition, mark: i64) {
        let partition = &mut self.log[tp.partition as usize];
        partition.mark = partition.mark.max(mark);
    }

    /// Lets a gateway take one step. Returns whether it had something to do.
    fn step(&mut self, at: usize) -> bool {
        let mut gateway = self.gateways.remove(at);
        let (schedule, writer, now) = (&mut gateway.schedule, &mut gateway.writer, self.now);
        self.show_marks(schedule);
        let mut is_busy = true;
        match writer.poll(schedule, now) {
            Action::Probe if self.fails() => {
                schedule.handle_fault(&fault(FaultKind::Early, false), None, now);
            }
            Action::Probe => schedule.handle_probed(now),
            Action::Build {
                span, bytes_max, ..
            } => writer.handle_built(schedule, span, Ok(self.build(span, bytes_max)), now),
            Action::Plan { .. } if gateway.term < self.term => return true,
            Action::Plan { .. } if self.fails_writes && self.fails() => {
                writer.handle_planned(false)
            }
            Action::Plan { marks, plans } => {
                marks
                    .into_iter()
                    .for_each(|(tp, it)| self.move_mark(tp, it));
                for (tp, plan) in plans.into_iter().filter(|_| self.commits_plans) {
                    let stored = plan.map(|plan| plan.stored());
                    self.log[tp.partition as usize].plan = stored.as_ref().and_then(Plan::of);
                }
                writer.handle_planned(true);
            }
            Action::Put(name, body) => {
                writer.handle_put(schedule, self.put(name, offsets_in(&body)), now);
            }
            Action::Stat(name) => writer.handle_stat(schedule, self.stat(&name), now),
            Action::Index(names) => {
                let is_stored = !(self.fails_writes && self.fails());
                self.indexed.extend(names.into_iter().filter(|_| is_stored));
                writer.handle_indexed(schedule, is_stored, now);
            }
            Action::PerhapsTwice(records, _) => self.perhaps_twice += records,
            Action::Wait(until) => (is_busy, self.wakes_at) = (until.is_some(), until.unwrap_or(0)),
        }
        for part in schedule.take_progress() {
            if !self.fails() {
                self.move_mark(part.span.tp, part.next);
            }
        }
        self.gateways.insert(at, gateway);
        is_busy
    }

    fn run(&mut self) {
        self.elect();
        for _ in 0..STEPS {
            self.now += self.rng.u64(..2000);
            match self.rng.u8(..100) {
                0..3 => {
                    self.gateways.pop();
                    self.elect();
                }
                3..5 => self.elect(),
                5..7 if self.drops => self.drop_records(),
                7..9 => self.bucket.extend(self.on_their_way.pop()),
                9..25 => {
                    let count = self.rng.usize(1..40);
                    self.append(count);
                }
                // A deposed leader is paused for most of the time.
                25..30 => {
                    let any = self.rng.usize(..self.gateways.len());
                    self.step(any);
                }
                _ => drop(self.step(self.gateways.len() - 1)),
            }
        }
        self.settle();
    }

    /// Without further faults, all gateways finish what they can.
    fn settle(&mut self) {
        self.faults = 0;
        while !self.gateways.is_empty() {
            let (count, mut steps) = (self.gateways.len(), 0);
            while self.step(count - 1) && self.gateways.len() == count {
                (self.now, steps) = (self.now + 5000, steps + 1);
                assert!(steps < 20_000, "it makes no progress");
            }
            self.gateways.truncate(count - 1);
        }
        self.bucket.extend(self.on_their_way.drain(..));
    }

    /// The number of records that are there more than once. It fails if one is missing.
    fn copies(&self) -> u64 {
        let mut twice = 0;
        for (number, partition) in (0..).zip(&self.log) {
            let mut counts = BTreeMap::<i64, u64>::new();
            let own = self
                .bucket
                .iter()
                .filter(|it| it.0.file.tp.partition == number);
            for offset in own.flat_map(|(_, offsets)| offsets) {
                *counts.entry(*offset).or_default() += 1;
            }
            for offset in &partition.written {
                assert!(counts.contains_key(offset) || partition.dropped.contains(offset));
            }
            twice += counts.values().filter(|count| **count > 1).count() as u64;
        }
        twice
    }
}

#[test]
fn each_record_is_there_once() {
    let (mut objects, mut doubts) = (0, 0);
    for seed in seeds() {
        let mut world = World::new(seed);
        world.run();
        let (copies, counted) = (world.copies(), world.perhaps_twice);
        if !world.fails_writes {
            assert!(
                copies <= counted,
                "seed {seed}: {copies} twice, {counted} counted"
            );
            assert!(world.log.iter().all(|it| it.plan.is_none()), "seed {seed}");
        }
        if !world.fails_writes && (world.may_read || !world.drops) {
            assert_eq!(copies, 0, "seed {seed}");
            doubts += counted;
        }
        if !world.fails_writes && !world.drops {
            let is_indexed = |name| world.indexed.contains(name);
            assert!(world.bucket.keys().all(is_indexed), "seed {seed}");
        }
        objects += world.bucket.len();
    }
    assert_eq!(doubts, 0);
    println!(
        "proved sinks: {objects} objects over {} seeds, each record once",
        seeds().count()
    );
}

#[test]
fn without_the_plan_records_are_there_twice() {
    let has_copies = |seed| {
        let mut world = World::new(seed);
        (world.commits_plans, world.fails_writes, world.drops) = (false, false, false);
        world.run();
        world.copies() > 0
    };
    assert!((0..20).filter(|seed| has_copies(*seed)).count() > 10);
}

#[test]
fn a_link_that_cuts_every_large_object_carries_smaller_ones() {
    for seed in 0..50 {
        let mut world = World::new(seed);
        (world.records_max, world.fails_writes, world.drops) = (5, false, false);
        world.run();
        assert!(world.copies() <= world.perhaps_twice, "seed {seed}");
    }
}

#[test]
fn a_server_that_refuses_large_objects_gets_each_record_once() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        (world.records_max, world.fails_writes, world.drops) = (5, false, false);
        world.of_larger = FaultKind::TooLarge;
        world.run();
        assert_eq!(world.copies(), 0, "seed {seed}");
    }
}

#[test]
fn records_whose_dates_are_corrected_after_their_plan_get_another_name() {
    let mut world = World::new(1);
    (world.faults, world.records_max, world.may_read) = (0, 0, true);
    world.append(20);
    world.elect();
    while world.log.iter().all(|it| it.plan.is_none()) {
        world.step(0);
    }
    world.step(0);
    (world.date_ms, world.records_max) = (1 << 40, usize::MAX);
    world.settle();
    assert_eq!(world.copies(), 0);
    assert!(world.bucket.keys().all(|it| it.day == Day::of(1 << 40)));
}

#[test]
fn a_busy_server_gets_each_record_once() {
    for seed in seeds().take(seeds().count().div_ceil(10)) {
        let mut world = World::new(seed);
        (world.faults, world.busy) = (0, Busy::random(&mut world.rng));
        (0..4).for_each(|_| world.append(40));
        world.elect();
        while world.step(0) {
            world.now = world.wakes_at.max(world.now + 5);
            assert!(world.now < 3_600_000, "seed {seed}");
        }
        assert_eq!(world.copies(), 0, "seed {seed}");
    }
}
