//! Limits the number of connections that have not logged in yet, because anybody can open one. At
//! the limit, the oldest is evicted.
//!
//! After a power cut more clients connect at once than there are permits, and a microcontroller
//! needs a second or two for its TLS handshake. Further connections therefore
//! [wait](PendingConnections::room) until a permit is released. A silent connection would never
//! release its permit, so it is evicted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use base::{Signal, lock, within};
use smol::channel::{Receiver, Sender, bounded};

/// The time in which a client has to send something while others wait.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// The connections that have not logged in yet.
#[derive(Debug)]
pub struct PendingConnections {
    permits: Arc<Mutex<Permits>>,
    /// Notified when a permit is released.
    released_rx: Receiver<()>,
}

#[derive(Debug)]
struct Permits {
    /// The pending connections by sequence number, so the oldest comes first.
    taken: BTreeMap<u64, PendingConnection>,
    next: u64,
    released_tx: Sender<()>,
}

#[derive(Debug)]
struct PendingConnection {
    since: Instant,
    is_silent: bool,
    lost: Arc<Signal>,
}

/// A pending connection's permit. Dropping it releases the permit.
#[derive(Debug)]
pub struct PendingPermit {
    permits: Arc<Mutex<Permits>>,
    number: u64,
    lost: Arc<Signal>,
}

impl Default for PendingConnections {
    fn default() -> PendingConnections {
        let (released_tx, released_rx) = bounded(1);
        let permits = Arc::new(Mutex::new(Permits {
            taken: BTreeMap::new(),
            next: 0,
            released_tx,
        }));
        PendingConnections {
            permits,
            released_rx,
        }
    }
}

impl PendingConnections {
    /// The number of pending connections.
    pub fn count(&self) -> usize {
        lock(&self.permits).taken.len()
    }

    /// Waits until fewer than `count_max` connections are pending, evicting silent ones if
    /// necessary.
    pub async fn room(&self, count_max: usize) {
        while self.count() >= count_max {
            if within(SILENCE_TIMEOUT, self.released_rx.recv())
                .await
                .is_none()
            {
                self.evict_silent();
            }
        }
    }

    fn evict_silent(&self) {
        let mut permits = lock(&self.permits);
        permits.taken.retain(|_, connection| {
            let stays = !connection.is_silent || connection.since.elapsed() < SILENCE_TIMEOUT;
            if !stays {
                connection.lost.give();
            }
            stays
        });
    }

    /// Adds a pending connection. If that would exceed `count_max`, the oldest is evicted.
    pub fn enter(&self, count_max: usize) -> PendingPermit {
        let lost = Arc::<Signal>::default();
        let mut permits = lock(&self.permits);
        while permits.taken.len() >= count_max
            && let Some((_, oldest)) = permits.taken.pop_first()
        {
            oldest.lost.give();
        }
        permits.next += 1;
        let number = permits.next;
        let connection = PendingConnection {
            since: Instant::now(),
            is_silent: true,
            lost: lost.clone(),
        };
        permits.taken.insert(number, connection);
        PendingPermit {
            permits: self.permits.clone(),
            number,
            lost,
        }
    }

    /// Evicts all pending connections.
    pub fn clear(&self) {
        let taken = std::mem::take(&mut lock(&self.permits).taken);
        taken.values().for_each(|connection| connection.lost.give());
    }
}

impl PendingPermit {
    /// Records that the client has begun a handshake, so that it is not evicted as silent.
    pub fn is_heard(&self) {
        if let Some(connection) = lock(&self.permits).taken.get_mut(&self.number) {
            connection.is_silent = false;
        }
    }

    /// Completes when the connection is evicted.
    pub async fn lost(&self) {
        self.lost.given().await;
    }

    /// Ready once the connection is evicted.
    pub fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        self.lost.poll(cx)
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        let mut permits = lock(&self.permits);
        permits.taken.remove(&self.number);
        // One pending notification is enough, because the receiver checks the count again.
        let _ = permits.released_tx.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_makes_room() {
        let pending = PendingConnections::default();
        let permits: Vec<PendingPermit> = (0..4).map(|_| pending.enter(2)).collect();
        assert_eq!(pending.count(), 2);
        let moment = Duration::from_millis(5);
        let lost = |permit: &PendingPermit| smol::block_on(within(moment, permit.lost())).is_some();
        let lost: Vec<bool> = permits.iter().map(lost).collect();
        assert_eq!(lost, [true, true, false, false]);
        drop(permits);
        assert_eq!(pending.count(), 0);
    }

    #[test]
    fn a_new_connection_waits_for_a_permit_and_silent_ones_are_evicted() {
        let pending = PendingConnections::default();
        let [first, second] = [pending.enter(2), pending.enter(2)];
        let mut room = std::pin::pin!(pending.room(2));
        let mut has_room = || smol::block_on(smol::future::poll_once(&mut room)).is_some();
        assert!(!has_room());
        drop(first);
        assert!(has_room());
        let third = pending.enter(2);
        third.is_heard();
        smol::block_on(pending.room(2));
        assert_eq!(pending.count(), 1);
        smol::block_on(second.lost());
    }
}
