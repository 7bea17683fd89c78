//! Slow, buffered and flapping links, busy brokers and a replaced one, with only valid messages.
//!
//! Retained topics under `up/` change only here, those under `down/` only at the broker, and those
//! under `both/` on either side.

use std::collections::BTreeSet;

use super::{Busy, PARTITIONS, World, for_each_seed, text};
use crate::{InConfig, MqttVersion, OutConfig};

fn world(seed: u64) -> World {
    let mut world = World::new(seed, |config| {
        config.version =
            Some([MqttVersion::V311, MqttVersion::V5, MqttVersion::V5][seed as usize % 3]);
        config.in_flight_max = Some([1, 10, 100][seed as usize / 3 % 3]);
        for filter in ["up/#", "both/#"] {
            config.out.push(OutConfig {
                filter: filter.into(),
                ..OutConfig::default()
            });
        }
        for filter in ["down/#", "both/#"] {
            config.r#in.push(InConfig {
                filter: filter.into(),
                ..InConfig::default()
            });
        }
    });
    world.delay_ms = world.random.u64(1..300);
    world.run(5000);
    world
}

fn retained_topic(world: &mut World, first_level: &str) -> String {
    format!("{first_level}/{}", world.random.u8(..3))
}

fn publish_some(world: &mut World) {
    for _ in 0..world.random.usize(..12) {
        let partition = world.random.usize(..PARTITIONS);
        let payload = format!("good {partition} {:05}", world.log[partition].len());
        let (first_level, payload) = match world.random.u8(..24) {
            0..3 => ("up", payload),
            3 => ("up", String::new()),
            4..7 => ("both", payload),
            7 => ("both", String::new()),
            kind => {
                let mut bytes = payload.into_bytes();
                if kind == 8 {
                    bytes.extend_from_slice(&vec![0; world.random.usize(..150_000)]);
                }
                world.publish(partition, "up/x", bytes);
                continue;
            }
        };
        let topic = retained_topic(world, first_level);
        world.retain(partition, &topic, &payload);
    }
    retain_there(world, true);
}

fn retain_there(world: &mut World, is_queued: bool) {
    let first_level = if world.random.bool() { "down" } else { "both" };
    let topic = retained_topic(world, first_level);
    let payload = match world.random.u8(..4) {
        0 => String::new(),
        _ => format!("there {}", world.now),
    };
    world.broker.retain(&topic, &payload, is_queued);
}

/// Lets up to so much time pass. Neither the cursor nor the report may be ahead of the broker.
fn run_and_check(world: &mut World, ms: std::ops::Range<u64>) {
    let ms = world.random.u64(ms);
    world.run(ms);
    assert_eq!(world.letters.first_key_value(), None);
    let arrived = BTreeSet::from_iter(world.broker.payloads());
    let mut missing = 0;
    for (log, mark) in world.log.iter().zip(world.marks) {
        for (offset, publish) in (0..).zip(log) {
            let has_arrived = arrived.contains(&text(&publish.payload));
            assert!(has_arrived || offset >= mark, "{}", text(&publish.payload));
            missing += u64::from(!has_arrived);
        }
    }
    let waiting: u64 = world
        .report()
        .topics
        .iter()
        .map(|it| it.waiting_records)
        .sum();
    assert!(
        waiting >= missing,
        "{waiting} are said to wait, but {missing} do"
    );
}

fn change_link(world: &mut World) {
    world.bytes_per_s = [None, Some(1200), Some(4000), Some(8000)][world.random.usize(..4)];
    world.is_buffered = world.random.bool();
}

/// Cuts at regular or at random times.
fn flap(world: &mut World) {
    let period_ms = world.random.u64(500..20_000);
    let least_ms = if world.random.bool() { period_ms } else { 0 };
    for _ in 0..world.random.u32(3..60) {
        let ms = world.random.u64(least_ms..=period_ms);
        world.run(ms);
        world.cut();
    }
}

fn be_busy(world: &mut World) {
    let ways = [0x80, 0x83, 0x96, 0x97].map(Busy::Answers);
    world.broker.busy = world
        .random
        .choice([&ways[..], &[Busy::Closes, Busy::Ignores]].concat());
    world.broker.busy_per_s = [0, 0, 1, 3][world.random.usize(..4)];
    let step_ms = if world.random.bool() { 2000 } else { 100_000 };
    for step in 0..3 {
        // It may be busy twice, and take exactly one message in between.
        world.broker.exceptions = usize::from(step == 1 && world.random.bool());
        publish_some(world);
        run_and_check(world, 0..step_ms);
    }
    world.broker.busy = None;
}

/// The clients of the broker publish some of their retained messages at the new one, too.
fn replace_broker(world: &mut World) {
    world.during_outage(|world| {
        world.broker.replace();
        for message in world.retained.clone() {
            if !message.client_id.is_empty() && world.random.bool() {
                let topic = text(&message.publish.topic);
                world.broker.retain(&topic, "anew", false);
            }
        }
    });
    interrupt_next_connection(world);
}

/// Perhaps ends the next connection within its first round trips, by a cut or a crash.
fn interrupt_next_connection(world: &mut World) {
    let ends = [World::cut, World::cut_silently, World::restart];
    if let Some(end) = ends.get(world.random.usize(..4)) {
        world.run_until_connect();
        let ms = world.random.u64(..10 * world.delay_ms);
        world.run(ms);
        end(world);
    }
}

fn disturb(world: &mut World) {
    match world.random.u8(..12) {
        0 | 1 => change_link(world),
        2 | 3 => flap(world),
        4 | 5 => be_busy(world),
        6 => replace_broker(world),
        7 => world.restart(),
        8 => world.cut_silently(),
        9 => world.during_outage(|world| {
            publish_some(world);
            retain_there(world, false);
            run_and_check(world, 0..20_000);
        }),
        _ => run_and_check(world, 0..100_000),
    }
}

/// Waits until all has arrived. The link no longer fails, but it may stay slow.
fn drain(world: &mut World) {
    for _ in 0..20 {
        if !world.is_drained() {
            world.run(300_000);
        }
    }
    run_and_check(world, 300_000..300_001);
    assert!(world.is_drained(), "{:?}", world.report());
    check_retained(world);
}

/// Both sides retain the same, except that a value stays here if MQTT cannot tell why the broker
/// lacks it. `tests/interop/bridge/unseen.rs` shows the two cases with Mosquitto.
fn check_retained(world: &World) {
    let [mut here, there] = world.retained_on_both_sides();
    for message in &world.retained {
        let topic = &message.publish.topic;
        let anew = world.broker.published_anew.as_ref();
        let is_of_old_broker =
            !message.client_id.is_empty() && anew.is_some_and(|it| !it.contains(topic));
        if is_of_old_broker || world.broker.cleared_unseen.contains(topic) {
            here.retain(|it| !it.starts_with(&format!("{} ", text(topic))));
        }
    }
    assert_eq!(here, there);
}

/// Whatever has arrived early or twice, the messages of a partition have also arrived in order.
fn check_order(world: &World) {
    let arrived = world.broker.payloads();
    for log in &world.log {
        let mut rest = arrived.iter();
        for payload in log.iter().map(|it| text(&it.payload)) {
            assert!(rest.any(|it| *it == payload), "{payload} is out of order");
        }
    }
}

fn check_that_a_waiting_value_wins(world: &mut World) {
    let [own, other] = [["own", "other"], ["", "other"], ["own", ""]][world.random.usize(..3)];
    world.during_outage(|world| {
        let is_queued = world.random.bool();
        world.retain(0, "both/0", own);
        world.broker.retain("both/0", other, is_queued);
    });
    interrupt_next_connection(world);
    drain(world);
    let kept = world.broker.retained.get(&b"both/0"[..]);
    assert_eq!(kept.map(|it| text(&it.payload)).unwrap_or_default(), own);
}

fn simulate(seed: u64) {
    let mut world = world(seed);
    change_link(&mut world);
    for _ in 0..12 {
        publish_some(&mut world);
        run_and_check(&mut world, 0..1500);
        disturb(&mut world);
    }
    drain(&mut world);
    check_order(&world);
    check_that_a_waiting_value_wins(&mut world);
}

#[test]
fn every_valid_message_arrives_and_both_sides_retain_the_same() {
    for_each_seed(simulate);
}
