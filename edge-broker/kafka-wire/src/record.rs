//! One record: what a batch holds. `Record` owns its parts, `RecordView` borrows them.
//!
//! On the wire a record is
//!
//! ```text
//! length varint | attributes u8 (unused) | timestamp delta varlong | offset delta varint
//! key length varint (-1 = null), key | value length varint (-1 = null), value
//! header count varint | per header: key length, key, value length (-1 = null), value
//! ```
//!
//! The second and third line do not depend on the batch: merging moves them as they are.

use bytes::Bytes;

use crate::varint::{Cursor, StackBuf, put_varlong, varlong_len};
use crate::{BATCH_HEADER_BYTES, BatchError, BatchHeader};

/// One header of a record. Keys may repeat, and their order is significant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Header {
    /// Name, by convention UTF-8 (Kafka's clients insist, the format does not).
    pub key: Bytes,
    /// Value; `None` is Kafka's null, which is not the same as empty.
    pub value: Option<Bytes>,
}

/// A record with its parts owned (cheap slices of the batch it came from).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// Milliseconds since 1970 by the clock that stamped the record.
    pub timestamp_ms: i64,
    /// Key; `None` is null.
    pub key: Option<Bytes>,
    /// Value; `None` is null, in compacted topics a deletion.
    pub value: Option<Bytes>,
    /// Headers in order, duplicates kept.
    pub headers: Vec<Header>,
}

/// The borrowed key, value and headers of a record: the parts whose encoding does not depend on the
/// batch. A door has these before it builds a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordParts<'a, H> {
    /// Key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// Value; `None` is null.
    pub value: Option<&'a [u8]>,
    /// Headers in order, duplicates kept.
    pub headers: H,
}

impl<'a, H> RecordParts<'a, H> {
    /// The parts of a record that has a key.
    pub fn keyed(key: &'a [u8], value: Option<&'a [u8]>, headers: H) -> Self {
        let key = Some(key);
        RecordParts {
            key,
            value,
            headers,
        }
    }

    /// The same parts with further headers at the end.
    pub fn followed_by<M>(self, more: M) -> RecordParts<'a, std::iter::Chain<H, M::IntoIter>>
    where
        H: Iterator,
        M: IntoIterator<Item = H::Item>,
    {
        RecordParts {
            key: self.key,
            value: self.value,
            headers: self.headers.chain(more),
        }
    }
}

/// The overhead of a record that is alone in its batch: the batch header, plus the record's length,
/// attributes, timestamp and offset.
const OVERHEAD_BYTES: usize = BATCH_HEADER_BYTES + 19;

/// Returns the uncompressed size of a batch with a single record whose parts take `parts_bytes`.
#[must_use]
pub fn record_bytes(parts_bytes: usize) -> usize {
    parts_bytes + OVERHEAD_BYTES
}

impl<'a, H> RecordParts<'a, H>
where
    H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
{
    /// Returns how many bytes the parts take in a batch.
    #[must_use]
    pub fn bytes(self) -> usize {
        let (mut count, mut headers) = (0, 0);
        for (key, value) in self.headers {
            count += 1;
            headers += nullable_len(Some(key)) + nullable_len(value);
        }
        nullable_len(self.key) + nullable_len(self.value) + varlong_len(count) + headers
    }

    /// Appends the parts as they are encoded in a batch.
    pub fn put(self, to: &mut Vec<u8>) {
        put_nullable(to, self.key);
        put_nullable(to, self.value);
        // The header count precedes the headers. Reserve one byte for it, which is nearly always
        // enough.
        let (count_at, mut count) = (to.len(), 0);
        to.push(0);
        for (key, value) in self.headers {
            count += 1;
            put_nullable(to, Some(key));
            put_nullable(to, value);
        }
        let mut written = StackBuf::default();
        written.varlong(count);
        match written.as_slice() {
            [count] => to[count_at] = *count,
            longer => drop(to.splice(count_at..=count_at, longer.iter().copied())),
        }
    }
}

/// The key and the value of parts that [`RecordParts::put`] wrote; `None` if they are cut short.
#[must_use]
pub fn key_and_value(parts: &[u8]) -> Option<[Option<&[u8]>; 2]> {
    let mut parts = Cursor::new(parts);
    Some([parts.nullable()?, parts.nullable()?])
}

/// Whether these are whole parts, as [`RecordParts::put`] writes them.
#[must_use]
pub fn are_valid_parts(parts: &[u8]) -> bool {
    let mut parts = Cursor::new(parts);
    parts.nullable().and(parts.nullable()).is_some() && HeaderViews::read(parts).is_ok()
}

#[inline]
fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varlong_len(bytes.len() as i64) + bytes.len())
}

#[inline]
fn put_nullable(to: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varlong(to, bytes.map_or(-1, |bytes| bytes.len() as i64));
    to.extend_from_slice(bytes.unwrap_or_default());
}

impl Record {
    /// Returns the record's parts.
    #[must_use]
    pub fn parts(&self) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)>> {
        RecordParts {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: self
                .headers
                .iter()
                .map(|h| (&h.key[..], h.value.as_deref())),
        }
    }

    /// Returns the uncompressed size of a batch that holds only this record. In a batch with other
    /// records, it takes [`BATCH_HEADER_BYTES`] less.
    #[must_use]
    pub fn bytes(&self) -> usize {
        record_bytes(self.parts().bytes())
    }
}

/// A record whose parts are borrowed from the decompressed batch: reading one allocates nothing.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    /// Absolute offset.
    pub offset: i64,
    /// Milliseconds since 1970; the batch's maximum where the batch carries log-append time.
    pub timestamp_ms: i64,
    /// Key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// Value; `None` is null.
    pub value: Option<&'a [u8]>,
    headers: HeaderViews<'a>,
    /// Key, value and headers as they are on the wire.
    pub(crate) body: &'a [u8],
}

/// The maximum number of headers in one record. It bounds memory, because a two-byte header takes
/// 64 bytes in a [`Record`].
const HEADERS_MAX: usize = 10_000;

impl<'a> RecordView<'a> {
    /// Reads one record of a batch and checks all of its fields.
    pub(crate) fn read(from: &mut Cursor<'a>, batch: &BatchHeader) -> Result<Self, BatchError> {
        let length = from.count().ok_or(BatchError::Record("length"))?;
        let record = from
            .take(length)
            .ok_or(BatchError::Record("longer than its batch"))?;
        let mut inside = Cursor::new(record);
        inside.byte().ok_or(BatchError::Record("attributes"))?;
        let timestamp_delta = inside
            .varlong()
            .ok_or(BatchError::Record("timestamp delta"))?;
        let offset_delta = inside.varint().ok_or(BatchError::Record("offset delta"))?;
        if offset_delta < 0 || offset_delta > batch.last_offset_delta {
            return Err(BatchError::Record("offset outside of its batch"));
        }
        let body = inside.rest;
        let key = inside.nullable().ok_or(BatchError::Record("key length"))?;
        let value = inside
            .nullable()
            .ok_or(BatchError::Record("value length"))?;
        Ok(Self {
            offset: batch.base_offset.saturating_add(i64::from(offset_delta)),
            timestamp_ms: timestamp_ms(batch, timestamp_delta),
            key,
            value,
            headers: HeaderViews::read(inside)?,
            body,
        })
    }

    /// The headers in order, duplicates kept.
    #[must_use]
    pub fn headers(&self) -> HeaderViews<'a> {
        self.headers
    }

    /// Returns the value of the first header with this name, or `None` if it is missing or null.
    #[must_use]
    pub fn header(&self, wanted: &[u8]) -> Option<&'a [u8]> {
        self.headers().find(|(name, _)| *name == wanted)?.1
    }

    /// Returns the record's parts.
    #[must_use]
    pub fn parts(&self) -> RecordParts<'a, HeaderViews<'a>> {
        RecordParts {
            key: self.key,
            value: self.value,
            headers: self.headers,
        }
    }

    /// Converts the view to an owned record without copying. The view must borrow from `bytes`.
    pub(crate) fn slice_of(&self, bytes: &Bytes) -> Record {
        Record {
            timestamp_ms: self.timestamp_ms,
            key: self.key.map(|key| bytes.slice_ref(key)),
            value: self.value.map(|value| bytes.slice_ref(value)),
            headers: self
                .headers()
                .map(|(key, value)| Header {
                    key: bytes.slice_ref(key),
                    value: value.map(|value| bytes.slice_ref(value)),
                })
                .collect(),
        }
    }
}

fn timestamp_ms(batch: &BatchHeader, delta: i64) -> i64 {
    if batch.is_log_append_time() {
        batch.max_timestamp_ms
    } else {
        batch.base_timestamp_ms.wrapping_add(delta)
    }
}

/// The headers of a record: key and value, in order.
#[derive(Clone, Copy, Debug)]
pub struct HeaderViews<'a> {
    left: usize,
    at: Cursor<'a>,
}

impl<'a> HeaderViews<'a> {
    /// Checks all headers, which must end where the record ends.
    fn read(mut from: Cursor<'a>) -> Result<Self, BatchError> {
        let left = from.count().ok_or(BatchError::Record("header count"))?;
        if left > HEADERS_MAX {
            return Err(BatchError::Record("more headers than a record may have"));
        }
        let headers = Self { left, at: from };
        for _ in 0..left {
            // An overstated count soon fails here, because each header takes at least two bytes.
            read_header(&mut from).ok_or(BatchError::Record("headers longer than their record"))?;
        }
        if from.rest.is_empty() {
            Ok(headers)
        } else {
            Err(BatchError::Record("bytes after the last header"))
        }
    }
}

impl<'a> Iterator for HeaderViews<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        read_header(&mut self.at)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left)) // checked against the bytes when the record was read
    }
}

impl ExactSizeIterator for HeaderViews<'_> {}

#[inline]
fn read_header<'a>(from: &mut Cursor<'a>) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let key_bytes = from.count()?;
    Some((from.take(key_bytes)?, from.nullable()?))
}
