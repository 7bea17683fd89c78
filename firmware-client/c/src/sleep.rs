//! The functions for a device that sleeps.

use core::ffi::c_int;

use super::Fixed;

/// Hangs up as soon as the gateway has everything.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_finish(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.finish();
}

/// Whether the client has hung up.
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

/// Saves a round trip after a reset.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_trust_random(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.trust_random();
}

/// Keeps the ages of messages over a reset.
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
    // An outbox in RAM begins anew with `fw_init`, so its messages always have their ages.
    let _ = client;
}
