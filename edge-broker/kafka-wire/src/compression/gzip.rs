//! gzip: a ten-byte header, deflate, CRC32 and length.

use std::io::Read;

use flate2::bufread::MultiGzDecoder;
use flate2::{Compress, Compression as Level, Crc, FlushCompress, Status};

use super::Refused;

/// Magic, method deflate, no flags, no time, no hints, unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// The deflate state, about 300 KB, reset rather than made anew.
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
        // Whatever does not fit into the input's own size does not pay.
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
        // Only a full buffer grows: a read ends with each member, and members may be tiny.
        if filled == to.len() {
            // Doubles, but never beyond the cap and the one byte that shows it is exceeded.
            let room = filled
                .max(CHUNK_BYTES)
                .min((bytes_max - filled).saturating_add(1));
            to.reserve_exact(room);
            to.resize(filled + room, 0);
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

/// The output grows by this at first.
const CHUNK_BYTES: usize = 4096;
