//! A site of the last release is updated one gateway at a time, while its clients work.
//!
//! `EDGE_BROKER_OTHER_PROGRAM` names the released program. Without it, the test builds that commit
//! once, and keeps the program in the build folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::device::Conduct;
use super::fleet::Fleet;
use super::site::{settings, wait_until_ready};
use super::tally::Kind;
use crate::plant::Plant;
use test_support::lan::Lan;
use test_support::{proved, scratch_root};

/// The commit of version 0.2.0.
const RELEASED: &str = "03b1873";
/// Each publisher has this many messages acknowledged between two steps.
const BETWEEN: usize = 20;

fn released_program() -> PathBuf {
    if let Some(program) = std::env::var_os("EDGE_BROKER_OTHER_PROGRAM") {
        return program.into();
    }
    let source = scratch_root().join(format!("release-{RELEASED}"));
    let program = source.join("target/debug/edge-broker");
    if !program.exists() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let script = r#"mkdir -p "$1" && git archive "$0" | tar -x -C "$1" && cd "$1" &&
            cargo build --locked --bin edge-broker --target-dir target"#;
        let mut build = Command::new("sh");
        build.args(["-c", script, RELEASED]).arg(&source);
        let status = build.current_dir(repository).status().unwrap();
        assert!(
            status.success(),
            "{RELEASED} could not be built; name its program in EDGE_BROKER_OTHER_PROGRAM"
        );
    }
    program
}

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

fn update(count: u8, is_leader_first: bool) {
    let released = Some(released_program());
    let plant = Plant::of_program(released, Lan::new(count), count, &settings(30));
    let mut fleet = Fleet::start(plant, Conduct::FailsOver);
    let (leader, mut places) = (fleet.plant.leader(), fleet.plant.places.clone());
    places.sort_by_key(|place| (*place == leader) != is_leader_first);
    fleet.plant.program = None;
    fleet.set_busy(true);
    fleet.wait_for_each(BETWEEN);
    places.iter().for_each(|place| restart(&mut fleet, *place));
    // Version 0.2.0 can repeat QoS 2 messages, so a site can until its last gateway is updated.
    let findings = fleet.settle().into_iter();
    let (repeats, others): (Vec<_>, Vec<_>) = findings.partition(|one| one.kind == Kind::Twice);
    fleet.insist(&others);
    // The sessions that the release made now have every promise of this version.
    fleet.set_busy(true);
    places.iter().for_each(|place| restart(&mut fleet, *place));
    let findings = fleet.settle();
    fleet.insist(&findings);
    let first = if is_leader_first { "first" } else { "last" };
    proved!(
        "{count} gateways of {RELEASED} are updated, the leader {first}: {}, 0 lost, 0 sessions \
         gone, {} repeats at QoS 2 while the release ran",
        fleet.so_far(),
        repeats.len()
    );
}

#[test]
fn long_a_site_of_the_last_release_is_updated_under_load() {
    update(2, false);
    update(2, true);
    update(3, true);
}
