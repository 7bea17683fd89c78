//! The frames and packets that the device and the gateway exchange. `PROTOCOL.md` describes them
//! byte by byte.
//!
//! ```text
//!  packet (up, down) ─▶ frame: [address] body checksum ─▶ cobs ─▶ bytes ending in 0x00
//! ```

pub mod cobs;
pub mod crc;
pub mod down;
pub mod fields;
pub mod frame;
pub mod link;
pub mod up;

pub use down::Down;
pub use frame::Frame;
pub use up::Up;

/// The protocol version sent in HELLO.
pub const VERSION: u8 = 1;
/// Largest frame that any end may send, before COBS.
pub const FRAME_BYTES_MAX: usize = 4096;
/// The maximum number of messages in flight. Within this window, the low byte of its number
/// identifies a message.
pub const WINDOW_MAX: u8 = 64;
/// The highest valid message number. No real device reaches it, but a hostile one may claim to.
pub const NUMBER_MAX: u64 = 1 << 48;
/// Longest name of a device.
pub const NAME_BYTES_MAX: usize = 32;
/// Longest filter for commands.
pub const FILTER_BYTES_MAX: usize = 64;
/// The maximum number of filters per device.
pub const FILTERS_MAX: usize = 4;
/// The maximum length of a message's key, so that the length is encoded in one byte.
pub const KEY_BYTES_MAX: usize = 127;
/// The topic id of a message that has no registered topic and always carries the topic's name.
pub const TOPIC_UNNAMED: u8 = 255;
/// The keep-alive of a device that announces none in PROOF.
pub(crate) const KEEP_ALIVE_MS: u32 = 30_000;
/// The age that is sent if the real age is unknown, because the device was reset after queueing the
/// message.
pub const AGE_UNKNOWN: u32 = u32::MAX;

/// An acknowledgement level, which a device requests for a message and the gateway reports as
/// reached.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The message is in the gateway's memory.
    Memory,
    /// The message is on the gateway's disk.
    #[default]
    Disk,
    /// Two gateways of the site have the message.
    Site,
    /// The central cluster has the message.
    Central,
}

impl Level {
    /// Decodes the level from the two low bits of a head byte.
    pub fn from_bits(bits: u8) -> Self {
        match bits & 3 {
            0 => Self::Memory,
            1 => Self::Disk,
            2 => Self::Site,
            _ => Self::Central,
        }
    }

    /// The level as two bits.
    pub fn bits(self) -> u8 {
        self as u8
    }
}

/// Returns the number with the low byte `low` that is nearest to `expected`.
///
/// For example, if `expected` is 300 (0x012c), 0x2a gives 298 and 0x01 gives 257.
pub fn nearest(expected: u64, low: u8) -> Option<u64> {
    let distance = low.wrapping_sub(expected as u8) as i8;
    expected.checked_add_signed(i64::from(distance))
}

/// Moves `bytes[from..]` to the front of `bytes`.
pub(crate) fn shift(bytes: &mut [u8], from: usize) {
    for at in from..bytes.len() {
        if let Some(byte) = bytes.get(at).copied()
            && let Some(slot) = bytes.get_mut(at - from)
        {
            *slot = byte;
        }
    }
}

#[cfg(test)]
mod tests;
