//! Decodes a chunked body (RFC 9112, section 7.1) as its bytes arrive. Does no I/O.
//!
//! httparse reads the sizes. hyper has a whole decoder, but only as a private part of its server.

use httparse::{Status, parse_chunk_size};

/// The limit for all extensions and trailers of one body. They are ignored, so the limit of the
/// message does not cover them.
const IGNORED_BYTES_MAX: usize = 4 << 10;
/// The longest line with only a size, which has 16 digits and a line end.
const SIZE_BYTES_MAX: usize = 18;

const MALFORMED: &str = "the chunks are malformed: each needs its size in hexadecimal, CR LF, that \
                         many bytes, and CR LF";
const TOO_MUCH_IGNORED: &str = "the extensions and trailers of the chunks have more than 4096 \
                                bytes: leave them out";

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    Size,
    /// This many more bytes of the current chunk.
    Data(u64),
    DataEnd,
    Trailer,
    Nothing,
}

#[derive(Default)]
pub(super) struct Decoder {
    expected: Expected,
    /// The part of the current line that has arrived.
    line: Vec<u8>,
    ignored_bytes: usize,
}

impl Decoder {
    /// Appends the data in `input` to `body`. Bytes after the end of the body are ignored.
    pub(super) fn decode(
        &mut self,
        mut input: &[u8],
        body: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        while !input.is_empty() && !self.is_complete() {
            if let Expected::Data(missing) = self.expected {
                let count = missing.min(input.len() as u64);
                let (data, rest) = input.split_at(count as usize);
                body.extend_from_slice(data);
                input = rest;
                self.expected = match missing - count {
                    0 => Expected::DataEnd,
                    missing => Expected::Data(missing),
                };
            } else {
                self.handle_line_byte(input[0])?;
                input = &input[1..];
            }
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.expected == Expected::Nothing
    }

    /// The bytes that the current chunk has announced, and that have not arrived yet.
    pub(super) fn missing_bytes(&self) -> usize {
        match self.expected {
            Expected::Data(missing) => usize::try_from(missing).unwrap_or(usize::MAX),
            _ => 0,
        }
    }

    fn handle_line_byte(&mut self, byte: u8) -> Result<(), &'static str> {
        self.line.push(byte);
        if self.expected == Expected::DataEnd && !b"\r\n".starts_with(&self.line) {
            return Err(MALFORMED);
        }
        // httparse would read a line without digits as 0, which ends the body early.
        if self.expected == Expected::Size && !self.line[0].is_ascii_hexdigit() {
            return Err(MALFORMED);
        }
        if self.expected == Expected::Trailer || self.line.len() > SIZE_BYTES_MAX {
            self.ignored_bytes += 1;
        }
        if self.ignored_bytes > IGNORED_BYTES_MAX {
            return Err(TOO_MUCH_IGNORED);
        }
        if byte == b'\n' {
            self.expected = self.expected_after_line()?;
            self.line.clear();
        }
        Ok(())
    }

    fn expected_after_line(&self) -> Result<Expected, &'static str> {
        let text = self.line.strip_suffix(b"\r\n").ok_or(MALFORMED)?;
        match self.expected {
            Expected::Size => match parse_chunk_size(&self.line) {
                Ok(Status::Complete((_, 0))) => Ok(Expected::Trailer),
                Ok(Status::Complete((_, size))) => Ok(Expected::Data(size)),
                _ => Err(MALFORMED),
            },
            Expected::Trailer if text.is_empty() => Ok(Expected::Nothing),
            // A line without a colon is more likely the data of a chunk that was given the size 0.
            Expected::Trailer if !text.contains(&b':') => Err(MALFORMED),
            Expected::Trailer => Ok(Expected::Trailer),
            _ => Ok(Expected::Size),
        }
    }
}
