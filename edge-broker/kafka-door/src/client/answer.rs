//! The outcome of a request: an answer now, an answer later, or the end of the connection.

use bytes::{Bytes, BytesMut};
use kafka_wire::protocol::ProtocolError;

use crate::budget::Permit;

/// The answer to a request with its memory, once the log has what it brought. An empty value means
/// that it wants none. It is a task: the memory of the request comes back whatever the connection
/// waits for.
pub type Later = smol::Task<Result<(BytesMut, Permit), Closed>>;

/// The answer of a handler.
pub enum Answer {
    /// A whole frame.
    Now(BytesMut),
    /// A whole frame, in pieces.
    Pieces(Vec<Bytes>),
    /// The answer comes in its turn.
    Later(Later),
}

/// The reason why a connection ends.
#[derive(Debug)]
pub enum Closed {
    /// The client left.
    Gone,
    /// It had nothing to say for long.
    Idle,
    /// The mistake and its remedy, always in the same words, and more about this one.
    For(&'static str, String),
}

impl From<std::io::Error> for Closed {
    fn from(_: std::io::Error) -> Closed {
        Closed::Gone
    }
}

impl From<ProtocolError> for Closed {
    fn from(error: ProtocolError) -> Closed {
        Closed::For("its request cannot be read", error.to_string())
    }
}
