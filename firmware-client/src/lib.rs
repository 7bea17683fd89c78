//! Device client for an edge-broker gateway: no std, no allocation, no clock of its own.
//!
//! ```text
//!  publish ─▶ outbox ─▶ client ─▶ frames ─▶ UART, TCP, USB, modem ─▶ gateway
//!  command ◀────────────  │    ◀─ frames ◀─
//!                         └─ next_wakeup: when to call drive again
//! ```
//!
//! `client` is the part for firmware, `wire` the frames and packets of both ends, `gateway` the
//! other end of the line. None of them reads a clock: the time is an argument, in milliseconds
//! since any moment. `PROTOCOL.md` describes every byte.
//!
//! Nobody gives out boot epochs: a device numbers its messages under 8 random bytes, which are new
//! whenever its outbox is. A count of its starts would have to outlive them.

#![no_std]
#![forbid(unsafe_code)]

#[cfg(any(test, feature = "gateway"))]
extern crate std;

/// Says something to the application's log, if it has one.
macro_rules! note {
    ($($text:tt)*) => {{
        #[cfg(feature = "log")]
        log::debug!($($text)*);
        #[cfg(feature = "defmt")]
        defmt::debug!($($text)*);
    }};
}

pub mod client;
#[cfg(feature = "gateway")]
pub mod gateway;
pub mod hash;
pub mod modem;
pub mod outbox;
pub mod proof;
#[cfg(feature = "seal")]
pub mod seal;
pub mod wire;

#[cfg(feature = "postcard")]
pub use client::ValueError;
pub use client::{Client, Command, Device, Event, LineError, PublishError};
pub use outbox::{Outbox, Ram};
pub use wire::Level;
