//! The clients whose sessions have to be compared with the log, and a lock for each client.
//!
//! A *claim* is the change in the log by which a gateway takes a session. It is *open* until it is
//! known to be committed.
//!
//! A client is *unchecked* from the moment that the log may know more about it than this gateway,
//! until `cluster::reconcile` has compared the two. No positions are recorded while any client is
//! unchecked, because an outdated copy of a session could skip messages.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use base::lock;
use bytes::Bytes;
use edge_site::state::ClientChange;
use edge_site::{Change, Site};
use smol::channel::{Receiver, Sender, bounded};

use super::replica::OpenClaim;

/// The unchecked clients of this gateway.
pub(crate) struct Claims {
    /// For each unchecked client, the number of its last invalidation and its open claim, if any.
    unchecked: Mutex<HashMap<Bytes, (u64, Option<OpenClaim>)>>,
    invalidations: AtomicU64,
    /// Wakes `next_round` after an invalidation.
    wakeup: (Sender<()>, Receiver<()>),
    /// Clients that are locked, each with the signal of its release.
    locked: Mutex<HashMap<Bytes, Arc<base::Signal>>>,
    /// Whether the log has everything that this gateway submitted before it restarted.
    is_in_sync: AtomicBool,
    /// The sessions that have come without their clients, and may have brought delayed wills.
    pub(crate) abandoned: Mutex<Vec<Bytes>>,
    /// When the site was last seen with a leader. Initially this is the gateway's start time.
    pub(super) leader_seen_ms: AtomicU64,
}

/// A lock that keeps anybody else from moving the session of a client.
pub(crate) struct ClientLock<'c> {
    claims: &'c Claims,
    client_id: Bytes,
}

impl Drop for ClientLock<'_> {
    fn drop(&mut self) {
        let released = lock(&self.claims.locked).remove(&self.client_id);
        released.inspect(|released| released.give());
    }
}

impl Claims {
    pub(super) fn new(is_in_sync: bool) -> Claims {
        Claims {
            unchecked: Mutex::default(),
            invalidations: AtomicU64::new(0),
            wakeup: bounded(1),
            locked: Mutex::default(),
            is_in_sync: AtomicBool::new(is_in_sync),
            abandoned: Mutex::default(),
            leader_seen_ms: AtomicU64::new(0),
        }
    }

    /// Waits for the lock of a client. This is cancel-safe.
    pub(crate) async fn lock(&self, client_id: &Bytes) -> ClientLock<'_> {
        loop {
            let released = match lock(&self.locked).entry(client_id.clone()) {
                Entry::Occupied(held) => held.get().clone(),
                Entry::Vacant(free) => {
                    free.insert(Arc::default());
                    let (claims, client_id) = (self, client_id.clone());
                    return ClientLock { claims, client_id };
                }
            };
            released.given().await;
        }
    }

    pub(super) fn is_locked(&self, client_id: &Bytes) -> bool {
        lock(&self.locked).contains_key(client_id)
    }

    /// Marks a client to be checked once the log has everything that was submitted so far.
    pub(crate) fn invalidate(&self, client_id: &Bytes) {
        let mut unchecked = lock(&self.unchecked);
        let number = self.invalidations.fetch_add(1, Ordering::Relaxed) + 1;
        unchecked.entry(client_id.clone()).or_default().0 = number;
        // If the channel is full, a wake-up is already pending.
        let _ = self.wakeup.0.try_send(());
    }

    /// Sets the open claim of a client. `None` means that its last claim is committed.
    pub(crate) fn set_claim(&self, client_id: &Bytes, claim: Option<OpenClaim>) {
        if claim.is_some() {
            self.invalidate(client_id);
        }
        if let Some((_, open)) = lock(&self.unchecked).get_mut(client_id) {
            *open = claim;
        }
    }

    pub(crate) fn claim_of(&self, client_id: &Bytes) -> Option<OpenClaim> {
        lock(&self.unchecked).get(client_id)?.1
    }

    /// Forgets a client that has left and has no session.
    pub(super) fn forget(&self, client_id: &Bytes) {
        lock(&self.unchecked).remove(client_id);
    }

    /// Waits until a client is unchecked, and returns the number of the last invalidation.
    pub(crate) async fn next_round(&self) -> u64 {
        while lock(&self.unchecked).is_empty() {
            let _ = self.wakeup.1.recv().await;
        }
        self.last_invalidation()
    }

    pub(crate) fn last_invalidation(&self) -> u64 {
        self.invalidations.load(Ordering::Relaxed)
    }

    /// The unchecked clients whose last invalidation is no later than `round`.
    pub(crate) fn invalidated_by(&self, round: u64) -> Vec<Bytes> {
        let unchecked = lock(&self.unchecked);
        let due = unchecked.iter().filter(|(_, (number, _))| *number <= round);
        due.map(|(client_id, _)| client_id.clone()).collect()
    }

    pub(crate) fn is_due(&self, client_id: &Bytes, round: u64) -> bool {
        let unchecked = lock(&self.unchecked);
        unchecked.get(client_id).is_some_and(|one| one.0 <= round)
    }

    /// Whether a client awaits its check for another reason than a claim of this gateway.
    pub(super) fn may_have_moved(&self, client_id: &Bytes) -> bool {
        self.is_due(client_id, u64::MAX) && self.claim_of(client_id).is_none()
    }

    /// Records that a client was checked. It stays unchecked if it was invalidated meanwhile.
    pub(crate) fn note_checked(&self, client_id: &Bytes, round: u64) {
        if let Entry::Occupied(one) = lock(&self.unchecked).entry(client_id.clone())
            && one.get().0 <= round
        {
            one.remove();
        }
    }

    pub(crate) fn is_in_sync(&self) -> bool {
        self.is_in_sync.load(Ordering::Acquire)
    }

    pub(crate) fn note_in_sync(&self) {
        self.is_in_sync.store(true, Ordering::Release);
    }

    /// Whether every copy of a session is known to be right.
    pub(super) fn are_settled(&self) -> bool {
        self.is_in_sync() && lock(&self.unchecked).is_empty()
    }
}

/// In a site, returns the change that makes the leader discard record `item` if the client has
/// moved to another gateway. With `unless_away`, that happens only while the client is connected
/// there.
pub(crate) fn fence(site: &Site, item: usize, client: &Bytes, unless_away: bool) -> Option<Change> {
    let fence = ClientChange::Fence { unless_away };
    (site.is_founded()).then(|| Change::client(Some(item), &super::string(client), fence))
}
