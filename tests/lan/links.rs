//! Cut cables, slow disks, wrong clocks: devices are served on both sides, and one log comes of it.

use std::time::{Duration, Instant};

use crate::faults::Fault;
use crate::plant::Plant;
use crate::relay::Relay;
use test_support::gateways::{AGREED, all_may_fail};
use test_support::lan::Lan;
use test_support::{proved, setting, wait_until};

/// Strikes with every fault that a power cut is not.
fn all_faults(count: u8) {
    let time = Duration::from_secs(setting("EDGE_FAULT_S", 5));
    let mut plant = Plant::new(count, "");
    let faults = Fault::of(count.into());
    let cuts = [Fault::LeaderCut, Fault::FollowerCut];
    let faults: Vec<Fault> = faults
        .into_iter()
        .filter(|one| !cuts.contains(one))
        .collect();
    for fault in &faults {
        println!("{fault:?}");
        plant.round(2000, |plant, load| plant.strike(load, *fault, time));
    }
    let found = plant.finish();
    proved!(
        "{count} gateways, {} faults ({faults:?}): {found}",
        faults.len()
    );
}

#[test]
fn three_gateways_bear_cut_cables_slow_disks_and_wrong_clocks() {
    all_faults(3);
}

#[test]
fn a_pair_bears_cut_cables_slow_disks_wrong_clocks_and_a_referee_that_is_away() {
    all_faults(2);
}

/// The cable is down for long, and devices publish on both sides.
#[test]
fn a_pair_without_its_cable_serves_both_sides_and_makes_one_log_of_it() {
    let time = Duration::from_secs(setting("EDGE_LINK_DOWN_S", 60));
    let mut plant = Plant::new(2, "");
    // The spool gets more than the queue of a gateway holds.
    plant.payload_bytes = 400;
    plant.round(2000, |plant, load| {
        plant.strike(load, Fault::CableCut, time)
    });
    let found = plant.finish();
    proved!("a cable down for {} s: {found}", time.as_secs());
}

#[test]
fn gateways_that_are_far_apart_take_over_from_each_other() {
    let (lan, delay) = (Lan::new(3), Duration::from_millis(25));
    let _relay = Relay::start(&lan, 3, delay);
    let mut plant = Plant::on(lan, 3, &Relay::setting());
    let (leader, begun) = (plant.gateway(plant.leader()), Instant::now());
    leader.ask(&["topic", "create", "far"]);
    assert!(begun.elapsed() >= 2 * delay, "they found a shorter way");
    plant.round(1000, |plant, load| {
        load.wait_for_each(100, AGREED);
        plant.strike(load, Fault::LeaderCut, Duration::from_secs(3));
    });
    proved!("50 ms between the gateways: {}", plant.finish());
}

/// The link ends with proposals in it, and the leader stays the same: the next proposal follows a
/// gap.
#[test]
fn proposals_that_went_with_a_link_are_submitted_before_later_ones() {
    // The link has just ended once, as the site aged, and the log would leave out an equal warning.
    let mut plant = Plant::new(2, "[log]\nrepeat_s = 0\n");
    let leader = plant.leader();
    all_may_fail(plant.gateway(leader), 2);
    plant.round(8, |plant, load| {
        load.wait_for_each(1, AGREED);
        plant.lan.cut(3 - leader, leader);
        wait_until("the link ends", AGREED, || {
            let said = plant.gateway(3 - leader).said();
            let mut since = said
                .iter()
                .rev()
                .take_while(|line| !line.contains("linked to"));
            since.any(|line| line.contains("has ended"))
        });
        plant.lan.heal(3 - leader, leader);
        plant.wait_until_whole();
    });
    proved!("a link ends with proposals in it: {}", plant.finish());
}
