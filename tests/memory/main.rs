//! Memory: what clients make the gateway keep is counted at its real size, and a gateway with
//! little memory slows clients down or refuses them with an alarm. It never aborts.
//!
//! Part of plain `cargo test` and of `tests/run crates`. A program of its own, because it replaces
//! the allocator. `EDGE_PLANT_CLIENTS=10000` runs the whole plant that the defaults are made for.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod allocator;
mod burst;
mod clients;
mod heap;
mod kafka;
mod kinds;
mod loads;

use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use edge_site::SiteConfig;

/// The settings of a site whose memory is measured in this process.
///
/// Its slice never fills, so no checkpoint becomes due. A checkpoint is a copy of the whole state
/// that stays in memory until it is written twice, and a sample that includes one is too high.
fn measured_site() -> SiteConfig {
    let mut config = SiteConfig {
        memory_bytes_max: 1 << 30,
        raft_memory_bytes_max: 1 << 20,
        ..SiteConfig::default()
    };
    config.store.slice_bytes = 1 << 30;
    config
}

/// The tests run one after the other: they share the allocator's count and the limit of open files.
fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    test_support::raise_file_limit();
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the calling test again as the only one of a new process, and takes its samples there. The
/// gateway of an earlier test goes on freeing memory for a while, which would falsify them.
fn in_own_process(measure: fn()) {
    const IS_CHILD: &str = "EDGE_MEMORY_TEST_CHILD";
    let _alone = alone();
    if std::env::var_os(IS_CHILD).is_some() {
        return measure();
    }
    let test = std::thread::current();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test.name().unwrap(), "--show-output"])
        .env(IS_CHILD, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    // The child's own summary would be counted as that of another test.
    let (details, summary) = said.split_once("test result:").unwrap_or((&said, ""));
    println!("{details}{}", String::from_utf8_lossy(&output.stderr));
    assert!(summary.contains(" 1 passed"), "{}", output.status);
}
