//! Power cuts that are aimed at the journal: within a write to it, within a hand-over to sled,
//! early in a new lap, and while it is created, recovered, emptied or removed.
//!
//! Devices wait for each PUBACK, so their commits are small. `EDGE_JOURNAL_IMAGES` sets the number
//! of images, and `EDGE_SEED` repeats their draws.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::image::{Data, Disk, Names, PAIRS};
use test_support::journal;
use test_support::load::{self, Id, Insist, Load, Plan, Verdict};
use test_support::mqtt::Hello;
use test_support::process::TIMEOUT;
use test_support::recording::{Folder, Recording, Step};
use test_support::shim::Shim;
use test_support::{scratch_in_memory, setting};

use crate::images::Tally;
use crate::power_cut::{CONFIG, Life, everything};

/// A commit takes one block or several, and 400 messages fill a slice.
const PAYLOAD_BYTES: usize = 2500;

/// So many writes at the beginning of a lap are cut.
const EARLY_WRITES: usize = 4;

/// Records a gateway from its start to its orderly stop. Each round has small commits, which fill
/// several laps, and then a large one.
fn record(dir: &Path, rounds: u32, already: BTreeSet<Id>) -> Life {
    fs::create_dir_all(dir).unwrap();
    let before = Folder::read(dir);
    let trace = dir.with_extension("trace");
    let shim = Shim::watching(dir).recording_to(&trace);
    let gateway = Setup::on(dir).config(CONFIG).shim(&shim).start();
    let plan = Plan {
        payload_bytes: PAYLOAD_BYTES,
        clients: 3,
        window: 1,
        rate: 600,
        from: if already.is_empty() { 0 } else { 1 << 20 },
        ..Plan::default()
    };
    let load = Load::start(gateway.mqtt(), plan);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for round in 0..rounds {
        journal::fill(&gateway, dir, "after");
        load.wait_for(150, TIMEOUT);
        camera.publish_acked("after", load::value(0, round, 40_000).as_bytes());
    }
    load.wait_for(10, TIMEOUT);
    let report = load.wind_down(TIMEOUT);
    assert!(gateway.stop().0.success());
    Life {
        recording: Recording::read(before, &trace),
        report,
        already,
    }
}

/// The places to cut in a recording, each as the number of events before it.
#[derive(Default)]
struct CutPoints {
    writes: Vec<usize>,
    hand_overs: Vec<usize>,
    new_laps: Vec<usize>,
    /// From the last write to one journal until the first to the next, the start, and the stop.
    between_journals: Vec<usize>,
}

impl CutPoints {
    fn of(recording: &Recording) -> CutPoints {
        let mut points = CutPoints::default();
        let mut paths = BTreeMap::new();
        // The last write to a journal: its cut, its slice and its offset.
        let mut last = (1, "", 0);
        let mut has_sled_written = false;
        let mut early_left = 0;
        for (cut, event) in (1..).zip(&recording.events) {
            if let Step::Create { inode, path } | Step::Open { inode, path } = &event.step {
                paths.insert(inode, path.as_str());
            }
            let Step::Write {
                inode,
                offset,
                data,
            } = &event.step
            else {
                continue;
            };
            let (slice, file) = paths[inode].rsplit_once('/').unwrap_or_default();
            has_sled_written |= slice == last.1 && file == "db";
            if file != "journal" || recording.data(data).iter().all(|byte| *byte == 0) {
                continue;
            }
            if slice != last.1 {
                points.between_journals.extend(last.0..cut);
            } else if has_sled_written {
                points.hand_overs.extend(last.0 + 1..cut);
            }
            if slice == last.1 && *offset <= last.2 {
                early_left = EARLY_WRITES;
            }
            if early_left > 0 {
                early_left -= 1;
                points.new_laps.push(cut);
            }
            points.writes.push(cut);
            last = (cut, slice, *offset);
            has_sled_written = false;
        }
        points
            .between_journals
            .extend(last.0..=recording.events.len());
        // A cut behind a PUBACK covers the one before it, and a new journal is many equal writes.
        for cuts in [&mut points.hand_overs, &mut points.between_journals] {
            cuts.retain(|cut| match recording.events.get(*cut).map(|it| &it.step) {
                Some(Step::Write { data, .. }) => recording.data(data).iter().any(|it| *it != 0),
                next => !matches!(next, Some(Step::Send { .. } | Step::Open { .. })),
            });
        }
        points
    }
}

fn compare(life: &Life, gateway: &Gateway, cut: usize) -> Verdict {
    load::check(
        &everything(gateway),
        life.acked(cut),
        &life.report.repeated,
        PAYLOAD_BYTES,
    )
}

/// Nothing is lost, and a torn write is not reported as a loss either.
fn check_image(life: &Life, dir: &Path, cut: usize) -> Duration {
    let has_barrier = dir.join(journal::BARRIER).is_dir();
    assert!(
        has_barrier || journal::files(dir).is_empty(),
        "no barrier in {dir:?}"
    );
    let gateway = Setup::on(dir).config(CONFIG).start();
    compare(life, &gateway, cut).insist("after the cut");
    let mut client = gateway.connect(&Hello::v3("after"));
    client.publish_acked("after", b"the power cut");
    let status = gateway.status();
    assert_eq!(status["ledger"]["lost"], 0, "{status}");
    assert!(status["alarms"][0].is_null(), "{status}");
    gateway.started_in()
}

/// Writes what a cut leaves to a folder.
fn write_image(life: &Life, cut: usize, data: Data, dir: &Path) {
    let mut disk = Disk::before(&life.recording, 0);
    disk.advance_to(cut);
    disk.image(data, Names::Ext4).write(dir);
}

#[test]
fn no_power_cut_around_the_journal_loses_an_acked_message() {
    let seed = test_support::seed();
    let scratch = scratch_in_memory();
    let first = record(&scratch.path().join("first"), 5, BTreeSet::new());
    let points = CutPoints::of(&first.recording);
    let cut = points.writes[points.writes.len() / 4];
    let dir = scratch.path().join("second");
    write_image(&first, cut, Data::Torn(512), &dir);
    let second = record(&dir, 1, first.acked(cut));
    let recovery = CutPoints::of(&second.recording).between_journals;
    let kinds = [
        ("a write to the journal", &first, points.writes),
        ("a hand-over to sled", &first, points.hand_overs),
        ("a new lap", &first, points.new_laps),
        ("a change of journals", &first, points.between_journals),
        ("recovery and stop", &second, recovery),
    ];
    let images = setting("EDGE_JOURNAL_IMAGES", 100) as usize;
    let per_pair = images.div_ceil(kinds.len() * PAIRS.len());
    for (kind, life, points) in kinds {
        let mut tally = Tally::default();
        let draw = |rng: &mut fastrand::Rng| *rng.choice(&points).expect(kind);
        let cuts = |rng: &mut _| (0..per_pair).map(|_| draw(rng)).collect();
        tally.check_at(&life.recording, seed, cuts, |dir, cut| {
            check_image(life, dir, cut)
        });
        tally.report(&format!("within {kind}: "), "every acked record looked up");
    }
}

/// This shows that the test above can fail. It takes the syncs of the hand-overs out of a
/// recording, which is then that of a gateway that uses its blocks again too early.
#[test]
fn a_block_that_is_used_again_before_sleds_sync_shows_as_a_loss() {
    let scratch = scratch_in_memory();
    let mut life = record(&scratch.path().join("data"), 3, BTreeSet::new());
    let points = CutPoints::of(&life.recording);
    let journal = |cut: &usize| match life.recording.events[cut - 1].step {
        Step::Write { inode, .. } => inode,
        _ => unreachable!("these cuts are behind writes"),
    };
    let journals: BTreeSet<u64> = points.writes.iter().map(journal).collect();
    for cut in points.hand_overs {
        let step = &mut life.recording.events[cut].step;
        if matches!(step, Step::SyncEnd { inode, .. } if !journals.contains(inode)) {
            *step = Step::Range;
        }
    }
    assert!(points.new_laps.into_iter().any(|cut| {
        let image = scratch_in_memory();
        write_image(&life, cut, Data::Lost, image.path());
        let gateway = Setup::on(image.path()).config(CONFIG).start();
        !compare(&life, &gateway, cut).lost.is_empty()
    }));
}
