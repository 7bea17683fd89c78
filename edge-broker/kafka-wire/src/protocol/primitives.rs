//! The protocol's strings, arrays and tags, for the messages written by hand.
//!
//! Each comes in two forms: lengths of fixed size, or "compact" ones in flexible versions, which
//! also end every structure with tagged fields. A `Reader` or `Writer` knows which form it is in.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kacrab_protocol::primitives as fixed;
use kacrab_protocol::primitives::read_unsigned_varint;
use kacrab_protocol::string::{self, KafkaString};
use kacrab_protocol::{bytes_io, uuid};

use super::{KafkaUuid, ProtocolError};

type Result<T> = std::result::Result<T, ProtocolError>;

/// How many array elements one message may have. Elements of three bytes become structures of a
/// hundred, so a frame of megabytes must not be all elements.
pub(super) const ELEMENTS_MAX: usize = 1 << 15;

/// Reads fields off the front of a message.
pub(super) struct Reader<'a> {
    bytes: &'a mut Bytes,
    flexible: bool,
    elements_left: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a mut Bytes, flexible: bool) -> Self {
        Self {
            bytes,
            flexible,
            elements_left: ELEMENTS_MAX,
        }
    }

    pub(super) fn i16(&mut self) -> Result<i16> {
        fixed::read_i16(self.bytes).map_err(malformed)
    }

    pub(super) fn i32(&mut self) -> Result<i32> {
        fixed::read_i32(self.bytes).map_err(malformed)
    }

    pub(super) fn i64(&mut self) -> Result<i64> {
        fixed::read_i64(self.bytes).map_err(malformed)
    }

    pub(super) fn uuid(&mut self) -> Result<KafkaUuid> {
        Ok(uuid::read_uuid(self.bytes)?)
    }

    pub(super) fn string(&mut self) -> Result<KafkaString> {
        let read = if self.flexible {
            string::read_compact_string
        } else {
            string::read_string
        };
        read(self.bytes).map_err(malformed).and_then(check_length)
    }

    pub(super) fn nullable_string(&mut self) -> Result<Option<KafkaString>> {
        let read = if self.flexible {
            string::read_compact_nullable_string
        } else {
            string::read_nullable_string
        };
        let string = read(self.bytes).map_err(malformed)?;
        string.map(check_length).transpose()
    }

    /// Reads a nullable byte field without copying it.
    pub(super) fn nullable_bytes(&mut self) -> Result<Option<Bytes>> {
        let read = if self.flexible {
            bytes_io::read_compact_nullable_bytes
        } else {
            bytes_io::read_nullable_bytes
        };
        read(self.bytes).map_err(malformed)
    }

    /// An array; null counts as empty.
    pub(super) fn array<T>(
        &mut self,
        element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        Ok(self.nullable_array(element)?.unwrap_or_default())
    }

    /// An array or null. Memory grows with the elements read, not with the count.
    pub(super) fn nullable_array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let count = if self.flexible {
            fixed::read_compact_array_length(self.bytes)
        } else {
            fixed::read_array_length(self.bytes)
        };
        let Ok(count) = usize::try_from(count.map_err(malformed)?) else {
            return Ok(None);
        };
        let mut elements = Vec::new();
        for _ in 0..count {
            self.count(1)?;
            elements.push(element(self)?);
        }
        Ok(Some(elements))
    }

    /// Counts elements towards the limit of the message.
    pub(super) fn count(&mut self, elements: usize) -> Result<()> {
        self.elements_left = self.elements_left.checked_sub(elements).ok_or_else(|| {
            malformed(format_args!(
                "more array elements than allowed: {ELEMENTS_MAX}"
            ))
        })?;
        Ok(())
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn skip(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.bytes.len() {
            return Err(malformed("field is cut short"));
        }
        self.bytes.advance(bytes);
        Ok(())
    }

    /// Skips tagged fields, which only flexible versions have.
    pub(super) fn skip_tags(&mut self) -> Result<()> {
        self.tags(|_, _| Ok(()))
    }

    /// Hands every tagged field to `field`, with a reader that ends where the field ends.
    pub(super) fn tags(
        &mut self,
        mut field: impl FnMut(u32, &mut Reader<'_>) -> Result<()>,
    ) -> Result<()> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..read_unsigned_varint(self.bytes).map_err(malformed)? {
            let tag = read_unsigned_varint(self.bytes).map_err(malformed)?;
            let length = read_unsigned_varint(self.bytes).map_err(malformed)? as usize;
            if length > self.bytes.len() {
                return Err(malformed("tagged field is cut short"));
            }
            let mut bytes = self.bytes.split_to(length);
            let mut inside = Reader::new(&mut bytes, true);
            inside.elements_left = self.elements_left;
            field(tag, &mut inside)?;
            self.elements_left = inside.elements_left;
        }
        Ok(())
    }
}

/// Appends fields to a buffer, or only measures their size.
pub(super) struct Writer<'a> {
    bytes: &'a mut BytesMut,
    flexible: bool,
    /// The number of payload bytes that were counted instead of copied. `None` unless the writer is
    /// only measuring.
    left_out_bytes: Option<usize>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(bytes: &'a mut BytesMut, flexible: bool) -> Self {
        Self {
            bytes,
            flexible,
            left_out_bytes: None,
        }
    }

    /// Returns the number of bytes that `write` would produce, without copying the record batches.
    pub(super) fn count(
        flexible: bool,
        write: impl FnOnce(&mut Writer<'_>) -> Result<()>,
    ) -> Result<usize> {
        let mut bytes = BytesMut::new();
        let mut counting = Writer::new(&mut bytes, flexible);
        counting.left_out_bytes = Some(0);
        write(&mut counting)?;
        let left_out_bytes = counting.left_out_bytes.unwrap_or_default();
        Ok(bytes.len() + left_out_bytes)
    }

    pub(super) fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    pub(super) fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    pub(super) fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    pub(super) fn uuid(&mut self, value: &KafkaUuid) {
        self.bytes.put_slice(&value.to_bytes());
    }

    pub(super) fn string(&mut self, value: &KafkaString) -> Result<()> {
        let write = if self.flexible {
            string::write_compact_string
        } else {
            string::write_string
        };
        write(self.bytes, value).map_err(malformed)
    }

    pub(super) fn nullable_string(&mut self, value: Option<&KafkaString>) -> Result<()> {
        let write = if self.flexible {
            string::write_compact_nullable_string
        } else {
            string::write_nullable_string
        };
        write(self.bytes, value).map_err(malformed)
    }

    /// Writes a nullable byte field and returns the written copy, so that the caller can patch it.
    /// The slice is empty if the writer is only measuring.
    pub(super) fn nullable_bytes(&mut self, value: Option<&[u8]>) -> Result<&mut [u8]> {
        self.length(value.map(<[u8]>::len))?;
        let (start, value) = (self.bytes.len(), value.unwrap_or_default());
        match &mut self.left_out_bytes {
            Some(left_out_bytes) => *left_out_bytes += value.len(),
            None => self.bytes.put_slice(value),
        }
        Ok(&mut self.bytes[start..])
    }

    /// Writes only the length prefix of a byte field, and returns the position at which its
    /// contents belong.
    pub(super) fn gap(&mut self, bytes: usize) -> Result<usize> {
        self.length(Some(bytes))?;
        Ok(self.bytes.len())
    }

    pub(super) fn array<T>(
        &mut self,
        elements: &[T],
        element: impl FnMut(&mut Self, &T) -> Result<()>,
    ) -> Result<()> {
        self.nullable_array(Some(elements), element)
    }

    pub(super) fn nullable_array<T>(
        &mut self,
        elements: Option<&[T]>,
        mut element: impl FnMut(&mut Self, &T) -> Result<()>,
    ) -> Result<()> {
        self.length(elements.map(<[T]>::len))?;
        let mut elements = elements.unwrap_or_default().iter();
        elements.try_for_each(|each| element(self, each))
    }

    /// Length of an array or of bytes. `None` means null.
    fn length(&mut self, length: Option<usize>) -> Result<()> {
        let length = length.map_or(Ok(-1), i32::try_from).map_err(malformed)?;
        if self.flexible {
            fixed::write_compact_array_length(self.bytes, length);
        } else {
            fixed::write_array_length(self.bytes, length);
        }
        Ok(())
    }

    /// Ends a structure with one tagged field; for flexible versions only.
    pub(super) fn tagged(
        &mut self,
        tag: u32,
        write: impl FnOnce(&mut Writer<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut field = BytesMut::new();
        write(&mut Writer::new(&mut field, true))?;
        for number in [1, tag, field.len() as u32] {
            fixed::write_unsigned_varint(self.bytes, number);
        }
        self.bytes.put_slice(&field);
        Ok(())
    }

    /// Ends a structure: no tagged fields.
    pub(super) fn no_tags(&mut self) {
        if self.flexible {
            self.bytes.put_u8(0);
        }
    }
}

/// Checks the length of a string. Kafka limits compact strings to what the older, 16-bit length can
/// express.
fn check_length(string: KafkaString) -> Result<KafkaString> {
    match string.len() {
        ..=STRING_BYTES_MAX => Ok(string),
        bytes => Err(malformed(format_args!("string is too long: {bytes}"))),
    }
}

const STRING_BYTES_MAX: usize = i16::MAX as usize;

pub(super) fn malformed(error: impl std::fmt::Display) -> ProtocolError {
    ProtocolError::Malformed(error.to_string())
}
