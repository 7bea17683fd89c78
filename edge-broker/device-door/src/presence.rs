//! Tracks the connected devices, allowing one connection per name. A new connection closes the
//! previous one and waits for it to end. The last contact with a disconnected device is remembered.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;

use base::{Signal, lock};
use door::departures::{Departure, Departures};
use door::rates::{Noted, Rates};
use mqtt_door::{Broker, OfflineReason, Online};

/// A connection that has sent a frame within this time is probably still alive.
const ALIVE_MS: u64 = 10_000;

/// The connected devices.
#[derive(Default)]
pub struct Presence {
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    /// For each registered device that has disconnected, the name of its connection and the time of
    /// its last frame.
    disconnected: Mutex<HashMap<String, (Arc<str>, u64)>>,
    /// The sessions that ended and the devices that were refused, with the reasons.
    pub departures: Departures,
    rates: Rates,
}

/// A connection on which a device has just proved its key.
#[derive(Default)]
pub struct Arrival {
    pub line: Arc<str>,
    /// The device's boot value, which distinguishes two devices with the same name.
    pub boot: u64,
    pub now_ms: u64,
}

/// Describes a connection that a new one with the same device name replaces. Each variant holds the
/// old connection's name.
#[derive(Debug, PartialEq, Eq)]
pub enum Takeover {
    /// The old connection had itself replaced the device that is now reconnecting, so two devices
    /// share the name.
    Twin(Arc<str>),
    /// The old connection was active a moment ago. The device has restarted or moved, or two
    /// devices share the name.
    Alive(Arc<str>),
}

/// The last contact with a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Whether the device is still connected.
    pub is_connected: bool,
    /// The device's network address, or the path of its serial port or socket.
    pub line: String,
    /// The time since its last frame.
    pub silent_ms: u64,
}

/// A device that is connected.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectedDevice {
    /// The device's name.
    pub name: String,
    /// The device's network address, or the path of its serial port or socket.
    pub line: String,
    /// The time since it proved its key.
    pub connected_ms: u64,
    /// Messages that the device has sent since then.
    pub messages_in: u64,
    /// The recent rate of its messages, also over earlier connections.
    pub in_per_s: f64,
    /// Commands that the device has confirmed since then.
    pub messages_out: u64,
}

#[derive(Default)]
struct Slot {
    line: Arc<str>,
    boot: u64,
    /// The boot value of the connection that this one replaced.
    displaced: Option<u64>,
    since_ms: u64,
    last_frame_ms: AtomicU64,
    messages_in: AtomicU64,
    noted: Noted,
    messages_out: AtomicU64,
    /// The first reason that was recorded for ending the connection.
    reason: OnceLock<(OfflineReason, String)>,
    /// Signals that the connection must end.
    end: Signal,
    /// Signals that the connection has ended.
    gone: Signal,
}

/// A connection's exclusive claim to a device name. Dropping it releases the name.
pub struct Lease {
    presence: Arc<Presence>,
    name: String,
    slot: Arc<Slot>,
    /// None unless the device has a presence message.
    online: Option<Box<Online>>,
}

impl Presence {
    /// Whether a device is connected.
    pub fn has(&self, name: &str) -> bool {
        lock(&self.slots).contains_key(name)
    }

    /// The number of connected devices.
    pub fn count(&self) -> usize {
        lock(&self.slots).len()
    }

    fn note_rate(&self, name: &str, slot: &Slot) {
        let total = slot.messages_in.load(Relaxed);
        self.rates.note(name, total, &slot.noted);
    }

    fn note_rates(&self) {
        for (name, slot) in lock(&self.slots).iter() {
            self.note_rate(name, slot);
        }
    }

    /// Ends a period of the devices' rates.
    pub fn turn_rates(&self) {
        self.note_rates();
        self.rates.turn(Instant::now());
    }

    /// Returns all connected devices, in no particular order.
    pub fn list(&self, now_ms: u64) -> Vec<ConnectedDevice> {
        self.note_rates();
        let now = Instant::now();
        let device = |(name, slot): (&String, &Arc<Slot>)| ConnectedDevice {
            name: name.clone(),
            line: slot.line.to_string(),
            connected_ms: now_ms.saturating_sub(slot.since_ms),
            messages_in: slot.messages_in.load(Relaxed),
            in_per_s: self.rates.per_s(name.as_str(), now),
            messages_out: slot.messages_out.load(Relaxed),
        };
        lock(&self.slots).iter().map(device).collect()
    }

    /// The last contact with a device, if there was one.
    pub fn seen(&self, name: &str, now_ms: u64) -> Option<Seen> {
        let connected = lock(&self.slots).get(name).map(|slot| slot.contact());
        let is_connected = connected.is_some();
        let (line, last_frame_ms) =
            connected.or_else(|| lock(&self.disconnected).get(name).cloned())?;
        Some(Seen {
            is_connected,
            line: line.to_string(),
            silent_ms: now_ms.saturating_sub(last_frame_ms),
        })
    }

    /// Describes the connection that `arrival` will replace, unless it has long been silent.
    pub fn takeover(&self, name: &str, arrival: &Arrival) -> Option<Takeover> {
        let slot = lock(&self.slots).get(name)?.clone();
        let (line, last_frame_ms) = slot.contact();
        if slot.boot != arrival.boot && slot.displaced == Some(arrival.boot) {
            return Some(Takeover::Twin(line));
        }
        (arrival.now_ms < last_frame_ms + ALIVE_MS).then_some(Takeover::Alive(line))
    }

    /// Claims a device's name, and waits for its previous connection to end.
    pub async fn enter(self: &Arc<Self>, name: &str, arrival: Arrival) -> Lease {
        let slot = Arc::new(Slot {
            line: arrival.line,
            boot: arrival.boot,
            displaced: lock(&self.slots).get(name).map(|previous| previous.boot),
            last_frame_ms: arrival.now_ms.into(),
            since_ms: arrival.now_ms,
            ..Slot::default()
        });
        let previous = lock(&self.slots).insert(name.to_owned(), slot.clone());
        let lease = Lease {
            presence: self.clone(),
            name: name.to_owned(),
            slot,
            online: None,
        };
        if let Some(previous) = previous {
            let (reason, description) = match lease.slot.is_real() {
                true => (
                    OfflineReason::TakenOver,
                    "another connection came with the same name",
                ),
                false => (OfflineReason::Kicked, "it was revoked"),
            };
            previous.note_end(reason, description);
            previous.end.give();
            poll_fn(|cx| previous.gone.poll(cx)).await;
        }
        lease
    }

    /// Ends the connection of a device, and forgets the device.
    pub async fn remove(self: &Arc<Self>, name: &str) {
        drop(self.enter(name, Arrival::default()).await);
        lock(&self.disconnected).remove(name);
    }

    /// Ends every connection.
    pub fn clear(&self) {
        for slot in lock(&self.slots).values() {
            slot.note_end(OfflineReason::GatewayLost, "the gateway is stopping");
            slot.end.give();
        }
    }
}

impl Slot {
    /// Whether this is an actual connection, and not the placeholder that a revocation inserts.
    fn is_real(&self) -> bool {
        !self.line.is_empty()
    }

    fn note_end(&self, reason: OfflineReason, description: &str) {
        self.reason.get_or_init(|| (reason, description.to_owned()));
    }

    fn contact(&self) -> (Arc<str>, u64) {
        (self.line.clone(), self.last_frame_ms.load(Relaxed))
    }
}

impl Lease {
    /// Records that a frame arrived.
    pub fn note_heard(&self, now_ms: u64) {
        self.slot.last_frame_ms.store(now_ms, Relaxed);
    }

    /// Counts a message from the device.
    pub fn count_in(&self) {
        self.slot.messages_in.fetch_add(1, Relaxed);
    }

    /// Counts a command that the device has confirmed.
    pub fn count_out(&self) {
        self.slot.messages_out.fetch_add(1, Relaxed);
    }

    /// Records why the session is about to end.
    pub fn note_end(&self, reason: OfflineReason, description: &str) {
        self.slot.note_end(reason, description);
    }

    /// Reports the device as online, according to the MQTT door's current presence settings.
    pub fn follow_presence(&mut self, broker: &Broker) {
        broker.follow_presence(&mut self.online, &self.name);
    }

    /// Ready once the connection has to end.
    pub fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        self.slot.end.poll(cx)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let (reason, description) = match self.slot.reason.get() {
            Some((reason, description)) => (*reason, description.as_str()),
            None => (OfflineReason::Closed, "the connection was lost"),
        };
        if let Some(mut online) = self.online.take() {
            online.reason = reason;
        }
        self.presence.note_rate(&self.name, &self.slot);
        if self.slot.is_real() {
            let departure =
                Departure::new(self.name.as_bytes(), None, &self.slot.line, &description);
            self.presence.departures.note(departure);
        }
        let mut slots = lock(&self.presence.slots);
        let slot = slots.get(&self.name);
        // A newer connection may own the slot by now.
        if slot.is_some_and(|slot| Arc::ptr_eq(slot, &self.slot)) {
            slots.remove(&self.name);
            let name = std::mem::take(&mut self.name);
            lock(&self.presence.disconnected).insert(name, self.slot.contact());
        }
        drop(slots);
        self.slot.gone.give();
    }
}

#[cfg(test)]
mod tests {
    use smol::future::poll_once;

    use super::*;

    #[test]
    fn a_reconnecting_device_waits_for_its_previous_connection_to_end() {
        smol::block_on(async {
            let presence = Arc::new(Presence::default());
            let first = presence.enter("press-7", Arrival::default()).await;
            let other = presence.enter("press-8", Arrival::default()).await;
            let mut second = Box::pin(presence.enter("press-7", Arrival::default()));
            assert!(poll_once(&mut second).await.is_none());
            poll_fn(|cx| first.poll_lost(cx)).await;
            assert!(poll_once(poll_fn(|cx| other.poll_lost(cx))).await.is_none());
            drop(first);
            let second = second.await;
            assert_eq!(presence.count(), 2);
            drop((second, other));
            assert_eq!(presence.count(), 0);
        });
    }

    #[test]
    fn only_a_device_that_returns_after_it_was_displaced_is_a_twin() {
        let arrival = |boot, now_ms| {
            let line = format!("line {boot}").into();
            Arrival { line, boot, now_ms }
        };
        let presence = Arc::new(Presence::default());
        let takeover = |boot, now_ms| presence.takeover("press-7", &arrival(boot, now_ms));
        let _first = smol::block_on(presence.enter("press-7", arrival(1, 0)));
        assert_eq!(takeover(2, 1), Some(Takeover::Alive("line 1".into())));
        let mut second = Box::pin(presence.enter("press-7", arrival(2, 0)));
        assert!(smol::block_on(poll_once(&mut second)).is_none());
        assert_eq!(takeover(2, ALIVE_MS), None, "the same device again");
        assert_eq!(takeover(3, ALIVE_MS), None, "another restart");
        assert_eq!(takeover(1, ALIVE_MS), Some(Takeover::Twin("line 2".into())));
    }
}
