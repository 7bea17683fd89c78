//! Reads text as an editor or PowerShell saved it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};

/// How much UTF-16 is decoded at a time.
const PIECE_BYTES: u64 = 8 << 10;

const DAMAGED: &str = "its UTF-16 is cut or damaged within a letter; copy or save the file again";

/// Removes a byte order mark, and turns UTF-16 that has one into UTF-8. All other bytes pass
/// unchanged. Invalid UTF-16 fails with [`ErrorKind::InvalidData`], after the text before it.
pub fn text_reader<R: Read>(from: R) -> impl Read {
    TextReader {
        from,
        state: State::Start,
        ready: VecDeque::new(),
    }
}

struct TextReader<R> {
    from: R,
    state: State,
    /// The text that comes before the rest of `from`.
    ready: VecDeque<u8>,
}

/// Makes a code unit of two bytes.
type ByteOrder = fn([u8; 2]) -> u16;

enum State {
    Start,
    Plain,
    Utf16(ByteOrder),
    Damaged,
}

impl<R: Read> TextReader<R> {
    /// Reads `count` bytes, or fewer at the end.
    fn next_bytes(&mut self, count: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.from.by_ref().take(count).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn read_mark(&mut self) -> io::Result<State> {
        let mut first = self.next_bytes(2)?;
        match first[..] {
            [0xff, 0xfe] => return Ok(State::Utf16(u16::from_le_bytes)),
            [0xfe, 0xff] => return Ok(State::Utf16(u16::from_be_bytes)),
            _ => first.extend(self.next_bytes(1)?),
        }
        if first != "\u{feff}".as_bytes() {
            self.ready = first.into();
        }
        Ok(State::Plain)
    }

    /// Decodes the next piece. Returns false at the end.
    fn decode_piece(&mut self, order: ByteOrder) -> io::Result<bool> {
        let mut piece = self.next_bytes(PIECE_BYTES)?;
        let begins_pair = |unit: &[u8; 2]| (0xd800..0xdc00).contains(&order(*unit));
        if piece.last_chunk().is_some_and(begins_pair) {
            piece.extend(self.next_bytes(2)?);
        }
        let (units, half_unit) = piece.as_chunks();
        let letters = char::decode_utf16(units.iter().copied().map(order));
        let text = String::from_iter(letters.map_while(Result::ok));
        if !half_unit.is_empty() || text.encode_utf16().count() < units.len() {
            self.state = State::Damaged;
        }
        self.ready = text.into_bytes().into();
        Ok(!piece.is_empty())
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.ready.is_empty() {
            match self.state {
                State::Start => self.state = self.read_mark()?,
                State::Plain => return self.from.read(to),
                State::Utf16(order) => {
                    if !self.decode_piece(order)? {
                        return Ok(0);
                    }
                }
                State::Damaged => return Err(io::Error::new(ErrorKind::InvalidData, DAMAGED)),
            }
        }
        self.ready.read(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text, and whether it was read to its end.
    fn read(bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut text = Vec::new();
        let outcome = text_reader(bytes).read_to_end(&mut text);
        (text, outcome.is_ok())
    }

    #[test]
    fn other_bytes_pass_and_a_mark_is_removed() {
        for bytes in [&b""[..], b"a", b"\xff", b"\xef\xbb", b"gr\xfc\xdf"] {
            assert_eq!(read(bytes), (bytes.to_vec(), true));
        }
        assert_eq!(read("\u{feff}süß".as_bytes()), ("süß".into(), true));
    }

    #[test]
    fn utf_16_is_whole_or_refused_wherever_its_pieces_end() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for length in [0, 4094, 4095, 4096] {
                let before = "ä".repeat(length);
                let text = format!("{before}🌡");
                let marked = format!("\u{feff}{text}");
                let bytes = Vec::from_iter(marked.encode_utf16().flat_map(order));
                assert_eq!(read(&bytes), (text.into(), true));
                for lacking in 1..4 {
                    let cut = &bytes[..bytes.len() - lacking];
                    assert_eq!(read(cut), (before.clone().into(), false));
                }
                let unpaired = [&bytes[..bytes.len() - 2], &order(0x41)].concat();
                assert_eq!(read(&unpaired), (before.into(), false));
            }
        }
    }
}
