//! The device client for C programs. `firmware_client.h` explains each function.
//!
//! All unsafe code for the C API is in this package. It trusts the caller's pointers, but no other
//! arguments.

#![cfg_attr(target_os = "none", no_std)]

mod commands;
#[cfg(feature = "flash")]
mod flash;
mod sleep;

use core::ffi::{CStr, c_char, c_int, c_void};
use core::slice;

use firmware_client::client::Topic;
use firmware_client::{Client, Device, Event, Level, PublishError, Ram};

#[cfg(feature = "flash")]
use flash::Store;
#[cfg(not(feature = "flash"))]
type Store = Ram<1024>;

/// Size of `fw_client` in the header.
const CLIENT_BYTES: usize = 2304;

/// A fixed-size client in memory that the C program provides.
pub struct Fixed {
    client: Client<'static, Store>,
    /// The number of messages that the gateway has permanently refused.
    refused: u32,
    /// Why the session was denied, as a code from the C header, or 0 if it was not.
    denied: u8,
}

impl Fixed {
    /// Feeds the client one byte at a time. A frame causes at most one refusal, so each is counted
    /// before later events can push it out of the event queue.
    fn receive(&mut self, bytes: &[u8], now_ms: u64) {
        for byte in bytes {
            self.client.receive(slice::from_ref(byte), now_ms);
            self.count_events();
        }
    }

    fn count_events(&mut self) {
        while let Some(event) = self.client.event() {
            match event {
                Event::Refused(..) => self.refused = self.refused.saturating_add(1),
                Event::Denied(reason) => self.denied = reason as u8,
                Event::Opened { .. } => self.denied = 0,
                Event::Reached(..) => {}
            }
        }
    }
}

const _: () = assert!(size_of::<Fixed>() <= CLIENT_BYTES && align_of::<Fixed>() <= 8);

const FULL: c_int = -1;
const CLOSED: c_int = -2;
const INVALID: c_int = -3;
const TOO_LARGE: c_int = -4;

/// The C program's callbacks for the line, which is its connection to the gateway.
#[repr(C)]
pub struct Line {
    context: *mut c_void,
    read: extern "C" fn(*mut c_void, *mut u8, usize) -> isize,
    write: extern "C" fn(*mut c_void, *const u8, usize) -> isize,
    command: Option<extern "C" fn(*mut c_void, *const u8, usize, *const u8, usize)>,
}

/// Converts a C string to a `&'static str`, or returns `None` if it is not UTF-8.
///
/// # Safety
///
/// `text` must be NUL-terminated, and must stay valid and unchanged for the rest of the program.
unsafe fn text(text: *const c_char) -> Option<&'static str> {
    // SAFETY: as above.
    unsafe { CStr::from_ptr(text) }.to_str().ok()
}

/// Initialises a client with an outbox in RAM.
///
/// # Safety
///
/// `client` must point to memory for an `fw_client`, `key` to 16 bytes and `random` to 8 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_init(
    client: *mut Fixed,
    name: *const c_char,
    key: *const [u8; 16],
    random: *const [u8; 8],
) -> c_int {
    let outbox = Ram::new();
    #[cfg(feature = "flash")]
    let outbox = Store::Ram(outbox);
    // SAFETY: as above.
    unsafe { init(client, name, key, random, outbox) }
}

/// Initialises a client with the given outbox.
///
/// # Safety
/// As for `fw_init`.
unsafe fn init(
    client: *mut Fixed,
    name: *const c_char,
    key: *const [u8; 16],
    random: *const [u8; 8],
    outbox: Store,
) -> c_int {
    // SAFETY: as above.
    unsafe {
        let Some(name) = text(name).filter(|name| firmware_client::client::is_name(name)) else {
            return FULL;
        };
        client.write(Fixed {
            client: Client::with_outbox(Device { name, key: *key }, *random, outbox),
            refused: 0,
            denied: 0,
        });
    }
    0
}

/// Sets the device's address on a shared bus.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_set_address(client: *mut Fixed, address: c_int) -> c_int {
    let Ok(address @ 1..=254) = u8::try_from(address) else {
        return INVALID;
    };
    // SAFETY: as above.
    unsafe { &mut (*client).client }.set_address(address);
    0
}

/// Makes the client refuse sessions that are not sealed (encrypted).
///
/// # Safety
/// `client` comes from `fw_init`.
#[cfg(feature = "seal")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_require_sealed(client: *mut Fixed) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.require_sealed();
}

/// Registers a topic.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_topic(client: *mut Fixed, name: *const c_char) -> c_int {
    // SAFETY: as above.
    let (client, name) = unsafe { (&mut (*client).client, text(name)) };
    name.and_then(|name| client.topic(name).ok())
        .map_or(FULL, |topic| topic.id().into())
}

/// Subscribes to the commands that match a topic filter.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_subscribe(client: *mut Fixed, filter: *const c_char) -> c_int {
    // SAFETY: as above.
    let (client, filter) = unsafe { (&mut (*client).client, text(filter)) };
    filter
        .and_then(|filter| client.subscribe(filter).ok())
        .map_or(FULL, |()| 0)
}

/// Queues a message.
///
/// # Safety
/// `client` comes from `fw_init`, and `payload` has `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_publish(
    client: *mut Fixed,
    topic: c_int,
    payload: *const u8,
    len: usize,
    level: c_int,
    now_ms: u64,
) -> c_int {
    // SAFETY: as above. A slice may not begin at null, even if it is empty.
    let (client, payload) = unsafe {
        let payload = if len == 0 {
            &[][..]
        } else {
            slice::from_raw_parts(payload, len)
        };
        (&mut (*client).client, payload)
    };
    let Ok(topic) = u8::try_from(topic) else {
        return INVALID;
    };
    let level = Level::from_bits(level as u8);
    match client.publish(Topic::by_id(topic), b"", payload, level, now_ms) {
        Ok(_) => 0,
        Err(PublishError::Full) => FULL,
        Err(PublishError::TooLarge) => TOO_LARGE,
        Err(PublishError::TooMany) => INVALID,
    }
}

/// Exchanges bytes with the line, and passes any command to its callback.
///
/// # Safety
///
/// `client` must come from `fw_init`, and the callbacks of `line` must behave as the C header
/// specifies.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_drive(client: *mut Fixed, line: *const Line, now_ms: u64) -> c_int {
    // SAFETY: as above.
    let (fixed, line) = unsafe { (&mut *client, &*line) };
    let mut bytes = [0; 64];
    loop {
        match (line.read)(line.context, bytes.as_mut_ptr(), bytes.len()) {
            0 => break,
            len if len < 0 => return CLOSED,
            len => fixed.receive(bytes.get(..len as usize).unwrap_or_default(), now_ms),
        }
    }
    // SAFETY: as above.
    let fixed = unsafe {
        commands::call_back(client, line);
        &mut *client
    };
    loop {
        let bytes = fixed.client.transmit(now_ms);
        let len = match bytes.len() {
            0 => 0,
            len => (line.write)(line.context, bytes.as_ptr(), len),
        };
        fixed.count_events();
        match len {
            0 => return 0,
            ..0 => return CLOSED,
            len => fixed.client.sent(len as usize),
        }
    }
}

/// Begins a session on a new connection.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_connect(client: *mut Fixed, now_ms: u64) {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.connect(now_ms);
}

/// Whether the outbox is empty.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_is_empty(client: *mut Fixed) -> c_int {
    // SAFETY: as above.
    unsafe { &mut (*client).client }.is_empty().into()
}

/// Returns the number of messages that the gateway has permanently refused.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_refused(client: *const Fixed) -> u32 {
    // SAFETY: as above.
    unsafe { &*client }.refused
}

/// Returns the code for why the session was denied, or 0 if it was not.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_denied(client: *const Fixed) -> c_int {
    // SAFETY: as above.
    unsafe { &*client }.denied.into()
}

/// Returns the time at which `fw_drive` should next be called, or `u64::MAX` if nothing is
/// scheduled.
///
/// # Safety
/// `client` comes from `fw_init`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_next_wakeup(client: *mut Fixed, now_ms: u64) -> u64 {
    // SAFETY: as above.
    unsafe { &mut (*client).client }
        .next_wakeup(now_ms)
        .unwrap_or(u64::MAX)
}

/// The client never panics, but a `no_std` build requires a handler.
#[cfg(target_os = "none")]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}
