//! A small least-recently-used cache, keyed by slice number, whose items are opened on demand.
//!
//! ```text
//! get ──> open? ───────────────────────────────> use it
//!           │ no       being opened? ──────────> wait for it ────────> use it
//!           └────────────────────── no ────────> open it, no lock held
//! ```
//! Opening one item does not block the opening of others, and no item is opened twice at once. An
//! evicted item may still be in use by a reader.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::DiskError;

/// A cache of at most `count_max` items, keyed by slice number.
pub struct Pool<T> {
    count_max: usize,
    state: Mutex<State<T>>,
    opened: Condvar,
}

struct State<T> {
    /// The cached items, least recently used first.
    items: Vec<(u64, Arc<T>)>,
    /// The slice numbers whose items a thread is opening right now.
    opening: Vec<u64>,
}

impl<T> Pool<T> {
    /// Creates an empty pool.
    pub fn new(count_max: usize) -> Pool<T> {
        Pool {
            count_max: count_max.max(1),
            state: Mutex::new(State {
                items: Vec::new(),
                opening: Vec::new(),
            }),
            opened: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the item for a slice, and calls `open` if it is not cached. If that fails, each
    /// thread that was waiting for the item makes its own attempt.
    pub fn get(
        &self,
        number: u64,
        open: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<Arc<T>, DiskError> {
        let opening = |state: &mut State<T>| state.opening.contains(&number);
        let state = self.opened.wait_while(self.lock(), opening);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if let Some(item) = state.touch(number) {
            return Ok(item);
        }
        state.opening.push(number);
        drop(state);
        // The guard wakes the waiting threads, whether or not `open` succeeds.
        let _guard = Opening { pool: self, number };
        let item = Arc::new(open()?);
        self.lock().put(number, Arc::clone(&item), self.count_max);
        Ok(item)
    }

    /// Evicts the item for a slice.
    pub fn remove(&self, number: u64) {
        self.lock().items.retain(|(cached, _)| *cached != number);
    }
}

impl<T> State<T> {
    fn touch(&mut self, number: u64) -> Option<Arc<T>> {
        let at = self
            .items
            .iter()
            .position(|(cached, _)| *cached == number)?;
        self.items[at..].rotate_left(1);
        self.items.last().map(|(_, item)| Arc::clone(item))
    }

    fn put(&mut self, number: u64, item: Arc<T>, count_max: usize) {
        self.items.push((number, item));
        if self.items.len() > count_max {
            self.items.remove(0);
        }
    }
}

struct Opening<'a, T> {
    pool: &'a Pool<T>,
    number: u64,
}

impl<T> Drop for Opening<'_, T> {
    fn drop(&mut self) {
        self.pool
            .lock()
            .opening
            .retain(|number| *number != self.number);
        self.pool.opened.notify_all();
    }
}

#[cfg(test)]
mod tests;
