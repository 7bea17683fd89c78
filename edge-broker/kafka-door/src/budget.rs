//! A memory budget that all connections share. A permit is taken before the memory is used.
//!
//! ```text
//! used   0 ────────── 3/4 ────── 1 ────── 5/4 of the limit
//!        large ones ──┘  usual ──┘  small ─┘     are admitted up to here
//! ```
//! The smallest waiting request goes first, so many clients that announce megabytes cannot delay a
//! heartbeat or an ordinary batch. While anyone is waiting, `connection` closes connections that
//! stall with a permit.
//!
//! Memory that persists between requests, such as a fetch session, is granted or refused without
//! waiting. A user gets more only if it would then hold no more than remains free, so some is
//! always left for other users.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use base::lock;
use edge_site::state::Owner;
use edge_site::{Held, Site};

/// A request for more than this counts as large.
const USUAL_BYTES_MAX: usize = 2 << 20;

/// A memory budget.
#[derive(Clone)]
pub struct Budget(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    used: usize,
    bytes_max: usize,
    /// The waiting tasks, ordered by urgency, then size, then arrival.
    waiting: BTreeMap<QueueKey, Waker>,
    /// The last sequence number issued for a queue key.
    last: u64,
    accounting: Option<Accounting>,
}

/// Additional accounting for memory that persists between a client's requests.
struct Accounting {
    site: Site,
    /// The total, as charged to the gateway's memory budget.
    held: Held,
    /// The bytes held by each user that holds any.
    by_owner: BTreeMap<Owner, usize>,
}

type QueueKey = (Need, usize, u64);

/// The urgency of a request for memory, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// For a short request that carries no records, or its answer.
    Small,
    /// For anything else.
    Usual,
}

/// A share of the budget, which is released when the permit is dropped.
pub struct Permit {
    budget: Budget,
    bytes: usize,
    /// The permit's key in the queue, while it is waiting.
    position: Option<QueueKey>,
    owner: Owner,
}

impl State {
    fn fits(&self, need: Need, bytes: usize) -> bool {
        let quarter = self.bytes_max / 4;
        match need {
            Need::Small => self.used <= 5 * quarter,
            Need::Usual if bytes <= USUAL_BYTES_MAX => self.used + bytes <= self.bytes_max,
            // Even a request that exceeds the budget is admitted once the budget is almost unused.
            Need::Usual => self.used + bytes <= 3 * quarter || self.used <= quarter / 2,
        }
    }

    /// Whether a user may hold `more` additional bytes. A refusal is recorded.
    fn admits(&self, owner: Owner, more: usize) -> bool {
        let Some(accounting) = &self.accounting else {
            return false;
        };
        let (memory, owner_bytes) = (
            accounting.site.memory(),
            accounting.by_owner.get(&owner).unwrap_or(&0),
        );
        let free = self.bytes_max.saturating_sub(self.used + more);
        let fits = owner_bytes + more <= free && more <= memory.kept_room();
        if !fits {
            memory.note_refusal("a fetch session");
        }
        fits
    }

    fn wake_first(&self) {
        if let Some((&(need, bytes, _), waker)) = self.waiting.first_key_value()
            && self.fits(need, bytes)
        {
            waker.wake_by_ref();
        }
    }
}

impl Budget {
    /// Creates an unused budget of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Budget {
        Budget(Arc::new(Mutex::new(State {
            bytes_max,
            ..State::default()
        })))
    }

    /// Like `new`, but for memory that persists between requests. It is also charged to its user
    /// and to the site's budget.
    pub fn persistent(bytes_max: usize, site: &Site) -> Budget {
        let budget = Budget::new(bytes_max);
        lock(&budget.0).accounting = Some(Accounting {
            site: site.clone(),
            held: Held::of(site.memory().kept()),
            by_owner: BTreeMap::new(),
        });
        budget
    }

    /// Changes the limit. Holders keep what they have.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        let mut state = lock(&self.0);
        state.bytes_max = bytes_max;
        state.wake_first();
    }

    /// Returns an empty permit.
    pub fn empty_permit(&self) -> Permit {
        self.share_of(Owner::default())
    }

    /// Returns an empty permit for a client of this user.
    pub fn share_of(&self, owner: Owner) -> Permit {
        Permit {
            budget: self.clone(),
            bytes: 0,
            position: None,
            owner,
        }
    }

    /// Waits until `bytes` are available and takes them. This method is cancel safe.
    pub async fn take(&self, need: Need, bytes: usize) -> Permit {
        let mut permit = self.empty_permit();
        let acquire = poll_fn(|cx| {
            let mut state = lock(&self.0);
            state.last += 1;
            let position = *permit.position.get_or_insert((need, bytes, state.last));
            let is_first = state
                .waiting
                .keys()
                .next()
                .is_none_or(|one| *one >= position);
            if !is_first || !state.fits(need, bytes) {
                state.waiting.insert(position, cx.waker().clone());
                return Poll::Pending;
            }
            state.waiting.remove(&position);
            state.used += bytes;
            (permit.bytes, permit.position) = (bytes, None);
            state.wake_first();
            Poll::Ready(())
        });
        acquire.await;
        permit
    }

    /// Whether any task is waiting for memory.
    pub fn has_waiters(&self) -> bool {
        !lock(&self.0).waiting.is_empty()
    }

    /// Whether a holder should give back what it can before it takes more.
    pub fn is_tight(&self) -> bool {
        let state = lock(&self.0);
        !state.waiting.is_empty() || state.used > state.bytes_max / 2
    }

    /// The bytes currently in use.
    pub fn used(&self) -> usize {
        lock(&self.0).used
    }
}

impl Permit {
    /// Sets the permit to `bytes`, even beyond the budget, because the memory is already in use.
    pub fn set(&mut self, bytes: usize) {
        let mut state = lock(&self.budget.0);
        let before = std::mem::replace(&mut self.bytes, bytes);
        state.used = state.used + bytes - before;
        if let Some(accounting) = state.accounting.as_mut().filter(|_| bytes != before) {
            accounting
                .held
                .set(accounting.held.bytes() + bytes - before);
            let owned = accounting.by_owner.remove(&self.owner).unwrap_or(0) + bytes - before;
            accounting
                .by_owner
                .extend((owned > 0).then_some((self.owner, owned)));
        }
        state.wake_first();
    }

    /// Like `set`, if the budget allows it. Otherwise holds nothing and returns false.
    pub fn try_set(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let fits = more == 0 || lock(&self.budget.0).admits(self.owner, more);
        self.set(if fits { bytes } else { 0 });
        fits
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(position) = self.position {
            lock(&self.budget.0).waiting.remove(&position);
        }
        self.set(0);
    }
}

#[cfg(test)]
mod tests;
