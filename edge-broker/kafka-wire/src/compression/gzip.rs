//! The gzip codec. Its format is a ten-byte header, a deflate stream, a CRC32 and the length.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;
use flate2::{Compress, Compression as Level, Crc, FlushCompress, Status};

use super::Refused;

/// Magic, method deflate, no flags, no time, no hints, unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// The deflate state, which takes about 300 KB and is reused.
pub(super) struct Context(Compress);

impl Default for Context {
    fn default() -> Self {
        Self(Compress::new(Level::default(), false))
    }
}

impl Context {
    pub(super) fn compress(&mut self, from: &[u8], to: &mut Vec<u8>) {
        self.0.reset();
        to.extend_from_slice(&HEADER);
        to.reserve(from.len());
        // Output that is larger than the input is useless, so give up if it does not fit.
        let done = self.0.compress_vec(from, to, FlushCompress::Finish);
        if !matches!(done, Ok(Status::StreamEnd)) {
            to.clear();
            return;
        }
        let mut crc = Crc::new();
        crc.update(from);
        to.extend_from_slice(&crc.sum().to_le_bytes());
        to.extend_from_slice(&crc.amount().to_le_bytes());
    }
}

pub(super) fn decompress(from: &[u8], to: &mut Vec<u8>, bytes_max: usize) -> Result<(), Refused> {
    let mut decoder = MultiGzDecoder::new(from);
    let mut filled = 0;
    loop {
        // Grow the buffer only when it is full, because a read stops at the end of each gzip
        // member, and members may be tiny.
        if filled == to.len() {
            // Double the size, up to the limit plus one byte for detecting that it is exceeded.
            let growth = filled
                .max(CHUNK_BYTES)
                .min((bytes_max - filled).saturating_add(1));
            to.reserve_exact(growth);
            to.resize(filled + growth, 0);
        }
        let read = decoder.read(&mut to[filled..]).map_err(Refused::damaged)?;
        filled += read;
        if read == 0 {
            to.truncate(filled);
            return Ok(());
        }
        if filled > bytes_max {
            return Err(Refused::TooLarge);
        }
    }
}

/// The initial size of the output buffer.
const CHUNK_BYTES: usize = 4096;
