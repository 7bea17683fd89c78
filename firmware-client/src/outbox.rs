//! The outbox, which stores messages until they are acknowledged.
//!
//! The client numbers the messages, sends them in order and frees them in any order. `Ram` holds
//! them in memory and loses them at a reset. `Flash` preserves them across a power cut.

use core::fmt;

use crate::wire::Level;

#[cfg(feature = "flash")]
mod flash;
mod ram;

#[cfg(feature = "flash")]
pub use flash::Flash;
pub use ram::Ram;

/// Stands in a stored header where clients before 0.9 have the topic's place, and says that the
/// four bytes of `Entry::topic` follow the header. Such a client has no topic in this place, so it
/// refuses the message.
const TOPIC_FOLLOWS: u8 = 255;
const TOPIC_BYTES: usize = 4;

/// The bytes that a topic takes behind the header.
#[cfg(feature = "flash")]
fn topic_len(topic: u32) -> usize {
    if topic < TOPIC_FOLLOWS.into() {
        0
    } else {
        TOPIC_BYTES
    }
}

/// Reads a little-endian `u32` at offset `at`.
fn word(bytes: &[u8], at: usize) -> u32 {
    let word = bytes.get(at..).and_then(<[u8]>::first_chunk);
    word.map_or(0, |word| u32::from_le_bytes(*word))
}

/// The state that an outbox restores at start-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The boot value, which is random and identifies this sequence of message numbers.
    pub boot: [u8; 8],
    /// Id of the last command that was carried out, 0 for none.
    pub received: u32,
    /// Whether a gateway has ever accepted this boot value.
    pub is_known: bool,
}

/// One message in the outbox, without its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The message's number.
    pub number: u32,
    /// The checksum of its topic's name. A value below 255 is from a client before 0.9, and is the
    /// topic's place in the order of registration.
    pub topic: u32,
    /// Level that the message has to reach.
    pub level: Level,
    /// Whether the payload is preceded by a key.
    pub has_key: bool,
    /// The time in milliseconds at which the message was queued, or `None` if a reset has made that
    /// meaningless.
    pub queued_ms: Option<u32>,
}

/// The outbox is full until a message is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the outbox is full until the gateway acknowledges a message")
    }
}

impl core::error::Error for Full {}

/// Storage for unacknowledged messages. The message number increases by one with each `push`.
pub trait Outbox {
    /// Restores the state that has survived a reset. If there is none, `random` becomes the boot
    /// value.
    fn start(&mut self, random: [u8; 8]) -> Kept;
    /// Number of the next message.
    fn next_number(&self) -> u32;
    /// Adds a message that consists of the concatenated `pieces`. `entry.number` equals
    /// `next_number`.
    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full>;
    /// Returns the message with the lowest number that is at least `from`.
    fn find(&mut self, from: u32) -> Option<Entry>;
    /// Copies the bytes of a message that `find` returned. Returns their length, or `None` if
    /// `into` is too small.
    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize>;
    /// Removes a message that `find` returned.
    fn free(&mut self, number: u32);
    /// Adds `by` to all message numbers from `from` on, and to `next_number`.
    fn renumber(&mut self, from: u32, by: u32);
    /// Records that a gateway has accepted the boot value, or that the firmware trusts it to be
    /// unique.
    fn note_known(&mut self) {}
    /// Records the id of the last command that was carried out.
    fn note_received(&mut self, _id: u32) {}
    /// Returns the persistent start counter, or `None` if the outbox has none. It is called right
    /// after `start`.
    ///
    /// The counter is mixed into the nonces. Once `note_start` has returned, every later start must
    /// see a different value, even after a power cut. The counter may skip values.
    fn starts(&self) -> Option<u32> {
        None
    }
    /// Persists that the current value of the start counter has been used, and that the messages in
    /// the outbox and all further ones until the next start may be sent. It is called whenever a
    /// gateway has answered HELLO, before the client sends anything with that session's keys.
    fn note_start(&mut self) {}
    /// Returns the number from which on no message has been sent. It is called right after `start`.
    ///
    /// A gateway that has this number got it from a copy of the outbox, so the client gives these
    /// messages new numbers.
    fn unsent_from(&self) -> u32 {
        self.next_number()
    }
}
