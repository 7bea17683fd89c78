//! The forwarder against a model of central, with invented time, from a seed.
//!
//! Answers get lost before and after the append, and requests arrive late. Brokers go down, hang
//! or restart, leaders move, and producers are forgotten. The gateway's clock jumps, its card
//! fails, topics leave and return, and topics and records are refused. The gateway dies, or another
//! one takes over while it still sends.
//!
//! In every seed, each record is at central once and in order, unless it was reported as perhaps
//! twice for a cause that this world has. A mark never passes a record that is neither there nor
//! put aside, one refused topic holds up no other, memory stays bounded, and once faults end
//! everything arrives. `EDGE_SIM_SEEDS` sets the number of seeds, and `EDGE_SEED` repeats one.

mod bad_links;
mod central;
mod clock;
mod cluster;
mod faults;
mod once;
mod outage;
mod producers;
mod queries;
mod replacement;
mod second_holder;
mod slow_link;
mod succession;
mod world;

use edge_site::TopicPartition;
use uplink::TopicState;

use self::world::World;
use super::types::Ms;
use crate::config::OnRejected;

const SEEDS: u64 = 300;
const FAULTS_UNTIL: Ms = 60_000;
const REPAIR_AT: Ms = 1_500_000;
const END_AT: Ms = 6_000_000;
const HELD_BYTES_MAX: usize = 64 << 10;

impl World {
    /// Everything of a topic is there or put aside.
    fn is_complete(&self, name: &str) -> bool {
        let topic = self.topics.iter().find(|topic| topic.name == name).unwrap();
        (0..topic.partitions).all(|partition| {
            let end = self.locals[&TopicPartition {
                topic: topic.id,
                partition,
            }]
                .end;
            let central = &self.central.topics[name];
            end == 0
                || central
                    .partitions
                    .get(partition as usize)
                    .is_some_and(|p| p.covers(end))
        })
    }

    fn run(&mut self) {
        let mut repaired = false;
        while self.now < END_AT {
            self.carry_out();
            if self.now >= REPAIR_AT && !repaired {
                repaired = true;
                let parks = self.settings.on_rejected == OnRejected::Park;
                let others = ["t0", "t4", "t2", "t3"];
                for name in &others[..if parks { 2 } else { 4 }] {
                    assert!(
                        self.is_complete(name),
                        "{name} is held up: {}",
                        self.picture()
                    );
                }
                self.repair();
                continue;
            }
            if repaired && self.core.waiting_records() == 0 && self.all_there() {
                self.check_once();
                return self.check_end();
            }
            self.step(if repaired { END_AT } else { REPAIR_AT });
        }
        panic!("not everything arrived: {}", self.picture());
    }

    fn repair(&mut self) {
        let status = self.core.topic_status(self.now);
        let refused = status.iter().find(|topic| topic.topic == "t1").unwrap();
        if refused.waiting_records > 0 {
            assert_eq!(refused.state, TopicState::Parked, "{refused:?}");
            assert!(refused.reason.is_some());
        }
        let topic = self.central.topics.get_mut("t1").unwrap();
        topic.may_create = true;
        topic.may_write = true;
        if self.settings.on_rejected == OnRejected::Park {
            for topic in self.central.topics.values_mut() {
                topic.poison.clear();
                topic.batch_bytes_max = 1 << 20;
            }
        }
        if self.chance.one_in(2) {
            assert!(self.core.handle_retry("t1", self.now));
        }
    }

    fn check_end(&mut self) {
        // Poison and what is too large are put aside and nothing else; where it parks, nothing.
        let parks = self.settings.on_rejected == OnRejected::Park;
        for (name, topic) in &self.central.topics {
            for partition in &topic.partitions {
                let wrong = partition
                    .letters
                    .iter()
                    .find(|at| parks || name != "t3" && !topic.poison.contains(at));
                assert!(wrong.is_none(), "{name}: {wrong:?} is a dead letter");
            }
        }
    }

    fn picture(&self) -> String {
        let marks: Vec<_> = self
            .locals
            .iter()
            .map(|(tp, l)| (tp, l.end, l.durable))
            .collect();
        format!(
            "{:#?}\n{marks:?} at {} ms",
            self.core.topic_status(self.now),
            self.now
        )
    }
}

/// Runs a world to its end; the error says what did not hold.
fn try_seed(mut world: World) -> Result<World, String> {
    let run = std::panic::AssertUnwindSafe(|| world.run());
    match std::panic::catch_unwind(run) {
        Ok(()) => Ok(world),
        Err(cause) => Err(cause.downcast_ref::<String>().cloned().unwrap_or_default()),
    }
}

fn seeds() -> std::ops::Range<u64> {
    test_support::seeds(SEEDS)
}

#[test]
fn each_record_arrives_once_and_in_order_whatever_fails() {
    let (mut deaths, mut repeats, mut fetches, mut with_proof) = (0, 0, 0, 0);
    for seed in seeds() {
        let world = try_seed(World::new(seed)).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        deaths += world.incarnation;
        repeats += world.central.repeats;
        fetches += world.central.fetches;
        with_proof += u64::from(world.settings.is_exactly_once && world.site.causes.is_empty());
    }
    let count = seeds().count() as u64;
    assert!(count < SEEDS || repeats > count && fetches > count / 4 && with_proof > count / 2);
    println!(
        "proved sim: {count} seeds of the forwarder, each record once and in order or reported: \
         {deaths} deaths and takeovers, {repeats} batches repeated, {fetches} times read back, \
         {with_proof} seeds without any report"
    );
}

#[test]
fn a_seed_repeats_itself() {
    let run = |seed| {
        let mut world = World::new(seed);
        world.run();
        (world.now, world.core.counters.requests)
    };
    assert_eq!(run(7), run(7));
}
