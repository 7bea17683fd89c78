//! Sites of several gateways: real processes on this machine, each with a folder and an address.
//!
//! Part of plain `cargo test` and of `tests/run crates`.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod acting;
mod advice;
mod backlog;
mod blackout;
mod bridge;
mod commands;
mod copies;
mod damage;
mod devices;
mod drift;
mod fleet;
mod follower;
mod founding;
mod hanging_disk;
mod history;
mod join_duplicates;
mod joining;
mod late_batches;
mod levels;
mod logins;
mod order;
mod pair;
mod pictures;
mod presence;
mod removal;
mod returning;
mod stopping;
mod transactions;
mod unacknowledged;
mod unequal;
mod updating;
mod work_queue;
