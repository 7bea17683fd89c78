//! The file `slices/<n>/history`. This module does no I/O.
//!
//! ```text
//! magic 8 | CRC32C of the head 4 | head | the index, compressed with zstd
//! ```
//! The head is enough to pass a slice by its times. Any file that does not fit is made again, so a
//! new layout needs only a new magic.

use std::ops::RangeInclusive;

use edge_log::SliceSpan;
use serde::{Deserialize, Serialize};

use super::Index;

const MAGIC: [u8; 8] = *b"edgehis4";
const ZSTD_LEVEL: i32 = 3;

/// The head ends within so many bytes.
pub(crate) const HEAD_BYTES_MAX: usize = 128;

#[derive(Serialize, Deserialize)]
pub(crate) struct Head {
    slice: SliceSpan,
    /// The digest of the routes, if the index depends on them.
    routes: Option<u32>,
    /// The earliest and the latest timestamp.
    pub times: RangeInclusive<i64>,
    body_crc: u32,
}

pub(crate) fn encode(index: &Index, slice: &SliceSpan, routes: u32) -> Option<Vec<u8>> {
    let body = zstd::bulk::compress(&postcard::to_vec(index).ok()?, ZSTD_LEVEL).ok()?;
    let head = Head {
        slice: slice.clone(),
        routes: index.uses_routes.then_some(routes),
        times: index.times(),
        body_crc: crc32c::crc32c(&body),
    };
    let head = postcard::to_vec(&head).ok()?;
    Some(
        [
            &MAGIC[..],
            &crc32c::crc32c(&head).to_le_bytes(),
            &head,
            &body,
        ]
        .concat(),
    )
}

/// Returns the head and what follows it, if the file is that of this slice and these routes.
pub(crate) fn head<'b>(
    bytes: &'b [u8],
    slice: &SliceSpan,
    routes: u32,
) -> Option<(Head, &'b [u8])> {
    let (crc, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (head, body): (Head, _) = postcard::take_from_bytes(rest).ok()?;
    let is_intact = crc32c::crc32c(&rest[..rest.len() - body.len()]) == u32::from_le_bytes(*crc);
    let is_current = head.slice == *slice && head.routes.is_none_or(|digest| digest == routes);
    (is_intact && is_current).then_some((head, body))
}

pub(crate) fn decode(bytes: &[u8], slice: &SliceSpan, routes: u32) -> Option<Index> {
    let (head, body) = head(bytes, slice, routes)?;
    if crc32c::crc32c(body) != head.body_crc {
        return None;
    }
    postcard::from_bytes(&zstd::decode_all(body).ok()?).ok()
}
