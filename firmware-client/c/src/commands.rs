//! The C API for receiving commands, either through a callback or by polling.

use core::ffi::c_int;

use super::{Fixed, Line};

/// `fw_message` in the C header.
#[repr(C)]
pub struct Message {
    topic: *const u8,
    topic_size: usize,
    payload: *const u8,
    payload_size: usize,
}

impl Fixed {
    fn command(&self) -> Option<Message> {
        self.client.command().map(|command| Message {
            topic: command.topic.as_ptr(),
            topic_size: command.topic.len(),
            payload: command.payload.as_ptr(),
            payload_size: command.payload.len(),
        })
    }
}

/// Passes the pending command, if any, to the command callback in `line`, if one is set.
///
/// # Safety
///
/// The requirements of `fw_drive` apply. The caller must not hold a reference to the client,
/// because the callback may use it.
pub unsafe fn call_back(client: *mut Fixed, line: &Line) {
    // SAFETY: as above.
    unsafe {
        if let (Some(handle), Some(it)) = (line.command, (*client).command()) {
            handle(
                line.context,
                it.topic,
                it.topic_size,
                it.payload,
                it.payload_size,
            );
            fw_command_done(client);
        }
    }
}

/// Writes the pending command to `command`, and returns whether there is one.
///
/// # Safety
/// `client` comes from `fw_init`, and `command` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_command(client: *const Fixed, command: *mut Message) -> c_int {
    // SAFETY: as above.
    let written = unsafe { (*client).command().map(|it| command.write(it)) };
    written.is_some().into()
}

/// Confirms the pending command after the firmware has carried it out.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_command_done(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.command_done();
}

/// Confirms the pending command before the firmware carries it out.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_confirm_command(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.confirm_command();
}

/// Whether the gateway has acknowledged the confirmation sent by `fw_confirm_command`.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_is_confirmed(client: *const Fixed) -> c_int {
    // SAFETY: as above.
    unsafe { &(*client).client }.is_confirmed().into()
}

/// Asks for retained messages.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_request_retained(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.request_retained();
}
