//! Frames and packets, the same for both ends. `PROTOCOL.md` describes them byte by byte.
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

/// Version of the protocol that HELLO names.
pub const VERSION: u8 = 1;
/// Largest frame that any end may send, before COBS.
pub const FRAME_BYTES_MAX: usize = 4096;
/// Most messages that may be in flight at once. The low byte of a number is enough below it.
pub const WINDOW_MAX: u8 = 64;
/// Highest number of a message. Nobody comes that far; a hostile device may say so.
pub const NUMBER_MAX: u64 = 1 << 48;
/// Longest name of a device.
pub const NAME_BYTES_MAX: usize = 32;
/// Longest filter for commands.
pub const FILTER_BYTES_MAX: usize = 64;
/// Most filters of one device.
pub const FILTERS_MAX: usize = 4;
/// Longest key of a message: its length takes one byte.
pub const KEY_BYTES_MAX: usize = 127;
/// Topic id that stands for no id: the name is in the message.
pub const TOPIC_UNNAMED: u8 = 255;
/// Age of a message whose age is not known, because the device was reset meanwhile.
pub const AGE_UNKNOWN: u32 = u32::MAX;

/// How far a message has to come before it is acknowledged, and how far it came.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The gateway has it in memory.
    Memory,
    /// The gateway's disk has it.
    #[default]
    Disk,
    /// Two gateways of the site have it.
    Site,
    /// The central cluster has it.
    Central,
}

impl Level {
    /// Level of the two low bits of a head byte.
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

/// Number that ends in `low` and is nearest to `expected`.
///
/// Example: expected 300 (0x012c), low 0x2a is 298 and low 0x01 is 257.
pub fn nearest(expected: u64, low: u8) -> Option<u64> {
    let distance = low.wrapping_sub(expected as u8) as i8;
    expected.checked_add_signed(i64::from(distance))
}

/// Moves the end of `bytes`, from `from` on, to the front.
pub(crate) fn shift(bytes: &mut [u8], from: usize) {
    for at in from..bytes.len() {
        if let Some(byte) = bytes.get(at).copied()
            && let Some(place) = bytes.get_mut(at - from)
        {
            *place = byte;
        }
    }
}

#[cfg(test)]
mod tests;
