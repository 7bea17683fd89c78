//! Moves bytes between the socket and the session.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::within;
use bytes::Bytes;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use uplink::{Dialed, Ms};

use crate::dial::socket_error;
use crate::session::Session;

const READ_BYTES: usize = 32 << 10;
/// The time allowed for writing the last bytes and closing the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Socket {
    dialed: Dialed,
    chunk: Box<[u8]>,
    /// TLS may hold bytes that it has not passed on.
    needs_flush: bool,
    /// Whether a write has failed. The socket is still read to its end, because the broker may have
    /// sent a reason.
    is_broken: bool,
    moved_bytes: u64,
}

impl Socket {
    pub(super) fn new(dialed: Dialed) -> Socket {
        let chunk = vec![0; READ_BYTES].into();
        Socket {
            dialed,
            chunk,
            needs_flush: false,
            is_broken: false,
            moved_bytes: 0,
        }
    }

    /// Writes and reads once. Returns `Ready` if either changed the session.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        session: &mut Session,
        now: Ms,
    ) -> Poll<()> {
        let unsent = session.bytes_to_send().len();
        if !self.is_broken {
            self.is_broken = matches!(self.poll_write(cx, session, now), Poll::Ready(Err(_)));
        }
        let has_written = session.bytes_to_send().len() < unsent;
        let has_read = session.wants_bytes(now) && self.poll_read(cx, session, now).is_ready();
        if has_written || has_read {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        session: &mut Session,
        now: Ms,
    ) -> Poll<io::Result<()>> {
        let mut stream = Pin::new(&mut self.dialed.stream);
        while !session.bytes_to_send().is_empty() {
            match ready!(stream.as_mut().poll_write(cx, session.bytes_to_send()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => session.handle_written(count, now),
            }
            self.needs_flush = true;
        }
        if self.needs_flush {
            ready!(stream.poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, session: &mut Session, now: Ms) -> Poll<()> {
        let error = match ready!(Pin::new(&mut self.dialed.stream).poll_read(cx, &mut self.chunk)) {
            Ok(0) => io::ErrorKind::UnexpectedEof.into(),
            Ok(count) => {
                session.handle_bytes(&self.chunk[..count], now);
                return Poll::Ready(());
            }
            Err(error) => error,
        };
        session.handle_closed(socket_error(&self.dialed.address, &error), now);
        Poll::Ready(())
    }

    /// While the session awaits a PINGRESP, notifies it if the connection is still transferring
    /// bytes. Returns whether it awaits one.
    pub(super) fn poll_progress(&mut self, session: &mut Session, now: Ms) -> bool {
        if !session.awaits_pong() {
            return false;
        }
        let moved_bytes = self.dialed.traffic.moved_bytes();
        if std::mem::replace(&mut self.moved_bytes, moved_bytes) < moved_bytes {
            session.handle_tcp_progress(now);
        }
        true
    }

    /// Writes the last bytes, and waits briefly for the broker to close. Dropping a socket with
    /// unread data resets the connection, and the broker might then miss those bytes.
    pub(super) async fn close(mut self, last_bytes: Bytes) {
        let stream = &mut self.dialed.stream;
        let close = async {
            stream.write_all(&last_bytes).await?;
            stream.flush().await?;
            while stream.read(&mut self.chunk).await? > 0 {}
            io::Result::Ok(())
        };
        within(CLOSE_TIMEOUT, close).await;
    }
}
