//! The outcome of a request: an answer now, an answer later, or the end of the connection.

use bytes::{Bytes, BytesMut};
use kafka_wire::protocol::ProtocolError;

use crate::budget::Permit;

/// A deferred response and its memory permit, ready once the request's data is in the log. The
/// bytes are empty if the client expects no response. It runs as a separate task, so the request's
/// memory is released even while the connection is blocked.
pub type Later = smol::Task<Result<(BytesMut, Permit), Closed>>;

/// The answer of a handler.
pub enum Answer {
    /// A whole frame.
    Now(BytesMut),
    /// A whole frame, in pieces.
    Pieces(Vec<Bytes>),
    /// A deferred response, which is sent in request order once it is ready.
    Later(Later),
}

/// The reason why a connection ends.
#[derive(Debug)]
pub enum Closed {
    /// The client left.
    Gone,
    /// The connection was idle for too long.
    Idle,
    /// The gateway closes the connection. Holds a fixed message with the cause and remedy, and
    /// details of this occurrence.
    ByGateway(&'static str, String),
}

impl From<std::io::Error> for Closed {
    fn from(_: std::io::Error) -> Closed {
        Closed::Gone
    }
}

impl From<ProtocolError> for Closed {
    fn from(error: ProtocolError) -> Closed {
        Closed::ByGateway("its request cannot be read", error.to_string())
    }
}
