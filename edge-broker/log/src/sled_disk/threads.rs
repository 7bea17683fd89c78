//! Keeps most of sled's threads out of small commits.
//!
//! sled 0.34.7 writes each buffer on a pool of seven threads, and wakes all that are idle for it.
//! For a small commit that costs more CPU than the write and its sync. The pool has no setting,
//! but a thread that has done a `flush_async` calls the waker of that future, and is not idle
//! until the waker returns. Ours parks it.
//!
//! The threads come back when a slice is written in bulk, and after a while in any case. So sled
//! never depends on a thread that it cannot have.

use std::pin::pin;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

/// Two stay, because sled sometimes waits for one task while it holds a lock that another needs.
const PARKED_MAX: usize = 5;

const PARKED_TIME_MAX: Duration = Duration::from_secs(10);

/// No thread is parked for so long after a write in bulk.
const BULK_TIME: Duration = Duration::from_secs(1);

/// A write is in bulk from so many bytes without a sync on: two of sled's buffers.
pub const BULK_BYTES: usize = 1 << 20;

/// There is one pool for all slices of the process.
static POOL: Mutex<Pool> = Mutex::new(Pool {
    parked: 0,
    bulk_at: None,
});
static BULK: Condvar = Condvar::new();

struct Pool {
    /// Threads that are parked, or about to be.
    parked: usize,
    bulk_at: Option<Instant>,
}

impl Pool {
    fn may_park(&self) -> bool {
        self.bulk_at.is_none_or(|at| at.elapsed() >= BULK_TIME)
    }
}

fn pool() -> MutexGuard<'static, Pool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Gives sled all its threads back.
pub fn note_bulk() {
    pool().bulk_at = Some(Instant::now());
    BULK.notify_all();
}

/// sled's flush. It parks one more thread, if too many are idle.
pub fn flush(db: &sled::Db) -> sled::Result<()> {
    let parked = Parking::begin().map(|(parking, parked)| {
        // It waits for the same write as the flush below, which alone decides the outcome.
        let waker = Waker::from(Arc::new(parking));
        let _ = pin!(db.flush_async()).poll(&mut Context::from_waker(&waker));
        parked
    });
    let flushed = db.flush();
    // From then on the thread holds nothing of this slice.
    let _ = parked.map(|parked| parked.recv());
    flushed.map(drop)
}

/// The place of one parked thread.
struct Parking(SyncSender<()>);

impl Parking {
    /// The receiver hears when the thread is parked, or that it will not be.
    fn begin() -> Option<(Parking, Receiver<()>)> {
        let mut pool = pool();
        (pool.parked < PARKED_MAX && pool.may_park()).then(|| {
            pool.parked += 1;
            let (sender, receiver) = sync_channel(1);
            (Parking(sender), receiver)
        })
    }
}

impl Wake for Parking {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
        drop(BULK.wait_timeout_while(pool(), PARKED_TIME_MAX, |pool| pool.may_park()));
    }
}

impl Drop for Parking {
    fn drop(&mut self) {
        pool().parked -= 1;
    }
}
