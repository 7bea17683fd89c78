//! Bytes on the sockets of an uplink, as the operator of the link would count them.
//!
//! Counted on the TCP socket, so after TLS; headers of TCP and IP are not included. The site's log
//! keeps the sum over restarts. `kill -9` forgets at most the last ten minutes of an idle link.

mod month;

use std::{
    io,
    os::fd::AsRawFd,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use edge_site::{LinkMonth, LinkUse};

use smol::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::LinkStatus;

/// Totals over all connections.
#[derive(Debug, Default)]
pub struct Meter {
    sent: AtomicU64,
    received: AtomicU64,
    reported: Mutex<Reported>,
}

/// Bytes that the site has been told.
#[derive(Debug, Default, Clone, Copy)]
struct Reported {
    /// The month as the site has it.
    month: LinkMonth,
    sent: u64,
    received: u64,
}

impl Meter {
    /// Goes on with the month that the site remembers.
    pub fn resume(&self, month: LinkMonth) {
        self.reported().month = month;
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        door::lock(&self.reported)
    }

    fn totals(&self) -> (u64, u64) {
        let of = |total: &AtomicU64| total.load(Ordering::Relaxed);
        (of(&self.sent), of(&self.received))
    }

    /// A snapshot.
    pub fn status(&self, wall_ms: i64) -> LinkStatus {
        // Locked first: the totals are then at least what was kept.
        let reported = *self.reported();
        let (sent_bytes, received_bytes) = self.totals();
        let (sent, received) = (
            sent_bytes - reported.sent,
            received_bytes - reported.received,
        );
        let mut month = reported.month;
        month.add(month::used(wall_ms, sent, received));
        let projected = month::projected_bytes(&month, wall_ms);
        LinkStatus {
            sent_bytes,
            received_bytes,
            month_bytes: month.bytes(),
            month_projected_bytes: Some(projected).filter(|bytes| *bytes > 0),
            month_bytes_max: None,
        }
    }

    /// Bytes moved since the last call, for the site; none if none did.
    pub fn take(&self, wall_ms: i64) -> Option<LinkUse> {
        let mut reported = self.reported();
        let (sent, received) = self.totals();
        let used = month::used(wall_ms, sent - reported.sent, received - reported.received);
        if used.sent_bytes + used.received_bytes == 0 {
            return None;
        }
        (reported.sent, reported.received) = (sent, received);
        reported.month.add(used);
        Some(used)
    }
}

/// A TCP stream that counts, in total and for itself.
#[derive(Debug)]
pub(crate) struct Metered {
    stream: TcpStream,
    meter: Arc<Meter>,
    traffic: Arc<Traffic>,
}

/// Bytes of one connection: they say whether it is worth waiting for.
#[derive(Debug)]
pub struct Traffic {
    stream: TcpStream,
    written: AtomicU64,
    received: AtomicU64,
    silent_until: Mutex<Instant>,
}

impl Metered {
    pub fn new(stream: TcpStream, meter: Arc<Meter>) -> (Self, Arc<Traffic>) {
        let traffic = Arc::new(Traffic {
            stream: stream.clone(),
            written: AtomicU64::new(0),
            received: AtomicU64::new(0),
            silent_until: Mutex::new(Instant::now()),
        });
        let metered = Self {
            stream,
            meter,
            traffic: traffic.clone(),
        };
        (metered, traffic)
    }
}

impl Traffic {
    /// Bytes that the other side's TCP has acknowledged, and those that came from it.
    ///
    /// What was written is not yet on its way: of 180 kB in the socket, 64 kbit/s carry the last
    /// after 22 s.
    pub fn moved_bytes(&self) -> u64 {
        let moved = self.written.load(Ordering::Relaxed) + self.received.load(Ordering::Relaxed);
        moved.saturating_sub(self.unacknowledged_bytes())
    }

    /// The other side has announced that it will read nothing for so long, as a Kafka broker does
    /// to enforce a quota. Timeouts count from the end of that.
    pub fn expect_silence(&self, time: Duration) {
        let mut until = door::lock(&self.silent_until);
        *until = (*until).max(Instant::now() + time);
    }

    /// The silence that was expected is over.
    pub(crate) fn end_silence(&self) {
        *door::lock(&self.silent_until) = Instant::now();
    }

    pub(crate) fn silent_until(&self) -> Instant {
        *door::lock(&self.silent_until)
    }

    /// Sets whether bytes that have not left are discarded when the socket is closed, also by a
    /// kill. Otherwise the kernel goes on sending them, possibly for minutes.
    pub fn set_discard_at_close(&self, discards: bool) {
        let linger = discards.then_some(Duration::ZERO);
        let _ = rustix::net::sockopt::set_socket_linger(&self.stream, linger);
    }

    /// Everything that was written has left.
    pub fn has_left(&self) -> bool {
        self.unacknowledged_bytes() == 0
    }

    pub(crate) fn unacknowledged_bytes(&self) -> u64 {
        let mut bytes: libc::c_int = 0;
        // SAFETY: it writes one integer into the one it is given; the socket is open as long as
        // `self`. Nothing safe offers this call.
        #[allow(unsafe_code)]
        let result = unsafe { libc::ioctl(self.stream.as_raw_fd(), libc::TIOCOUTQ, &mut bytes) };
        if result < 0 { 0 } else { bytes.max(0) as u64 }
    }
}

fn count(totals: [&AtomicU64; 2], result: &Poll<io::Result<usize>>) {
    if let Poll::Ready(Ok(bytes)) = result {
        for total in totals {
            total.fetch_add(*bytes as u64, Ordering::Relaxed);
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, buffer);
        count([&self.meter.received, &self.traffic.received], &result);
        result
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        count([&self.meter.sent, &self.traffic.written], &result);
        result
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests;
