//! The flash outbox for C programs, which supply the flash driver as three callbacks.
//!
//! `embedded-storage` needs the chip's write and erase sizes as constants, so they are set at build
//! time.

use core::ffi::{c_char, c_int, c_void};

use embedded_storage::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};
use firmware_client::outbox::{Entry, Flash, Full, Kept};
use firmware_client::{Outbox, Ram};

use super::{Fixed, INVALID, init};

const WRITE_BYTES: usize = bytes_or(option_env!("FW_WRITE_BYTES"), 32);
const ERASE_BYTES: usize = bytes_or(option_env!("FW_ERASE_BYTES"), 4096);

const fn bytes_or(digits: Option<&str>, default: usize) -> usize {
    let Some(digits) = digits else { return default };
    match usize::from_str_radix(digits, 10) {
        Ok(bytes @ 1..) => bytes,
        _ => panic!("FW_WRITE_BYTES and FW_ERASE_BYTES are numbers of bytes, such as 256"),
    }
}

/// `fw_flash` in the C header.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Chip {
    context: *mut c_void,
    read: extern "C" fn(*mut c_void, u32, *mut u8, usize) -> c_int,
    write: extern "C" fn(*mut c_void, u32, *const u8, usize) -> c_int,
    erase: extern "C" fn(*mut c_void, u32, usize) -> c_int,
    size: u32,
    write_size: u32,
    erase_size: u32,
}

impl Chip {
    /// Whether the chip is compatible with this build's write and erase sizes, and has at least two
    /// sectors.
    fn fits(&self) -> bool {
        WRITE_BYTES.is_multiple_of(self.write_size as usize)
            && ERASE_BYTES.is_multiple_of(self.erase_size as usize)
            && self.capacity() >= 2 * ERASE_BYTES.max(8 * WRITE_BYTES)
    }
}

fn outcome(code: c_int) -> Result<(), NorFlashErrorKind> {
    (code == 0).then_some(()).ok_or(NorFlashErrorKind::Other)
}

impl ErrorType for Chip {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Chip {
    const READ_SIZE: usize = WRITE_BYTES;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), Self::Error> {
        let len = bytes.len();
        outcome((self.read)(self.context, at, bytes.as_mut_ptr(), len))
    }

    fn capacity(&self) -> usize {
        self.size as usize
    }
}

impl NorFlash for Chip {
    const WRITE_SIZE: usize = WRITE_BYTES;
    const ERASE_SIZE: usize = ERASE_BYTES;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Self::Error> {
        outcome((self.erase)(self.context, from, (to - from) as usize))
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), Self::Error> {
        outcome((self.write)(self.context, at, bytes.as_ptr(), bytes.len()))
    }
}

/// The outbox that the C program chose.
#[allow(clippy::large_enum_variant, reason = "fw_client has one size")]
pub enum Store {
    Ram(Ram<1024>),
    Flash(Flash<Chip>),
}

macro_rules! either {
    ($store:ident.$($call:tt)*) => {
        match $store {
            Store::Ram(outbox) => outbox.$($call)*,
            Store::Flash(outbox) => outbox.$($call)*,
        }
    };
}

impl Outbox for Store {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        either!(self.start(random))
    }

    fn next_number(&self) -> u32 {
        either!(self.next_number())
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        either!(self.push(entry, pieces))
    }

    fn find(&mut self, from: u32) -> Option<Entry> {
        either!(self.find(from))
    }

    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize> {
        either!(self.read(number, into))
    }

    fn free(&mut self, number: u32) {
        either!(self.free(number));
    }

    fn renumber(&mut self, from: u32, by: u32) {
        either!(self.renumber(from, by));
    }

    fn note_known(&mut self) {
        either!(self.note_known());
    }

    fn note_received(&mut self, id: u32) {
        either!(self.note_received(id));
    }

    fn starts(&self) -> Option<u32> {
        either!(self.starts())
    }

    fn note_start(&mut self) {
        either!(self.note_start());
    }

    fn unsent_from(&self) -> u32 {
        either!(self.unsent_from())
    }
}

/// Initialises a client with an outbox in flash.
///
/// # Safety
///
/// The requirements of `fw_init` apply, and the callbacks of `flash` must behave as the C header
/// specifies.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fw_init_flash(
    client: *mut Fixed,
    name: *const c_char,
    key: *const [u8; 16],
    random: *const [u8; 8],
    flash: *const Chip,
) -> c_int {
    // SAFETY: as above.
    let chip = unsafe { *flash };
    if !chip.fits() {
        return INVALID;
    }
    // SAFETY: as above.
    unsafe { init(client, name, key, random, Store::Flash(Flash::new(chip))) }
}
