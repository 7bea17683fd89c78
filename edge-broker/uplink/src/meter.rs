//! Counts the bytes on an uplink's sockets, to approximate what the network provider bills.
//!
//! Data and TLS are counted as they are read and written. The headers of TCP and IP are added when
//! the count is read and when a connection ends, so that they cost nothing on the path of a
//! message. The total is stored in the site's log, so it survives restarts. `kill -9` loses at most
//! the last ten minutes of traffic on an idle link.

mod month;
mod segments;

use std::{
    io,
    os::fd::AsRawFd,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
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

use self::segments::{CLOSE_SEGMENTS, REFUSED_BYTES, Segments};
use crate::LinkStatus;

/// Totals over all connections.
#[derive(Debug, Default)]
pub struct Meter {
    sent: AtomicU64,
    received: AtomicU64,
    reported: Mutex<Reported>,
    connections: Mutex<Vec<Weak<Traffic>>>,
}

/// The byte counts that have already been reported to the site.
#[derive(Debug, Default, Clone, Copy)]
struct Reported {
    /// The current month's usage, as recorded by the site.
    month: LinkMonth,
    sent: u64,
    received: u64,
}

impl Meter {
    /// Resumes counting from the monthly usage stored by the site.
    pub fn resume(&self, month: LinkMonth) {
        self.reported().month = month;
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        base::lock(&self.reported)
    }

    fn add(&self, (sent, received): (u64, u64)) {
        self.sent.fetch_add(sent, Ordering::Relaxed);
        self.received.fetch_add(received, Ordering::Relaxed);
    }

    /// Counts a connection that a closed port has refused.
    pub(crate) fn add_refused(&self) {
        self.add(REFUSED_BYTES);
    }

    fn totals(&self) -> (u64, u64) {
        let connections = base::lock(&self.connections);
        for traffic in connections.iter().filter_map(Weak::upgrade) {
            traffic.count_headers();
        }
        let load = |total: &AtomicU64| total.load(Ordering::Relaxed);
        (load(&self.sent), load(&self.received))
    }

    /// Returns the current totals, and the usage for the month.
    pub fn status(&self, wall_ms: i64) -> LinkStatus {
        // Read `reported` first, so that the totals cannot be smaller than it.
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

    /// Returns the traffic since the last call for the site to record, or `None` if there was none.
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

/// A TCP stream that counts its bytes, both in the shared `Meter` and in its own `Traffic`.
#[derive(Debug)]
pub(crate) struct Metered {
    stream: TcpStream,
    traffic: Arc<Traffic>,
}

/// The byte counters of one connection, used to detect whether it has stalled.
#[derive(Debug)]
pub struct Traffic {
    stream: TcpStream,
    is_ipv6: bool,
    meter: Arc<Meter>,
    /// The segments whose headers the meter has counted.
    counted: Mutex<Segments>,
    written: AtomicU64,
    received: AtomicU64,
    silent_until: Mutex<Instant>,
}

impl Metered {
    pub fn new(stream: TcpStream, meter: Arc<Meter>) -> (Self, Arc<Traffic>) {
        let traffic = Arc::new(Traffic {
            stream: stream.clone(),
            is_ipv6: stream.local_addr().is_ok_and(|it| it.is_ipv6()),
            meter,
            counted: Mutex::default(),
            written: AtomicU64::new(0),
            received: AtomicU64::new(0),
            silent_until: Mutex::new(Instant::now()),
        });
        let mut connections = base::lock(&traffic.meter.connections);
        connections.retain(|it| it.strong_count() > 0);
        connections.push(Arc::downgrade(&traffic));
        drop(connections);
        let metered = Self {
            stream,
            traffic: traffic.clone(),
        };
        (metered, traffic)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.count_headers();
        let bytes = CLOSE_SEGMENTS * base::lock(&self.counted).header_bytes;
        self.meter.add((bytes, bytes));
    }
}

impl Traffic {
    /// Adds the headers and retransmissions since the last call to the meter.
    fn count_headers(&self) {
        let mut counted = base::lock(&self.counted);
        if let Some(segments) = Segments::of(&self.stream, self.is_ipv6) {
            self.meter.add(segments.overhead_since(&counted));
            *counted = segments;
        }
    }

    /// The number of bytes that the peer's TCP has acknowledged, plus the number received.
    ///
    /// Bytes that are only in the socket buffer do not count, because 180 kB take 22 s to drain at
    /// 64 kbit/s.
    pub fn moved_bytes(&self) -> u64 {
        let moved = self.written.load(Ordering::Relaxed) + self.received.load(Ordering::Relaxed);
        moved.saturating_sub(self.unacknowledged_bytes())
    }

    /// Records that the peer will not read for `time`, as a Kafka broker announces when it enforces
    /// a quota. Timeouts start only after that period.
    pub fn expect_silence(&self, time: Duration) {
        let mut until = base::lock(&self.silent_until);
        *until = (*until).max(Instant::now() + time);
    }

    /// Ends the period set by `expect_silence` early.
    pub(crate) fn end_silence(&self) {
        *base::lock(&self.silent_until) = Instant::now();
    }

    pub(crate) fn silent_until(&self) -> Instant {
        *base::lock(&self.silent_until)
    }

    /// Sets whether unsent bytes are discarded when the socket is closed, including when the
    /// process is killed. Otherwise the kernel keeps sending them, possibly for minutes.
    pub fn set_discard_at_close(&self, discards: bool) {
        let linger = discards.then_some(Duration::ZERO);
        let _ = rustix::net::sockopt::set_socket_linger(&self.stream, linger);
    }

    /// Whether the peer's TCP has acknowledged everything that was written.
    pub fn is_drained(&self) -> bool {
        self.unacknowledged_bytes() == 0
    }

    pub(crate) fn unacknowledged_bytes(&self) -> u64 {
        let mut bytes: libc::c_int = 0;
        // SAFETY: `TIOCOUTQ` writes one `c_int` through the pointer, and the socket stays open as
        // long as `self` lives. No safe wrapper offers this call.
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
        count(
            [&self.traffic.meter.received, &self.traffic.received],
            &result,
        );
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
        count([&self.traffic.meter.sent, &self.traffic.written], &result);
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
