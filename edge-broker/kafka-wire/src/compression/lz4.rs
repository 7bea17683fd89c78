//! The LZ4 frame format, built on the block functions of `lz4_flex`. That keeps the output within
//! its limit, and spares a small batch the cost of a 64 KB window.
//!
//! Checksums inside the frame are skipped: the batch has its own over the same bytes.

use lz4_flex::block::{
    CompressTable, DecompressError, compress_into_with_table, decompress_into_with_dict,
    get_maximum_output_size,
};

use super::{BUFFER_BYTES_RETAINED, Refused, reserve_within};

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
const SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
/// Version 1, blocks independent, no checksums, no content size.
const FLAGS: u8 = 0b0110_0000;
/// Block size code, bytes, and the header checksum (xxh32 of flags and code, second byte).
const BLOCK_SIZES: [(u8, usize, u8); 4] = [
    (4, 64 << 10, 0x82),
    (5, 256 << 10, 0xfb),
    (6, 1 << 20, 0x51),
    (7, 4 << 20, 0x73),
];
/// Set in a block's length when its bytes are not compressed.
const STORED_BIT: u32 = 1 << 31;
/// How far back a block may refer.
const WINDOW_BYTES: usize = 64 << 10;

const VERSION_MASK: u8 = 0b1100_0000;
const BLOCK_CHECKSUM_FLAG: u8 = 1 << 4;
const CONTENT_SIZE_FLAG: u8 = 1 << 3;
const CONTENT_CHECKSUM_FLAG: u8 = 1 << 2;
const DICTIONARY_FLAG: u8 = 1;

/// The hash table. The large one hashes five bytes instead of four, so it finds fewer and longer
/// matches. JSON then becomes smaller and is packed and unpacked faster, also in small blocks.
pub(super) struct Context {
    table: CompressTable,
    /// It keeps its length, so that it need not be cleared for each batch.
    buffer: Vec<u8>,
}

impl Default for Context {
    fn default() -> Self {
        Self {
            table: CompressTable::large(),
            buffer: Vec::new(),
        }
    }
}

impl Context {
    /// Returns the frame, or nothing if the only block would not become smaller.
    pub(super) fn compress(&mut self, from: &[u8]) -> &[u8] {
        let size = BLOCK_SIZES
            .into_iter()
            .find(|(_, bytes, _)| from.len() <= *bytes);
        let (code, block_bytes, header_checksum) = size.unwrap_or(BLOCK_SIZES[3]);
        let mut end = self.put(0, &MAGIC);
        end = self.put(end, &[FLAGS, code << 4, header_checksum]);
        for block in from.chunks(block_bytes) {
            let start = end + 4;
            self.grow_to(start + get_maximum_output_size(block.len()));
            let to = &mut self.buffer[start..];
            let length = match compress_into_with_table(block, to, &mut self.table) {
                Ok(length) if length < block.len() => length as u32,
                _ if block.len() == from.len() => return &[],
                _ => {
                    self.put(start, block);
                    block.len() as u32 | STORED_BIT
                }
            };
            end = self.put(end, &length.to_le_bytes()) + (length & !STORED_BIT) as usize;
        }
        end = self.put(end, &[0; 4]);
        &self.buffer[..end]
    }

    /// Frees a buffer that one huge batch has grown.
    pub(super) fn shrink(&mut self) {
        self.buffer.truncate(BUFFER_BYTES_RETAINED);
        self.buffer.shrink_to(BUFFER_BYTES_RETAINED);
    }

    /// Returns the end of the bytes.
    fn put(&mut self, at: usize, bytes: &[u8]) -> usize {
        let end = at + bytes.len();
        self.grow_to(end);
        self.buffer[at..end].copy_from_slice(bytes);
        end
    }

    fn grow_to(&mut self, bytes: usize) {
        self.buffer.resize(bytes.max(self.buffer.len()), 0);
    }
}

/// A reusable buffer for one decompressed block. It is needed because a block does not state its
/// decompressed size.
#[derive(Default)]
pub(super) struct Decoder {
    block: Vec<u8>,
}

impl Decoder {
    pub(super) fn decompress(
        &mut self,
        from: &[u8],
        to: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<(), Refused> {
        let bytes_end = to.len().saturating_add(bytes_max);
        let mut rest = Ok(from);
        while let Ok(from) = rest
            && !from.is_empty()
        {
            rest = frame(from, to, bytes_end, &mut self.block);
        }
        if self.block.len() > BUFFER_BYTES_RETAINED {
            self.block = Vec::new();
        }
        rest.map(drop)
    }
}

/// Reads one frame and returns what follows it.
fn frame<'a>(
    mut from: &'a [u8],
    to: &mut Vec<u8>,
    bytes_end: usize,
    buffer: &mut Vec<u8>,
) -> Result<&'a [u8], Refused> {
    let magic = take(&mut from, 4)?;
    if magic != MAGIC {
        return skippable(magic, from);
    }
    let header = FrameHeader::read(&mut from)?;
    let frame_start = to.len();
    loop {
        let length = u32_le(take(&mut from, 4)?);
        if length == 0 {
            break;
        }
        let block = take(&mut from, (length & !STORED_BIT) as usize)?;
        let available = bytes_end - to.len();
        if length & STORED_BIT == 0 {
            header.unpack(block, buffer, to, frame_start, available)?;
        } else if block.len() <= available {
            reserve_within(to, block.len(), bytes_end);
            to.extend_from_slice(block);
        } else {
            return Err(Refused::TooLarge);
        }
        if header.block_checksums {
            take(&mut from, 4)?;
        }
    }
    if header.content_checksum {
        take(&mut from, 4)?;
    }
    Ok(from)
}

fn skippable<'a>(magic: &[u8], mut from: &'a [u8]) -> Result<&'a [u8], Refused> {
    if u32_le(magic) & !0xf != SKIPPABLE_MAGIC {
        return Err(Refused::damaged("not an lz4 frame"));
    }
    let length = u32_le(take(&mut from, 4)?);
    take(&mut from, length as usize)?;
    Ok(from)
}

struct FrameHeader {
    block_bytes_max: usize,
    block_checksums: bool,
    content_checksum: bool,
}

impl FrameHeader {
    fn read(from: &mut &[u8]) -> Result<Self, Refused> {
        let [flags, descriptor] = *take(from, 2)? else {
            return Err(Refused::damaged("frame header"));
        };
        if flags & VERSION_MASK != FLAGS & VERSION_MASK {
            return Err(Refused::damaged("frame version"));
        }
        if flags & DICTIONARY_FLAG != 0 {
            return Err(Refused::damaged("needs a dictionary"));
        }
        let size = BLOCK_SIZES
            .into_iter()
            .find(|(code, ..)| *code == descriptor >> 4);
        let (_, block_bytes_max, _) = size.ok_or_else(|| Refused::damaged("block size"))?;
        let content_size_bytes = if flags & CONTENT_SIZE_FLAG != 0 { 8 } else { 0 };
        take(from, content_size_bytes + 1)?;
        Ok(Self {
            block_bytes_max,
            block_checksums: flags & BLOCK_CHECKSUM_FLAG != 0,
            content_checksum: flags & CONTENT_CHECKSUM_FLAG != 0,
        })
    }

    /// Decompresses one block; `to[frame_start..]` is what it may refer back to.
    fn unpack(
        &self,
        block: &[u8],
        buffer: &mut Vec<u8>,
        to: &mut Vec<u8>,
        frame_start: usize,
        available: usize,
    ) -> Result<(), Refused> {
        // A block byte yields at most 255 bytes, so a short block cannot claim a large buffer.
        let expected = self.block_bytes_max.min(block.len().saturating_mul(255));
        let bytes = expected.min(available);
        if buffer.len() < bytes {
            buffer.resize(bytes, 0);
        }
        let window = &to[frame_start.max(to.len().saturating_sub(WINDOW_BYTES))..];
        match decompress_into_with_dict(block, &mut buffer[..bytes], window) {
            Ok(written) => {
                reserve_within(to, written, to.len() + available);
                to.extend_from_slice(&buffer[..written]);
                Ok(())
            }
            Err(DecompressError::OutputTooSmall { .. }) if expected > available => {
                Err(Refused::TooLarge)
            }
            Err(error) => Err(Refused::damaged(error)),
        }
    }
}

fn take<'a>(from: &mut &'a [u8], count: usize) -> Result<&'a [u8], Refused> {
    let (taken, rest) = from
        .split_at_checked(count)
        .ok_or_else(|| Refused::damaged("frame is cut short"))?;
    *from = rest;
    Ok(taken)
}

fn u32_le(bytes: &[u8]) -> u32 {
    bytes
        .first_chunk()
        .map_or(0, |bytes| u32::from_le_bytes(*bytes))
}
