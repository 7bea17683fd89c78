//! A connection to one of our doors, whatever carries it.

use std::fmt;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use smol::Async;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Cursor};

use crate::reactor::Reactor;
use crate::socket::Socket;
use crate::within;

/// A connection that a door accepted.
///
/// The sockets are bare [`Async`] ones: their waker stays registered until they are ready. hyper
/// counts on that: it may go to sleep after a write that succeeded behind one that had to wait.
/// The sockets of `smol::net` forget their waker with the success, and an answer longer than the
/// socket's buffer then stops midway for ever.
///
/// A TCP socket that is read in a task of [`spawn`](crate::spawn) moves to the reactor of that
/// thread, and is a `Layer` from then on.
///
/// Bytes count as written once the system has them, also through TLS, so nobody has to flush. A
/// writer that got `Pending` has to come again with the same bytes, as all do that write a queue.
#[derive(Debug)]
pub enum Stream {
    /// Over a network.
    Tcp(Async<TcpStream>),
    /// From a program on this machine.
    Unix(Async<UnixStream>),
    /// Through TLS or a WebSocket. In a box: ten thousand plain connections pay nothing for it.
    Layer(Box<dyn Duplex>),
}

impl TryFrom<TcpStream> for Stream {
    type Error = io::Error;

    fn try_from(socket: TcpStream) -> io::Result<Stream> {
        // Small answers leave at once.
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

/// Both directions of any variant.
pub trait Duplex: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin> Duplex for T {}

impl Stream {
    /// A connection through a layer that may keep bytes until it is flushed.
    pub(crate) fn layer(layer: impl Duplex + 'static) -> Stream {
        Stream::Layer(Box::new(Flushed { layer, taken: 0 }))
    }

    /// The first byte that the client sent, which stays to be read; none if the client left.
    pub async fn first_byte(&self) -> Option<u8> {
        let mut first = [0];
        let count = match self {
            Stream::Tcp(socket) => socket.peek(&mut first).await.ok()?,
            // Only sockets of a network have layers whose beginning matters.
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

    /// Ends our half: the other side reads the end and can still be heard.
    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match self.get_mut() {
            Stream::Tcp(socket) => socket.get_ref().shutdown(Shutdown::Write),
            Stream::Unix(socket) => socket.get_ref().shutdown(Shutdown::Write),
            Stream::Layer(layer) => return Pin::new(layer).poll_close(cx),
        })
    }
}

/// A layer that says "written" only when its bytes have left.
///
/// TLS takes bytes that the socket has no room for, and sends them with the next ones or with a
/// flush. Here each write includes the flush.
#[derive(Debug)]
struct Flushed<L> {
    layer: L,
    /// Bytes that the layer took, and that the caller still has.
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

/// How long the other side may take to read our last bytes, and how much of it is still read.
const LINGER_TIMEOUT: Duration = Duration::from_millis(300);
const LINGER_BYTES_MAX: u64 = 1 << 20;

/// Writes the last bytes on a connection, ends our half, and reads what still comes, for a moment.
///
/// Closing a socket with unread bytes resets it, and the other side would never see why.
pub async fn linger<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, last_words: &[u8]) {
    let work = async {
        stream.write_all(last_words).await?;
        stream.close().await?;
        smol::io::copy(stream.take(LINGER_BYTES_MAX), smol::io::sink()).await
    };
    // The connection is over, however that goes.
    within(LINGER_TIMEOUT, work).await;
}
