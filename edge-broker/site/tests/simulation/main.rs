//! The simulation: cores of a site on disks that forget and over a network that lies, by a seed.
//!
//! ```text
//! clients ──▶ SiteCore ──▶ Store<MemDisk>        kill, power cut, failed sync, full disk, stalls
//!                ▲                                steps of the wall clock
//!                │ ▲
//!                ▼ │
//!              network                           loss, duplicates, reordering, partitions
//!                  everything seen ──▶ Checker   what was promised, and nothing else
//! ```
//! `one` drives a gateway alone, `three` a site of three voters. `site` is a site that is founded
//! and joined, for the schedules of `pair`, `members`, `disks`, `links`, `spools`, `quiet` and
//! `hours`; `growing` one that gateways join and leave for a while, for `copying` and `images`.
//! `kafka` and `mqtt` have clients at a `site`, and `plans` has uplinks there. A failing seed is
//! printed; put it into `OLD_SEEDS` of its test, so that it is run for ever. More seeds, or one of
//! them:
//!
//! ```text
//! EDGE_SIM_SEEDS=100000 cargo test --release -p edge-site --test simulation
//! EDGE_SEED=4711 cargo test -p edge-site --test simulation one
//! ```
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr)]

mod ages;
mod checker;
mod clocks;
mod copying;
mod damage;
mod disks;
mod growing;
mod hellos;
mod hours;
mod images;
mod kafka;
mod links;
mod members;
mod mqtt;
mod network;
mod node;
mod one;
mod pair;
mod plans;
mod quiet;
mod referee;
mod site;
mod spools;
mod stops;
mod three;
mod work;

use std::panic::catch_unwind;

/// Runs a scenario over old seeds and new ones; says which seed failed.
fn run_seeds(name: &str, old: &[u64], count: u64, scenario: fn(u64) -> Seen) {
    let read = |name| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    let seeds: Vec<u64> = match read("EDGE_SEED") {
        Some(seed) => vec![seed],
        None => {
            let share = (count * read("EDGE_SIM_PERCENT").unwrap_or(5)).div_ceil(100);
            let count = read("EDGE_SIM_SEEDS").unwrap_or(share);
            old.iter().copied().chain(1..=count).collect()
        }
    };
    let begun = std::time::Instant::now();
    let halves = seeds.chunks(seeds.len().div_ceil(2));
    let results: Vec<Result<Seen, u64>> = std::thread::scope(|scope| {
        let threads: Vec<_> = halves
            .map(|half| scope.spawn(move || run_all(half, scenario)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    });
    let mut seen = Seen::default();
    for result in results {
        match result {
            Ok(part) => seen.add(&part),
            Err(seed) => panic!("{name}: seed {seed} failed; run it with EDGE_SEED={seed}"),
        }
    }
    println!(
        "proved sim: {name}: {} seeds in {:.0?}: {seen:?}",
        seeds.len(),
        begun.elapsed()
    );
    if seeds.len() as u64 >= count.min(500) {
        seen.check(name);
    }
}

fn run_all(seeds: &[u64], scenario: fn(u64) -> Seen) -> Result<Seen, u64> {
    let mut seen = Seen::default();
    for &seed in seeds {
        seen.add(&catch_unwind(|| scenario(seed)).map_err(|_| {
            eprintln!("failing seed: {seed}");
            seed
        })?);
    }
    Ok(seen)
}

/// Counts of events, so that a fault that never strikes is noticed.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs)]
pub struct Seen {
    pub acked: u64,
    pub refused: u64,
    pub unknown: u64,
    pub kills: u64,
    pub power_cuts: u64,
    pub crashes_inside: u64,
    pub syncs_failed: u64,
    pub poisoned: u64,
    pub full: u64,
    pub checkpoints: u64,
    pub replayed_from_checkpoint: u64,
    pub trims: u64,
    /// Acked records that compaction took, at the times of looking.
    pub compacted: u64,
    pub expired: u64,
    pub clock_steps: u64,
    pub elections: u64,
    /// Acked at the door of a gateway that did not lead.
    pub submitted: u64,
    /// Writes to a spool.
    pub spooled: u64,
    pub fetched: u64,
    pub partitions: u64,
    pub settled: u64,
    /// Requests that were sent again.
    pub repeats: u64,
    pub three: bool,
    /// Went on without the others.
    pub alone: u64,
    /// Took another one back.
    pub together: u64,
    pub pauses: u64,
    /// Times at which a gateway could not reach the referee.
    pub referee_away: u64,
    /// Requests that arrived after their gateway gave them up.
    pub late_requests: u64,
    /// Gateways that came or left.
    pub changes: u64,
    /// Assignments that members of groups got.
    pub rebalances: u64,
    /// Producers and uplinks that were told that they are zombies.
    pub fenced: u64,
    /// Transactions that their producers aborted.
    pub aborted: u64,
    /// The schedule of a site, and what it must have hit.
    pub site: Option<Must>,
}

/// Counts that a schedule must not leave at zero.
pub type Must = fn(&Seen) -> Vec<(&'static str, u64)>;

impl Seen {
    fn add(&mut self, other: &Seen) {
        self.acked += other.acked;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.kills += other.kills;
        self.power_cuts += other.power_cuts;
        self.crashes_inside += other.crashes_inside;
        self.syncs_failed += other.syncs_failed;
        self.poisoned += other.poisoned;
        self.full += other.full;
        self.checkpoints += other.checkpoints;
        self.replayed_from_checkpoint += other.replayed_from_checkpoint;
        self.trims += other.trims;
        self.compacted += other.compacted;
        self.expired += other.expired;
        self.clock_steps += other.clock_steps;
        self.elections += other.elections;
        self.submitted += other.submitted;
        self.spooled += other.spooled;
        self.fetched += other.fetched;
        self.partitions += other.partitions;
        self.settled += other.settled;
        self.repeats += other.repeats;
        self.three |= other.three;
        self.alone += other.alone;
        self.together += other.together;
        self.pauses += other.pauses;
        self.referee_away += other.referee_away;
        self.late_requests += other.late_requests;
        self.changes += other.changes;
        self.rebalances += other.rebalances;
        self.fenced += other.fenced;
        self.aborted += other.aborted;
        self.site = self.site.or(other.site);
    }

    /// Every fault and every rare branch was really hit.
    fn check(&self, name: &str) {
        if let Some(must) = self.site {
            return all_struck(name, must(self));
        }
        let mut must = vec![
            ("acked", self.acked),
            ("unknown", self.unknown),
            ("kills", self.kills),
            ("power_cuts", self.power_cuts),
            ("crashes_inside", self.crashes_inside),
            ("syncs_failed", self.syncs_failed),
            ("checkpoints", self.checkpoints),
            ("replayed_from_checkpoint", self.replayed_from_checkpoint),
            ("trims", self.trims),
            ("expired", self.expired),
            ("clock_steps", self.clock_steps),
            ("settled", self.settled),
            ("repeats", self.repeats),
        ];
        if self.three {
            must.push(("elections", self.elections));
            must.push(("submitted", self.submitted));
            must.push(("spooled", self.spooled));
            must.push(("fetched", self.fetched));
            must.push(("partitions", self.partitions));
        } else {
            must.push(("poisoned", self.poisoned));
            must.push(("full", self.full));
            // Three share too little work to have slices below the window.
            must.push(("compacted", self.compacted));
        }
        all_struck(name, must);
    }
}

fn all_struck(name: &str, must: Vec<(&str, u64)>) {
    for (what, count) in must {
        assert!(count > 0, "{name}: never happened: {what}");
    }
}

/// Whether to tell what happens, step by step: `EDGE_SIM_TRACE=1`.
pub fn tracing() -> bool {
    static TRACING: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| std::env::var_os("EDGE_SIM_TRACE").is_some());
    *TRACING
}
