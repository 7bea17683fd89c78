//! Waits for a condition, in a task that is woken when the condition may have changed.

use std::future::poll_fn;
use std::task::{Context, Poll};

/// Ends when `is_done` returns true. That function has to register the waker, where one is needed.
pub(crate) fn until(mut is_done: impl FnMut(&mut Context) -> bool) -> impl Future<Output = ()> {
    poll_fn(move |cx| match is_done(cx) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
}
