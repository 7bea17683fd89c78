//! The date that central has shown, by which this process goes while its machine is behind.
//!
//! That date runs on with the steady clock, so no step of the machine's clock moves it. It is only
//! a lower limit: a machine that is set right, or that has slept, shows more and is believed.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Clocks that differ by no more than this agree.
pub const AGREED_MS: i64 = 60_000;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
/// Central's date when the steady clock showed 0. It is 0 while none is known.
static CENTRAL_MS: AtomicI64 = AtomicI64::new(0);
static IS_FOLLOWED: AtomicBool = AtomicBool::new(false);

/// The machine's clock in milliseconds since 1970, or 0 if it shows an earlier date.
pub fn machine_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds on a clock that nobody can set.
pub fn steady_ms() -> i64 {
    ORIGIN.elapsed().as_millis() as i64
}

/// The date while the machine's clock shows so much.
pub fn correct(machine_ms: i64) -> i64 {
    followed_ms().map_or(machine_ms, |at_0| machine_ms.max(at_0 + steady_ms()))
}

/// Central's date when the steady clock showed 0, if this process goes by it.
pub fn followed_ms() -> Option<i64> {
    IS_FOLLOWED.load(SeqCst).then(|| CENTRAL_MS.load(SeqCst))
}

/// Takes central's date when the steady clock showed 0, and whether to go by it.
pub fn set_central(at_0_ms: i64, is_followed: bool) {
    CENTRAL_MS.store(at_0_ms, SeqCst);
    IS_FOLLOWED.store(is_followed, SeqCst);
}

/// Forgets central's time, so that only the machine's clock counts from now on.
pub fn forget_central() {
    IS_FOLLOWED.store(false, SeqCst);
    CENTRAL_MS.store(0, SeqCst);
}

/// Whether central shows about this date now.
pub fn is_shown_by_central(wall_ms: i64) -> bool {
    let at_0_ms = CENTRAL_MS.load(SeqCst);
    at_0_ms != 0 && (wall_ms - at_0_ms - steady_ms()).abs() <= AGREED_MS
}
