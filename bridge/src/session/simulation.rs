//! A seeded simulation of the session, with cuts, silent cuts, outages, crashes and poison.
//! `bad_links` adds slow and flapping links, busy and replaced brokers, and retained messages.
//!
//! `EDGE_SIM_SEEDS` sets the number of seeds, and `EDGE_SEED` repeats one.

mod bad_links;
mod broker;
mod world;

use std::collections::BTreeSet;

pub(super) use self::broker::{Busy, text};
pub(super) use self::world::{INCOMING_BYTES_MAX, PARTITIONS, World};
use crate::{InConfig, MqttVersion, OutConfig};

fn world(seed: u64) -> World {
    // The packet ids wrap within the first few hundred messages.
    let mut world = World::new((seed << 16) | (0xffff - seed % 300), |config| {
        config.version = seed.is_multiple_of(3).then_some(MqttVersion::V311);
        config.in_flight_max = Some([1, 10, 100, 500][seed as usize / 3 % 4]);
        config.out = vec![OutConfig {
            filter: "up/#".into(),
            ..OutConfig::default()
        }];
        config.r#in = vec![InConfig {
            filter: "down/#".into(),
            ..InConfig::default()
        }];
    });
    world.delay_ms = world.random.u64(1..80);
    world.broker.repeats_acks = true;
    world
}

fn publish_some(world: &mut World) {
    for _ in 0..world.random.usize(..60) {
        let partition = world.random.usize(..PARTITIONS);
        let (topic, kind) = match world.random.u32(..200) {
            0 => ("up/x", "close"),
            1 if world.config.version.is_none() => ("up/x", "deny"),
            2 => ("up/\u{1}", "unfit"),
            3..20 => ("local", "stays"),
            _ => ("up/x", "good"),
        };
        let payload = format!("{kind} {partition} {:05}", world.log[partition].len());
        world.publish(partition, topic, payload);
    }
}

fn disturb(world: &mut World) {
    match world.random.u32(..10) {
        0 | 1 => world.cut(),
        2 => world.cut_silently(),
        3 => world.restart(),
        4 => {
            world.down = vec![0];
            world.cut();
            let outage_ms = world.random.u64(..20_000);
            world.run(outage_ms);
            world.down.clear();
        }
        5 => world.run(40_000),
        _ => {}
    }
}

/// The cursor is never ahead of a message that is neither at the broker nor a dead letter.
fn check_marks(world: &World) {
    let arrived: BTreeSet<_> = world.broker.payloads().into_iter().collect();
    for (log, mark) in world.log.iter().zip(world.marks) {
        for payload in log[..mark as usize].iter().map(|it| text(&it.payload)) {
            let is_settled = arrived.contains(&payload) || world.letters.contains_key(&payload);
            assert_eq!(is_settled, !payload.starts_with("stays"), "{payload}");
        }
    }
}

fn check_end(world: &World, sent_down: usize) {
    assert!(world.is_drained(), "{:?}", world.report());
    check_marks(world);
    let innocent = world
        .letters
        .iter()
        .find(|(payload, _)| payload.starts_with("good"));
    assert_eq!(innocent, None);
    let firsts = |all: Vec<String>| {
        let mut seen = BTreeSet::new();
        all.into_iter()
            .filter(|it| seen.insert(it.clone()))
            .collect::<Vec<_>>()
    };
    // Only a probe may arrive early, and it then arrives again in its turn.
    let arrived = world.broker.payloads();
    for (partition, log) in world.log.iter().enumerate() {
        let (mut own, start) = (firsts(arrived.clone()), format!("good {partition}"));
        own.retain(|it| it.starts_with(&start) && !world.probes.contains(it));
        assert!(own.is_sorted(), "{own:?}");
        let mut rest = arrived.iter();
        for payload in log.iter().map(|it| text(&it.payload)) {
            let is_in_order = !payload.starts_with("good") || rest.any(|it| *it == payload);
            assert!(is_in_order, "{payload} is out of order");
        }
    }
    let stored = firsts(world.stored.iter().map(|it| text(&it.payload)).collect());
    assert_eq!(
        stored,
        (0..sent_down).map(|n| n.to_string()).collect::<Vec<_>>()
    );
}

fn simulate(seed: u64) {
    let (mut world, mut sent_down) = (world(seed), 0);
    for _ in 0..25 {
        publish_some(&mut world);
        for _ in 0..world.random.usize(..10) {
            world.broker.enqueue("down/x", sent_down.to_string());
            sent_down += 1;
        }
        let pause_ms = world.random.u64(..1500);
        world.run(pause_ms);
        disturb(&mut world);
        check_marks(&world);
    }
    // A poison message at the end of its partition needs two that pass after it.
    for _ in 0..16 {
        world.run(250_000);
        for partition in 0..PARTITIONS {
            let payload = format!("good {partition} {:05}", world.log[partition].len());
            world.publish(partition, "up/x", payload);
        }
    }
    world.run(60_000);
    check_end(&world, sent_down);
}

#[test]
fn every_message_arrives_in_order_or_is_a_dead_letter_for_a_fault_of_its_own() {
    for_each_seed(simulate);
}

#[test]
fn a_busy_server_costs_no_message() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, |_| {});
        let ways = [0x80, 0x83, 0x96, 0x97].map(Busy::Answers);
        let ways = [&ways[..], &[Busy::Closes, Busy::Ignores]].concat();
        world.broker.busy = Some(ways[seed as usize % 6]);
        match seed / 6 % 4 {
            0 => world.broker.busy_per_s = world.random.usize(1..4),
            n => world.broker.chance = Some(([20, 30, 60][n as usize - 1], world.random.fork())),
        }
        for n in 0..20 {
            let partition = world.random.usize(..PARTITIONS);
            world.publish(partition, "up/x", format!("good {n}"));
        }
        while !world.is_drained() {
            assert!(world.now < 86_400_000, "{:?}", world.report());
            world.run(60_000);
        }
        assert_eq!(world.letters.first_key_value(), None);
        check_marks(&world);
    });
}

pub(super) fn for_each_seed(simulate: fn(u64)) {
    let seeds = test_support::seeds_of(48);
    let fails = |seed: &u64| std::panic::catch_unwind(|| simulate(*seed)).is_err();
    let failed: Vec<_> = seeds.filter(fails).take(8).collect();
    assert!(failed.is_empty(), "repeat one of {failed:?} with EDGE_SEED");
}
