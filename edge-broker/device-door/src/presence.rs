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
    places: Mutex<HashMap<String, Arc<Slot>>>,
}

#[derive(Default)]
struct Slot {
    /// The conversation has to end.
    end: Signal,
    /// It is over.
    gone: Signal,
}

/// A connection's hold on the name of its device, until it is dropped.
pub struct Lease {
    presence: Arc<Presence>,
    name: String,
    place: Arc<Slot>,
}

impl Presence {
    /// Whether a device is connected.
    pub fn has(&self, name: &str) -> bool {
        lock(&self.places).contains_key(name)
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        lock(&self.places).len()
    }

    /// Takes the place of a device; waits until its earlier conversation is gone.
    pub async fn enter(self: &Arc<Self>, name: &str) -> Lease {
        let place = Arc::<Slot>::default();
        let before = lock(&self.places).insert(name.to_owned(), place.clone());
        let seat = Lease {
            presence: self.clone(),
            name: name.to_owned(),
            place,
        };
        if let Some(before) = before {
            before.end.give();
            poll_fn(|cx| before.gone.poll(cx)).await;
        }
        seat
    }

    /// Ends every conversation.
    pub fn clear(&self) {
        lock(&self.places).values().for_each(|one| one.end.give());
    }
}

impl Lease {
    /// Ready once the conversation has to end.
    pub fn poll_lost(&self, cx: &Context<'_>) -> Poll<()> {
        self.place.end.poll(cx)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut places = lock(&self.presence.places);
        let place = places.get(&self.name);
        // Another conversation may have it by now.
        if place.is_some_and(|place| Arc::ptr_eq(place, &self.place)) {
            places.remove(&self.name);
        }
        drop(places);
        self.place.gone.give();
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
