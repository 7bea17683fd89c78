//! Large payloads on their way to subscribers. Each is in memory once and is charged to the memory
//! budget once, however many sessions hold it.
//!
//! ```text
//! mailbox of a ──── claim ──┐
//! socket of b ───── claim ──┼─▶ one payload, until its last claim is dropped
//! log reader of c ─ claim ──┘
//! ```
//! A claim is the owner of the `Bytes` in a delivery, so it ends when the last byte is written to
//! the socket. Stored messages may take only a part of the budget, because they can wait in the log
//! (see `delivery::admission`).

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use base::lock;
use bytes::Bytes;
use edge_site::{Gauge, Held};

use crate::message::Delivery;

/// No new payload is accepted beyond this percentage of the doors' memory budget. It is below the
/// level at which small QoS 0 messages are shed.
const DOORS_PERCENT: usize = 70;
/// The payloads of stored messages may take the doors' memory budget divided by this number.
const STORED_DIVISOR: usize = 3;
/// A payload that was read from the log is compared with at most this many of the same length.
const COMPARED_MAX: usize = 8;

/// The large payloads that sessions hold.
pub(crate) struct Payloads {
    doors: Arc<Gauge>,
    state: Mutex<State>,
}

/// What happens to a message whose payload does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// It is shed, like a live QoS 0 message.
    Shed,
    /// It waits in the log.
    Wait,
    /// It is accepted all the same, because it cannot wait or has waited already.
    Accept,
}

/// The length and the address of a payload.
type Key = (usize, usize);

struct State {
    entries: BTreeMap<Key, Entry>,
    /// The charge for all payloads and reservations.
    held: Held,
    /// The part of `held` that is for stored messages.
    stored_bytes: usize,
    /// The number of claims that each session has on `stored_bytes`.
    holders: HashMap<u64, usize>,
}

struct Entry {
    payload: Bytes,
    is_stored: bool,
    claims: usize,
}

/// One session's hold on a payload.
struct Claim {
    payloads: Arc<Payloads>,
    session: u64,
    payload: Bytes,
}

/// Memory that is set aside for a stored payload while it is read from the log.
pub(crate) struct Reservation {
    payloads: Arc<Payloads>,
    session: u64,
    bytes: usize,
}

fn key_of(payload: &Bytes) -> Key {
    (payload.len(), payload.as_ptr().addr())
}

impl Payloads {
    pub(crate) fn new(doors: &Arc<Gauge>) -> Arc<Payloads> {
        let state = State {
            entries: BTreeMap::new(),
            held: Held::of(doors),
            stored_bytes: 0,
            holders: HashMap::new(),
        };
        Arc::new(Payloads {
            doors: doors.clone(),
            state: Mutex::new(state),
        })
    }

    /// The gauge of the doors' buffers.
    pub(crate) fn doors(&self) -> &Arc<Gauge> {
        &self.doors
    }

    /// Gives a delivery a claim on its payload, if that is large. Returns false if no session holds
    /// the payload yet, and it does not fit.
    pub(crate) fn claim(
        self: &Arc<Self>,
        session: u64,
        delivery: &mut Delivery,
        shortage: Shortage,
    ) -> bool {
        if !delivery.has_large_payload() {
            return true;
        }
        let payload = delivery.message.publish.payload.clone();
        self.claim_payload(session, delivery, &payload, shortage)
    }

    /// Like `claim`, for a large payload that the session has read for itself. If another session
    /// holds an equal one, that takes its place.
    pub(crate) fn claim_copy(
        self: &Arc<Self>,
        session: u64,
        delivery: &mut Delivery,
        shortage: Shortage,
    ) -> bool {
        let copy = delivery.message.publish.payload.clone();
        let state = lock(&self.state);
        let same_length = state.entries.range((copy.len(), 0)..(copy.len() + 1, 0));
        let candidates = same_length.map(|(_, entry)| entry.payload.clone());
        let candidates: Vec<Bytes> = candidates.take(COMPARED_MAX).collect();
        drop(state);
        let equal = candidates.iter().find(|candidate| **candidate == copy);
        self.claim_payload(session, delivery, equal.unwrap_or(&copy), shortage)
    }

    fn claim_payload(
        self: &Arc<Self>,
        session: u64,
        delivery: &mut Delivery,
        payload: &Bytes,
        shortage: Shortage,
    ) -> bool {
        let key = key_of(payload);
        let mut state = lock(&self.state);
        if !state.entries.contains_key(&key) {
            if !self.fits(&state, payload.len(), shortage) {
                return false;
            }
            state.charge(payload.len(), shortage != Shortage::Shed);
        }
        let entry = state.entries.entry(key).or_insert_with(|| Entry {
            payload: payload.clone(),
            is_stored: shortage != Shortage::Shed,
            claims: 0,
        });
        entry.claims += 1;
        let claim = Claim {
            payloads: self.clone(),
            session,
            payload: entry.payload.clone(),
        };
        if entry.is_stored {
            state.add_holder(session);
        }
        // The old payload may be a claim, which takes the lock when it is dropped.
        drop(state);
        Arc::make_mut(&mut delivery.message).publish.payload = Bytes::from_owner(claim);
        true
    }

    /// Returns a copy of a delivery that has the same payload, but no claim on it.
    pub(crate) fn unclaimed(&self, delivery: &Delivery) -> Delivery {
        let mut copy = delivery.clone();
        if delivery.has_large_payload() {
            let key = key_of(&delivery.message.publish.payload);
            let state = lock(&self.state);
            let payload = state.entries.get(&key).map(|entry| entry.payload.clone());
            drop(state);
            if let Some(payload) = payload {
                Arc::make_mut(&mut copy.message).publish.payload = payload;
            }
        }
        copy
    }

    /// Sets memory aside for a stored payload of this size, if it fits.
    pub(crate) fn reserve(self: &Arc<Self>, session: u64, bytes: usize) -> Option<Reservation> {
        let mut state = lock(&self.state);
        if !self.fits(&state, bytes, Shortage::Wait) {
            return None;
        }
        state.charge(bytes, true);
        state.add_holder(session);
        Some(Reservation {
            payloads: self.clone(),
            session,
            bytes,
        })
    }

    /// Whether a session holds memory that stored messages may be waiting for.
    pub(crate) fn is_holder(&self, session: u64) -> bool {
        lock(&self.state).holders.contains_key(&session)
    }

    /// Whether the budget has space for a further live payload of this size.
    pub(crate) fn has_space_for(&self, bytes: usize) -> bool {
        self.doors.bytes() + bytes <= self.doors.bytes_max() / 100 * DOORS_PERCENT
    }

    fn fits(&self, state: &State, bytes: usize, shortage: Shortage) -> bool {
        match shortage {
            Shortage::Shed => self.has_space_for(bytes),
            // One stored payload always fits, so that even the smallest budget delivers it.
            Shortage::Wait if state.stored_bytes == 0 => true,
            Shortage::Wait => {
                // Each payload leaves space for a smaller one, so that a picture need not wait
                // until a whole fleet has its firmware.
                let bytes_max = self.doors.bytes_max() / STORED_DIVISOR;
                let left_bytes = (2 * bytes).min(bytes_max / 4);
                state.stored_bytes + bytes + left_bytes <= bytes_max && self.has_space_for(bytes)
            }
            Shortage::Accept => true,
        }
    }
}

impl State {
    fn charge(&mut self, bytes: usize, is_stored: bool) {
        self.held.set(self.held.bytes() + bytes);
        if is_stored {
            self.stored_bytes += bytes;
        }
    }

    fn release(&mut self, bytes: usize, is_stored: bool) {
        self.held.set(self.held.bytes() - bytes);
        if is_stored {
            self.stored_bytes -= bytes;
        }
    }

    fn add_holder(&mut self, session: u64) {
        *self.holders.entry(session).or_default() += 1;
    }

    fn remove_holder(&mut self, session: u64) {
        match self.holders.get_mut(&session) {
            Some(claims) if *claims > 1 => *claims -= 1,
            _ => _ = self.holders.remove(&session),
        }
    }
}

impl AsRef<[u8]> for Claim {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let key = key_of(&self.payload);
        let mut state = lock(&self.payloads.state);
        let Some(entry) = state.entries.get_mut(&key) else {
            return;
        };
        entry.claims -= 1;
        let is_stored = entry.is_stored;
        if entry.claims == 0 {
            // The entry's payload is not dropped under the lock, because this claim has it, too.
            state.entries.remove(&key);
            state.release(self.payload.len(), is_stored);
        }
        if is_stored {
            state.remove_holder(self.session);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = lock(&self.payloads.state);
        state.release(self.bytes, true);
        state.remove_holder(self.session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    const MB: usize = 1_000_000;

    fn delivery(content: u8, bytes: usize) -> Delivery {
        let mut message = Message::default();
        message.publish.payload = vec![content; bytes].into();
        Delivery {
            message: message.into(),
            ..Delivery::default()
        }
    }

    fn payloads() -> Arc<Payloads> {
        Payloads::new(&Arc::new(Gauge::new(30 * MB)))
    }

    #[test]
    fn equal_payloads_are_charged_once_and_until_the_last_claim_ends() {
        let payloads = payloads();
        let mut first = delivery(1, MB);
        let mut second = first.clone();
        let mut read = delivery(1, MB);
        let mut other = delivery(2, MB);
        assert!(payloads.claim(1, &mut first, Shortage::Wait));
        assert!(payloads.claim(2, &mut second, Shortage::Wait));
        assert!(payloads.claim_copy(3, &mut read, Shortage::Wait));
        assert!(payloads.claim_copy(4, &mut other, Shortage::Wait));
        assert_eq!(payloads.doors.bytes(), 2 * MB);
        assert!(other.message.publish.payload == vec![2; MB]);

        let leased = payloads.unclaimed(&read);
        drop((first, second, other));
        assert_eq!(payloads.doors.bytes(), MB);
        assert!(payloads.is_holder(3) && !payloads.is_holder(1));
        drop(read);
        assert_eq!(payloads.doors.bytes(), 0);
        assert!(leased.message.publish.payload == vec![1; MB]);
    }

    #[test]
    fn stored_payloads_that_wait_leave_space_for_smaller_and_for_live_ones() {
        let payloads = payloads();
        let firmwares = Vec::from_iter((0..9).filter_map(|it| payloads.reserve(it, 2 * MB)));
        assert_eq!(firmwares.len(), 3);
        assert!(payloads.claim(9, &mut delivery(1, MB), Shortage::Wait));
        assert!(payloads.claim(9, &mut delivery(1, 8 * MB), Shortage::Shed));
        assert!(!payloads.claim(9, &mut delivery(1, 16 * MB), Shortage::Shed));
        drop(firmwares);
        assert!(payloads.reserve(9, 16 * MB).is_some(), "one always fits");
    }
}
