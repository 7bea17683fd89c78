//! Something that happens once, and tasks that wait for it: a connection has to end, or has ended.

use std::future::poll_fn;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// The signal. Ten thousand connections have some each, and a channel takes 776 bytes.
#[derive(Debug, Default)]
pub struct Signal(Mutex<(bool, Vec<Waker>)>);

impl Signal {
    /// Gives the signal, which then stays set.
    pub fn give(&self) {
        let wakers = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.0 = true;
            std::mem::take(&mut state.1)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Ready once it was given.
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

    /// Ends once it was given. Safe to drop.
    pub async fn given(&self) {
        poll_fn(|cx| self.poll(cx)).await;
    }
}
