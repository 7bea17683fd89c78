//! Lines as firmware has them: full, dead, noisy, or shared with debug text.

use core::cell::Cell;
use core::error::Error;
use core::future::{pending, ready};
use core::task::{Context, Waker};
use std::boxed::Box;
use std::collections::VecDeque;
use std::vec::Vec;

use embedded_io::ErrorKind;

use super::*;
use crate::client::Topic;
use crate::gateway::{CommandError, Output, Rules, Session};
use crate::outbox::Full;
use crate::wire::down::{Denial, Refusal};
use crate::{Device, Level, PublishError};

const KEY: [u8; 16] = [1; 16];

/// A line with a gateway at its other end, which stores each message at once.
struct Wire {
    session: Session,
    came: VecDeque<u8>,
    stored: u64,
    /// Bytes that it takes before it is full.
    room: usize,
    /// Reads that fail, each at the cost of a byte.
    noise: usize,
    is_flush_stuck: bool,
    /// Whether an async write needs a second poll, as one by DMA does.
    is_slow: bool,
}

impl Wire {
    fn new() -> Self {
        Self {
            session: Session::new(Rules::default(), [3; 8], 0),
            came: VecDeque::new(),
            stored: 0,
            room: usize::MAX,
            noise: 0,
            is_flush_stuck: false,
            is_slow: false,
        }
    }

    fn carry(&mut self, bytes: &[u8]) {
        self.session.handle_bytes(0, bytes);
        while let Some(output) = self.session.poll_output() {
            match output {
                Output::WantKey { .. } => self.session.handle_key(Some(&KEY)),
                Output::Opened { .. } => self.session.handle_opened(self.stored, 0, 0),
                Output::Message(_) => {
                    self.stored += 1;
                    self.session.handle_stored(self.stored, Level::Disk, true);
                }
                _ => {}
            }
        }
        self.came.extend(self.session.take_bytes());
    }
}

impl embedded_io::ErrorType for Wire {
    type Error = ErrorKind;
}

impl ReadReady for Wire {
    fn read_ready(&mut self) -> Result<bool, ErrorKind> {
        Ok(self.noise > 0 || !self.came.is_empty())
    }
}

impl Read for Wire {
    fn read(&mut self, into: &mut [u8]) -> Result<usize, ErrorKind> {
        if self.noise > 0 {
            self.noise -= 1;
            self.came.pop_front();
            return Err(ErrorKind::InvalidData);
        }
        let len = into.len().min(self.came.len());
        into[..len].fill_with(|| self.came.pop_front().unwrap());
        Ok(len)
    }
}

impl WriteReady for Wire {
    fn write_ready(&mut self) -> Result<bool, ErrorKind> {
        Ok(self.room > 0)
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, ErrorKind> {
        assert!(self.room > 0, "this write blocks");
        let len = bytes.len().min(self.room);
        self.room -= len;
        self.carry(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> Result<(), ErrorKind> {
        Ok(())
    }
}

impl embedded_io_async::Read for Wire {
    async fn read(&mut self, into: &mut [u8]) -> Result<usize, ErrorKind> {
        if self.came.is_empty() {
            pending::<()>().await;
        }
        Read::read(self, into)
    }
}

impl embedded_io_async::Write for Wire {
    async fn write(&mut self, mut bytes: &[u8]) -> Result<usize, ErrorKind> {
        if self.room == 0 {
            pending::<()>().await;
        }
        let len = bytes.len();
        if self.is_slow {
            self.carry(bytes.split_off(..len / 2).unwrap());
            let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
            poll_fn(|_| polls.next().unwrap()).await;
        }
        Ok(len - bytes.len() + Write::write(self, bytes)?)
    }

    async fn flush(&mut self) -> Result<(), ErrorKind> {
        if self.is_flush_stuck {
            pending::<()>().await;
        }
        Ok(())
    }
}

fn client() -> Client<'static> {
    let name = "press-7";
    let mut client = Client::new(Device { name, key: KEY }, [2; 8]);
    client.topic("t").unwrap();
    client
}

fn publish(client: &mut Client<'_>, now_ms: u64) {
    let queued = client.publish(Topic::by_id(0), b"", b"21.5", Level::Disk, now_ms);
    queued.unwrap();
}

/// The loop of an async device that measures every 10 s. Each poll takes a millisecond.
fn measure(client: &mut Client<'_>, wire: &mut Wire, from_ms: u64, count: u64) {
    let (now, mut calls) = (Cell::new(from_ms), 0);
    let mut context = Context::from_waker(Waker::noop());
    for measure_at in (1..=count).map(|at| from_ms + at * 10_000) {
        publish(client, now.get());
        while now.get() < measure_at {
            let end = client.next_wakeup(now.get()).unwrap().min(measure_at);
            let timer = poll_fn(|_| match now.get() >= end {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            let mut driven = pin!(client.drive_async(wire, || now.get(), timer));
            while driven.as_mut().poll(&mut context).is_pending() {
                assert!(now.get() < end, "it waits beyond its timer");
                now.set(now.get() + 1);
            }
            calls += 1;
            assert!(calls < 20 * count, "it spins");
        }
    }
}

#[test]
fn waiting_ends_with_the_timer() {
    let (mut client, mut wire) = (client(), Wire::new());
    let mut context = Context::from_waker(Waker::noop());
    for _ in 0..2 {
        let came = pin!(client.drive_async(&mut wire, || 5, pending())).poll(&mut context);
        assert_eq!(came, Poll::Ready(Ok(())));
    }
    assert!(client.is_open());
    let waiting = pin!(client.drive_async(&mut wire, || 5, pending())).poll(&mut context);
    assert!(waiting.is_pending());
    let ended = pin!(client.drive_async(&mut wire, || 6, ready(()))).poll(&mut context);
    assert_eq!(ended, Poll::Ready(Ok(())));
}

#[test]
fn a_device_goes_on_measuring_while_its_line_takes_nothing() {
    let (mut client, mut wire) = (client(), Wire::new());
    measure(&mut client, &mut wire, 0, 1);
    wire.room = 5;
    measure(&mut client, &mut wire, 10_000, 10);
    assert!(!client.is_open(), "90 s of silence end the session");
    wire.room = usize::MAX;
    measure(&mut client, &mut wire, 110_000, 1);
    assert_eq!(wire.stored, 12);
}

#[test]
fn answers_are_read_although_flush_never_ends() {
    let (mut client, mut wire) = (client(), Wire::new());
    wire.is_flush_stuck = true;
    measure(&mut client, &mut wire, 0, 3);
    assert!(wire.stored == 3 && client.is_empty());
}

/// `next_wakeup` says "now" when something is due, so the timer cuts the first write short.
#[test]
fn a_write_that_cannot_be_resumed_gets_the_time_that_it_needs() {
    let (mut client, mut wire) = (client(), Wire::new());
    wire.is_slow = true;
    measure(&mut client, &mut wire, 0, 3);
    assert!(wire.stored == 3 && client.is_empty());
}

#[test]
fn try_drive_writes_only_while_there_is_room() {
    let (mut client, mut wire) = (client(), Wire::new());
    publish(&mut client, 0);
    for now_ms in 0..30 {
        wire.room = 7;
        client.try_drive(&mut wire, now_ms).unwrap();
    }
    assert!(wire.stored == 1 && client.is_empty());
}

#[test]
fn debug_text_between_bursts_spoils_no_frame() {
    let (mut client, mut wire) = (client(), Wire::new());
    for now_ms in (0..2000).step_by(100) {
        publish(&mut client, now_ms);
        wire.carry(b"temp=21.5\r\n");
        client.drive(&mut wire, now_ms).unwrap();
    }
    assert_eq!((wire.stored, wire.session.counters().gaps), (20, 0));
}

#[test]
fn a_uart_that_reports_noise_still_sends() {
    let (mut client, mut wire) = (client(), Wire::new());
    (0..3).for_each(|now_ms| client.drive(&mut wire, now_ms).unwrap());
    wire.noise = usize::MAX;
    publish(&mut client, 3);
    let noise = Err(LineError::Driver(ErrorKind::InvalidData));
    assert_eq!((client.drive(&mut wire, 3), wire.stored), (noise, 1));
}

struct Valve;

impl Valve {
    fn set(&self, _: &[u8]) {}
}

/// The lines of the README in a `main` with std, until five messages are stored.
fn readme(mut uart: Wire) -> Result<(), Box<dyn Error>> {
    let (now, random_8_bytes, valve) = (Cell::new(0), [2; 8], Valve);
    let (clock, sleep_until) = (|| now.get(), |at_ms: u64| now.set(at_ms));
    #[rustfmt::skip]
    let device = Device { name: "press-7", key: KEY };
    let mut client = Client::new(device, random_8_bytes); // new at each start
    let temperature = client.topic("dev/press-7/temperature")?;
    client.subscribe("dev/press-7/valve")?;
    let mut measure_at = clock();
    loop {
        let now_ms = clock();
        if now_ms >= measure_at {
            measure_at = now_ms + 60_000;
            // If the outbox is full, this measurement is left out.
            let _ = client.publish(temperature, b"", b"21.5", Level::Disk, now_ms);
        }
        // An error of a UART is noise, and the frame that it hit is sent again.
        let _ = client.drive(&mut uart, now_ms);
        if let Some(command) = client.command() {
            valve.set(command.payload);
            client.command_done();
        }
        // A byte wakes the device up, too. Nothing: the client has no work before the next message.
        let wakeup = client.next_wakeup(now_ms).unwrap_or(measure_at);
        sleep_until(wakeup.min(measure_at));
        if uart.stored == 5 {
            return Ok(client.drive(&mut uart, now_ms)?);
        }
        assert!(now_ms < 600_000, "{} messages are stored", uart.stored);
    }
}

#[test]
fn the_lines_of_the_readme_compile_with_std_and_outlive_a_framing_error() {
    let (_, rest) = include_str!("../../../README.md")
        .split_once("```rust\n")
        .unwrap();
    let (printed, _) = rest.split_once("}\n```").unwrap();
    let lines = |text: &'static str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    assert!(lines(include_str!("tests.rs")).contains(&lines(printed)));
    let noisy = Wire {
        noise: 2,
        ..Wire::new()
    };
    readme(noisy).unwrap();
}

#[test]
fn every_error_says_its_cause() {
    let errors: [(&dyn Error, &str); 6] = [
        (&PublishError::TooLarge, "raise FRAME"),
        (&LineError::Driver(ErrorKind::TimedOut), "TimedOut"),
        (&Full, "outbox is full"),
        (&CommandError::Busy, "another command"),
        (&Refusal::NotPermitted, "--allow"),
        (&Denial::Unknown, "another key"),
    ];
    for (error, words) in errors {
        assert!(std::format!("{error}").contains(words), "{error}");
    }
}
