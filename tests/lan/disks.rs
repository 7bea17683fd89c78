//! Disks that are replaced, put back as they once were, or too old to go on from the log.

use std::fs;
use std::time::Duration;

use crate::plant::{Plant, name};
use test_support::gateways::{invite, join};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello};
use test_support::recording::Folder;
use test_support::{eventually, proved};

const SOON: Duration = Duration::from_secs(60);

/// A gateway that stays while others get a new disk.
fn stays(place: u8) -> u8 {
    if place == 1 { 2 } else { 1 }
}

/// Starts a gateway on an empty disk, and lets it take the place of the one that it was.
fn replace(plant: &mut Plant, place: u8) {
    fs::remove_dir_all(plant.disk(place)).unwrap();
    plant.start(place);
    let token = invite(plant.gateway(stays(place)), "gw");
    let own = name(place);
    join(plant.gateway(place), &token, &own, &["--replaces", &own]);
}

#[test]
fn a_new_disk_takes_the_place_of_a_dead_one_under_load() {
    for count in [3, 2] {
        let mut plant = Plant::new(count, "");
        plant.round(2000, |_, load| load.wait_for(4000, SOON));
        let leader = plant.leader();
        plant.round(2000, |plant, load| {
            plant.cut_power(leader);
            load.wait_for(2000, SOON);
            replace(plant, leader);
            plant.wait_until_whole();
            load.wait_for(2000, SOON);
        });
        let found = plant.finish();
        proved!("a new disk for the leader of {count}: {found}");
    }
}

#[test]
fn an_old_image_of_a_disk_changes_nothing() {
    for count in [3, 2] {
        let mut plant = Plant::new(count, "");
        plant.round(2000, |_, load| load.wait_for(4000, SOON));
        let leader = plant.leader();
        let image = plant.round(2000, |plant, load| {
            plant.cut_power(leader);
            let image = Folder::read(&plant.disk(leader));
            plant.start(leader);
            plant.wait_until_whole();
            load.wait_for(4000, SOON);
            image
        });
        plant.round(2000, |plant, load| {
            plant.cut_power(leader);
            fs::remove_dir_all(plant.disk(leader)).unwrap();
            image.write(&plant.disk(leader));
            load.wait_for(2000, SOON);
            // It takes no part: it copies the log, and joins anew.
            plant.start(leader);
            plant.wait_until_whole();
            load.wait_for(2000, SOON);
        });
        let found = plant.finish();
        proved!("an old image in one of {count}: {found}");
    }
}

/// Keeps little for gateways that are away.
const SMALL: &str = "[storage]\nslice_bytes = \"1MiB\"\nwear_gb_per_day = 0\n\
                     raft_window_bytes = \"16MiB\"\n\
                     [[route]]\nfilter = \"bulk\"\ntopic = \"bulk\"\n";

/// Writes so many megabytes to a topic that keeps one, and waits until their slices go.
fn fill(plant: &Plant, megabytes: u64) {
    let leader = plant.leader();
    let gateway = plant.gateway(leader);
    gateway.ask(&["topic", "set", "bulk", "retention.bytes=1000000"]);
    plant.lan.run_at(CLIENTS, || {
        let mut camera = Client::connect(Lan::door(leader), &Hello::v3("camera"));
        let mut picture = vec![0; 500_000];
        fastrand::Rng::new().fill(&mut picture);
        for _ in 0..2 * megabytes {
            camera.publish_acked("bulk", &picture);
        }
    });
    for (_, gateway) in plant.running() {
        eventually("old slices go", SOON, || {
            let used = gateway.status()["log"]["bytes_used"].as_u64()?;
            (used < megabytes * 750_000).then_some(())
        });
    }
}

#[test]
fn a_follower_is_away_until_its_place_in_the_log_was_trimmed() {
    let mut plant = Plant::new(3, SMALL);
    let away = stays(plant.leader());
    plant.round(1000, |plant, load| {
        load.wait_for(500, SOON);
        plant.cut_power(away);
        load.wait_for(500, SOON);
    });
    for place in (1..=3).filter(|place| *place != away) {
        // Else it keeps all for a minute: gateways have just copied from it.
        plant.cut_power(place);
        plant.start(place);
    }
    fill(&plant, 48);
    plant.round(1000, |plant, _| {
        plant.start(away);
        let gateway = plant.gateway(away);
        gateway.wait_for_line("was offline for too long", 2 * SOON);
        plant.wait_until_whole();
    });
    plant.round(2000, |_, load| load.wait_for(2000, SOON));
    let found = plant.finish();
    proved!("away until its place in the log was trimmed: {found}");
}
