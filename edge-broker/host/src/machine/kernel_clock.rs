//! Reads the kernel's clock synchronisation status, which time services maintain.

/// Whether the kernel's clock is synchronised, or `None` if the query fails.
#[allow(unsafe_code)]
pub fn is_synchronised() -> Option<bool> {
    // SAFETY: all fields are integers, so zero is a valid value. `modes = 0` makes the call
    // read-only.
    let mut clock: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: `adjtimex` only fills in the given struct, which outlives the call. There is no safe
    // wrapper for it.
    let state = unsafe { libc::adjtimex(&mut clock) };
    (state >= 0).then_some(clock.status & libc::STA_UNSYNC == 0)
}
