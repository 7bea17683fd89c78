//! A seeded year in the life of a single gateway, of a pair with a referee, and of a site of three.
//!
//! ```text
//! schedule ─events─▶ world ─▶ site (machines, clocks, files)  ─uplinks─▶ central
//!                      └────▶ clients ─what they sent and got─▶ oracle ◀────┘
//! ```
//! The gateways are real processes on machines whose clocks the test moves. They have each kind of
//! uplink, commands, rules and presence, and serve persistent sessions and consumer groups. After
//! each event the clients do a round of their work, and the oracle judges it. The workers of a
//! shared subscription have their own oracle in [`queue`], the rules that publish in [`oven`],
//! last values in [`greenhouse`], and commands, retained states and wills in
//! [`test_support::control`].
//!
//! All settings are the defaults, except `mqtt.presence_delay_s`, which is 0, and
//! `storage.bytes_max` and `storage.slice_bytes`: they are small, so that a backlog spans several
//! slices and the log fills cheaply. The gateways' logs differ in size. Reloads change three limits
//! that the year never reaches, and leave an uplink in only one file for weeks. A power cut is
//! SIGKILL and a new boot; the group `crash` tests what it does to unsynced files. The seed fixes
//! the events and the sizes, but not the threads' timing.
//!
//! To add an event, give it a variant in [`schedule::Event`], a row in the schedule's `INCIDENTS`,
//! and an arm in [`world::World::apply`]. To add traffic, extend the tables of [`streams`].

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod cable;
mod central;
mod clients;
mod greenhouse;
mod kafka;
mod meter;
mod oracle;
mod oven;
mod queue;
mod schedule;
mod sinks;
mod site;
mod streams;
mod world;

use std::sync::Mutex;
use std::thread;

use test_support::{proved, setting};

use crate::site::Shape;
use crate::world::World;

/// The seed of the everyday run, and the first one of the long run.
const SEED: u64 = 1;

/// Years that the long run lives through at once. They mostly wait.
const AT_ONCE: u64 = 15;

fn live_a_year(shape: Shape, seed: u64) -> String {
    let mut world = World::new(shape, seed);
    for event in schedule::year(seed) {
        world.live_through(event);
    }
    world.finish()
}

fn everyday_year(shape: Shape) {
    proved!("{}", live_a_year(shape, setting("EDGE_SEED", SEED)));
}

#[test]
fn a_single_gateway_loses_nothing_in_a_year() {
    everyday_year(Shape::Single);
}

#[test]
fn a_pair_loses_nothing_in_a_year() {
    everyday_year(Shape::Pair);
}

#[test]
fn a_site_of_three_loses_nothing_in_a_year() {
    everyday_year(Shape::Three);
}

#[test]
fn long_years_of_many_seeds_lose_nothing() {
    let (first, count) = match std::env::var_os("EDGE_SEED") {
        Some(_) => (setting("EDGE_SEED", SEED), setting("EDGE_YEARS", 1)),
        None => (SEED, setting("EDGE_YEARS", 20)),
    };
    let shapes = [Shape::Three, Shape::Pair, Shape::Single];
    let seeds = first..first + count;
    let years = Mutex::new(seeds.flat_map(|seed| shapes.map(|shape| (shape, seed))));
    let next = || years.lock().unwrap().next();
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some((shape, seed)) = next() {
            match std::panic::catch_unwind(|| live_a_year(shape, seed)) {
                Ok(summary) => println!("{summary}"),
                Err(_) => (failed.lock().unwrap()).push(format!("{shape:?} with EDGE_SEED={seed}")),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..setting("EDGE_YEARS_AT_ONCE", AT_ONCE) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these years failed: {failed:#?}");
    proved!("{count} seeded years each of a single gateway, a pair and a site of three");
}
