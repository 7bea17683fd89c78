//! A scripted modem with a gateway behind it: slow, sometimes full, and cut off once.

use core::convert::Infallible;
use std::collections::VecDeque;
use std::string::String;
use std::vec::Vec;

use embedded_io::ErrorType;

use super::*;
use crate::client::Topic;
use crate::gateway::{Output, Reason, Rules, Session};
use crate::{Device, Level};

const KEY: [u8; 16] = [4; 16];
/// Time that bytes take from the modem to the gateway, and back.
const WAY_MS: u64 = 1000;

/// The modem's end of the UART, and everything after it.
struct Fake {
    now_ms: u64,
    session: Option<Session>,
    /// Bytes for the device, and when they come.
    answers: VecDeque<(u64, Vec<u8>)>,
    command: Vec<u8>,
    /// Bytes that the device still has to say after the prompt.
    data: usize,
    sends: u32,
    log: Vec<String>,
    messages: Vec<Vec<u8>>,
    closed: Vec<Reason>,
}

impl ErrorType for Fake {
    type Error = Infallible;
}

impl ReadReady for Fake {
    fn read_ready(&mut self) -> Result<bool, Infallible> {
        Ok(self
            .answers
            .front()
            .is_some_and(|(at, _)| *at <= self.now_ms))
    }
}

impl Read for Fake {
    fn read(&mut self, bytes: &mut [u8]) -> Result<usize, Infallible> {
        let (_, answer) = self.answers.front_mut().unwrap();
        bytes[0] = answer.remove(0);
        if answer.is_empty() {
            self.answers.pop_front();
        }
        Ok(1)
    }
}

impl Write for Fake {
    /// The UART takes a few bytes at a time.
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Infallible> {
        let len = bytes.len().min(7);
        bytes[..len].iter().for_each(|byte| self.take(*byte));
        Ok(len)
    }

    fn flush(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

impl Fake {
    fn say(&mut self, after_ms: u64, text: &[u8]) {
        let last = self.answers.back().map_or(0, |(at, _)| *at);
        self.answers
            .push_back((last.max(self.now_ms + after_ms), text.to_vec()));
    }

    fn take(&mut self, byte: u8) {
        self.command.push(byte);
        if self.data > 0 {
            self.data -= 1;
            if self.data == 0 {
                let data = core::mem::take(&mut self.command);
                self.send(&data);
            }
        } else if byte == b'\r' {
            let command = String::from_utf8(core::mem::take(&mut self.command)).unwrap();
            self.obey(command.trim());
            self.log.push(command);
        }
    }

    fn obey(&mut self, command: &str) {
        if let Some(len) = command.strip_prefix("AT+QISEND=0,") {
            self.data = len.parse().unwrap();
            return self.say(5, b"\r\n> ");
        }
        self.say(5, b"\r\nOK\r\n");
        if command == "AT+QIOPEN=1,0,\"TCP\",\"gateway.example\",7883,0,1" {
            self.session = Some(Session::new(
                Rules::default(),
                [self.now_ms as u8; 8],
                self.now_ms,
            ));
            self.say(2000, b"\r\n+QIOPEN: 0,0\r\n");
        }
    }

    /// The third time the modem is full, and the sixth time it loses the connection.
    fn send(&mut self, data: &[u8]) {
        self.sends += 1;
        match self.sends {
            3 => return self.say(5, b"\r\nSEND FAIL\r\n"),
            6 => {
                self.session = None;
                return self.say(5, b"\r\nSEND OK\r\n\r\n+QIURC: \"closed\",0\r\n");
            }
            _ => self.say(5, b"\r\nSEND OK\r\n"),
        }
        let Some(session) = &mut self.session else {
            return;
        };
        session.handle_bytes(self.now_ms + WAY_MS, data);
        while let Some(output) = session.poll_output() {
            match output {
                Output::WantKey { .. } => session.handle_key(Some(&KEY)),
                Output::Opened { first, .. } => {
                    session.handle_opened(first.max(self.messages.len() as u64), 0, 0);
                }
                Output::Message(message) => {
                    self.messages.push(message.payload);
                    session.handle_stored(message.number + 1, Level::Disk, false);
                }
                Output::Closed(reason) => self.closed.push(reason),
                _ => {}
            }
        }
        let bytes = session.take_bytes();
        if !bytes.is_empty() {
            let head = std::format!("\r\n+QIURC: \"recv\",0,{}\r\n", bytes.len());
            self.say(2 * WAY_MS, &[head.as_bytes(), &bytes].concat());
        }
    }
}

#[test]
fn messages_arrive_through_a_slow_modem_that_fails() {
    let mut client: Client<'_> = Client::new(
        Device {
            name: "meter",
            key: KEY,
        },
        [1; 8],
    );
    client.topic("energy").unwrap();
    let mut modem = Modem::new("gateway.example", 7883);
    let mut fake = Fake {
        now_ms: 0,
        session: None,
        answers: VecDeque::new(),
        command: Vec::new(),
        data: 0,
        sends: 0,
        log: Vec::new(),
        messages: Vec::new(),
        closed: Vec::new(),
    };
    let mut now_ms = 0;
    for round in 0..6u8 {
        client
            .publish(Topic::by_id(0), b"", &[round], Level::Disk, now_ms)
            .unwrap();
        client.finish();
        while let Some(wakeup) = modem.next_wakeup(&mut client, now_ms) {
            fake.now_ms = now_ms;
            modem.drive(&mut fake, &mut client, now_ms).unwrap();
            let answer = fake.answers.front().map_or(u64::MAX, |(at, _)| *at);
            now_ms = wakeup.min(answer).max(now_ms + 1);
            assert!(now_ms < 600_000, "{:?}", fake.log);
        }
        // The device sleeps.
        now_ms += 60_000;
    }
    assert_eq!(
        fake.messages,
        (0..6).map(|round| std::vec![round]).collect::<Vec<_>>()
    );
    assert!(fake.closed.iter().all(|reason| *reason == Reason::Bye));
    assert!(fake.sends > 6);
}
