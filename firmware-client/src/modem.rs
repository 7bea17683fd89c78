//! A TCP connection through a cellular modem, using the AT commands of Quectel modems (BG95, BG96,
//! BC66, EC21 and others).
//!
//! ```text
//!  AT+QIOPEN=1,0,"TCP","gateway.example",7883,0,1 ─▶ OK, +QIOPEN: 0,0
//!  AT+QISEND=0,51 ─▶ "> ", then 51 bytes ─▶ SEND OK
//!                 ◀─ +QIURC: "recv",0,24, then 24 bytes
//! ```
//!
//! `Modem` sits between the UART and the client, and never blocks waiting for a response. The
//! application is responsible for network registration and the APN. The connection is reopened if
//! it fails, and closed when the client is idle.

use embedded_io::{Read, ReadReady, Write};
use heapless::Vec;

use crate::client::{Client, LineError};
use crate::outbox::Outbox;

/// The timeout for the modem's response to a command.
const ANSWER_MS: u64 = 30_000;
/// The timeout for opening a connection, which is the maximum given in the modem's manual.
const OPEN_MS: u64 = 150_000;
/// The delay before the next connection attempt.
const PAUSE_MS: u64 = 5000;
/// The delay before retrying a send that failed because the modem's buffer was full.
const FULL_MS: u64 = 500;
/// The length of the longest relevant response line. Longer lines are truncated.
const LINE_BYTES: usize = 48;

/// The state of the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// There is no connection.
    Closed,
    /// The old connection is being closed, to free its connection id.
    Closing,
    /// The connection is being opened.
    Opening,
    /// Ready for the next command.
    Open,
    /// Waiting for the modem's prompt to write this many bytes.
    AwaitingPrompt(usize),
    /// Waiting for the modem to confirm that it has sent this many bytes.
    Sending(usize),
    /// The modem's send buffer is full.
    Full,
}

/// The result of parsing one byte from the modem.
enum Parsed {
    Nothing,
    Data(u8),
    Prompt,
    /// The last command ended with OK (true) or ERROR (false).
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
    /// When the current step times out.
    deadline: u64,
    line: Vec<u8, LINE_BYTES>,
    /// The number of data bytes from the gateway still to come before the next response line.
    data_left: usize,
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
            data_left: 0,
        }
    }

    /// Returns when `drive` should next be called if no bytes arrive.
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

    /// Reads the available bytes from the modem, and sends any commands that are due. It never
    /// blocks on reading, but the UART's `write` may block if its buffer is full. After a UART
    /// error, call it again.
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
            let parsed = self.parse_byte(byte);
            self.handle(&parsed, uart, client, now_ms)?;
        }
        self.send_next_command(uart, client, now_ms)
    }

    fn handle<U: Write, O: Outbox, const F: usize, const T: usize>(
        &mut self,
        parsed: &Parsed,
        uart: &mut U,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Result<(), U::Error> {
        match (parsed, self.step) {
            (Parsed::Data(byte), _) => client.receive(&[*byte], now_ms),
            (Parsed::Prompt, Step::AwaitingPrompt(len)) => {
                write_pieces(
                    uart,
                    &[client.transmit(now_ms).get(..len).unwrap_or_default()],
                )?;
                self.wait(Step::Sending(len), now_ms + ANSWER_MS);
            }
            (Parsed::Sent(is_sent), _) => self.handle_sent(*is_sent, client, now_ms),
            (Parsed::Connected(true), _) => {
                self.wait(Step::Open, now_ms);
                client.connect(now_ms);
            }
            (Parsed::Connected(false) | Parsed::Closed, _) => {
                self.wait(Step::Closed, now_ms + PAUSE_MS);
            }
            (Parsed::Done(is_ok), _) => {
                return self.handle_done(*is_ok, uart, client.is_idle(), now_ms);
            }
            (Parsed::Prompt | Parsed::Nothing, _) => {}
        }
        Ok(())
    }

    /// Sends the next AT command, if the previous step has finished or timed out.
    fn send_next_command<U: Write, O: Outbox, const F: usize, const T: usize>(
        &mut self,
        uart: &mut U,
        client: &mut Client<'_, O, F, T>,
        now_ms: u64,
    ) -> Result<(), LineError<U::Error>> {
        let is_due = now_ms >= self.deadline;
        if self.step == Step::Full && is_due {
            self.step = Step::Open;
        }
        let has_failed = !matches!(self.step, Step::Open | Step::Closed) && is_due;
        let is_needed = self.step == Step::Closed && is_due && !client.is_idle();
        let is_unused = self.step == Step::Open && client.is_idle();
        if has_failed || is_needed || is_unused {
            self.data_left = 0;
            self.line.clear();
            self.wait(Step::Closing, now_ms + ANSWER_MS);
            write_pieces(uart, &[b"AT+QICLOSE=0\r"])?;
        }
        if self.step == Step::Open {
            let len = client.transmit(now_ms).len();
            if len > 0 {
                self.wait(Step::AwaitingPrompt(len), now_ms + ANSWER_MS);
                write_pieces(uart, &[b"AT+QISEND=0,", digits(len).text(), b"\r"])?;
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

    /// Handles an OK or ERROR response.
    fn handle_done<U: Write>(
        &mut self,
        is_ok: bool,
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
                write_pieces(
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
            Step::Opening if !is_ok => self.wait(Step::Closed, now_ms + PAUSE_MS),
            Step::AwaitingPrompt(_) if !is_ok => self.wait(Step::Full, now_ms + FULL_MS),
            _ => {}
        }
        Ok(())
    }

    /// Parses one byte from the modem.
    fn parse_byte(&mut self, [byte]: [u8; 1]) -> Parsed {
        if self.data_left > 0 {
            self.data_left -= 1;
            return Parsed::Data(byte);
        }
        if byte == b'>' && self.line.is_empty() {
            return Parsed::Prompt;
        }
        if byte != b'\n' {
            // Drop spaces, because one follows the prompt. Lines that overflow the buffer are
            // irrelevant.
            if !matches!(byte, b'\r' | b' ') {
                let _ = self.line.push(byte);
            }
            return Parsed::Nothing;
        }
        self.end_line()
    }

    /// Parses a complete response line.
    fn end_line(&mut self) -> Parsed {
        let line = core::mem::take(&mut self.line);
        match &line[..] {
            b"OK" => Parsed::Done(true),
            b"ERROR" => Parsed::Done(false),
            b"SENDOK" => Parsed::Sent(true),
            b"SENDFAIL" => Parsed::Sent(false),
            b"+QIOPEN:0,0" => Parsed::Connected(true),
            b"+QIURC:\"closed\",0" => Parsed::Closed,
            line if line.starts_with(b"+QIOPEN:0,") => Parsed::Connected(false),
            line => {
                let len = line.strip_prefix(b"+QIURC:\"recv\",0,").unwrap_or_default();
                let digits = len.iter().map(|digit| usize::from(digit & 15));
                self.data_left = digits.fold(0, |sum, digit| sum * 10 + digit);
                Parsed::Nothing
            }
        }
    }
}

/// Writes all pieces. If the UART accepts no bytes, it gives up, and the step later times out.
fn write_pieces<U: Write>(uart: &mut U, pieces: &[&[u8]]) -> Result<(), U::Error> {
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
    /// The digits without leading zeros.
    fn text(&self) -> &[u8] {
        let from = self.0.iter().position(|digit| *digit != b'0');
        self.0.get(from.unwrap_or(4)..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
