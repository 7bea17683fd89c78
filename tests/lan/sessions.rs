//! MQTT sessions in a site, judged by what the clients see.
//!
//! `cases` has one test for each known way to break a promise. `random` draws faults from a seed
//! (`schedule`) under a `fleet` of clients, whose findings are counted in `tally`. `update` has the
//! same fleet at a site of the last release. All use the client in `device`.

mod cases;
mod connection;
mod device;
mod fleet;
pub mod history;
mod random;
pub mod schedule;
pub mod site;
mod tally;
mod update;
