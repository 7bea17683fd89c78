//! Central's time, which this process uses while the machine's own clock is behind.
//!
//! Central's time is extrapolated with the monotonic clock, so steps of the machine's clock do not
//! affect it. It is only a lower bound. If the machine shows a later time, because its clock was
//! corrected or it was suspended, that time is used.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Two clocks are considered to agree if they differ by no more than this.
pub const AGREED_MS: i64 = 60_000;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
/// Central's time at the moment when `steady_ms` was 0, or 0 if it is unknown.
static CENTRAL_MS: AtomicI64 = AtomicI64::new(0);
static IS_FOLLOWED: AtomicBool = AtomicBool::new(false);

/// The machine's clock in milliseconds since 1970, or 0 if it shows an earlier date.
pub fn machine_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds on the monotonic clock.
pub fn steady_ms() -> i64 {
    ORIGIN.elapsed().as_millis() as i64
}

/// Corrects a reading of the machine's clock, by raising it to central's time if that is in use.
pub fn correct(machine_ms: i64) -> i64 {
    followed_ms().map_or(machine_ms, |origin_ms| {
        machine_ms.max(origin_ms + steady_ms())
    })
}

/// Central's time at the moment when `steady_ms` was 0, if this process uses central's time.
pub fn followed_ms() -> Option<i64> {
    IS_FOLLOWED.load(SeqCst).then(|| CENTRAL_MS.load(SeqCst))
}

/// Records central's time at the moment when `steady_ms` was 0, and whether to use it.
pub fn set_central(origin_ms: i64, is_followed: bool) {
    CENTRAL_MS.store(origin_ms, SeqCst);
    IS_FOLLOWED.store(is_followed, SeqCst);
}

/// Forgets central's time, so that only the machine's clock counts from now on.
pub fn forget_central() {
    IS_FOLLOWED.store(false, SeqCst);
    CENTRAL_MS.store(0, SeqCst);
}

/// Whether `wall_ms` agrees with central's current time.
pub fn is_shown_by_central(wall_ms: i64) -> bool {
    let origin_ms = CENTRAL_MS.load(SeqCst);
    origin_ms != 0 && (wall_ms - origin_ms - steady_ms()).abs() <= AGREED_MS
}
