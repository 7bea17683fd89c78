//! The backup stream format: a signature, a version, and a sequence of checksummed parts.
//!
//! ```text
//! stream = "edge-backup\n" | version 4 | part | part | …
//! part   = kind 1 | length 4 | content | checksum 4
//! ```
//! Numbers are little-endian. A checksum is the CRC32C of all bytes before it, except the earlier
//! checksums, so it also notices a part that is missing or out of place.

use std::io::{self, Read, Write};

use bytes::{Buf, BufMut, Bytes};
use edge_log::{Entry, EntryKind};
use host::failure::Failure;
use host::units::show_count;
use serde::Serialize;

/// The first bytes of every backup.
pub const SIGNATURE: &[u8; 12] = b"edge-backup\n";
const VERSION: u32 = 1;
const PART_HEAD_BYTES: usize = 5;

/// The largest file in a backup.
pub const FILE_BYTES_MAX: u64 = 4 << 20;
/// The longest name of a file.
pub const NAME_BYTES_MAX: usize = 255;
/// The size of the pieces into which the state is split. It also limits the JSON parts.
pub const PIECE_BYTES: usize = 1 << 20;

/// The kinds of parts, in the order in which they come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Manifest = b'M',
    State = b'S',
    File = b'F',
    Proposal = b'P',
    Frames = b'L',
    End = b'E',
    /// Tells the CLI why the gateway has aborted the backup. It is never written to a backup file.
    Failure = b'X',
}

impl Kind {
    fn of(letter: u8) -> Option<Kind> {
        use Kind::{End, Failure, File, Frames, Manifest, Proposal, State};
        let all = [Manifest, State, File, Proposal, Frames, End, Failure];
        all.into_iter().find(|kind| *kind as u8 == letter)
    }

    fn bytes_max(self) -> u64 {
        match self {
            Kind::File => 1 + NAME_BYTES_MAX as u64 + FILE_BYTES_MAX,
            // One frame can have several of the largest messages.
            Kind::Proposal | Kind::Frames => 64 << 20,
            _ => PIECE_BYTES as u64,
        }
    }
}

/// The reason why a stream is refused.
#[derive(Debug)]
pub enum Fault {
    /// The stream lacks the signature.
    NotABackup,
    /// A newer version of the program wrote the backup. The string names that version or format.
    Newer(String),
    /// The stream is truncated after this many bytes.
    Truncated(u64),
    /// A part is invalid. Holds the approximate byte offset of its end, and the reason.
    Damaged(u64, &'static str),
    Unreadable(io::Error),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Failure {
        const COPY_AGAIN: &str =
            "copy the file again from where it was made, or use another backup";
        match fault {
            Fault::NotABackup => Failure::io(
                "this is not a backup of edge-broker, or its start is damaged",
            )
            .fix("unpack it first if it is compressed, and do not fetch a backup with ssh -t"),
            Fault::Newer(what) => Failure::io(format!(
                "the backup is damaged, or a newer version of edge-broker made it: {what}"
            ))
            .fix("install the version that made it, or a later one"),
            Fault::Truncated(bytes) => {
                let bytes = show_count(bytes);
                Failure::io(format!("the backup is cut short after {bytes} bytes")).fix(COPY_AGAIN)
            }
            Fault::Damaged(at, why) => {
                let at = show_count(at);
                Failure::io(format!("the backup is damaged before byte {at}: {why}"))
                    .fix(COPY_AGAIN)
            }
            Fault::Unreadable(error) => {
                let why = base::why_unreadable(&error);
                Failure::io(format!("the backup cannot be read: {why}")).fix(COPY_AGAIN)
            }
        }
    }
}

/// Writes a stream.
pub struct PartWriter<W> {
    out: W,
    checksum: u32,
}

impl<W: Write> PartWriter<W> {
    pub fn begin(mut out: W) -> io::Result<Self> {
        let head = [&SIGNATURE[..], &VERSION.to_le_bytes()].concat();
        out.write_all(&head)?;
        let checksum = crc32c::crc32c(&head);
        Ok(PartWriter { out, checksum })
    }

    pub fn write(&mut self, kind: Kind, content: &[u8]) -> io::Result<()> {
        if content.len() as u64 > kind.bytes_max() {
            let text = format!("a part of {} bytes is too large: {kind:?}", content.len());
            return Err(io::Error::other(text));
        }
        let mut head = [kind as u8; PART_HEAD_BYTES];
        head[1..].copy_from_slice(&(content.len() as u32).to_le_bytes());
        for bytes in [&head[..], content] {
            self.checksum = crc32c::crc32c_append(self.checksum, bytes);
            self.out.write_all(bytes)?;
        }
        self.out.write_all(&self.checksum.to_le_bytes())
    }

    pub fn write_json(&mut self, kind: Kind, content: &impl Serialize) -> io::Result<()> {
        self.write(kind, &serde_json::to_vec(content)?)
    }
}

/// Reads a stream, and verifies each part's checksum before returning it.
pub struct PartReader<R> {
    input: R,
    checksum: u32,
    /// Bytes that were read so far.
    pub bytes: u64,
}

impl<R: Read> PartReader<R> {
    pub fn begin(input: R) -> Result<Self, Fault> {
        let mut reader = PartReader {
            input,
            checksum: 0,
            bytes: 0,
        };
        if reader.take(SIGNATURE.len() as u64)? != SIGNATURE[..] {
            return Err(Fault::NotABackup);
        }
        match reader.take(4)?.get_u32_le() {
            VERSION => Ok(reader),
            other => Err(Fault::Newer(format!("format {other}"))),
        }
    }

    pub fn next(&mut self) -> Result<(Kind, Bytes), Fault> {
        let mut head = self.take(PART_HEAD_BYTES as u64)?;
        let (kind, length) = (Kind::of(head.get_u8()), u64::from(head.get_u32_le()));
        let kind = kind.filter(|kind| length <= kind.bytes_max());
        let kind = kind.ok_or(self.damaged("a part has no valid kind or length"))?;
        let content = self.take(length)?;
        let expected = self.checksum;
        if self.take(4)?.get_u32_le() != expected {
            return Err(self.damaged("a checksum is wrong"));
        }
        self.checksum = expected;
        Ok((kind, content))
    }

    /// Fails unless the end of the input has been reached.
    pub fn expect_end(&mut self) -> Result<(), Fault> {
        match self.take(1) {
            Err(Fault::Truncated(_)) => Ok(()),
            Err(fault) => Err(fault),
            Ok(_) => Err(self.damaged("something follows the end mark")),
        }
    }

    /// Builds the error for a problem in the part that was read last.
    pub fn damaged(&self, why: &'static str) -> Fault {
        Fault::Damaged(self.bytes, why)
    }

    /// Reads exactly `length` bytes. The buffer grows only as data arrives, because `length` is
    /// untrusted.
    fn take(&mut self, length: u64) -> Result<Bytes, Fault> {
        let mut bytes = Vec::with_capacity(length.min(PIECE_BYTES as u64) as usize);
        let read = self.input.by_ref().take(length).read_to_end(&mut bytes);
        self.bytes += read.map_err(Fault::Unreadable)? as u64;
        if (bytes.len() as u64) < length {
            return Err(Fault::Truncated(self.bytes));
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &bytes);
        Ok(bytes.into())
    }
}

/// Encodes the content of a `Kind::File` part.
pub fn encode_file(name: &str, content: &[u8]) -> Vec<u8> {
    [&[name.len() as u8][..], name.as_bytes(), content].concat()
}

/// Decodes a `Kind::File` part into the file's name and content.
pub fn decode_file(mut part: Bytes) -> Option<(String, Bytes)> {
    let length = usize::from(part.try_get_u8().ok()?);
    let name = str::from_utf8(part.get(..length)?).ok()?.to_owned();
    Some((name, part.slice(length..)))
}

/// Adds a frame to the content of a part.
pub fn encode_frame(part: &mut Vec<u8>, entry: &Entry) {
    part.put_u64_le(entry.index);
    part.put_u64_le(entry.term);
    part.put_u32_le(entry.data.len() as u32);
    part.put_slice(&entry.data);
}

/// Takes the first frame off the content of a part.
pub fn decode_frame(part: &mut Bytes) -> Option<Entry> {
    let (index, term) = (part.try_get_u64_le().ok()?, part.try_get_u64_le().ok()?);
    let length = part.try_get_u32_le().ok()? as usize;
    (length <= part.len()).then(|| entry(index, term, part.split_to(length)))
}

/// An entry of the log.
pub fn entry(index: u64, term: u64, data: Bytes) -> Entry {
    Entry {
        index,
        term,
        kind: EntryKind::Normal,
        data,
    }
}
