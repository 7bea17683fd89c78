//! Reads the body of a request, and writes it to the MQTT connection as a PUBLISH.
//!
//! A body with a length passes through as it arrives. A chunked one is collected first, because a
//! PUBLISH begins with its length. Meanwhile it counts towards the doors' buffers.

use base::within;
use bytes::BytesMut;
use door::Stream;
use edge_site::{Held, Memory};
use smol::future::yield_now;
use smol::io::{AsyncWrite, AsyncWriteExt};

use super::chunks::Decoder;
use super::packet::PacketStart;
use super::request::{Body, Request};
use super::{STALL_TIMEOUT, write};
use crate::codec::packet::Violation;
use crate::connection::read_some;
use crate::session::clients::no_memory;

/// A chunked body is kept in pieces of at least this size, so that it is never copied to grow. One
/// that is smaller is accepted whenever its connection is.
const PIECE_BYTES: usize = 16 << 10;

const EMPTY_CHUNKS: &str = "the chunked body is empty: to publish the query, send no \
                            Transfer-Encoding";

pub(super) enum Failure {
    /// The sender has left or stalled, or the connection has stopped reading. Nothing is stored.
    Incomplete,
    /// Nothing of the PUBLISH has been written.
    Refused(Violation),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Failure {
        Failure::Refused(violation)
    }
}

pub(super) struct Upload<'a> {
    pub(super) http: &'a mut Stream,
    pub(super) request: &'a Request,
    pub(super) start: PacketStart,
    /// The bytes of the body that have been read and not yet handled.
    pub(super) received: BytesMut,
    pub(super) memory: &'a Memory,
}

impl Upload<'_> {
    /// Also succeeds if the connection has closed, because its last packet then says why.
    pub(super) async fn run(mut self, mqtt: &mut (impl AsyncWrite + Unpin)) -> Result<(), Failure> {
        if self.request.expects_continue {
            let written = write(self.http, b"HTTP/1.1 100 Continue\r\n\r\n").await;
            written.ok_or(Failure::Incomplete)?;
        }
        match self.request.body {
            Body::Chunked => self.pass_chunks(mqtt).await,
            body => self.pass_bytes(body.declared_bytes(), mqtt).await,
        }
    }

    async fn pass_bytes(
        &mut self,
        body_bytes: usize,
        mqtt: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Failure> {
        self.received.truncate(body_bytes);
        let mut missing = body_bytes - self.received.len();
        let mut piece = self.start.encode(body_bytes);
        piece.extend_from_slice(&std::mem::take(&mut self.received));
        while pass(mqtt, &piece).await? && missing > 0 {
            piece.clear();
            read(self.http, &mut piece).await?;
            piece.truncate(missing);
            missing -= piece.len();
        }
        Ok(())
    }

    async fn pass_chunks(&mut self, mqtt: &mut (impl AsyncWrite + Unpin)) -> Result<(), Failure> {
        let mut held = Held::of(self.memory.doors());
        let pieces = self.collect_chunks(&mut held).await?;
        let body_bytes = held.bytes();
        if body_bytes == 0 && self.request.has_fields {
            return Err(Violation::malformed(EMPTY_CHUNKS).into());
        }
        let mut is_open = pass(mqtt, &self.start.encode(body_bytes)).await?;
        for piece in pieces {
            is_open = is_open && pass(mqtt, &piece).await?;
            held.set(held.bytes() - piece.len());
        }
        Ok(())
    }

    /// Returns the whole body, and leaves `held` at its size.
    async fn collect_chunks(&mut self, held: &mut Held) -> Result<Vec<Vec<u8>>, Failure> {
        let mut decoder = Decoder::default();
        let mut pieces = Vec::new();
        let mut pieces_bytes = 0;
        let mut piece = Vec::new();
        loop {
            let decoded = decoder.decode(&std::mem::take(&mut self.received), &mut piece);
            decoded.map_err(Violation::malformed)?;
            let body_bytes = pieces_bytes + piece.len();
            let announced_bytes = body_bytes.saturating_add(decoder.missing_bytes());
            self.start.check(announced_bytes)?;
            if piece.len() >= PIECE_BYTES || decoder.is_complete() {
                piece.shrink_to_fit();
                pieces.push(std::mem::take(&mut piece));
                pieces_bytes = body_bytes;
            }
            held.set(pieces_bytes + piece.capacity());
            if body_bytes > PIECE_BYTES {
                self.check_memory()?;
            }
            if decoder.is_complete() {
                return Ok(pieces);
            }
            yield_now().await;
            read(self.http, &mut self.received).await?;
        }
    }

    /// A body that is being collected cannot wait for memory, because others may wait for what it
    /// holds. It is refused long before the buffers are so full that other clients lose messages.
    fn check_memory(&self) -> Result<(), Violation> {
        let buffers = self.memory.doors();
        if buffers.bytes() > buffers.bytes_max() / 2 {
            self.memory.note_refusal("a chunked HTTP body");
            return Err(no_memory());
        }
        Ok(())
    }
}

async fn read(http: &mut Stream, received: &mut BytesMut) -> Result<(), Failure> {
    match within(STALL_TIMEOUT, read_some(http, received)).await {
        Some(Ok(1..)) => Ok(()),
        _ => Err(Failure::Incomplete),
    }
}

/// Writes to the connection, and returns whether it is still open.
async fn pass(mqtt: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Result<bool, Failure> {
    let written = within(STALL_TIMEOUT, mqtt.write_all(bytes)).await;
    Ok(written.ok_or(Failure::Incomplete)?.is_ok())
}
