//! A timeout for futures.

use std::time::Duration;

/// Waits for `work`, but no longer than `limit`. `None` means that it took longer and was dropped
/// midway.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let done = async { Some(work.await) };
    let timeout = async {
        smol::Timer::after(limit).await;
        None
    };
    smol::future::or(done, timeout).await
}
