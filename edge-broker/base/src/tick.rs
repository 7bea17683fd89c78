//! One tick a second for all periodic work, so that an idle gateway wakes each thread once for it.
//!
//! A smol timer costs up to ten context switches, because setting it wakes the thread that polls
//! the sockets, which then backs off in short sleeps. The tick is a timerfd on the `doors` thread
//! instead.

use std::time::{Duration, Instant};

use smol::Timer;

use crate::reactor::{self, TICK};

/// Waits for the next tick, which is at most a second away.
pub async fn next() {
    match reactor::ticks() {
        Some(ticks) => ticks.next().await,
        None => drop(Timer::after(TICK).await),
    }
}

/// Waits for the given number of ticks.
pub async fn after(ticks: u32) {
    for _ in 0..ticks {
        next().await;
    }
}

/// A cheaper [`within`](crate::within()) for frequent work that rarely times out. It is just as
/// precise, but the timer for a long limit is not created until the next tick.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let timeout = async {
        let started = Instant::now();
        if limit >= 2 * TICK {
            next().await;
        }
        Timer::after(limit.saturating_sub(started.elapsed())).await;
        None
    };
    smol::future::or(async { Some(work.await) }, timeout).await
}
