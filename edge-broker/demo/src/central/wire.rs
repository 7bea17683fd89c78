//! Connections that carry Kafka's frames, and a listener for the relays and the link.

use std::io;
use std::net::{self, Ipv4Addr, SocketAddr};
use std::time::Duration;

use base::background;
use bytes::{Bytes, BytesMut};
use kafka_wire::protocol::split_frame;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::{TcpListener, TcpStream};
use smol::{Async, Timer};

/// Kafka's default of `socket.request.max.bytes`.
const FRAME_BYTES_MAX: usize = 100 << 20;
/// The length of the size prefix of an encoded frame.
pub const SIZE_BYTES: usize = 4;
const READ_BYTES: usize = 64 << 10;
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// A connection that sends and receives Kafka frames. It adds and strips their size prefix.
pub struct Wire {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Wire {
    /// Connects to a broker.
    pub async fn connect(address: &str) -> io::Result<Wire> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Wire::new(stream))
    }

    /// Wraps an open connection.
    pub fn new(stream: TcpStream) -> Wire {
        let buffer = BytesMut::new();
        Wire { stream, buffer }
    }

    /// Reads the next frame. Returns `None` if the peer has closed the connection.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            let frame = split_frame(&mut self.buffer, FRAME_BYTES_MAX);
            if let Some(frame) = frame.map_err(io::Error::other)? {
                return Ok(Some(frame));
            }
            let count = self.stream.read(&mut chunk).await?;
            if count == 0 {
                return Ok(None);
            }
            self.buffer.extend_from_slice(&chunk[..count]);
        }
    }

    /// Sends a frame.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        let size = (frame.len() as u32).to_be_bytes();
        self.stream.write_all(&[&size[..], frame].concat()).await
    }
}

/// Listens on a free port of this machine, and serves each connection in a task of its own.
pub fn serve<S>(connection: impl Fn(TcpStream) -> S + Send + 'static) -> io::Result<SocketAddr>
where
    S: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::from(Async::<net::TcpListener>::bind((Ipv4Addr::LOCALHOST, 0))?);
    let address = listener.local_addr()?;
    let accept = async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                Timer::after(ACCEPT_RETRY).await;
                continue;
            };
            // This fails only if the connection is already closed.
            if stream.set_nodelay(true).is_ok() {
                background::spawn(connection(stream)).detach();
            }
        }
    };
    background::spawn::<()>(accept).detach();
    Ok(address)
}
