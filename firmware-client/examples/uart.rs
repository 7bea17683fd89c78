//! Example firmware for a device on a serial line. `main` simulates the board, and the device logic
//! needs `std` only for printing.

#![allow(clippy::print_stdout)]

use embedded_io::{Read, ReadReady, Write};
use firmware_client::{Client, Device, Event, Level, LineError};

/// Paste what `edge-broker device add press-7` prints.
const KEY: [u8; 16] = [7; 16];

/// The device's main loop. `uart` comes from your HAL, `clock` returns milliseconds, and `random`
/// is 8 bytes from your random generator, fresh at each start.
fn device<U: Read + ReadReady + Write>(mut uart: U, clock: fn() -> u64, random: [u8; 8]) {
    let device = Device {
        name: "press-7",
        key: KEY,
    };
    let mut client = Client::new(device, random);
    let Ok(temperature) = client.topic("dev/press-7/temperature") else {
        return;
    };
    let Ok(()) = client.subscribe("dev/press-7/valve") else {
        return;
    };

    let mut measure_at = clock();
    loop {
        let now_ms = clock();
        if now_ms >= measure_at {
            measure_at += 1000;
            // `Disk`: the message stays in the outbox until the gateway's disk has it. If the
            // outbox is full, this measurement is left out.
            let _ = client.publish(temperature, b"", b"21.5", Level::Disk, now_ms);
        }
        match client.drive(&mut uart, now_ms) {
            Ok(()) => {}
            // A framing error or an overrun costs one frame, which is sent again.
            Err(LineError::Driver(error)) => println!("noise on the line: {error}"),
            // Only the stand-in below ever closes.
            Err(LineError::Closed) => return,
        }
        if let Some(command) = client.command() {
            println!("valve: {:?}", command.payload);
            client.command_done();
        }
        if let Some(Event::Refused(number, reason)) = client.event() {
            println!("message {number} was refused: {reason}");
        }
        // Sleep here until the UART has bytes, or until `measure_at` or `next_wakeup`.
        let _wakeup = client.next_wakeup(now_ms);
    }
}

/// A fake UART that first reports a framing error, prints what the device sends, and closes after
/// HELLO.
struct FakeUart(bool);

impl embedded_io::ErrorType for FakeUart {
    type Error = embedded_io::ErrorKind;
}

impl ReadReady for FakeUart {
    fn read_ready(&mut self) -> Result<bool, Self::Error> {
        if self.0 {
            Ok(true)
        } else {
            Err(embedded_io::ErrorKind::InvalidData)
        }
    }
}

impl Read for FakeUart {
    fn read(&mut self, _: &mut [u8]) -> Result<usize, Self::Error> {
        Ok(0)
    }
}

impl Write for FakeUart {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Self::Error> {
        println!("{bytes:02x?}");
        self.0 = true;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }
}

fn main() {
    device(FakeUart(false), || 0, [1, 2, 3, 4, 5, 6, 7, 8]);
}
