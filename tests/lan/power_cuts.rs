//! The leader loses power under load, and comes back with what its disk really holds.

use std::time::Duration;

use crate::plant::{Plant, time_without_leader};
use test_support::gateways::members;
use test_support::gateways::{AGREED, all_may_fail};
use test_support::{proved, wait_until};

/// Cuts the power of the leader so many times. Gives how long each time nothing was acknowledged,
/// and a line about the logs.
pub fn cuts(count: u8, times: usize) -> (Vec<Duration>, String) {
    let mut plant = Plant::new(count, "");
    let mut cut = |_| {
        plant.round(2000, |plant, load| {
            load.wait_for(2000, Duration::from_secs(60));
            let (leader, pause) = time_without_leader(plant, load);
            load.wait_for(1000, Duration::from_secs(60));
            plant.start(leader);
            plant.wait_until_whole();
            pause
        })
    };
    let pauses = (0..times).map(&mut cut).collect();
    (pauses, plant.finish())
}

/// Median and longest of some pauses, in words.
pub fn shown(mut pauses: Vec<Duration>) -> String {
    pauses.sort_unstable();
    let (middle, worst) = (pauses[pauses.len() / 2], pauses[pauses.len() - 1]);
    format!(
        "next acknowledgement after {:.1} s (p50), {:.1} s (worst)",
        middle.as_secs_f64(),
        worst.as_secs_f64()
    )
}

/// Power cuts of each test.
const CUTS: usize = 5;

#[test]
fn power_cuts_of_the_leader_lose_nothing() {
    for count in [3, 2] {
        let (pauses, found) = cuts(count, CUTS);
        let pauses = shown(pauses);
        proved!("{CUTS} power cuts of the leader of {count}: {found}; {pauses}");
    }
}

/// Its disk may not say yet that the other one's vote was committed.
#[test]
fn a_gateway_that_has_just_taken_the_other_back_does_not_start_as_if_it_were_alone() {
    let mut plant = Plant::new(2, "");
    for _ in 0..3 {
        let leader = plant.leader();
        let other = 3 - leader;
        all_may_fail(plant.gateway(other), 2);
        plant.cut_power(other);
        let wait_for = |plant: &Plant, key: &str, is_so: bool| {
            wait_until(key, AGREED, || {
                let all = members(plant.gateway(leader))
                    .iter()
                    .all(|one| one[key] == true);
                all == is_so
            });
        };
        wait_for(&plant, "votes", false);
        plant.start(other);
        wait_for(&plant, "may_fail", true);
        plant.cut_power(leader);
        plant.lan.part(leader, other);
        plant.start(leader);
        plant.round(500, |plant, load| {
            load.wait_for_each(150, AGREED);
            plant.lan.join(leader, other);
            plant.wait_until_whole();
        });
    }
    proved!("power cuts as a pair is whole again: {}", plant.finish());
}
