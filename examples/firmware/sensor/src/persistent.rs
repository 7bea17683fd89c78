//! Numbers that survive a reset: they are in a part of the memory that nobody clears.
//!
//! After the power was gone, they may be anything; a product keeps them in its flash.

use core::ptr::{read_volatile, write_volatile};

/// `memory.x` leaves the memory from here on alone.
const START: *mut u32 = 0x2000_C000 as *mut u32;

/// A number that survives a reset.
#[derive(Clone, Copy)]
pub struct Persistent(usize);

/// Number of the newest sample.
pub const NEWEST: Persistent = Persistent(0);
/// Number of the newest sample that was queued, as far as the firmware was told.
pub const QUEUED: Persistent = Persistent(1);
/// How far the valve is open, in percent.
pub const VALVE: Persistent = Persistent(2);
/// How often the firmware started.
pub const STARTS: Persistent = Persistent(3);

impl Persistent {
    /// Its value.
    pub fn get(self) -> u32 {
        // SAFETY: within the memory that is left alone.
        unsafe { read_volatile(START.add(self.0)) }
    }

    /// Changes it. A reset leaves the old value or the new one.
    pub fn set(self, value: u32) {
        // SAFETY: within the memory that is left alone.
        unsafe { write_volatile(START.add(self.0), value) }
    }
}
