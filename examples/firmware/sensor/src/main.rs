//! Firmware of a valve: says how far it is open, keeps what the gateway lacks, obeys.
//!
//! ```text
//!  sample ─▶ outbox in flash ─▶ client ─▶ UART ─▶ gateway     dev/press-7/flow
//!  valve ◀───────────────────── client ◀─ UART ◀─ gateway     dev/press-7/valve
//! ```
//! For a board of your own, write a file like `board/lm3s6965.rs`. Everything else stays.

#![no_std]
#![no_main]

use core::fmt::Write;

use firmware_client::outbox::Flash;
use firmware_client::{Client, Device, Level};
use heapless::String;
use persistent::{NEWEST, QUEUED, STARTS, VALVE};

mod board;
mod clock;
mod flash;
#[cfg(feature = "forgetful")]
mod forgetful;
mod persistent;
mod uart;

/// Name and key, as `edge-broker device add press-7 --format rust` prints them.
const DEVICE: Device<'static> = Device {
    name: "press-7",
    key: *b"key of press-7 !",
};
/// Pause between two samples: none, so that the trial soon has many to count.
const PERIOD_MS: u64 = 0;

#[cortex_m_rt::entry]
fn main() -> ! {
    clock::start();
    let mut uart = uart::Uart::start();
    let outbox: Flash<_> = Flash::new(flash::Chip);
    #[cfg(feature = "forgetful")]
    let outbox = forgetful::Forgetful(outbox);
    let mut client: Client<'_, _> = Client::with_outbox(DEVICE, random(), outbox);
    let flow = client
        .topic("dev/press-7/flow")
        .expect("there is room for 8");
    client
        .subscribe("dev/press-7/valve")
        .expect("there is room for 4");
    let mut due_ms = 0;
    loop {
        let now_ms = clock::now_ms();
        // An error of a UART is noise, and the frame that it hit is sent again.
        let _ = client.drive(&mut uart, now_ms);
        if let Some(command) = client.command() {
            // First the work, then the answer: after a reset in between, the command comes again.
            VALVE.set(number(command.payload));
            client.command_done();
        }
        if now_ms >= due_ms {
            let (sample, after, valve) = (NEWEST.get() + 1, QUEUED.get(), VALVE.get());
            let mut text = String::<64>::new();
            let _ = write!(text, r#"{{"n":{sample},"after":{after},"valve":{valve}}}"#);
            // First the number, so that no reset can give it to two samples.
            NEWEST.set(sample);
            match client.publish(flow, b"", text.as_bytes(), Level::Disk, now_ms) {
                Ok(_) => QUEUED.set(sample),
                Err(_) => NEWEST.set(sample - 1), // the outbox is full: soon again
            }
            due_ms = now_ms + PERIOD_MS;
        }
        if client.next_wakeup(now_ms).is_none_or(|at| at > now_ms) {
            cortex_m::asm::wfi(); // until a byte comes, or the next millisecond
        }
    }
}

/// A number in digits; 0 if it is none.
fn number(digits: &[u8]) -> u32 {
    let text = core::str::from_utf8(digits).unwrap_or_default();
    text.parse().unwrap_or_default()
}

/// Eight bytes that differ at each start. A product asks its random generator.
fn random() -> [u8; 8] {
    STARTS.set(STARTS.get() + 1);
    u64::from(STARTS.get()).to_le_bytes()
}

/// Begins anew; the outbox is still there.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    cortex_m::peripheral::SCB::sys_reset()
}
