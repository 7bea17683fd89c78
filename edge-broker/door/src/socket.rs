//! A socket registered with the doors' reactor. It skips reads that are known to return nothing.

use std::cell::Cell;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use base::reactor::{Reactor, Readiness};
use smol::io::{AsyncRead, AsyncWrite};

use crate::stall;

/// How long a drained socket is assumed to stay empty, unless an event arrives.
///
/// After the process has stalled, a timer may fire before the pending events are seen. The last
/// read before a client is timed out must then really reach the socket.
const EMPTY_TIME_MAX: Duration = Duration::from_millis(50);

thread_local! {
    /// A socket that was drained before this time is not assumed to be empty.
    static RECHECK_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes the next read of each socket on this thread reach the socket. Call it before you conclude
/// that a client has sent nothing more, because the reactor may not have seen the event yet.
pub fn recheck_sockets() {
    RECHECK_AT.set(Some(Instant::now()));
}

/// A TCP socket that never blocks. A waker stays registered until the socket is ready.
pub(crate) struct Socket {
    socket: TcpStream,
    reactor: &'static Reactor,
    /// The time of the last read, if that read drained the socket.
    emptied_at: Option<Instant>,
}

impl Socket {
    pub(crate) fn new(socket: TcpStream, reactor: &'static Reactor) -> io::Result<Socket> {
        reactor.register(socket.as_fd())?;
        if stall::was_closed_in_stall(socket.as_fd()) {
            stall::report_unread(true);
        }
        Ok(Socket {
            socket,
            reactor,
            emptied_at: None,
        })
    }

    fn readiness<T>(&self, act: impl FnOnce(&mut Readiness) -> T) -> T {
        self.reactor.with(self.socket.as_raw_fd() as usize, act)
    }
}

/// Stores the task's waker and returns the replaced one, to be dropped outside the lock.
fn register(slot: &mut Option<Waker>, cx: &Context<'_>) -> Option<Waker> {
    match slot {
        Some(stored) if stored.will_wake(cx.waker()) => None,
        _ => slot.replace(cx.waker().clone()),
    }
}

fn unless_blocked(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        // Register the waker before reading, so that no event is missed in between.
        let (is_readable, _replaced) = self.readiness(|it| {
            let is_readable = std::mem::take(&mut it.is_readable) || it.is_exceptional;
            if let Some(was_closed) = it.was_closed_in_stall.take() {
                stall::report_unread(was_closed);
            }
            (is_readable, register(&mut it.reader, cx))
        });
        let now = Instant::now();
        let is_recent = |at: Instant| now < at + EMPTY_TIME_MAX && Some(at) > RECHECK_AT.get();
        if !is_readable && self.emptied_at.is_some_and(is_recent) {
            return Poll::Pending;
        }
        let read = unless_blocked(self.socket.read(buffer));
        let is_emptied = match read {
            Poll::Ready(Ok(count)) => (1..buffer.len()).contains(&count),
            Poll::Ready(Err(_)) => false,
            Poll::Pending => true,
        };
        self.emptied_at = is_emptied.then_some(now);
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = unless_blocked(self.socket.write(bytes));
        if written.is_ready() {
            return written;
        }
        // Register and try again, because the event may have arrived before the waker was stored.
        self.readiness(|it| register(&mut it.writer, cx));
        unless_blocked(self.socket.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(Shutdown::Write))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.readiness(std::mem::take);
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket.fmt(f)
    }
}

#[cfg(test)]
mod tests;
