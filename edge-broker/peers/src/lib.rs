//! Transport between gateways, over QUIC. It carries messages and decides nothing about them.
//!
//! ```text
//!  Links    one link to each other gateway of the site, with five lanes ─┐
//!  ask      one request, one answer: for gateways that want to join ─────┼─▶ Port: a UDP socket
//!  Referee  answers which gateway of a pair may go on alone ─────────────┘      │
//!                              each side shows its Key, and signs with it ◀── trust
//! ```
//! A gateway is known by its key alone. Nothing here reads the date or checks a name, so a gateway
//! that boots in 1970 finds its site. This is the only package that knows quinn.

mod discovery;
mod error;
pub mod files;
mod identity;
mod lane;
mod links;
mod port;
mod queue;
pub mod referee;
mod requests;
mod trust;
mod wire;

pub use error::OpenError;
pub use identity::{Identity, Key};
pub use lane::Lane;
pub use links::{Event, Links, LinksConfig, Peer, Refusal, Revision};
pub use port::RequestError;
pub use requests::{JOIN, MESSAGE_BYTES_MAX, ask};
