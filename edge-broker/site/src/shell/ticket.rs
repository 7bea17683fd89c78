//! Tickets, which are one-shot futures for the outcome of a request. Completing a ticket is called
//! *spending* it.
//!
//! Each ticket uses one small lock instead of a channel, because a commit completes thousands of
//! them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::model::{Appended, Refused};
use crate::shell::lock::Mutex;

enum State<R> {
    Waiting(Option<Waker>),
    Done(R),
    Taken,
}

/// The half of a ticket that waits for the outcome.
pub(crate) struct Promise<R> {
    slot: Arc<Mutex<State<R>>>,
    fallback: fn() -> R,
}

/// The half of a ticket that the site holds until the outcome is known. If it is dropped earlier,
/// for example because a thread ended, it completes the ticket with the result of `fallback`, so
/// that the waiter does not hang.
pub(crate) struct Spender<R> {
    slot: Option<Arc<Mutex<State<R>>>>,
    fallback: fn() -> R,
}

/// Creates both halves. `fallback` gives the outcome if the `Spender` is dropped.
pub(crate) fn promise<R>(fallback: fn() -> R) -> (Spender<R>, Promise<R>) {
    let slot = Arc::new(Mutex::new(State::Waiting(None)));
    (
        Spender {
            slot: Some(slot.clone()),
            fallback,
        },
        Promise { slot, fallback },
    )
}

impl<R> Spender<R> {
    /// Whether the waiting half was dropped.
    pub(crate) fn is_abandoned(&self) -> bool {
        let slot = self.slot.as_ref();
        slot.is_none_or(|slot| Arc::strong_count(slot) == 1)
    }

    /// Completes the ticket. The caller must wake the returned waiter after releasing its own
    /// locks.
    pub(crate) fn spend(mut self, outcome: R) -> Option<Waker> {
        let slot = self.slot.take()?;
        spend(&slot, outcome)
    }
}

impl<R> Drop for Spender<R> {
    fn drop(&mut self) {
        let Some(slot) = self.slot.take() else { return };
        if let Some(waker) = spend(&slot, (self.fallback)()) {
            waker.wake();
        }
    }
}

fn spend<R>(slot: &Mutex<State<R>>, outcome: R) -> Option<Waker> {
    match std::mem::replace(&mut *slot.lock(), State::Done(outcome)) {
        State::Waiting(waker) => waker,
        State::Done(_) | State::Taken => None,
    }
}

impl<R> Future for Promise<R> {
    type Output = R;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<R> {
        let mut state = self.slot.lock();
        match std::mem::replace(&mut *state, State::Taken) {
            State::Done(outcome) => Poll::Ready(outcome),
            State::Waiting(Some(waker)) if waker.will_wake(cx.waker()) => {
                *state = State::Waiting(Some(waker));
                Poll::Pending
            }
            State::Waiting(_) => {
                *state = State::Waiting(Some(cx.waker().clone()));
                Poll::Pending
            }
            State::Taken => Poll::Ready((self.fallback)()),
        }
    }
}

/// A future that resolves when appended records have reached their acknowledgement level or were
/// refused.
///
/// Dropping it is safe and changes nothing about the records.
pub struct Ticket {
    number: u64,
    outcome: Promise<Result<Appended, Refused>>,
}

pub(crate) type TicketSpender = Spender<Result<Appended, Refused>>;

/// Creates a ticket with this number, and the half that completes it.
pub(crate) fn ticket(number: u64) -> (TicketSpender, Ticket) {
    let (spender, outcome) = promise(|| Err(Refused::Unknown));
    (spender, Ticket { number, outcome })
}

impl Ticket {
    /// Creates a ticket that is already complete.
    pub fn spent(outcome: Result<Appended, Refused>) -> Ticket {
        let (spender, ticket) = ticket(0);
        spender.spend(outcome);
        ticket
    }

    /// The append's sequence number, counted from 1 in the order in which the site accepted
    /// appends. A frame gives the number of its last append in
    /// [`CommittedFrame::last_append`](crate::CommittedFrame::last_append).
    pub fn number(&self) -> u64 {
        self.number
    }
}

impl Future for Ticket {
    type Output = Result<Appended, Refused>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.outcome).poll(cx)
    }
}
