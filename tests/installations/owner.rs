//! What the owner of an installation sees: the readings at each destination, and the answers of
//! `status`, `doctor`, `ledger`, `fleet` and `verify`. Nothing here looks into a gateway.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::process::TIMEOUT;

use crate::machine::Machine;

/// Each look starts a program or asks a server, so the owner looks seldom.
const PAUSE: Duration = Duration::from_millis(500);

/// The checks of `doctor` whose warnings are about the machine that runs the tests.
const OF_THE_HOST: [&str; 8] = [
    "clock",
    "filesystem",
    "heat",
    "open files",
    "power",
    "room",
    "sync",
    "wear",
];

/// How often a destination may have a reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    ExactlyOnce,
    AtLeastOnce,
}

/// The faults in the order that a seed draws. The order is printed.
pub fn drawn<T: Clone + std::fmt::Debug>(seed: u64, faults: &[T]) -> Vec<T> {
    let mut order = faults.to_vec();
    fastrand::Rng::with_seed(seed).shuffle(&mut order);
    println!("EDGE_SEED={seed} draws {order:?}");
    order
}

/// Waits until `look` succeeds, and fails with its last complaint.
#[track_caller]
pub fn sees<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match look() {
            Ok(seen) => return seen,
            Err(complaint) => assert!(begun.elapsed() < TIMEOUT, "{what}: {complaint}"),
        }
        thread::sleep(PAUSE);
    }
}

/// Waits until a destination has each acknowledged reading as often as its guarantee says.
///
/// Each reading is a text that no other has. The destination may also have readings that were
/// never acknowledged. Under [`Guarantee::ExactlyOnce`], leave out those that a device sent twice.
#[track_caller]
pub fn has_readings(
    destination: &str,
    guarantee: Guarantee,
    acknowledged: &[String],
    mut arrived: impl FnMut() -> Vec<String>,
) {
    assert!(!acknowledged.is_empty(), "no readings for {destination}");
    let counts = sees(destination, || {
        let mut counts = BTreeMap::<String, usize>::new();
        for reading in arrived() {
            *counts.entry(reading).or_default() += 1;
        }
        let missing = Vec::from_iter(acknowledged.iter().filter(|it| !counts.contains_key(*it)));
        match missing.len() {
            0 => Ok(counts),
            count => Err(format!(
                "{count} of {} readings are missing, such as {:?}",
                acknowledged.len(),
                &missing[..count.min(10)]
            )),
        }
    });
    if guarantee == Guarantee::ExactlyOnce {
        let repeated = Vec::from_iter(acknowledged.iter().filter(|it| counts[*it] > 1));
        assert!(repeated.is_empty(), "{destination} repeats {repeated:?}");
    }
}

/// Waits until `status` is not OK and names this alarm.
#[track_caller]
pub fn is_warned(machine: &Machine, code: &str) {
    sees(&format!("the alarm {code}"), || {
        let status = machine.json("status");
        let is_raised = items(&status["alarms"]).iter().any(|it| it["code"] == code);
        match is_raised && status["verdict"]["degree"] != "ok" {
            true => Ok(()),
            false => Err(format!("{} {}", status["verdict"], status["alarms"])),
        }
    });
}

/// Waits until a command of the program exits with 0, as `status`, `fleet` and `verify` do when
/// all is well. Returns what it printed.
#[track_caller]
pub fn is_clean(machine: &Machine, command: &str) -> String {
    sees(command, || {
        let mut shell = machine.shell(&format!("edge-broker {command} 2>&1"));
        let output = shell.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() {
            true => Ok(printed),
            false => Err(printed),
        }
    })
}

/// Waits until `doctor` finds nothing but warnings about the machine that runs the tests.
#[track_caller]
pub fn doctor_is_content(machine: &Machine) {
    sees("doctor", || {
        let report = machine.json("doctor");
        let lines = items(&report["lines"]);
        assert!(!lines.is_empty(), "{report}");
        let is_finding = |line: &&Value| {
            let is_of_the_host = OF_THE_HOST.iter().any(|check| line["check"] == *check);
            line["outcome"] == "fail" || (line["outcome"] == "warn" && !is_of_the_host)
        };
        let findings = Vec::from_iter(lines.iter().filter(is_finding).map(Value::to_string));
        match findings.is_empty() {
            true => Ok(()),
            false => Err(findings.join("\n")),
        }
    });
}

/// Fails if the ledger has an entry, other than of the causes that the guide explains.
#[track_caller]
pub fn ledger_is_empty(machine: &Machine, explained: &[&str]) {
    let ledger = machine.json("ledger");
    for entry in ledger["entries"].as_array().expect("a ledger") {
        let is_explained = explained.iter().any(|cause| entry["cause"] == *cause);
        assert!(is_explained, "the ledger has {entry}");
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
