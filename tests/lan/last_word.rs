//! The newest message of a topic has the last word, whatever fails and wherever the clients go.
//!
//! ```text
//! topics speak ─▶ one or two faults ─▶ clients still move ─▶ all comes to rest ─▶ the verdict
//!        └─ each topic falls silent at a moment of its own, often within a fault
//! ```
//! `trial` runs such rounds, and `faults` draws their faults. `cast` names the clients, `client` is
//! the thread of each, `address` has its servers, and `journal` what it sent and got. `judge` finds
//! the violations, and `report` shows how they came about. In a long run, every second round has
//! syncs of 150 ms, and between them are the rounds of `calm`, which have no fault.
//!
//! `EDGE_SEED` repeats the faults of an earlier run, though not the timing of its processes.
//! `EDGE_SOAK_S` is the length of a long run (300), and `EDGE_PATIENCE_S` the time that a site at
//! rest gets to correct a wrong end (30). With `EDGE_KEEP_GOING=1`, a run fails only at its end.

mod address;
mod calm;
mod cast;
mod client;
mod faults;
mod journal;
mod judge;
mod report;
mod trial;

use std::time::{Duration, Instant};

use self::trial::{Shape, Trial};
use test_support::{proved, setting};

/// The short runs begin no round after this time.
const SHORT: Duration = Duration::from_secs(15);

fn rounds_for(shape: Shape, time: Duration, round: fn(&mut Trial)) -> Trial {
    let mut trial = Trial::start(shape);
    let begun = Instant::now();
    while begun.elapsed() < time {
        round(&mut trial);
    }
    trial
}

fn run_short(shape: Shape) {
    let mut trial = rounds_for(shape, SHORT, |trial| trial.round(0));
    trial.skip_grace();
    proved!("{}", trial.finish());
}

fn run_long(shape: Shape) {
    let time = Duration::from_secs(setting("EDGE_SOAK_S", 300));
    let with_slow_cards = |trial: &mut Trial| {
        trial.calm_round();
        trial.round(150);
    };
    proved!("{}", rounds_for(shape, time, with_slow_cards).finish());
}

#[test]
fn at_a_single_gateway() {
    run_short(Shape::Single);
}

#[test]
fn at_a_pair() {
    run_short(Shape::Pair);
}

#[test]
fn at_a_pair_with_keepalived() {
    run_short(Shape::PairWithKeepalived);
}

#[test]
fn at_three_gateways() {
    run_short(Shape::Three);
}

#[test]
fn long_single() {
    run_long(Shape::Single);
}

#[test]
fn long_pair() {
    run_long(Shape::Pair);
}

#[test]
fn long_pair_with_keepalived() {
    run_long(Shape::PairWithKeepalived);
}

#[test]
fn long_three() {
    run_long(Shape::Three);
}
