//! A byte stream to one of the doors, independent of its transport.

use std::fmt;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::reactor::Reactor;
use base::within;
use smol::Async;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Cursor};

use crate::socket::Socket;

/// A connection that a door accepted.
///
/// The sockets are bare [`Async`] ones, whose waker stays registered until they are ready. hyper
/// relies on that, because it may go to sleep after a pending write followed by a successful one.
/// The sockets of `smol::net` drop their waker on success, so a response longer than the socket's
/// buffer would stall forever.
///
/// A TCP socket that is read in a task of [`spawn`](base::spawn) moves to the reactor of that
/// thread, and is a `Layer` from then on.
///
/// A write completes only once the operating system has the bytes, even through TLS, so callers
/// need not flush. After `Pending`, the caller must retry with the same bytes, which any writer
/// that drains a queue does.
#[derive(Debug)]
pub enum Stream {
    /// A plain TCP connection.
    Tcp(Async<TcpStream>),
    /// A connection over a Unix domain socket.
    Unix(Async<UnixStream>),
    /// A connection through TLS or a WebSocket. It is boxed to keep plain connections small.
    Layer(Box<dyn Duplex>),
}

impl TryFrom<TcpStream> for Stream {
    type Error = io::Error;

    fn try_from(socket: TcpStream) -> io::Result<Stream> {
        // Send small responses immediately.
        let _ = socket.set_nodelay(true);
        Async::new(socket).map(Stream::Tcp)
    }
}

impl TryFrom<UnixStream> for Stream {
    type Error = io::Error;

    fn try_from(socket: UnixStream) -> io::Result<Stream> {
        Async::new(socket).map(Stream::Unix)
    }
}

/// A stream that can be both read and written.
pub trait Duplex: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin> Duplex for T {}

impl Stream {
    /// Wraps a layer that may buffer bytes until it is flushed.
    pub(crate) fn layer(layer: impl Duplex + 'static) -> Stream {
        Stream::Layer(Box::new(Flushed { layer, taken: 0 }))
    }

    /// Peeks at the first byte that the client sent. Returns `None` if the client has disconnected.
    pub async fn first_byte(&self) -> Option<u8> {
        let mut first = [0];
        let count = match self {
            Stream::Tcp(socket) => socket.peek(&mut first).await.ok()?,
            // Only TCP sockets get layers that need to inspect the first byte.
            Stream::Unix(_) | Stream::Layer(_) => 0,
        };
        (count > 0).then_some(first[0])
    }

    /// Moves a TCP socket from smol's reactor to that of this thread, if it has one. After an error
    /// the connection is closed.
    fn adopt(&mut self) -> io::Result<()> {
        if let Stream::Tcp(_) = self
            && let Some(reactor) = Reactor::of_this_thread()
            && let closed = Stream::Layer(Box::new(Cursor::new(<&mut [u8]>::default())))
            && let Stream::Tcp(socket) = std::mem::replace(self, closed)
        {
            *self = Stream::Layer(Box::new(Socket::new(socket.into_inner()?, reactor)?));
        }
        Ok(())
    }

    fn duplex(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        match self.get_mut() {
            Stream::Tcp(socket) => Pin::new(socket),
            Stream::Unix(socket) => Pin::new(socket),
            Stream::Layer(layer) => Pin::new(&mut **layer),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.adopt()?;
        self.duplex().poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.duplex().poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.duplex().poll_flush(cx)
    }

    /// Shuts down the write half. The peer sees the end of the stream, but can still send.
    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match self.get_mut() {
            Stream::Tcp(socket) => socket.get_ref().shutdown(Shutdown::Write),
            Stream::Unix(socket) => socket.get_ref().shutdown(Shutdown::Write),
            Stream::Layer(layer) => return Pin::new(layer).poll_close(cx),
        })
    }
}

/// Wraps a layer so that a write completes only when its bytes have reached the socket.
///
/// TLS buffers the bytes that the socket cannot take, and sends them with the next write or flush.
/// Here every write includes the flush.
#[derive(Debug)]
struct Flushed<L> {
    layer: L,
    /// How many bytes the layer has accepted that are not yet reported to the caller as written.
    taken: usize,
}

impl<L: AsyncRead + Unpin> AsyncRead for Flushed<L> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.layer).poll_read(cx, buffer)
    }
}

impl<L: AsyncWrite + Unpin> AsyncWrite for Flushed<L> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.taken == 0 {
            self.taken = ready!(Pin::new(&mut self.layer).poll_write(cx, bytes))?;
        }
        ready!(Pin::new(&mut self.layer).poll_flush(cx))?;
        let taken = std::mem::take(&mut self.taken);
        Poll::Ready(Ok(taken.min(bytes.len())))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.layer).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.layer).poll_close(cx)
    }
}

/// Limits on how long `linger` waits for the peer, and on how many bytes it discards.
const LINGER_TIMEOUT: Duration = Duration::from_millis(300);
const LINGER_BYTES_MAX: u64 = 1 << 20;

/// Writes the final bytes on a connection, shuts down the write half, and briefly discards further
/// input.
///
/// Closing a socket with unread bytes resets it, and the other side would never see why.
pub async fn linger<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, final_bytes: &[u8]) {
    let work = async {
        stream.write_all(final_bytes).await?;
        stream.close().await?;
        smol::io::copy(stream.take(LINGER_BYTES_MAX), smol::io::sink()).await
    };
    // The result is irrelevant, because the connection ends either way.
    within(LINGER_TIMEOUT, work).await;
}
