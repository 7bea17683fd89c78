//! Enforces the quota of a client's user. While a PUBLISH waits for its turn, the socket is paused.
//!
//! A connection is charged for a few whole packets at a time before it waits, which reserves its
//! position among the user's other connections.
//!
//! Pings and acknowledgements are still handled, unless more than 128 KiB are queued ahead of them.
//! If a client hangs up with messages still throttled, its next connection waits for them. So does
//! every new connection of a user with 64 such clients. A connection that has waited for four
//! seconds is refused.

use bytes::Buf;
use door::accounts::QuotaLease;
use door::quota::{Cost, Flow, Turn};
use edge_site::LossCause;
use smol::future::poll_once;

use super::{Connection, Transport, read_some};
use crate::codec::frame_bytes;

/// When the gateway closes a throttled connection, it reads at most this many more bytes to count
/// the lost messages.
const COUNTED_BYTES_MAX: usize = 16 << 20;

/// The quota charge for the publishes at the front of the receive buffer.
#[derive(Default)]
pub(super) struct Throttle {
    charged: Cost,
    turn: Turn,
    /// The publishes are not taken before this time.
    pub(super) until_ms: u64,
    /// Whether the most recently accepted publishes had to wait.
    pub(super) has_waited: bool,
    /// Whether the currently charged publishes have to wait.
    must_wait: bool,
}

/// Whether a packet that begins with this byte is a PUBLISH.
pub(super) fn is_publish(first: u8) -> bool {
    first >> 4 == 3
}

fn is_publish_at_qos_0(packet: &[u8]) -> bool {
    is_publish(packet[0]) && packet[0] & 0b110 == 0
}

/// Whether the packet is a normal DISCONNECT, which discards the will.
fn is_normal_disconnect(packet: &[u8]) -> bool {
    matches!(packet, [0xe0, 0] | [0xe0, 1..0x80, 0, ..])
}

impl<S> Connection<S> {
    pub(super) fn quota(&self) -> Option<&QuotaLease> {
        self.origin.as_ref().map(|origin| &origin.quota)
    }

    /// The whole packets that were received.
    fn packets(&self) -> impl Iterator<Item = &[u8]> {
        let version = Some(self.protocol.version());
        let bytes_max = self.protocol.limits().packet_bytes_max;
        let mut rest = &self.received[..];
        std::iter::from_fn(move || {
            let (_, length) = frame_bytes(rest, version, bytes_max).ok()??;
            rest.split_off(..length)
        })
    }
}

impl<S: Transport> Connection<S> {
    /// Whether the first packet, a PUBLISH of this length, may be taken now.
    pub(super) fn has_turn(&mut self, now_ms: u64, length: usize) -> bool {
        if self.throttle.as_ref().map_or(0, |it| it.charged.messages) == 0 {
            self.charge(now_ms);
        }
        let Some(throttle) = self.throttle.as_mut().filter(|it| now_ms >= it.until_ms) else {
            return false;
        };
        throttle.has_waited = throttle.must_wait;
        throttle.charged.messages -= 1;
        throttle.charged.bytes = throttle.charged.bytes.saturating_sub(length as u64);
        true
    }

    fn charge(&mut self, now_ms: u64) {
        let Some(quota) = self.quota() else { return };
        let (quantum, mut charged) = (quota.quantum(), Cost::default());
        for packet in self.packets().filter(|packet| is_publish(packet[0])) {
            let bytes = charged.bytes + packet.len() as u64;
            let is_full = charged.messages >= quantum.messages || bytes > quantum.bytes;
            if charged.messages > 0 && is_full {
                break;
            }
            let messages = charged.messages + 1;
            charged = Cost { messages, bytes };
        }
        let turn = quota.charge(Flow::Publish, charged);
        let wait_ms = quota.wait_ms(turn, &self.mailbox.metrics.waits);
        let throttle = self.throttle.get_or_insert_default();
        (throttle.charged, throttle.turn) = (charged, turn);
        (throttle.until_ms, throttle.must_wait) = (now_ms + wait_ms, wait_ms > 0);
        if wait_ms > 0 {
            self.hub.monitor.counters.throttled.add(1);
            if self.should_log("quota") {
                let name = self.name();
                log::info!("client {name} is throttled by its quota: see edge-broker user list");
            }
        }
    }

    /// Ends a wait early if the quota has changed. A client that has hung up stays registered until
    /// the packets that it will not resend have been handled.
    pub(super) fn follow_quota(&mut self, now_ms: u64) {
        let waiting = self.throttle.as_mut().filter(|it| now_ms < it.until_ms);
        let (Some(throttle), Some(origin)) = (waiting, &mut self.origin) else {
            return;
        };
        let waits = &self.mailbox.metrics.waits;
        if origin.quota.wait_ms(throttle.turn, waits) == 0 {
            throttle.until_ms = now_ms;
        }
        if let Some(registered) = self.registered.as_ref().filter(|_| self.eof) {
            origin.quota.note_hung_up();
            let is_draining = self
                .packets()
                .any(|it| is_publish_at_qos_0(it) || is_normal_disconnect(it));
            registered.signal_slot.set_draining(is_draining);
        }
    }

    /// Releases the quota when the connection ends. Publishes that still wait for their turn cost
    /// the user nothing, and those at QoS 0 are counted as lost.
    pub(super) async fn release_quota(&mut self) {
        let throttle = self.throttle.take().filter(|it| it.charged.messages > 0);
        match (&self.origin, throttle) {
            (Some(origin), Some(throttle)) => origin.quota.refund(throttle.turn, throttle.charged),
            _ if self.is_paced(self.hub.monitor.now_ms()) => {}
            _ => return,
        }
        let (mut lost, mut counted_bytes) = (0, 0);
        while counted_bytes < COUNTED_BYTES_MAX {
            let mut whole_bytes = 0;
            for packet in self.packets() {
                lost += u64::from(is_publish_at_qos_0(packet));
                whole_bytes += packet.len();
            }
            if self.packets().any(is_normal_disconnect) {
                self.protocol.take_will();
            }
            self.received.advance(whole_bytes);
            match poll_once(read_some(&mut self.stream, &mut self.received)).await {
                Some(Ok(bytes @ 1..)) => counted_bytes += bytes,
                _ => break,
            }
        }
        if lost > 0 {
            self.hub.router.lost(LossCause::QosZeroOverload, None, lost);
        }
    }
}
