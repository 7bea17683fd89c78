//! Builds frames directly in the transmit buffer, and verifies them in the receive buffer.
//!
//! Inside a session, the checksum is seeded with the session's salt. This rejects frames from a
//! device that was plugged into another one's line, and delayed frames from an old session.

use super::cobs;
use super::crc::crc32c;

/// Bytes of the checksum at the end of a frame.
pub const CHECK_BYTES: usize = 4;

/// A frame that is being written. If it overflows the buffer, `finish` returns `None`.
pub struct Frame<'b> {
    bytes: &'b mut [u8],
    /// The start of the unencoded frame, after the gap that COBS needs.
    from: usize,
    /// The write position. It is past the end of `bytes` after an overflow.
    end: usize,
}

impl<'b> Frame<'b> {
    /// Starts a frame. Once finished, it occupies the front of `bytes`.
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

    /// Adds a byte. It has many callers, so inlining it would increase the code size.
    #[inline(never)]
    pub fn byte(&mut self, byte: u8) {
        if let Some(slot) = self.bytes.get_mut(self.end) {
            *slot = byte;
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

    /// Adds a number in LEB128 encoding.
    pub fn number(&mut self, mut number: u64) {
        while number > 127 {
            self.byte(number as u8 | 128);
            number >>= 7;
        }
        self.byte(number as u8);
    }

    /// Adds a length-prefixed byte string.
    pub fn counted(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.raw(bytes);
    }

    /// The current write position, for use with `written`.
    pub fn position(&self) -> usize {
        self.end
    }

    /// Everything that was written since `position`.
    pub fn written(&self, position: usize) -> &[u8] {
        self.bytes.get(position..self.end).unwrap_or_default()
    }

    /// Calls `write` with the free space. It must return the number of bytes written, or `None` if
    /// they do not fit.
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

    /// Adds the checksum and encodes the frame. Returns its encoded length.
    pub fn finish(mut self, salt: u32) -> Option<usize> {
        let crc = crc32c(salt, self.bytes.get(self.from..self.end)?);
        self.raw(&crc.to_le_bytes());
        cobs::encode(self.bytes, self.from, self.end)
    }
}

/// Verifies a received frame's checksum, and returns the frame without it.
pub fn checked(frame: &[u8], salt: u32) -> Option<&[u8]> {
    let (body, check) = frame.split_last_chunk::<CHECK_BYTES>()?;
    (crc32c(salt, body) == u32::from_le_bytes(*check)).then_some(body)
}
