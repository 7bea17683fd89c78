//! A minimal gateway for trying out a client. It prints messages and stores nothing.
//!
//! `cargo run -p firmware-client --features gateway --example gateway -- 127.0.0.1:7883 KEY`
//!
//! KEY consists of 32 hexadecimal digits, and is used for every device.

#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant, SystemTime};

use firmware_client::Level;
use firmware_client::gateway::{Output, Rules, Session};
use firmware_client::proof::key_of;
use firmware_client::wire::down::Refusal;

/// The next expected message number for each device name and `boot` value. A real gateway reads
/// this from its log.
type Log = BTreeMap<(String, u64), u64>;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, address, key] = &arguments[..] else {
        return Err("usage: gateway ADDRESS KEY".into());
    };
    let key = key_of(key).ok_or("the key has 32 hexadecimal digits")?;
    let listener = TcpListener::bind(address)?;
    println!("ready: {}", listener.local_addr()?);
    let mut log = Log::new();
    for stream in listener.incoming() {
        if let Err(error) = serve(stream?, &key, &mut log) {
            println!("{error}");
        }
    }
    Ok(())
}

/// Serves one connection until it closes.
fn serve(mut stream: TcpStream, key: &[u8; 16], log: &mut Log) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_millis(100)))?;
    let start = Instant::now();
    let since_1970 = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let random = (since_1970.as_nanos() as u64).to_le_bytes();
    let mut session = Session::new(
        Rules {
            seal: true,
            ..Rules::default()
        },
        random,
        0,
    );
    let mut device = (String::new(), 0);
    let mut bytes = [0; 4096];
    loop {
        let len = match stream.read(&mut bytes) {
            Ok(0) => return Ok(()),
            Ok(len) => len,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => 0,
            Err(error) => return Err(error),
        };
        let now_ms = start.elapsed().as_millis() as u64;
        session.handle_bytes(now_ms, &bytes[..len]);
        session.handle_tick(now_ms);
        while let Some(output) = session.poll_output() {
            println!("{output:?}");
            match output {
                Output::WantKey { .. } => session.handle_key(Some(key)),
                Output::Opened {
                    name,
                    boot,
                    first,
                    received,
                    ..
                } => {
                    device = (name, boot);
                    let next = log.get(&device).copied().unwrap_or_default().max(first);
                    session.handle_opened(next, since_1970.as_millis() as u64 + now_ms, 0);
                    let _ = session.command(received + 1, "hello", b"from the gateway");
                }
                Output::Message(message) => {
                    log.insert(device.clone(), message.number + 1);
                    if !message.topic.starts_with(&format!("dev/{}/", device.0)) {
                        session.handle_refused(message.number, Refusal::NotPermitted);
                    }
                    session.handle_stored(message.number + 1, Level::Memory, true);
                }
                _ => {}
            }
        }
        stream.write_all(&session.take_bytes())?;
    }
}
