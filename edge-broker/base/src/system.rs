//! Locks and the wall clock, without the errors that no caller could act on.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::date;

/// Locks a mutex even if it is poisoned. Use it for values that are valid between statements.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The wall clock in milliseconds since 1970, or 0 if it shows an earlier date.
pub fn wall_ms() -> i64 {
    date::correct(date::machine_ms())
}
