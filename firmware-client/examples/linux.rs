//! A Linux program that acts as a device over TCP. It publishes a message every second and prints
//! the commands that it receives.
//!
//! ```text
//! edge-broker serve --device :7883
//! edge-broker device add press-7 --format hex
//! cargo run -p firmware-client --features seal --example linux -- localhost:7883 press-7 KEY
//! ```

#![allow(clippy::print_stdout)]

use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use firmware_client::proof::key_of;
use firmware_client::{Client, Device, Level};

/// A non-blocking socket that implements the `embedded-io` traits.
struct Socket(TcpStream);

impl embedded_io::ErrorType for Socket {
    type Error = std::io::Error;
}

impl embedded_io::ReadReady for Socket {
    fn read_ready(&mut self) -> std::io::Result<bool> {
        match self.0.peek(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            result => result.map(|_| true),
        }
    }
}

impl embedded_io::Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(bytes)
    }
}

impl embedded_io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            result => result,
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, gateway, name, key] = &arguments[..] else {
        return Err("usage: linux ADDRESS NAME KEY".into());
    };
    let key = key_of(key).ok_or("the key has 32 hexadecimal digits")?;
    // A device may use the topics under `dev/NAME/`, unless `device add --allow` specifies others.
    let (counter, all) = (format!("dev/{name}/counter"), format!("dev/{name}/#"));
    let mut client = Client::new(Device { name, key }, random().to_le_bytes());
    let counter = client.topic(&counter)?;
    client.subscribe(&all)?;

    let start = Instant::now();
    let mut line = connect(gateway)?;
    for count in 0u32.. {
        let payload = count.to_string();
        let now_ms = start.elapsed().as_millis() as u64;
        let queued = client.publish(counter, b"", payload.as_bytes(), Level::Disk, now_ms);
        println!("{count}: {queued:?}");
        while start.elapsed() < Duration::from_secs(u64::from(count) + 1) {
            let now_ms = start.elapsed().as_millis() as u64;
            if client.drive(&mut line, now_ms).is_err() {
                pause();
                line = connect(gateway)?;
                client.connect(start.elapsed().as_millis() as u64);
            }
            while let Some(event) = client.event() {
                println!("{event:?}");
            }
            if let Some(command) = client.command() {
                println!("{command:?}");
                client.command_done();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    Ok(())
}

/// Returns a random number, using the random seed of the standard library's hash maps.
fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// Connects to the gateway, retrying until it succeeds.
fn connect(gateway: &str) -> std::io::Result<Socket> {
    loop {
        match TcpStream::connect(gateway) {
            Ok(stream) => {
                stream.set_nonblocking(true)?;
                return Ok(Socket(stream));
            }
            Err(error) => println!("{gateway}: {error}"),
        }
        pause();
    }
}

/// Waits 1 to 10 s, so that not all devices come back at once after a power cut.
fn pause() {
    std::thread::sleep(Duration::from_millis(1000 + random() % 9000));
}
