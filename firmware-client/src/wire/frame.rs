//! One frame: written into the place from which it is sent, and checked where it was received.
//!
//! A frame of a session starts its checksum at the session's salt. A device that is plugged into
//! the line of another one therefore cannot be taken for it, and late bytes of an old session
//! cannot be taken for new ones.

use super::cobs;
use super::crc::crc32c;

/// Bytes of the checksum at the end of a frame.
pub const CHECK_BYTES: usize = 4;

/// A frame that is being written. If something does not fit, `finish` returns nothing.
pub struct Frame<'b> {
    bytes: &'b mut [u8],
    from: usize,
    /// End of what was written; beyond `bytes` if it does not fit.
    end: usize,
}

impl<'b> Frame<'b> {
    /// Begins a frame that will stand at the front of `bytes`.
    pub fn new(bytes: &'b mut [u8], address: Option<u8>) -> Self {
        let from = cobs::gap(bytes.len());
        let mut frame = Self {
            bytes,
            from,
            end: from,
        };
        if let Some(address) = address {
            frame.byte(address);
        }
        frame
    }

    /// Adds a byte. Not inlined: it is called from everywhere.
    #[inline(never)]
    pub fn byte(&mut self, byte: u8) {
        if let Some(place) = self.bytes.get_mut(self.end) {
            *place = byte;
        }
        self.end += 1;
    }

    /// Adds bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.byte(*byte));
    }

    /// The frame with these bytes added.
    #[cfg(feature = "seal")]
    pub fn with(mut self, bytes: &[u8]) -> Self {
        self.raw(bytes);
        self
    }

    /// Adds a number: seven bits in each byte, the lowest first.
    pub fn number(&mut self, mut number: u64) {
        while number > 127 {
            self.byte(number as u8 | 128);
            number >>= 7;
        }
        self.byte(number as u8);
    }

    /// Adds bytes, or a string, with their length in front.
    pub fn counted(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.raw(bytes);
    }

    /// Place of the next byte, for `written`.
    pub fn position(&self) -> usize {
        self.end
    }

    /// Everything that was written since `position`.
    pub fn written(&self, position: usize) -> &[u8] {
        self.bytes.get(position..self.end).unwrap_or_default()
    }

    /// Lets `write` add bytes; it returns how many, or nothing if they do not fit.
    pub fn fill(&mut self, write: impl FnOnce(&mut [u8]) -> Option<usize>) {
        let len = self.bytes.get_mut(self.end..).and_then(write);
        self.end = self.end.saturating_add(len.unwrap_or(usize::MAX));
    }

    /// Seals everything after the first `head` bytes, adds the tag and encodes the frame.
    #[cfg(feature = "seal")]
    pub fn finish_sealed<const TAG: usize>(
        mut self,
        head: usize,
        seal: impl FnOnce(&mut [u8]) -> Option<[u8; TAG]>,
    ) -> Option<usize> {
        let tag = seal(self.bytes.get_mut(self.from + head..self.end)?)?;
        self.raw(&tag);
        cobs::encode(self.bytes, self.from, self.end)
    }

    /// Adds the checksum and encodes the frame. Returns its bytes on the line.
    pub fn finish(mut self, salt: u32) -> Option<usize> {
        let crc = crc32c(salt, self.bytes.get(self.from..self.end)?);
        self.raw(&crc.to_le_bytes());
        cobs::encode(self.bytes, self.from, self.end)
    }
}

/// A received frame without its checksum, if that is right.
pub fn checked(frame: &[u8], salt: u32) -> Option<&[u8]> {
    let (body, check) = frame.split_last_chunk::<CHECK_BYTES>()?;
    (crc32c(salt, body) == u32::from_le_bytes(*check)).then_some(body)
}
