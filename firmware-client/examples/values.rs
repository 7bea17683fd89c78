//! A device that publishes a `Reading` for each `Valve` command, both encoded by postcard.
//!
//! `docs/devices.md` shows how to run it, and how to read and write these values elsewhere.

#![allow(clippy::print_stdout)]

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use firmware_client::{Client, Device, Level, proof::key_of};
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Reading {
    litres: u32,
    celsius: f32,
}

#[derive(Deserialize)]
struct Valve {
    percent: u8,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let key = std::env::args().nth(1).and_then(|digits| key_of(&digits));
    let (name, key) = ("press-7", key.ok_or("usage: values KEY [ADDRESS]")?);
    let random = RandomState::new().hash_one(0).to_le_bytes();
    let mut client = Client::new(Device { name, key }, random);
    let topic = client.topic("dev/press-7/reading")?;
    client.subscribe("dev/press-7/valve")?;

    let address = std::env::args().nth(2);
    let mut line = TcpStream::connect(address.as_deref().unwrap_or("localhost:7883"))?;
    line.set_read_timeout(Some(Duration::from_millis(10)))?;
    let (start, mut byte) = (Instant::now(), [0]);
    loop {
        let now_ms = start.elapsed().as_millis() as u64;
        let sent = line.write(client.transmit(now_ms))?;
        client.sent(sent);
        if line.read(&mut byte).is_ok_and(|count| count == 1) {
            client.receive(&byte, now_ms);
        }
        match client.command().map(|command| command.value::<Valve>()) {
            Some(Ok(Valve { percent })) => {
                let (litres, celsius) = (u32::from(percent) * 6, 21.5);
                let reading = Reading { litres, celsius };
                client.publish_value(topic, b"", &reading, Level::Disk, now_ms)?;
            }
            Some(Err(error)) => println!("{error}"),
            None => continue,
        }
        client.command_done();
    }
}
