//! A minimal program that uses the whole client, to measure its size and to prove that it cannot
//! panic. It is linked, but never run.

#![no_std]
#![no_main]

use core::convert::Infallible;
use core::panic::PanicInfo;
use core::ptr::{read_volatile, write_volatile};
use core::sync::atomic::AtomicU8;

use embedded_io::{ErrorType, Read, ReadReady, Write};
use firmware_client::{Client, Device, Level};

/// A fake hardware register. Volatile access to it stops the compiler from optimising the client
/// away.
const REGISTER: *mut u32 = 0x4000_0000 as *mut u32;

fn read() -> u32 {
    // SAFETY: never run; a microcontroller has a register there.
    unsafe { read_volatile(REGISTER) }
}

fn write(value: u32) {
    // SAFETY: as above.
    unsafe { write_volatile(REGISTER, value) }
}

#[cfg(not(feature = "flash"))]
type Outbox = firmware_client::Ram<1024>;
#[cfg(feature = "flash")]
type Outbox = firmware_client::outbox::Flash<flash::Chip>;

/// A stub flash driver that only reads and writes the register.
#[cfg(feature = "flash")]
mod flash {
    use core::convert::Infallible;

    use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};

    pub struct Chip;

    impl ErrorType for Chip {
        type Error = Infallible;
    }

    impl ReadNorFlash for Chip {
        const READ_SIZE: usize = 1;

        fn read(&mut self, _: u32, bytes: &mut [u8]) -> Result<(), Infallible> {
            bytes
                .iter_mut()
                .for_each(|byte| *byte = super::read() as u8);
            Ok(())
        }

        fn capacity(&self) -> usize {
            64 * 1024
        }
    }

    impl NorFlash for Chip {
        const WRITE_SIZE: usize = 4;
        const ERASE_SIZE: usize = 4096;

        fn erase(&mut self, from: u32, _: u32) -> Result<(), Infallible> {
            super::write(from);
            Ok(())
        }

        fn write(&mut self, _: u32, bytes: &[u8]) -> Result<(), Infallible> {
            bytes.iter().for_each(|byte| super::write(u32::from(*byte)));
            Ok(())
        }
    }
}

/// A symbol with the size of a client, so that the size can be read from the binary.
#[used]
#[unsafe(no_mangle)]
static CLIENT: [AtomicU8; size_of::<Client<'_, Outbox>>()] =
    [const { AtomicU8::new(0) }; size_of::<Client<'_, Outbox>>()];

struct Uart;

impl ErrorType for Uart {
    type Error = Infallible;
}

impl ReadReady for Uart {
    fn read_ready(&mut self) -> Result<bool, Infallible> {
        Ok(read() != 0)
    }
}

impl Read for Uart {
    fn read(&mut self, bytes: &mut [u8]) -> Result<usize, Infallible> {
        match bytes.first_mut() {
            Some(byte) => *byte = read() as u8,
            None => return Ok(0),
        }
        Ok(1)
    }
}

impl Write for Uart {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Infallible> {
        bytes.iter().for_each(|byte| write(u32::from(*byte)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// The program's entry point.
#[unsafe(no_mangle)]
pub extern "C" fn _start() -> ! {
    let mut random = [0; 8];
    random.iter_mut().for_each(|byte| *byte = read() as u8);
    let device = Device {
        name: "press-7",
        key: [read() as u8; 16],
    };
    #[cfg(not(feature = "flash"))]
    let mut client = Client::new(device, random);
    #[cfg(feature = "flash")]
    let mut client: Client<'_, Outbox> =
        Client::with_outbox(device, random, Outbox::new(flash::Chip));
    let topic = client.topic("dev/press-7/temperature");
    let _ = client.subscribe("valve");
    loop {
        let now_ms = u64::from(read());
        if let Ok(topic) = topic {
            let value = read().to_le_bytes();
            let level = Level::from_bits(read() as u8);
            write(
                client
                    .publish(topic, &value, &value, level, now_ms)
                    .is_ok()
                    .into(),
            );
            #[cfg(feature = "postcard")]
            if let Some(Ok(value)) = client.command().map(|c| c.value::<(u32, f32)>()) {
                let _ = client.publish_value(topic, b"", &value, level, now_ms);
            }
        }
        let _ = client.drive(&mut Uart, now_ms);
        if let Some(command) = client.command() {
            write(command.id);
            command
                .payload
                .iter()
                .for_each(|byte| write(u32::from(*byte)));
            client.command_done();
        }
        write(client.event().is_some().into());
        write(client.next_wakeup(now_ms).unwrap_or_default() as u32);
    }
}

#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    unsafe extern "C" {
        /// This function is deliberately undefined, so linking fails if any code can panic.
        fn a_panic_can_be_reached() -> !;
    }
    // SAFETY: a program that contains this call fails to link, so it never runs.
    unsafe { a_panic_can_be_reached() }
}
