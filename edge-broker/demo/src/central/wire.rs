//! Connections that carry Kafka's frames, and the uplink that may stand in their way.
//!
//! Used by the relays towards the gateway, and by relays and the reader towards central.

use std::io;
use std::net::{self, Ipv4Addr};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_wire::protocol::split_frame;
use smol::future::or;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::{TcpListener, TcpStream};
use smol::{Async, Timer};

use crate::uplink::{State, Uplink};

/// Kafka's default of `socket.request.max.bytes`.
const FRAME_BYTES_MAX: usize = 100 << 20;
/// A frame that was just encoded begins with its size.
pub const SIZE_BYTES: usize = 4;
const READ_BYTES: usize = 64 << 10;
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// One connection. Its frames are without their size.
pub struct Wire {
    stream: TcpStream,
    buffer: BytesMut,
    uplink: Uplink,
    /// Those of the uplink when the connection was opened.
    breaks: u64,
}

impl Wire {
    /// Connects to a broker, with nothing in the way.
    pub async fn connect(address: &str) -> io::Result<Wire> {
        Wire::new(TcpStream::connect(address).await?, Uplink::default())
    }

    fn new(stream: TcpStream, uplink: Uplink) -> io::Result<Wire> {
        stream.set_nodelay(true)?;
        Ok(Wire {
            stream,
            buffer: BytesMut::new(),
            breaks: uplink.breaks(),
            uplink,
        })
    }

    /// The next frame; none when the other side closed.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            let frame = split_frame(&mut self.buffer, FRAME_BYTES_MAX);
            if let Some(frame) = frame.map_err(io::Error::other)? {
                // Bytes that were read during a black hole have not arrived yet.
                self.uplink.passes(self.breaks).await;
                return Ok(Some(frame));
            }
            let count = self.stream.read(&mut chunk).await?;
            if count == 0 {
                return Ok(None);
            }
            self.buffer.extend_from_slice(&chunk[..count]);
        }
    }

    /// Sends a frame. An answer into a black hole is lost: the request is done, and the client
    /// does not know it.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.uplink.passes(self.breaks).await;
        let size = (frame.len() as u32).to_be_bytes();
        self.stream.write_all(&size).await?;
        self.stream.write_all(frame).await
    }
}

/// Listens on a free port of this machine.
pub fn listen() -> io::Result<TcpListener> {
    Ok(Async::<net::TcpListener>::bind((Ipv4Addr::LOCALHOST, 0))?.into())
}

/// Serves what connects through the uplink, each connection until it ends or is broken.
pub async fn accept<S>(listener: TcpListener, uplink: Uplink, serve: impl Fn(Wire) -> S)
where
    S: Future<Output = io::Result<()>> + Send + 'static,
{
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            Timer::after(ACCEPT_AGAIN).await;
            continue;
        };
        let Ok(wire) = Wire::new(stream, uplink.clone()) else {
            continue; // gone already
        };
        if uplink.state() == State::Refused {
            continue; // dropped
        }
        let (uplink, breaks, served) = (uplink.clone(), wire.breaks, serve(wire));
        let broken = async move {
            uplink.broken(breaks).await;
            Ok(())
        };
        // A connection ends by either side, or by a request that Kafka would hang up on.
        smol::spawn(or(broken, served)).detach();
    }
}
