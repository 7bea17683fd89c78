//! Applies backpressure when the doors' buffer memory fills up, so that clients wait instead of
//! being disconnected.
//!
//! Every socket is then read in small pieces, and the rest stays in the kernel. Reading a large
//! packet to its end or fetching messages from the log needs more memory, and so requires one of
//! the gateway's few permits. A client that stalls loses its permit but stays connected.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use smol::Timer;
use smol::future::Boxed;
use smol::lock::{Semaphore, SemaphoreGuardArc};

use super::{Connection, READ_BYTES, Transport};
use crate::codec::frame_bytes;

/// The maximum number of received bytes that a connection without a permit may buffer.
const PIECE_BYTES: usize = 2 << 10;
/// A permit expires after this time, unless another `PROGRESS_BYTES` of the packet have arrived.
const PERMIT_TIME: Duration = Duration::from_millis(200);
const PROGRESS_BYTES: usize = 16 << 10;

/// The permits of one connection, while memory is short.
#[derive(Default)]
pub(super) struct Permits {
    read: Permit,
    fetch: Permit,
    /// The length of the receive buffer when the read permit was last renewed.
    renewed_at: usize,
    /// The length of the receive buffer when the read permit expired.
    stalled_at: usize,
}

#[derive(Default)]
enum Permit {
    #[default]
    None,
    Awaited(Boxed<SemaphoreGuardArc>),
    Held {
        _guard: SemaphoreGuardArc,
        timer: Timer,
    },
}

impl Permit {
    /// Acquires the permit, queueing if necessary. Returns true while it is held, and false once
    /// when it expires.
    fn poll(&mut self, permits: &Arc<Semaphore>, cx: &mut Context) -> Poll<bool> {
        loop {
            *self = match self {
                Permit::None => Permit::Awaited(Box::pin(permits.acquire_arc())),
                Permit::Awaited(guard) => Permit::Held {
                    _guard: std::task::ready!(guard.as_mut().poll(cx)),
                    timer: Timer::after(PERMIT_TIME),
                },
                Permit::Held { timer, .. } => {
                    let is_held = Pin::new(timer).poll(cx).is_pending();
                    if !is_held {
                        *self = Permit::None;
                    }
                    return Poll::Ready(is_held);
                }
            };
        }
    }

    fn is_held(&self) -> bool {
        matches!(self, Permit::Held { .. })
    }

    fn renew(&mut self) {
        if let Permit::Held { timer, .. } = self {
            timer.set_after(PERMIT_TIME);
        }
    }
}

impl<S: Transport> Connection<S> {
    /// Starts or stops backpressure, depending on the memory that all connections currently hold.
    pub(super) fn check_memory(&mut self) {
        match self.hub.site.memory().wants_backpressure() {
            true => drop(self.permits.get_or_insert_default()),
            false => self.permits = None,
        }
    }

    /// Whether the gateway keeps the client waiting in the middle of a packet.
    pub(super) fn awaits_permit(&self) -> bool {
        let permits = self.permits.as_deref();
        permits.is_some_and(|permits| matches!(permits.read, Permit::Awaited(_)))
    }

    /// How many bytes may be read from the socket now. `is_full` means that parsing is paused.
    pub(super) fn read_bytes_max(&mut self, cx: &mut Context, is_full: bool) -> usize {
        if self.permits.is_none() {
            return READ_BYTES;
        }
        let (received, missing) = (self.received.len(), self.missing_bytes());
        let holds_packet = self.is_blocked() || self.protocol.exceeds_pending_bytes();
        let permits = self.permits.get_or_insert_default();
        if is_full || received < PIECE_BYTES || missing == 0 {
            // A large packet keeps its permit until the site has taken it.
            if !(holds_packet && permits.read.is_held()) {
                permits.read = Permit::None;
            }
            (permits.renewed_at, permits.stalled_at) = (0, 0);
            return PIECE_BYTES.saturating_sub(received);
        }
        if received >= permits.renewed_at + PROGRESS_BYTES {
            permits.renewed_at = received;
            permits.read.renew();
        }
        if received > permits.stalled_at {
            match permits.read.poll(&self.hub.clients.read_permits, cx) {
                Poll::Pending => return 0,
                Poll::Ready(true) => return missing.min(READ_BYTES),
                Poll::Ready(false) => permits.stalled_at = received,
            }
        }
        // A client that stalled queues for a permit again only after it has sent more.
        missing.min(PIECE_BYTES)
    }

    /// The bytes that the first packet still lacks.
    fn missing_bytes(&self) -> usize {
        let (version, limits) = (self.protocol.version(), self.protocol.limits());
        match frame_bytes(&self.received, Some(version), limits.packet_bytes_max) {
            Ok(Some((_, length))) => length.saturating_sub(self.received.len()),
            _ => 0,
        }
    }

    /// Whether missed and retained messages may be fetched from the log now.
    pub(super) fn may_fetch(&mut self, cx: &mut Context) -> bool {
        if self.permits.is_none() {
            return true;
        }
        let reads = self.catch_up.is_some() || self.spool.is_some();
        let is_behind = reads && self.protocol.has_window();
        let wants = is_behind || self.may_send_retained();
        let is_sending = !self.protocol.unsent().is_empty();
        let permit = &mut self.permits.get_or_insert_default().fetch;
        if !(wants || (is_sending && permit.is_held())) {
            *permit = Permit::None;
            return true;
        }
        let polled = permit.poll(&self.hub.clients.fetch_permits, cx);
        if polled == Poll::Ready(false) {
            // The permit has expired, so queue for another in the next round.
            cx.waker().wake_by_ref();
        }
        !wants || polled == Poll::Ready(true)
    }
}
