//! Retries disk operations that may have failed only for a moment.
//!
//! This is for reads on which recovery bases its decisions. Treating briefly unreadable data as
//! lost would force a new incarnation or give up a slice. Work that can wait uses `pause` instead.

use std::time::Duration;

use crate::Disk;

/// How many times an operation is attempted.
const ATTEMPTS: u64 = 3;

/// The wait before the second attempt on a real disk. The wait before the third is twice as long.
const WAIT_MS: u64 = 20;

/// Repeats an operation until `is_good` accepts its result. After `ATTEMPTS` tries, returns the
/// last result.
pub fn attempt_until<D: Disk, T>(
    disk: &D,
    mut operation: impl FnMut() -> T,
    is_good: impl Fn(&T) -> bool,
) -> T {
    for attempt in 1..ATTEMPTS {
        let result = operation();
        if is_good(&result) {
            return result;
        }
        if disk.background() {
            std::thread::sleep(Duration::from_millis(attempt * WAIT_MS));
        }
    }
    operation()
}

/// Repeats an operation until it succeeds, at most `ATTEMPTS` times.
pub fn attempt_io<D: Disk, T, E>(
    disk: &D,
    attempt_io: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    attempt_until(disk, attempt_io, Result::is_ok)
}
