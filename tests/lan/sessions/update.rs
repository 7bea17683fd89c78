//! A site of the last release is updated one gateway at a time, while its MQTT clients work.

use std::path::Path;

use super::device::Conduct;
use super::fleet::Fleet;
use super::site::{settings, wait_until_ready};
use crate::plant::Plant;
use crate::releases::RELEASED;
use test_support::lan::Lan;
use test_support::proved;

/// Each publisher has this many messages acknowledged between two steps.
const BETWEEN: usize = 20;

/// Restarts a gateway with this checkout's program, and waits as the manual says.
fn restart(fleet: &mut Fleet, place: u8) {
    fleet.faults.note(&format!("gw{place} is stopped"));
    fleet.plant.stop(place);
    std::thread::sleep(std::time::Duration::from_secs(2));
    fleet.faults.note(&format!("gw{place} starts"));
    fleet.plant.start(place);
    wait_until_ready(&mut fleet.plant);
    fleet.wait_for_each(BETWEEN);
}

fn update(release: &Path, count: u8, is_leader_first: bool) {
    let released = Some(release.to_owned());
    let plant = Plant::of_program(released, Lan::new(count), count, &settings(30));
    let mut fleet = Fleet::start(plant, Conduct::FailsOver);
    let (leader, mut places) = (fleet.plant.leader(), fleet.plant.places.clone());
    places.sort_by_key(|place| (*place == leader) != is_leader_first);
    fleet.plant.program = None;
    fleet.set_busy(true);
    fleet.wait_for_each(BETWEEN);
    places.iter().for_each(|place| restart(&mut fleet, *place));
    let findings = fleet.settle();
    fleet.insist(&findings);
    // The sessions that the release made now have every promise of this version.
    fleet.set_busy(true);
    places.iter().for_each(|place| restart(&mut fleet, *place));
    let findings = fleet.settle();
    fleet.insist(&findings);
    let first = if is_leader_first { "first" } else { "last" };
    proved!(
        "{count} gateways of {} are updated, the leader {first}: {}, 0 lost, 0 sessions \
         gone",
        release.display(),
        fleet.so_far(),
    );
}

#[test]
fn long_a_site_of_the_last_release_is_updated_under_load() {
    update(&RELEASED, 2, false);
    update(&RELEASED, 2, true);
    update(&RELEASED, 3, true);
}
