//! Messages that wait for their acknowledgement.
//!
//! The client numbers them, sends them in order and frees them in any order. `Ram` keeps them in
//! memory and loses them at a reset, `Flash` keeps them over a power cut.

use core::fmt;

use crate::wire::Level;

#[cfg(feature = "flash")]
mod flash;
mod ram;

#[cfg(feature = "flash")]
pub use flash::Flash;
pub use ram::Ram;

/// Outcome of an outbox's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Random value under which the messages are numbered.
    pub boot: [u8; 8],
    /// Id of the last command that was carried out, 0 for none.
    pub received: u32,
    /// Whether a gateway ever welcomed this boot value.
    pub is_known: bool,
}

/// One message in the outbox, without its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The message's number.
    pub number: u32,
    /// Id of its topic.
    pub topic: u8,
    /// Level that the message has to reach.
    pub level: Level,
    /// Whether a key stands in front of the payload.
    pub has_key: bool,
    /// Moment when the message was queued, in milliseconds. Nothing if a reset lies between.
    pub queued_ms: Option<u32>,
}

/// The outbox has no room until something is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the outbox is full until the gateway acknowledges a message")
    }
}

impl core::error::Error for Full {}

/// Place for messages. Numbers grow by one with each `push`.
pub trait Outbox {
    /// Begins with what a reset left. `random` becomes the boot value if nothing is left.
    fn start(&mut self, random: [u8; 8]) -> Kept;
    /// Number of the next message.
    fn next_number(&self) -> u32;
    /// Adds a message, whose bytes come in pieces. The number in `entry` is `next_number`.
    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full>;
    /// Lowest message from this number on.
    fn find(&mut self, from: u32) -> Option<Entry>;
    /// Copies the bytes of a message that `find` found. Nothing if `into` is too small.
    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize>;
    /// Forgets a message that `find` found.
    fn free(&mut self, number: u32);
    /// Adds `by` to all numbers from `from` on, and to the next one.
    fn renumber(&mut self, from: u32, by: u32);
    /// Notes that a gateway welcomed the boot value, or that the firmware trusts it.
    fn note_known(&mut self) {}
    /// Notes the last command that was carried out.
    fn note_received(&mut self, _id: u32) {}
    /// The stored count of starts, asked for right after `start`; nothing if the outbox keeps none.
    ///
    /// The count goes into the nonces of this start. Once `note_start` has returned, every later
    /// start has to find another count, also after a power cut. The count may skip numbers.
    fn starts(&self) -> Option<u32> {
        None
    }
    /// Stores that the count of this start is used up. It is called whenever a gateway has
    /// answered, before the client says anything under the keys of that session.
    fn note_start(&mut self) {}
}
