//! Consistent overhead byte stuffing (COBS), which removes all zeros from a frame so that a zero
//! can delimit it.
//!
//! `11 22 00 33` becomes `03 11 22 02 33`, followed by the `00` that ends the frame.

/// Decoder that is fed byte by byte and holds no bytes itself.
#[derive(Clone, Copy, Default)]
pub struct Cobs {
    /// The number of bytes remaining in the current block.
    left: u8,
    /// Whether a zero is to be emitted between this block and the next.
    is_zero_next: bool,
}

/// The result of decoding one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The byte was a block length, and produced no output.
    Nothing,
    /// One byte of the frame.
    Byte(u8),
    /// The frame is complete. It is empty if two zeros were adjacent.
    End,
    /// A zero arrived in the middle of a block, so bytes are missing.
    Broken,
}

impl Cobs {
    /// Creates a decoder at the start of a frame.
    pub const fn new() -> Self {
        Self {
            left: 0,
            is_zero_next: false,
        }
    }

    /// Decodes the next byte. After `End` or `Broken`, a new frame begins.
    pub fn push(&mut self, byte: u8) -> Step {
        if byte == 0 {
            let is_complete = self.left == 0;
            *self = Self::default();
            return if is_complete { Step::End } else { Step::Broken };
        }
        if self.left > 0 {
            self.left -= 1;
            return Step::Byte(byte);
        }
        let is_zero = self.is_zero_next;
        self.left = byte - 1;
        self.is_zero_next = byte != 255;
        if is_zero {
            Step::Byte(0)
        } else {
            Step::Nothing
        }
    }
}

/// Returns how many bytes to leave free before a frame of up to `frame_bytes` bytes, so that
/// `encode` can work in place.
pub fn gap(frame_bytes: usize) -> usize {
    1 + frame_bytes / 254
}

/// Encodes `bytes[from..to]` to the front of `bytes`, with the zero at the end.
///
/// Returns the encoded length, or `None` if it does not fit. `from` must be at least
/// `gap(to - from)`, so that no byte is overwritten before it is read.
pub fn encode(bytes: &mut [u8], from: usize, to: usize) -> Option<usize> {
    let (mut block, mut out, mut len) = (0, 1, 1u8);
    for at in from..to {
        let byte = *bytes.get(at)?;
        if byte != 0 {
            *bytes.get_mut(out)? = byte;
            out += 1;
            len += 1;
        }
        if byte == 0 || len == 255 {
            *bytes.get_mut(block)? = len;
            (block, out, len) = (out, out + 1, 1);
        }
    }
    *bytes.get_mut(block)? = len;
    *bytes.get_mut(out)? = 0;
    Some(out + 1)
}
