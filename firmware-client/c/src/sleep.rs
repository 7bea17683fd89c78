//! The C API for devices that sleep between sessions.

use core::ffi::c_int;

use super::Fixed;

/// Closes the session as soon as the gateway has all messages.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_finish(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.finish();
}

/// Whether the session has closed after `fw_finish`, so that the device may sleep.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_is_idle(client: *const Fixed) -> c_int {
    // SAFETY: as above.
    unsafe { &(*client).client }.is_idle().into()
}

/// Makes `fw_finish` wait for commands.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_wait_for_commands(client: *mut Fixed, quiet_ms: u16) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.wait_for_commands(quiet_ms);
}

/// Declares that the `random` bytes are truly random, which saves a round trip after a reset.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_trust_random(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.trust_random();
}

/// Preserves the ages of queued messages across a reset.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_keep_ages(client: *mut Fixed) {
    // SAFETY: as above. The outbox is moved out and back, and nothing in between can panic.
    #[cfg(feature = "flash")]
    unsafe {
        if let super::Store::Flash(outbox) = (*client).client.outbox_mut() {
            core::ptr::write(outbox, core::ptr::read(outbox).keep_ages(true));
        }
    }
    // `fw_init` empties an outbox in RAM, so the ages of its messages are always known.
    let _ = client;
}
