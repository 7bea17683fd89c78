//! Client and gateway over a line that loses, doubles, cuts, damages and replays bytes, while both
//! ends restart: every message is in the log exactly once, and in order.
//!
//! A failure names its seed. `EDGE_SEED=17 cargo test -p firmware-client --test hostile_pipe` runs
//! it alone, `FROM=10000 SEEDS=50000 LIVES=1000` runs others.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod copies;
mod door;
mod life;
mod pipe;
mod rig;
mod sleep;
mod store;
mod world;

use world::World;

fn number_of(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// The seeds to run: as many as `variable` says, or else `count`.
fn seeds(variable: &str, count: u64) -> std::ops::Range<u64> {
    match number_of("EDGE_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let from = number_of("FROM").unwrap_or(0);
            from..from + number_of(variable).unwrap_or(count)
        }
    }
}

#[test]
fn a_long_life_with_sleep_and_updates_loses_and_repeats_nothing() {
    let lives = seeds("LIVES", 30).map(|seed| life::Life::new(seed).run());
    println!("{} messages", lives.sum::<usize>());
}

#[test]
fn every_message_arrives_once_and_in_order() {
    let seeds = seeds("SEEDS", 10_000);
    let mut sum = world::Seen::default();
    for seed in seeds.clone() {
        let seen = World::new(seed).run();
        sum.add(&seen);
    }
    println!("{sum:?}");
    if seeds.end - seeds.start >= 1000 {
        // The line was as bad as it is meant to be.
        assert!(
            sum.restarts > 1000 && sum.damaged > 1000 && sum.repeats > 1000,
            "{sum:?}"
        );
    }
}
