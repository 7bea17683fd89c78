//! A device client for an edge-broker gateway. It needs neither `std` nor an allocator.
//!
//! ```text
//!  publish ─▶ outbox ─▶ client ─▶ frames ─▶ UART, TCP, USB, modem ─▶ gateway
//!  command ◀────────────  │    ◀─ frames ◀─
//!                         └─ next_wakeup: when to call drive again
//! ```
//!
//! Firmware uses `client`. `gateway` is the other end of the connection, and `wire` has the frames
//! and packets that both share. None of them reads a clock. The caller passes in the time, in
//! milliseconds since any fixed point. `PROTOCOL.md` specifies the wire format.
//!
//! A device's message numbers are scoped by its *boot value*, 8 random bytes that are chosen
//! whenever the outbox is new. Unlike a boot counter, this needs no state that outlives the outbox,
//! and nobody has to assign it.

#![no_std]
#![forbid(unsafe_code)]

#[cfg(any(test, feature = "gateway"))]
extern crate std;

/// Writes a debug message through `log` or `defmt`, if either feature is enabled.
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
