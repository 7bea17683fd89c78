//! Tells a door which input has waited through a stall of the gateway.
//!
//! ```text
//! this gateway      ON ─── frozen ──────────────────── reads ON
//! the client          gives up ─▶ another gateway: OFF
//! ```
//! In a site, such input must not count as newer than what its client has sent elsewhere since.

use std::cell::Cell;
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::time::{Duration, Instant};

use base::reactor::{Stall, last_stall};
use base::within;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use smol::lock::Mutex;

/// Connections that were made during a stall are accepted within this time after it.
const ACCEPTED_WITHIN: Duration = Duration::from_millis(500);

/// For how long after a stall input waits at most until the gateway has caught up.
const HOLD_MAX: Duration = Duration::from_secs(2);

/// Input that has waited through a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The start of the stall.
    pub since: Instant,
    /// Whether its client has closed or replaced the connection.
    pub is_given_up: bool,
}

thread_local! {
    /// A socket reports here, because layers such as TLS lie between it and its reader.
    static LAST_READ: Cell<Option<Unread>> = const { Cell::new(None) };
}

/// Reports that a socket is read whose input has waited through the last stall.
pub(crate) fn report_unread(is_given_up: bool) {
    let unread = |Stall { began: since, .. }| Unread { since, is_given_up };
    LAST_READ.set(last_stall().map(unread));
}

/// Whether a socket that is accepted now has been opened and closed during a stall.
pub(crate) fn was_closed_in_stall(socket: BorrowedFd<'_>) -> bool {
    let mut sockets = [PollFd::from_borrowed_fd(socket, PollFlags::RDHUP)];
    last_stall().is_some_and(|stall| stall.ended.elapsed() < ACCEPTED_WITHIN)
        && poll(&mut sockets, Some(&Timespec::default())) == Ok(1)
}

/// Polls a stream, and sets `unread` if its input has waited through a stall.
pub fn poll_noting<T>(unread: &mut Option<Unread>, poll: impl FnOnce() -> T) -> T {
    LAST_READ.set(None);
    let polled = poll();
    *unread = LAST_READ.take().or(*unread);
    polled
}

/// Like `poll_noting`, for a whole read.
pub async fn noting<T>(unread: &mut Option<Unread>, read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    std::future::poll_fn(|cx| poll_noting(unread, || read.as_mut().poll(cx))).await
}

/// Holds all input after a stall, so that it keeps its order while a door finds out which clients
/// have gone elsewhere.
#[derive(Default)]
pub struct Hold {
    /// The end of the last stall after which the gateway has caught up.
    passed: Mutex<Option<Instant>>,
}

impl Hold {
    /// Whether input has to wait now.
    pub fn is_on(&self) -> bool {
        let is_open =
            |stall: Stall| (self.passed.try_lock()).is_some_and(|it| *it == Some(stall.ended));
        last_stall().is_some_and(|stall| !is_open(stall) && stall.ended.elapsed() < HOLD_MAX)
    }

    /// Waits until the hold is over. Only the first caller after a stall runs `catch_up`.
    pub async fn pass(&self, catch_up: impl Future<Output = ()>) {
        let mut passed = self.passed.lock().await;
        if let Some(stall) = last_stall().filter(|stall| *passed != Some(stall.ended)) {
            within(HOLD_MAX.saturating_sub(stall.ended.elapsed()), catch_up).await;
            *passed = Some(stall.ended);
        }
    }
}
