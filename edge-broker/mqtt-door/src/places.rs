//! Shares a number of places among users, so that none of them can take all.
//!
//! A user gets a further place while it holds fewer than are free. So the first can have half of
//! all places, the next half of the rest, and so on. A claim beyond that waits for its turn.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use base::lock;
use bytes::Bytes;
use door::accounts::Access;

/// Who has one share.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Holder {
    User(Box<str>),
    /// A client of a gateway that has no users, by its id.
    Guest(Bytes),
    /// All other clients without a login.
    Anonymous,
}

impl Holder {
    pub(crate) fn of(access: Option<&Access>, client_id: &Bytes) -> Holder {
        match access.and_then(|access| access.user()) {
            Some(user) => Holder::User(user.into()),
            None if access.is_none_or(Access::is_guest) => Holder::Guest(client_id.clone()),
            None => Holder::Anonymous,
        }
    }
}

pub(crate) struct Places(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    free: usize,
    held: HashMap<Holder, usize>,
    /// The claims without a place, in the order of their arrival.
    waiting: BTreeMap<u64, (Holder, Option<Waker>)>,
    /// The claims with a place that want to know when another one has to wait.
    yielding: BTreeMap<u64, Waker>,
    next_number: u64,
}

impl Table {
    fn free_for(&self, holder: &Holder) -> usize {
        let held = self.held.get(holder).copied().unwrap_or(0);
        self.free.saturating_sub(held).div_ceil(2)
    }

    fn take(&mut self, holder: Holder) {
        self.free -= 1;
        *self.held.entry(holder).or_default() += 1;
    }

    /// Frees a place, and returns the waker of the claim that gets it.
    fn give_back(&mut self, holder: &Holder) -> Option<Waker> {
        self.free += 1;
        let held = self.held.get_mut(holder)?;
        *held -= 1;
        if *held == 0 {
            self.held.remove(holder);
        }
        let mut waiting = self.waiting.iter();
        let (&number, _) = waiting.find(|(_, (holder, _))| self.free_for(holder) > 0)?;
        let (next, waker) = self.waiting.remove(&number)?;
        self.take(next);
        waker
    }
}

impl Places {
    pub(crate) fn new(count: usize) -> Places {
        Places(Arc::new(Mutex::new(Table {
            free: count,
            ..Table::default()
        })))
    }

    /// How many more places a holder would get now.
    pub(crate) fn free_for(&self, holder: &Holder) -> usize {
        lock(&self.0).free_for(holder)
    }

    /// Takes a place, or begins to wait for one.
    pub(crate) fn claim(&self, holder: Holder) -> Claim {
        let mut table = lock(&self.0);
        let number = table.next_number;
        table.next_number += 1;
        if table.free_for(&holder) > 0 {
            table.take(holder.clone());
        } else {
            table.waiting.insert(number, (holder.clone(), None));
            table.yielding.values().for_each(Waker::wake_by_ref);
        }
        Claim {
            table: self.0.clone(),
            holder,
            number,
        }
    }
}

/// A place, or the wait for one. Dropping it ends either. Only one task may poll it.
pub(crate) struct Claim {
    table: Arc<Mutex<Table>>,
    holder: Holder,
    number: u64,
}

impl Claim {
    pub(crate) fn has_place(&self) -> bool {
        !lock(&self.table).waiting.contains_key(&self.number)
    }

    /// Is ready once the claim has its place.
    pub(crate) fn poll_place(&self, cx: &Context) -> Poll<()> {
        let mut table = lock(&self.table);
        let Some((_, waker)) = table.waiting.get_mut(&self.number) else {
            return Poll::Ready(());
        };
        *waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Is ready once the claim has its place while another one waits.
    pub(crate) fn poll_wanted(&self, cx: &Context) -> Poll<()> {
        std::task::ready!(self.poll_place(cx));
        let mut table = lock(&self.table);
        if !table.waiting.is_empty() {
            return Poll::Ready(());
        }
        table.yielding.insert(self.number, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut table = lock(&self.table);
        table.yielding.remove(&self.number);
        if table.waiting.remove(&self.number).is_none()
            && let Some(waker) = table.give_back(&self.holder)
        {
            waker.wake();
        }
    }
}
