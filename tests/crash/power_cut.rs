//! Power cuts: a gateway is recorded under load, images that a cut could have left are rebuilt, and
//! the real gateway is started on each. It opens every time and every acked record is there, once.
//!
//! `EDGE_IMAGES_PER_PAIR` (normal 30) sets how many images each pair of rules gets; `EDGE_SEED`
//! repeats a run. A failing image is kept and its folder named.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::images::Tally;
use test_support::gateway::{Gateway, Setup, Stored};
use test_support::image::{Data, Disk, Names};
use test_support::load::{self, Id, Insist, Load, Plan, Report};
use test_support::mqtt::Hello;
use test_support::recording::{Folder, Recording};
use test_support::shim::{Shim, SyncFaults};
use test_support::{scratch, setting};

const PAYLOAD_BYTES: usize = 700;
/// Small slices, so that a short run creates, seals and drops many of them.
pub const CONFIG: &str = "[storage]\nslice_bytes = \"1MiB\"\nwear_gb_per_day = 0\n";

/// One process's life: what it did to the disk, and what its devices know.
pub struct Life {
    pub recording: Recording,
    pub report: Report,
    /// Acknowledged in lives before this one.
    pub already: BTreeSet<Id>,
}

/// Records a gateway on `dir` until it is killed under load.
fn record(dir: &Path, from: u32, messages: u64, already: BTreeSet<Id>) -> Life {
    let shim = Shim::watching(dir);
    record_while(dir, shim, from, already, |load| {
        load.wait_for(messages, Duration::from_secs(60));
    })
}

/// The same, killed when `run` is done with it.
fn record_while(
    dir: &Path,
    shim: Shim,
    from: u32,
    already: BTreeSet<Id>,
    run: impl FnOnce(&Load),
) -> Life {
    let before = Folder::read(dir);
    let trace = dir.with_extension("trace");
    let _ = fs::remove_file(&trace);
    let shim = shim.recording_to(&trace);
    let gateway = Setup::on(dir).config(CONFIG).shim(&shim).start();
    let plan = Plan {
        payload_bytes: PAYLOAD_BYTES,
        clients: 6,
        topics: 3,
        from,
        ..Plan::default()
    };
    let load = Load::start(gateway.mqtt(), plan);
    let mut retained = gateway.connect(&Hello::v3("retainer"));
    retained.publish(
        "load/retained",
        load::value(99, from + 1, PAYLOAD_BYTES).as_bytes(),
        1,
        true,
    );
    run(&load);
    gateway.kill9();
    let report = load.stop();
    let recording = Recording::read(before, &trace);
    Life {
        recording,
        report,
        already,
    }
}

impl Life {
    /// Messages acknowledged before the `cut`-th step.
    pub fn acked(&self, cut: usize) -> BTreeSet<Id> {
        let acked = self.recording.acked_before(cut).into_iter();
        let known = acked.filter_map(|packet| self.report.packets.get(&packet).copied());
        known.chain(self.already.iter().copied()).collect()
    }
}

/// Starts the gateway on images of `life`, `per_pair` for each pair of rules; gives back how many
/// acknowledged records were looked up.
fn check_images(life: &Life, per_pair: usize, seed: u64, tally: &mut Tally) -> usize {
    let looked_up = AtomicUsize::new(0);
    tally.check(&life.recording, (per_pair, 0, seed), |dir, cut| {
        let acked = life.acked(cut);
        looked_up.fetch_add(acked.len(), Ordering::Relaxed);
        check_image(life, dir, &acked)
    });
    looked_up.into_inner()
}

/// Starts a gateway on an image and compares.
fn check_image(life: &Life, dir: &Path, acked: &BTreeSet<Id>) -> Duration {
    let gateway = Setup::on(dir).config(CONFIG).start();
    let log = everything(&gateway);
    let repeated = &life.report.repeated;
    load::check(&log, acked.iter().copied(), repeated, PAYLOAD_BYTES).insist("after the cut");
    let mut client = gateway.connect(&Hello::v3("after"));
    client.publish_acked("after", b"the power cut");
    gateway.started_in()
}

/// All records that devices sent, whatever topic they are in.
pub fn everything(gateway: &Gateway) -> Vec<Stored> {
    let topics = gateway.ask(&["topic", "list"]);
    if !topics.contains("mqtt") {
        return Vec::new();
    }
    let mut log = gateway.log("mqtt");
    log.retain(|r| r.key != "after");
    log
}

#[test]
fn every_image_of_a_power_cut_opens_with_every_acked_record() {
    let per_pair = setting("EDGE_IMAGES_PER_PAIR", 15) as usize;
    let seed = test_support::seed();
    let scratch = scratch();
    let dir = scratch.path().join("data");
    fs::create_dir(&dir).unwrap();
    let mut tally = Tally::default();

    let first = record(&dir, 0, 12_000, BTreeSet::new());
    assert_recording_is_complete(&first, &dir);
    let mut looked_up = check_images(&first, per_pair * 2 / 3, seed, &mut tally);

    // The second life starts on what a cut in the first one left: recovery is recorded too.
    let cut = first.recording.events.len() * 2 / 3;
    let mut disk = Disk::before(&first.recording, seed + 1);
    disk.advance_to(cut);
    let image = disk.image(Data::Torn(512), Names::Ext4);
    let second_dir = scratch.path().join("second");
    image.write(&second_dir);
    let second = record(&second_dir, 1 << 20, 4_000, first.acked(cut));
    looked_up += check_images(&second, per_pair - per_pair * 2 / 3, seed + 2, &mut tally);

    tally.report("", &format!("{looked_up} acked records looked up"));
}

/// Bytes of a failed sync may be gone although a later sync of the same file succeeds.
#[test]
fn failed_syncs_and_then_a_power_cut_lose_nothing() {
    let times = 40;
    let per_pair = (setting("EDGE_IMAGES_PER_PAIR", 15) as usize).div_ceil(4);
    let seed = test_support::seed();
    let scratch = scratch();
    let dir = scratch.path().join("data");
    fs::create_dir(&dir).unwrap();
    let faults = SyncFaults::new(&scratch.path().join("control"));
    let shim = Shim::watching(&dir).steered_by(&faults);
    let life = record_while(&dir, shim, 0, BTreeSet::new(), |load| {
        load.wait_for(500, Duration::from_secs(30));
        for n in 1..=times {
            faults.fail_once_more(n);
            load.wait_for(30, Duration::from_secs(30));
        }
    });
    let mut tally = Tally::default();
    let looked_up = check_images(&life, per_pair, seed, &mut tally);
    let checked = format!("{looked_up} acked records looked up");
    tally.report(&format!("after {times} failed syncs: "), &checked);
}

/// The replayer, with nothing lost, rebuilds exactly the files that stand in the folder.
fn assert_recording_is_complete(life: &Life, dir: &Path) {
    let mut disk = Disk::before(&life.recording, 0);
    disk.advance_to(life.recording.events.len());
    let rebuilt = disk.image(Data::Kept, Names::Strict);
    let real = Folder::read(dir);
    let (rebuilt, real) = (rebuilt.by_path(), real.by_path());
    // The ballast's room is taken by a call that the shim does not see; it holds nothing. And the
    // kill may have come between a change and its line.
    let may_differ = |p: &String| p == "ballast" || life.recording.cut_short.contains(p);
    let differ = |p: &&String| !may_differ(p) && rebuilt.get(*p) != real.get(*p);
    let differ: Vec<_> = rebuilt.keys().chain(real.keys()).filter(differ).collect();
    assert!(
        differ.is_empty(),
        "the shim did not see all that happened to {differ:?}"
    );
}
