//! Errors in encoding or decoding a protocol message.

/// A frame or message that cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A frame's size is negative or above the limit; the connection is of no use any more.
    #[error("frame of {size} bytes, allowed are: {frame_bytes_max}")]
    FrameSize {
        /// The size that the peer announced.
        size: i64,
        /// The largest size allowed.
        frame_bytes_max: usize,
    },
    /// The message does not follow its schema. Contains the codec's error message.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// A version of an API outside of what this build speaks.
    #[error("api {api_key} has no version: {version}")]
    UnsupportedVersion {
        /// The API's number.
        api_key: i16,
        /// The version asked for.
        version: i16,
    },
}

impl From<kacrab_protocol::ProtocolError> for ProtocolError {
    fn from(error: kacrab_protocol::ProtocolError) -> Self {
        match error {
            kacrab_protocol::ProtocolError::Version(unsupported) => Self::UnsupportedVersion {
                api_key: unsupported.api_key,
                version: unsupported.version,
            },
            other => Self::Malformed(other.to_string()),
        }
    }
}
