//! A value that a reload replaces while others read it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The newest version of a value. A reader keeps the version that it got for as long as it likes.
#[derive(Debug, Default)]
pub struct Live<T> {
    value: RwLock<Arc<T>>,
    version: AtomicU64,
}

impl<T> Live<T> {
    /// Wraps an initial value, as version 0.
    pub fn new(value: T) -> Live<T> {
        Live {
            value: RwLock::new(Arc::new(value)),
            version: AtomicU64::new(0),
        }
    }

    /// The value as it is now.
    pub fn get(&self) -> Arc<T> {
        let value = self.value.read();
        value.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the value.
    pub fn set(&self, value: T) {
        let mut current = self.value.write().unwrap_or_else(PoisonError::into_inner);
        // Increment under the lock, so that no reader sees the new value with the old version.
        self.version.fetch_add(1, Ordering::Release);
        *current = Arc::new(value);
    }

    /// A counter that increases with each replacement, and is cheaper to read than the value.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }
}
