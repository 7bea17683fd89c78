//! Kills, power cuts and failing disks: nothing acknowledged may be lost.
//!
//! Needs a C compiler for the preload shim. `tests/run crash` runs it; plain `cargo test` does not,
//! because it takes minutes. Longer runs: `EDGE_IMAGES_PER_PAIR=200 tests/run crash`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod clock_steps;
mod failed_sync;
mod images;
mod journal;
mod journal_faults;
mod kill9;
mod power_cut;
mod replayer;
mod sessions;
