//! The errors from decoding untrusted record batches.

/// A batch or one of its records is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// Fewer bytes than the batch says it has; at the end of a Fetch response this is normal.
    #[error("batch is cut short: {available} of {needed} bytes")]
    Truncated {
        /// Bytes the batch needs.
        needed: usize,
        /// Bytes that are available.
        available: usize,
    },
    /// Bytes follow where the batch, or its last record, should end.
    #[error("bytes after the end of the batch: {0}")]
    TrailingBytes(usize),
    /// The length field is impossible.
    #[error("impossible batch length: {0}")]
    BatchLength(i32),
    /// Not record batch format 2.
    #[error("record format not supported, only format 2 is: {0}")]
    Magic(i8),
    /// The checksum does not match the bytes.
    #[error("batch checksum {stored:08x} does not match its bytes: {computed:08x}")]
    Crc {
        /// The checksum in the batch.
        stored: u32,
        /// The checksum of its bytes.
        computed: u32,
    },
    /// Record count and last offset delta contradict each other.
    #[error("record count {count} contradicts the last offset delta: {last_offset_delta}")]
    RecordCount {
        /// Records the batch says it has.
        count: i32,
        /// The batch's last offset delta.
        last_offset_delta: i32,
    },
    /// Attributes name a codec that does not exist.
    #[error("unknown compression codec: {0}")]
    UnknownCompression(i16),
    /// A record inside the batch is damaged, as the message describes.
    #[error("damaged record: {0}")]
    Record(&'static str),
    /// The compressed payload is damaged.
    #[error("damaged {codec} payload: {message}")]
    Compressed {
        /// The name of the codec.
        codec: &'static str,
        /// The codec's error message.
        message: String,
    },
    /// The payload would be larger than the caller allows.
    #[error("decompressed batch exceeds the allowed bytes: {decompressed_bytes_max}")]
    TooLarge {
        /// The cap that was given.
        decompressed_bytes_max: usize,
    },
}
