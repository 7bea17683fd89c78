//! Reads text as an editor or PowerShell saved it.

use std::io::{self, BufReader, Cursor, ErrorKind, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_rw::{DecodingReader, MalformedError};

const DAMAGED: &str = "its UTF-16 is cut or damaged within a letter; copy or save the file again";

/// Removes a byte order mark, and turns UTF-16 that has one into UTF-8. All other bytes pass
/// unchanged. Invalid UTF-16 fails with [`ErrorKind::InvalidData`], after the text before it.
pub fn text_reader<'r>(mut from: impl Read + 'r) -> io::Result<Box<dyn Read + 'r>> {
    let mut start = Vec::new();
    from.by_ref().take(3).read_to_end(&mut start)?;
    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
    let rest: Box<dyn Read> = Box::new(Cursor::new(start.split_off(mark_bytes)).chain(from));
    if encoding == UTF_8 {
        return Ok(rest);
    }
    let decoder = encoding.new_decoder_without_bom_handling();
    let text = DecodingReader::new(BufReader::new(rest), decoder);
    Ok(Box::new(WithRemedy(text)))
}

/// Adds the remedy to the decoder's error.
struct WithRemedy<R>(R);

impl<R: Read> Read for WithRemedy<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let explain = |error| match MalformedError::wrapped_in(&error) {
            Some(_) => io::Error::new(ErrorKind::InvalidData, DAMAGED),
            None => error,
        };
        self.0.read(to).map_err(explain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text, and whether it was read to its end.
    fn read(bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut text = Vec::new();
        let outcome = text_reader(bytes).unwrap().read_to_end(&mut text);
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
    fn utf_16_may_trickle_in_as_through_a_pipe() {
        let bytes = Vec::from_iter("\u{feff}a🌡🌡ä🌡".encode_utf16().flat_map(u16::to_le_bytes));
        for size in 1..8 {
            let empty: Box<dyn Read> = Box::new(io::empty());
            let pipe = (bytes.chunks(size)).fold(empty, |all, piece| Box::new(all.chain(piece)));
            let text = io::read_to_string(text_reader(pipe).unwrap());
            assert_eq!(text.unwrap(), "a🌡🌡ä🌡", "{size}");
        }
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
