//! A TCP connection through a cellular modem, by the AT commands that Quectel's modems have
//! (BG95, BG96, BC66, EC21 and others).
//!
//! ```text
//!  AT+QIOPEN=1,0,"TCP","gateway.example",7883,0,1 ─▶ OK, +QIOPEN: 0,0
//!  AT+QISEND=0,51 ─▶ "> ", then 51 bytes ─▶ SEND OK
//!                 ◀─ +QIURC: "recv",0,24, then 24 bytes
//! ```
//!
//! `Modem` sits between the UART and the client and never waits for an answer. Network registration
//! and the APN are the application's work. If the connection fails or breaks, it is opened again;
//! when the client is idle, it is closed.

use embedded_io::{Read, ReadReady, Write};
use heapless::Vec;

use crate::client::{Client, LineError};
use crate::outbox::Outbox;

/// Time in which the modem has to answer a command.
const ANSWER_MS: u64 = 30_000;
/// Time in which it has to open a connection: that is what its manual allows.
const OPEN_MS: u64 = 150_000;
/// Pause before the next try to connect.
const PAUSE_MS: u64 = 5000;
/// Pause after the modem took no bytes because its buffer is full.
const FULL_MS: u64 = 500;
/// Longest line of the modem that matters. The rest of longer ones is ignored.
const LINE_BYTES: usize = 48;

/// Answer for which the driver waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// There is no connection.
    Closed,
    /// The old connection is being closed, so that its number is free.
    Closing,
    /// The connection is being opened.
    Opening,
    /// Ready for the next command.
    Open,
    /// The modem will ask for this many bytes.
    Asking(usize),
    /// The modem sends this many bytes.
    Sending(usize),
    /// The modem has no room for bytes.
    Full,
}

/// Meaning of a byte that the modem said.
enum Heard {
    Nothing,
    Data(u8),
    Prompt,
    /// The last command is done, or failed.
    Done(bool),
    Connected(bool),
    Sent(bool),
    Closed,
}

/// Driver of a modem's TCP connection.
pub struct Modem<'a> {
    host: &'a str,
    port: u16,
    step: Step,
    /// End of the step, if the modem says nothing.
    deadline: u64,
    line: Vec<u8, LINE_BYTES>,
    /// Bytes of the gateway that follow before the next line.
    data: usize,
}

impl<'a> Modem<'a> {
    /// A modem that will connect to this gateway.
    pub const fn new(host: &'a str, port: u16) -> Self {
        Self {
            host,
            port,
            step: Step::Closed,
            deadline: 0,
            line: Vec::new(),
            data: 0,
        }
    }

    /// Moment at which `drive` should be called again if no bytes come.
    pub fn next_wakeup<O: Outbox, const F: usize, const T: usize>(
        &self,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Option<u64> {
        match self.step {
            Step::Open => client.next_wakeup(now_ms),
            Step::Closed if client.is_idle() => None,
            _ => Some(self.deadline.max(now_ms)),
        }
    }

    /// Takes the bytes of the modem and says what is due. It never waits for bytes to come, but
    /// the UART's `write` may wait for room. After an error of the UART, call it again.
    pub fn drive<U, O: Outbox, const F: usize, const T: usize>(
        &mut self,
        uart: &mut U,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Result<(), LineError<U::Error>>
    where
        U: Read + ReadReady + Write,
    {
        let mut byte = [0];
        while uart.read_ready()? {
            if uart.read(&mut byte)? == 0 {
                return Err(LineError::Closed);
            }
            let heard = self.hear(byte);
            self.handle(&heard, uart, client, now_ms)?;
        }
        self.speak(uart, client, now_ms)
    }

    fn handle<U: Write, O: Outbox, const F: usize, const T: usize>(
        &mut self,
        heard: &Heard,
        uart: &mut U,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Result<(), U::Error> {
        match (heard, self.step) {
            (Heard::Data(byte), _) => client.receive(&[*byte], now_ms),
            (Heard::Prompt, Step::Asking(len)) => {
                say(
                    uart,
                    &[client.transmit(now_ms).get(..len).unwrap_or_default()],
                )?;
                self.wait(Step::Sending(len), now_ms + ANSWER_MS);
            }
            (Heard::Sent(is_sent), _) => self.handle_sent(*is_sent, client, now_ms),
            (Heard::Connected(true), _) => {
                self.wait(Step::Open, now_ms);
                client.connect(now_ms);
            }
            (Heard::Connected(false) | Heard::Closed, _) => {
                self.wait(Step::Closed, now_ms + PAUSE_MS);
            }
            (Heard::Done(is_done), _) => {
                return self.handle_done(*is_done, uart, client.is_idle(), now_ms);
            }
            (Heard::Prompt | Heard::Nothing, _) => {}
        }
        Ok(())
    }

    /// Begins the next step, if the last one is over.
    fn speak<U: Write, O: Outbox, const F: usize, const T: usize>(
        &mut self,
        uart: &mut U,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Result<(), LineError<U::Error>> {
        let is_over = now_ms >= self.deadline;
        if self.step == Step::Full && is_over {
            self.step = Step::Open;
        }
        let has_failed = !matches!(self.step, Step::Open | Step::Closed) && is_over;
        let is_needed = self.step == Step::Closed && is_over && !client.is_idle();
        let is_useless = self.step == Step::Open && client.is_idle();
        if has_failed || is_needed || is_useless {
            self.data = 0;
            self.line.clear();
            self.wait(Step::Closing, now_ms + ANSWER_MS);
            say(uart, &[b"AT+QICLOSE=0\r"])?;
        }
        if self.step == Step::Open {
            let len = client.transmit(now_ms).len();
            if len > 0 {
                self.wait(Step::Asking(len), now_ms + ANSWER_MS);
                say(uart, &[b"AT+QISEND=0,", digits(len).text(), b"\r"])?;
            }
        }
        Ok(())
    }

    fn wait(&mut self, step: Step, deadline: u64) {
        self.step = step;
        self.deadline = deadline;
    }

    fn handle_sent<O: Outbox, const F: usize, const T: usize>(
        &mut self,
        is_sent: bool,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) {
        if let Step::Sending(len) = self.step {
            if is_sent {
                client.sent(len);
                self.wait(Step::Open, now_ms);
            } else {
                self.wait(Step::Full, now_ms + FULL_MS);
            }
        }
    }

    /// Goes on after OK and ERROR.
    fn handle_done<U: Write>(
        &mut self,
        is_done: bool,
        uart: &mut U,
        is_idle: bool,
        now_ms: u64,
    ) -> Result<(), U::Error> {
        match self.step {
            Step::Closing if is_idle => self.wait(Step::Closed, now_ms),
            Step::Closing => {
                self.wait(Step::Opening, now_ms + OPEN_MS);
                let port = digits(self.port.into());
                let host = self.host.as_bytes();
                say(
                    uart,
                    &[
                        b"AT+QIOPEN=1,0,\"TCP\",\"",
                        host,
                        b"\",",
                        port.text(),
                        b",0,1\r",
                    ],
                )?;
            }
            Step::Opening if !is_done => self.wait(Step::Closed, now_ms + PAUSE_MS),
            Step::Asking(_) if !is_done => self.wait(Step::Full, now_ms + FULL_MS),
            _ => {}
        }
        Ok(())
    }

    /// Takes a byte of the modem.
    fn hear(&mut self, [byte]: [u8; 1]) -> Heard {
        if self.data > 0 {
            self.data -= 1;
            return Heard::Data(byte);
        }
        if byte == b'>' && self.line.is_empty() {
            return Heard::Prompt;
        }
        if byte != b'\n' {
            // Spaces follow the prompt; long lines are none that matter.
            if !matches!(byte, b'\r' | b' ') {
                let _ = self.line.push(byte);
            }
            return Heard::Nothing;
        }
        self.end_line()
    }

    /// Understands the line that is complete.
    fn end_line(&mut self) -> Heard {
        let line = core::mem::take(&mut self.line);
        match &line[..] {
            b"OK" => Heard::Done(true),
            b"ERROR" => Heard::Done(false),
            b"SENDOK" => Heard::Sent(true),
            b"SENDFAIL" => Heard::Sent(false),
            b"+QIOPEN:0,0" => Heard::Connected(true),
            b"+QIURC:\"closed\",0" => Heard::Closed,
            line if line.starts_with(b"+QIOPEN:0,") => Heard::Connected(false),
            line => {
                let len = line.strip_prefix(b"+QIURC:\"recv\",0,").unwrap_or_default();
                let digits = len.iter().map(|digit| usize::from(digit & 15));
                self.data = digits.fold(0, |sum, digit| sum * 10 + digit);
                Heard::Nothing
            }
        }
    }
}

/// Writes all pieces. A line that takes nothing is left alone; the deadline then ends the step.
fn say<U: Write>(uart: &mut U, pieces: &[&[u8]]) -> Result<(), U::Error> {
    for piece in pieces {
        let mut rest = *piece;
        while !rest.is_empty() {
            match uart.write(rest)? {
                0 => return Ok(()),
                len => rest = rest.get(len..).unwrap_or_default(),
            }
        }
    }
    Ok(())
}

/// A number of up to five digits.
struct Digits([u8; 5]);

fn digits(number: usize) -> Digits {
    Digits([10_000, 1000, 100, 10, 1].map(|unit| b'0' + (number / unit % 10) as u8))
}

impl Digits {
    /// The number without zeros in front.
    fn text(&self) -> &[u8] {
        let from = self.0.iter().position(|digit| *digit != b'0');
        self.0.get(from.unwrap_or(4)..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
