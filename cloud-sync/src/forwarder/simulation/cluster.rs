//! A central of three brokers, as people have it: replication 3, `min.insync.replicas` 2.
//!
//! Brokers go down, hang, or lack the others' replicas; a partition loses its leader. The
//! operator's defaults hold. Each test is a schedule that took minutes instead of seconds.

use uplink::TopicState;

use super::{outage::world, queries::address, world::World};
use crate::{
    control::turns::BrokerOrder,
    forwarder::types::{Control, Ms},
};

const MINUTE_MS: Ms = 60_000;
const SEEDS: u64 = 40;
/// Records of a parked partition are there so soon after its brokers.
const BACK_MS_MAX: Ms = 7_500;

/// Three brokers, and everything sent so far there.
pub(super) fn cluster(seed: u64) -> World {
    let mut world = young_cluster(seed);
    world.grow();
    world.pass(MINUTE_MS);
    assert!(world.all_there(), "{}", world.picture());
    world
}

/// Three brokers that have no topics yet.
fn young_cluster(seed: u64) -> World {
    let mut world = world(seed, 0);
    world.faulty = false;
    world.central.brokers = vec![1, 2, 3];
    world.turns = BrokerOrder::new([1, 2, 3].map(address).into());
    for topic in world.central.topics.values_mut() {
        topic.in_sync_min = 2;
    }
    world
}

impl World {
    pub(super) fn stop_brokers(&mut self, nodes: &[i32]) {
        self.central.down.extend(nodes);
        self.central.elect(&mut self.chance);
        let nodes = nodes.to_vec();
        self.break_links(|link| nodes.contains(&link.node));
    }

    /// Lets time pass while every topic gets something to send, each five seconds.
    fn go_on(&mut self, ms: Ms) {
        for _ in 0..ms / 5_000 {
            self.grow();
            self.pass(5_000);
        }
    }

    /// Milliseconds until something is so.
    pub(super) fn until(&mut self, done: impl Fn(&World) -> bool) -> Ms {
        let begin = self.now;
        while !done(self) && self.now < begin + 30 * MINUTE_MS {
            self.pass(10);
        }
        self.now - begin
    }

    pub(super) fn until_all_there(&mut self) -> Ms {
        self.until(World::all_there)
    }

    fn states(&self) -> Vec<(String, TopicState)> {
        let topics = self.core.topic_status(self.now).into_iter();
        topics.map(|topic| (topic.topic, topic.state)).collect()
    }

    /// Goes on until a topic has just been parked for the second time: by itself it is tried again
    /// in a minute.
    fn go_on_until_parked(&mut self, name: &str) {
        let retry_in_ms = |world: &World| {
            let mut topics = world.core.topic_status(world.now).into_iter();
            topics.find(|topic| topic.topic == name)?.retry_in_ms
        };
        for _ in 0..40 {
            if retry_in_ms(self) > Some(50_000) {
                return;
            }
            self.go_on(5_000);
        }
        panic!("{name} is not parked: {}", self.picture());
    }
}

/// `NOT_ENOUGH_REPLICAS` for everything parked everything: 83 s after the replicas were back data
/// flowed again, later up to 15 minutes.
#[test]
fn replicas_that_are_back_for_all_are_noticed_within_seconds() {
    let mut worst = 0;
    for seed in 0..SEEDS {
        let mut world = cluster(seed);
        world.stop_brokers(&[2, 3]);
        world.grow();
        world.grow();
        world.pass(5_000);
        let (answers, _, failure) = world.core.reachability(world.now);
        let told = failure.map(|failure| failure.code);
        assert!(answers && told == Some("central.degraded"), "seed {seed}");
        for topic in world.core.topic_status(world.now) {
            let reason = topic.reason.unwrap_or_default();
            let named = reason.ends_with("start broker 2 (b2:9092), broker 3 (b3:9092)");
            assert!(named || topic.state != TopicState::HeldUp, "{reason}");
        }
        for _ in 0..20 {
            world.pass(MINUTE_MS);
            let parked = world.states().iter().any(|(_, s)| *s == TopicState::Parked);
            assert!(!parked, "seed {seed}: {}", world.picture());
        }
        world.central.down.clear();
        let ms = world.until_all_there();
        assert!(ms < 12_000, "seed {seed}: {ms} ms, {}", world.picture());
        worst = worst.max(ms);
    }
    println!("proved sim: replicas missing for 20 minutes: everything there {worst} ms after them");
}

/// Only `t2` wants all three replicas: its matter alone.
#[test]
fn a_topic_that_alone_lacks_replicas_parks_and_the_others_go_on() {
    for seed in 0..SEEDS {
        let mut world = cluster(seed);
        world.central.topics.get_mut("t2").unwrap().in_sync_min = 3;
        world.stop_brokers(&[3]);
        world.go_on_until_parked("t2");
        world.pass(15_000);
        for name in ["t0", "t1", "t3", "t4"] {
            assert!(world.is_complete(name), "{name}, seed {seed}");
        }
        world.central.down.clear();
        let ms = world.until_all_there();
        assert!(ms < BACK_MS_MAX, "seed {seed}: {ms} ms");
    }
}

/// One partition without a leader stopped all partitions of its topic.
#[test]
fn a_partition_without_leader_holds_up_no_other() {
    let mut seen = 0;
    for seed in 0..SEEDS {
        let mut world = cluster(seed);
        let topic = world.central.topics.get_mut("t2").unwrap();
        if topic.partitions.len() < 2 {
            continue;
        }
        seen += 1;
        topic.partitions[0].replicas = vec![3];
        topic.partitions[0].leader = Some(3);
        topic.in_sync_min = 1;
        world.stop_brokers(&[3]);
        world.go_on_until_parked("t2");
        world.pass(10_000);
        let partitions = &world.central.topics["t2"].partitions;
        for (tp, local) in &world.locals {
            if world.topics[2].id == tp.topic && tp.partition > 0 {
                let there = partitions[tp.partition as usize].covers(local.end);
                assert!(there, "seed {seed}: {tp:?} {}", world.picture());
            }
        }
        world.central.down.clear();
        world.central.elect(&mut world.chance);
        let ms = world.until_all_there();
        assert!(ms < BACK_MS_MAX, "seed {seed}: {ms} ms");
    }
    assert!(seen > SEEDS / 3);
}

/// A broker that hung and also answered the queries cost its silence three times: 95 s.
#[test]
fn a_broker_that_hangs_costs_its_silence_once() {
    let mut worst = 0;
    for seed in 0..SEEDS {
        let mut world = cluster(seed);
        let asked = world.asks.clone().unwrap();
        let node = (1..=3).find(|node| address(*node) == asked).unwrap();
        world.grow();
        world.pass(700);
        world.central.hung.insert(node);
        world.central.elect(&mut world.chance);
        world.grow();
        let ms = world.until_all_there();
        assert!(ms < 38_000, "seed {seed}: {ms} ms, {}", world.picture());
        worst = worst.max(ms);
    }
    println!("proved sim: a hung broker that answered our queries costs {worst} ms");
}

/// After a query that failed there is no connection, and the list of silent brokers was not
/// looked at: the one that hung was dialled again.
#[test]
fn a_silent_broker_is_not_asked_first_where_no_connection_is_left() {
    let mut world = cluster(1);
    world.turns = BrokerOrder::new([1, 2, 3].map(address).into());
    let query = |silent| Control::Metadata {
        topics: Vec::new(),
        switch_broker: false,
        silent,
    };
    let (_, at) = world.ask(&query(vec![]));
    world.answer(&at.unwrap(), &query(vec![]));
    world.asks = None;
    world.central.hung.insert(1);
    assert_eq!(world.ask(&query(vec![1])), (0, Some(address(2))));
}

/// Before KRaft only the controller creates topics; any broker was asked, for up to 51 s.
#[test]
fn topics_are_created_at_once_also_where_only_the_controller_can() {
    for seed in 0..SEEDS {
        let mut world = young_cluster(seed);
        world.central.creates = Some(3);
        world.grow();
        let created = |world: &World| {
            let mut topics = world.central.topics.iter();
            topics.all(|(name, topic)| topic.exists || world.is_complete(name))
        };
        let ms = world.until(created);
        assert!(ms < 1_500, "seed {seed}: {ms} ms");
    }
}

/// One of three brokers down was told as "central unreachable, check the uplink".
#[test]
fn a_broker_that_is_down_is_named_while_the_others_take_records() {
    let mut told = 0;
    for seed in 0..SEEDS {
        let mut world = cluster(seed);
        // All topics exist, because creating one would elect new leaders.
        for name in ["t0", "t1", "t2", "t3", "t4"] {
            world.commit(name, 1, 10);
        }
        world.pass(MINUTE_MS);
        // Nobody takes its partitions over: the cluster has no quorum, or they have one replica.
        world.central.down.insert(2);
        world.break_links(|link| link.node == 2);
        world.grow();
        world.pass(5_000);
        let led = |topic: &&uplink::TopicStatus| topic.state == TopicState::HeldUp;
        let status = world.core.topic_status(world.now);
        let held_up: Vec<_> = status.iter().filter(led).collect();
        let (answers, _, failure) = world.core.reachability(world.now);
        assert!(answers, "seed {seed}");
        if !held_up.is_empty() {
            let failure = failure.unwrap();
            assert_eq!(failure.code, "central.degraded");
            assert!(failure.message.contains("b2:9092"), "{failure:?}");
            let reason = held_up[0].reason.as_ref().unwrap();
            assert!(reason.contains("b2:9092"), "{reason}");
            told += 1;
        }
    }
    assert!(told > SEEDS / 2, "{told}");
}
