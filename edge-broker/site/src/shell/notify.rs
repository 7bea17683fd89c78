//! Wakes all tasks that wait for a change. Notifications that a listener has not yet seen are
//! coalesced into one.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use rustc_hash::FxHashMap;

use crate::shell::lock::Mutex;

#[derive(Default)]
struct Inner {
    /// The number of notifications so far.
    generation: AtomicU64,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    next_id: u64,
    wakers: FxHashMap<u64, Waker>,
}

/// The notifying side, which can have many listeners.
#[derive(Clone, Default)]
pub(crate) struct Notify(Arc<Inner>);

impl Notify {
    /// Records a notification, and returns the wakers of the waiting listeners for the caller to
    /// wake. Other listeners see it at their next call.
    pub fn signal(&self) -> Vec<Waker> {
        self.0.generation.fetch_add(1, Ordering::Release);
        let mut waiting = self.0.waiting.lock();
        if waiting.wakers.is_empty() {
            return Vec::new();
        }
        waiting.wakers.drain().map(|(_, waker)| waker).collect()
    }

    /// Records a notification and wakes the waiting listeners.
    pub fn wake_all(&self) {
        self.signal().into_iter().for_each(Waker::wake);
    }

    /// Returns a listener for the notifications from now on.
    pub fn listen(&self) -> Listener {
        Listener {
            heard: self.0.generation.load(Ordering::Acquire),
            notify: self.clone(),
            id: None,
        }
    }
}

/// The listening side of a `Notify`.
pub(crate) struct Listener {
    notify: Notify,
    /// The notification count that this listener last saw.
    heard: u64,
    id: Option<u64>,
}

impl Listener {
    /// Waits for the next notification, unless one came since the last call. This method is
    /// cancel-safe.
    pub async fn heard(&mut self) {
        Notified { listener: self }.await;
    }

    fn forget(&mut self) {
        if let Some(id) = self.id.take() {
            self.notify.0.waiting.lock().wakers.remove(&id);
        }
    }
}

impl Clone for Listener {
    fn clone(&self) -> Self {
        Listener {
            notify: self.notify.clone(),
            heard: self.heard,
            id: None,
        }
    }
}

struct Notified<'a> {
    listener: &'a mut Listener,
}

impl Future for Notified<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let listener = &mut *self.listener;
        let mut waiting = listener.notify.0.waiting.lock();
        let generation = listener.notify.0.generation.load(Ordering::Acquire);
        if generation != listener.heard {
            listener.heard = generation;
            if let Some(id) = listener.id.take() {
                waiting.wakers.remove(&id);
            }
            return Poll::Ready(());
        }
        let id = *listener.id.get_or_insert_with(|| {
            waiting.next_id += 1;
            waiting.next_id
        });
        waiting.wakers.insert(id, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Notified<'_> {
    fn drop(&mut self) {
        self.listener.forget();
    }
}

#[cfg(test)]
mod tests;
