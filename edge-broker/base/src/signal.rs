//! A one-time event that tasks can wait for, such as the end of a connection.

use std::future::poll_fn;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// A one-shot signal. It is much smaller than a channel (776 bytes), which matters when ten
/// thousand connections have several each.
#[derive(Debug, Default)]
pub struct Signal(Mutex<(bool, Vec<Waker>)>);

impl Signal {
    /// Sets the signal permanently, and wakes the waiting tasks.
    pub fn give(&self) {
        let wakers = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.0 = true;
            std::mem::take(&mut state.1)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Ready once the signal is set.
    pub fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.0 {
            return Poll::Ready(());
        }
        if !state.1.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.1.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits until the signal is set. This method is cancel safe.
    pub async fn given(&self) {
        poll_fn(|cx| self.poll(cx)).await;
    }
}
