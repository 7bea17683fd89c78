//! Sockets before their login. Anybody can open one, so their number has a limit: the oldest makes
//! room.
//!
//! After a power cut more clients come at once than there are permits, and each needs its time: a
//! microcontroller computes a second or two for TLS. So the next ones [wait](Guests::room) until a
//! permit is given back. Sockets that keep silent give none back: they have to go.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use smol::channel::{Receiver, Sender, bounded};

use crate::{Signal, lock, within};

/// The time in which a client has to send something while others wait.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sockets whose login is awaited.
#[derive(Debug)]
pub struct Guests {
    permits: Arc<Mutex<Permits>>,
    /// Gets one word when a permit is given back.
    given_back: Receiver<()>,
}

#[derive(Debug)]
struct Permits {
    /// By the number of the pending connection, so the oldest is the first.
    taken: BTreeMap<u64, PendingConnection>,
    next: u64,
    give_back: Sender<()>,
}

#[derive(Debug)]
struct PendingConnection {
    since: Instant,
    is_silent: bool,
    lost: Arc<Signal>,
}

/// The permit of a pending connection, until it is dropped.
#[derive(Debug)]
pub struct Seat {
    permits: Arc<Mutex<Permits>>,
    number: u64,
    lost: Arc<Signal>,
}

impl Default for Guests {
    fn default() -> Guests {
        let (give_back, given_back) = bounded(1);
        let permits = Arc::new(Mutex::new(Permits {
            taken: BTreeMap::new(),
            next: 0,
            give_back,
        }));
        Guests {
            permits,
            given_back,
        }
    }
}

impl Guests {
    /// How many there are.
    pub fn count(&self) -> usize {
        lock(&self.permits).taken.len()
    }

    /// Waits until there are less than `count_max`.
    pub async fn room(&self, count_max: usize) {
        while self.count() >= count_max {
            if within(SILENCE_TIMEOUT, self.given_back.recv())
                .await
                .is_none()
            {
                self.send_away_silent_ones();
            }
        }
    }

    fn send_away_silent_ones(&self) {
        let mut permits = lock(&self.permits);
        permits.taken.retain(|_, connection| {
            let stays = !connection.is_silent || connection.since.elapsed() < SILENCE_TIMEOUT;
            if !stays {
                connection.lost.give();
            }
            stays
        });
    }

    /// One more; with more than `count_max` the oldest has to go.
    pub fn enter(&self, count_max: usize) -> Seat {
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
        Seat {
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

impl Seat {
    /// Records that the client sent something that takes its time.
    pub fn is_heard(&self) {
        if let Some(connection) = lock(&self.permits).taken.get_mut(&self.number) {
            connection.is_silent = false;
        }
    }

    /// Ends when the socket has to go.
    pub async fn lost(&self) {
        self.lost.given().await;
    }

    /// Ready when the socket has to go.
    pub fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        self.lost.poll(cx)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut permits = lock(&self.permits);
        permits.taken.remove(&self.number);
        // One word is enough: whoever reads it counts again.
        let _ = permits.give_back.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_makes_room() {
        let pending = Guests::default();
        let permits: Vec<Seat> = (0..4).map(|_| pending.enter(2)).collect();
        assert_eq!(pending.count(), 2);
        let moment = Duration::from_millis(5);
        let lost = |permit: &Seat| smol::block_on(within(moment, permit.lost())).is_some();
        let lost: Vec<bool> = permits.iter().map(lost).collect();
        assert_eq!(lost, [true, true, false, false]);
        drop(permits);
        assert_eq!(pending.count(), 0);
    }

    #[test]
    fn one_more_waits_for_a_permit_and_silent_ones_lose_theirs() {
        let pending = Guests::default();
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
