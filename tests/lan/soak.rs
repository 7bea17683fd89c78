//! Hours of faults, drawn from a seed, and hundreds of power cuts. Only by name: `lan-long`.
//!
//! `EDGE_SOAK_S` says how long each site runs (3600), `EDGE_SOAK_RATE` how many messages a second
//! it gets (2000), `EDGE_CUTS` how many power cuts there are (300), and `EDGE_SOAK_STORAGE` has
//! more lines for `[storage]` of the gateways.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use crate::faults::Fault;
use crate::plant::Plant;
use crate::power_cuts::{cuts, shown};
use crate::watcher::Watcher;
use test_support::{proved, scratch_root, setting};

/// Room for the messages of some minutes: the log is trimmed all the time, and a gateway that was
/// away may have to copy.
const SETTINGS: &str = "[storage]\nslice_bytes = \"4MiB\"\nwear_gb_per_day = 0\n\
                        bytes_max = \"160MiB\"\nraft_window_bytes = \"16MiB\"\n";

const MINUTE: Duration = Duration::from_secs(60);

/// Lets a site live with faults.
fn soak(count: u8) {
    let time = Duration::from_secs(setting("EDGE_SOAK_S", 3600));
    let rate = setting("EDGE_SOAK_RATE", 2000) as u32;
    let more = std::env::var("EDGE_SOAK_STORAGE").unwrap_or_default();
    let mut plant = Plant::new(count, &format!("{SETTINGS}{more}\n"));
    let folders = plant
        .places
        .iter()
        .map(|place| (*place, plant.disk(*place)));
    let watcher = Watcher::start(folders.collect(), &plant.alone);
    let faults = Fault::of(count.into());
    let mut struck: BTreeMap<Fault, u32> = BTreeMap::new();
    let (begun, mut told) = (Instant::now(), Instant::now());
    while begun.elapsed() < time {
        plant.round(rate, |plant, load| {
            for _ in 0..plant.rng.u8(1..=3) {
                let fault = faults[plant.rng.usize(..faults.len())];
                let time = Duration::from_millis(plant.rng.u64(500..15_000));
                plant.strike(load, fault, time);
                *struck.entry(fault).or_default() += 1;
                if told.elapsed() > MINUTE {
                    told = Instant::now();
                    let minutes = begun.elapsed().as_secs() / 60;
                    println!("{minutes} min: {}, {struck:?}", plant.so_far());
                }
            }
        });
    }
    let findings = watcher.stop();
    let found = plant.finish();
    let wrong = &findings.wrong;
    assert!(
        wrong.is_empty(),
        "{} wrong answers: {wrong:#?}",
        wrong.len()
    );
    assert!(findings.ok > 0 && findings.alone > 0, "{findings:?}");
    proved!(
        "{count} gateways, {} s with {} faults {struck:?}: {found}; status asked {} times, {} of \
         them with one copy, never ok then",
        time.as_secs(),
        struck.values().sum::<u32>(),
        findings.asked,
        findings.alone
    );
}

#[test]
fn long_pair() {
    soak(2);
}

#[test]
fn long_three() {
    soak(3);
}

/// Power cuts of one site; then a new one is made, and the count is kept.
const PIECE: usize = 20;

#[test]
fn long_cuts() {
    let wanted = setting("EDGE_CUTS", 300) as usize;
    // A run that was stopped is continued: a line for each cut.
    let file = scratch_root().join("site-cuts.ms");
    let before = fs::read_to_string(&file).unwrap_or_default();
    let mut pauses_ms: Vec<u64> = before.lines().map(|line| line.parse().unwrap()).collect();
    while pauses_ms.len() < wanted {
        let count = if (pauses_ms.len() / PIECE).is_multiple_of(2) {
            2
        } else {
            3
        };
        let (pauses, found) = cuts(count, PIECE.min(wanted - pauses_ms.len()));
        pauses_ms.extend(pauses.iter().map(|pause| pause.as_millis() as u64));
        println!(
            "{} of {wanted} cuts, the last ones of {count} gateways: {found}",
            pauses_ms.len()
        );
        let lines: String = pauses_ms.iter().map(|ms| format!("{ms}\n")).collect();
        fs::write(&file, lines).unwrap();
    }
    fs::remove_file(&file).unwrap();
    let pauses = shown(pauses_ms.into_iter().map(Duration::from_millis).collect());
    proved!("{wanted} power cuts of the leader: lost 0, twice 0; {pauses}");
}
