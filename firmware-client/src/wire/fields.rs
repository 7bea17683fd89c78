//! Reads packet fields in postcard's encoding. The reader cannot panic, and takes only a few
//! hundred bytes of code.
//!
//! Numbers are LEB128, with seven bits per byte, least significant first, and the high bit set if
//! more follow. For example, 300 is `ac 02`. Strings and byte strings are prefixed with their
//! length. The `postcard` crate would add 6 kB to the firmware, so here it serves only as a
//! reference in the tests.

/// Reads the fields of a packet in order. A missing or invalid field reads as empty or zero, and
/// makes `is_whole` return false.
pub struct Reader<'a> {
    rest: &'a [u8],
    is_broken: bool,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_broken: false,
        }
    }

    /// The next `len` bytes.
    pub fn bytes(&mut self, len: usize) -> &'a [u8] {
        match self.rest.split_at_checked(len) {
            Some((bytes, rest)) => {
                self.rest = rest;
                bytes
            }
            None => {
                self.is_broken = true;
                &[]
            }
        }
    }

    /// The next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        let mut array = [0; N];
        self.copy(&mut array);
        array
    }

    fn copy(&mut self, to: &mut [u8]) {
        to.iter_mut().for_each(|byte| *byte = self.byte());
    }

    /// Reads one byte. It has many callers, so inlining it would increase the code size.
    #[inline(never)]
    pub fn byte(&mut self) -> u8 {
        self.bytes(1).first().copied().unwrap_or_default()
    }

    /// A number of up to 64 bits.
    pub fn number(&mut self) -> u64 {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = self.byte();
            number |= u64::from(byte & 127) << shift;
            if byte < 128 {
                return number;
            }
            shift += 7;
            if shift > 63 {
                self.is_broken = true;
                return 0;
            }
        }
    }

    /// Reads a length-prefixed byte string.
    pub fn counted(&mut self) -> &'a [u8] {
        let len = self.number();
        self.bytes(usize::try_from(len).unwrap_or(usize::MAX))
    }

    /// Reads a length-prefixed UTF-8 string.
    pub fn text(&mut self) -> &'a str {
        let text = core::str::from_utf8(self.counted());
        self.is_broken |= text.is_err();
        text.unwrap_or_default()
    }

    /// Reads all remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        core::mem::take(&mut self.rest)
    }

    /// Whether all fields read so far were present and valid.
    pub fn is_whole(&self) -> bool {
        !self.is_broken
    }
}
