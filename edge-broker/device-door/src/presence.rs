//! The connected devices, with one connection for each name. A new connection closes the previous
//! one, and begins once that is gone.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use door::{Signal, lock};

/// The connected devices.
#[derive(Default)]
pub struct Presence {
    slots: Mutex<HashMap<String, Arc<Slot>>>,
}

#[derive(Default)]
struct Slot {
    /// The connection has to end.
    end: Signal,
    /// It is over.
    gone: Signal,
}

/// A connection's hold on the name of its device, until it is dropped.
pub struct Lease {
    presence: Arc<Presence>,
    name: String,
    slot: Arc<Slot>,
}

impl Presence {
    /// Whether a device is connected.
    pub fn has(&self, name: &str) -> bool {
        lock(&self.slots).contains_key(name)
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        lock(&self.slots).len()
    }

    /// Takes the slot of a device; waits until its earlier connection is gone.
    pub async fn enter(self: &Arc<Self>, name: &str) -> Lease {
        let slot = Arc::<Slot>::default();
        let before = lock(&self.slots).insert(name.to_owned(), slot.clone());
        let lease = Lease {
            presence: self.clone(),
            name: name.to_owned(),
            slot,
        };
        if let Some(before) = before {
            before.end.give();
            poll_fn(|cx| before.gone.poll(cx)).await;
        }
        lease
    }

    /// Ends every connection.
    pub fn clear(&self) {
        lock(&self.slots).values().for_each(|one| one.end.give());
    }
}

impl Lease {
    /// Ready once the connection has to end.
    pub fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        self.slot.end.poll(cx)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut slots = lock(&self.presence.slots);
        let slot = slots.get(&self.name);
        // Another connection may have it by now.
        if slot.is_some_and(|slot| Arc::ptr_eq(slot, &self.slot)) {
            slots.remove(&self.name);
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
    fn a_device_that_comes_again_waits_for_the_end_of_its_last_conversation() {
        smol::block_on(async {
            let presence = Arc::new(Presence::default());
            let first = presence.enter("press-7").await;
            let other = presence.enter("press-8").await;
            let mut second = Box::pin(presence.enter("press-7"));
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
}
