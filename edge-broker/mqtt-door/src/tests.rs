//! The whole door over real sockets, on a site in a temporary folder.
//!
//! The language is in `client`: `Door::open()`, `door.client("dev7")`, `client.publish(…)`.

pub(crate) mod backpressure;
mod breaks;
pub(crate) mod client;
mod conformance;
mod cost;
mod cuts;
pub(crate) mod delivery;
mod greeting;
mod import;
mod intake;
mod levels;
mod limits;
mod memory;
mod order;
mod produced;
mod retained;
mod sessions;
mod site;
mod storm;
mod topics;
mod will;
