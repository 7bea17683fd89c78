//! Random faults under clients that move. Each round has up to three faults, which may overlap.
//!
//! `EDGE_SEED` repeats the faults of an earlier run, though not the timing of its processes.
//! `EDGE_SOAK_S` is the length of a long run (3600), `EDGE_PERIOD_MS` the time between two messages
//! of a publisher (100), and `EDGE_PATIENCE_S` the time that a site gets to deliver them (30).

use std::time::{Duration, Instant};

use super::device::Conduct;
use super::fleet::Fleet;
use super::schedule::{Step, draw_round};
use super::site::settings;
use crate::plant::Plant;
use crate::watcher::Watcher;
use test_support::{proved, setting};

/// The leader takes over the clients of a silent gateway in the longer half of the faults.
const WILL_AFTER_S: u32 = 4;
/// The short runs begin no round after this time.
const SHORT: Duration = Duration::from_secs(12);

/// Applies the steps of one round while the devices are busy, and checks what they saw.
pub fn round(fleet: &mut Fleet, steps: &[Step]) {
    let leader = fleet.plant.leader();
    fleet
        .faults
        .note(&format!("a round begins; gw{leader} leads"));
    let mut mortal = Some(fleet.start_mortal());
    let dies_after = fleet.plant.rng.usize(..steps.len());
    fleet.set_busy(true);
    let begun = Instant::now();
    for (number, step) in steps.iter().enumerate() {
        std::thread::sleep(step.at.saturating_sub(begun.elapsed()));
        fleet.faults.apply(&mut fleet.plant, *step);
        if let Some(returned) = step.fault.halts().filter(|_| !step.begins) {
            fleet.send_some_to(returned);
        }
        if let Some(mortal) = mortal.take_if(|_| number == dies_after) {
            fleet.bury(mortal);
        }
    }
    // Much goes wrong while the gateways meet again.
    std::thread::sleep(Duration::from_millis(fleet.plant.rng.u64(500..2500)));
    let findings = fleet.settle();
    fleet.insist(&findings);
}

/// Runs rounds for some time, while somebody checks the verdict of `status`.
fn run(count: u8, time: Duration) -> Fleet {
    let plant = Plant::new(count, &settings(WILL_AFTER_S));
    // The faults have their own generator, so that they depend on nothing but the seed.
    let mut rng = fastrand::Rng::with_seed(plant.seed);
    let mut fleet = Fleet::start(plant, Conduct::Roams);
    let folders = (1..=count).map(|place| (place, fleet.plant.disk(place)));
    let watcher = Watcher::start(folders.collect(), &fleet.plant.alone);
    let (begun, mut told) = (Instant::now(), Instant::now());
    while begun.elapsed() < time {
        round(&mut fleet, &draw_round(&mut rng, count));
        if told.elapsed() > Duration::from_secs(60) {
            told = Instant::now();
            let (minutes, faults) = (begun.elapsed().as_secs() / 60, fleet.faults.begun);
            println!("{minutes} min: {faults} faults, {}", fleet.so_far());
        }
    }
    let wrong = watcher.stop().wrong;
    assert!(wrong.is_empty(), "wrong answers of status: {wrong:#?}");
    fleet
}

fn summary(fleet: &Fleet) -> String {
    let (count, faults) = (fleet.plant.places.len(), fleet.faults.begun);
    format!(
        "{count} gateways, {faults} random faults, {}: 0 lost, 0 twice at QoS 2, 0 sessions gone, \
         0 wrong wills",
        fleet.so_far()
    )
}

fn run_long(count: u8) {
    let time_s = setting("EDGE_SOAK_S", 3600);
    let mut fleet = run(count, Duration::from_secs(time_s));
    fleet.insist(&fleet.missing_wills());
    // The wills that a start had put off have been sent by now, and may have hit the living.
    let findings = fleet.settle();
    fleet.insist(&findings);
    proved!("{time_s} s, {}", summary(&fleet));
}

#[test]
fn clients_of_a_pair_see_no_fault() {
    proved!("{}", summary(&run(2, SHORT)));
}

#[test]
fn clients_of_three_gateways_see_no_fault() {
    proved!("{}", summary(&run(3, SHORT)));
}

#[test]
fn long_clients_of_a_pair() {
    run_long(2);
}

#[test]
fn long_clients_of_three_gateways() {
    run_long(3);
}
